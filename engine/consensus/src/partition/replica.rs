//! One replica: what it has promised, and what it is at the moment.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId, Offset};

use crate::partition::assignment::Assignment;
use crate::partition::epochs::Log;
use crate::partition::follower::Follower;
use crate::partition::leader::Leader;
use crate::partition::message::{Ack, Fenced, Incarnation, Lead, Message};
use crate::partition::progress::Progress;
use crate::partition::reconfiguration::Proposal;

/// An action for the host, which performs all outputs in order before it calls the replica again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Begin an epoch at the log end. Call [`Replica::epoch_begun`] when that is durable.
    BeginEpoch(Epoch),
    /// Truncate to `to` and drop the epochs after `upto_epoch`. Then call [`Replica::truncated`].
    Truncate {
        to: Offset,
        upto_epoch: Epoch,
    },
    /// Empty the log and continue at `to`. Then call [`Replica::truncated`].
    Reset {
        to: Offset,
    },
    /// Advance the high-water mark.
    Commit(Offset),
    Send(NodeId, Message),
    Notice(Notice),
}

/// News from a replica for the broker or the controller. Unlike other outputs, a notice may be queued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The replica leads and the log has begun its epoch: clients may produce.
    Leads(Epoch),
    /// The leader accepts no records until the next `Leads`.
    Pauses(Epoch),
    /// The replica no longer leads, or is suspended. Uncommitted records may survive or not.
    Resigns(Epoch),
    /// No later leader existed at the last call of [`Replica::confirm`].
    Confirmed,
    /// The leader's log start. Earlier records may be deleted once they are committed and durable here.
    StartAt(Offset),
    /// The leader lacks records that are committed here. The replica keeps them and does not follow.
    Conflict { leader: Incarnation, at: Offset },
    /// For the controller: the response to its fence.
    Fenced(Fenced),
    /// For the controller: the fence is rejected, because the replica has promised a later epoch.
    Refused { epoch: Epoch, promised: Epoch },
    /// For the controller: the leader proposes other voters.
    Propose(Proposal),
    /// For the controller: no replica can lead in this epoch, because one has promised a later epoch.
    Abandoned { epoch: Epoch, promised: Epoch },
}

/// What a replica is doing.
#[derive(Debug)]
pub(crate) enum Role {
    Idle,
    /// It answers the controller when its log is cut.
    Fencing(Epoch),
    Leading(Box<Leader>),
    Following(Follower),
}

/// See the module.
#[derive(Debug)]
pub struct Replica {
    pub(crate) me: Incarnation,
    /// It follows no earlier epoch. Forgotten when the process ends: see `docs/internals/replication.md`,
    /// "Registration".
    pub(crate) promised: Epoch,
    /// Of the last assignment. Who knows only an older one may have been given the log anew since.
    pub(crate) version: u32,
    /// The last epoch that this incarnation led.
    pub(crate) led: Epoch,
    /// The last epoch whose beginning is durable.
    pub(crate) held: Epoch,
    /// The log has everything that this replica ever acknowledged.
    pub(crate) is_complete: bool,
    /// See [`Replica::is_tail_in_doubt`].
    is_tail_in_doubt: bool,
    /// See [`Replica::is_behind`].
    pub(crate) is_behind: bool,
    /// Other nodes that can be reached.
    pub(crate) peers: Vec<Incarnation>,
    pub(crate) role: Role,
    /// The log is being cut.
    pub(crate) is_truncating: bool,
    /// A leader that came meanwhile.
    pub(crate) waiting: Option<(Incarnation, Lead)>,
}

impl Replica {
    /// A replica of a node that has just registered, and has applied all metadata up to its registration:
    /// `promised` is the epoch that it found there.
    #[must_use]
    pub fn new(me: Incarnation, promised: Epoch, log: &Log<'_>, is_complete: bool) -> Replica {
        Replica {
            me,
            promised,
            version: 0,
            led: Epoch(0),
            held: match mutant("P15") {
                true => promised,
                false => log.last_epoch(),
            },
            is_complete,
            is_tail_in_doubt: false,
            is_behind: true,
            peers: Vec::new(),
            role: Role::Idle,
            is_truncating: false,
            waiting: None,
        }
    }

    /// The epoch that it leads.
    #[must_use]
    pub fn leads(&self) -> Option<Epoch> {
        match &self.role {
            Role::Leading(leader) => Some(leader.epoch),
            Role::Idle | Role::Fencing(_) | Role::Following(_) => None,
        }
    }

    /// The epoch in which it leads or follows.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        match &self.role {
            Role::Leading(leader) => Some(leader.epoch),
            Role::Following(follower) => Some(follower.epoch),
            Role::Idle | Role::Fencing(_) => None,
        }
    }

    /// Whether its log has all that it ever acknowledged.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The log was recovered after an unclean stop.
    pub fn doubt_tail(&mut self) {
        self.is_tail_in_doubt = true;
    }

    /// Whether corruption may have removed acknowledged records from the end of the log unnoticed: after an
    /// unclean stop it looks like a torn write. The doubt ends when the replica has caught up with a
    /// leader, or is elected.
    #[must_use]
    pub fn is_tail_in_doubt(&self) -> bool {
        self.is_tail_in_doubt
    }

    /// Whether it [`Replica::is_complete`], and its tail is not in doubt.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.is_complete && !self.is_tail_in_doubt
    }

    /// Whether its log may lack something that its leader had when it came to lead it. It may until it is
    /// led for the first time, and when the connection to the leader is lost.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Whether it [`Replica::is_behind`], or has fallen behind its leader since.
    #[must_use]
    pub fn is_out_of_sync(&self) -> bool {
        self.is_behind || matches!(&self.role, Role::Following(it) if it.lag.is_lagging)
    }

    /// Whether it leads, or has heard from the replica that does.
    #[must_use]
    pub fn is_led(&self) -> bool {
        matches!(self.role, Role::Leading(_) | Role::Following(_))
    }

    /// Whether consumers may read it though another replica leads: it follows that one, and is not behind.
    #[must_use]
    pub fn may_be_read(&self) -> bool {
        let follows = matches!(self.role, Role::Following(_));
        follows && !self.is_truncating && (!self.is_out_of_sync() || mutant("P29"))
    }

    /// The metadata says who leads. Older news than what was promised changes nothing. A new controller
    /// has to be told what the former one knew: for that the last assignment is repeated.
    pub fn assign(
        &mut self,
        now_ns: u64,
        log: &Log<'_>,
        assignment: &Assignment,
        out: &mut Vec<Output>,
    ) {
        let is_me = assignment.leader.is_some_and(|leader| match mutant("P05") {
            true => leader.node == self.me.node,
            false => leader == self.me,
        });
        let epoch = assignment.epoch;
        self.version = self.version.max(assignment.version);
        if epoch < self.promised {
            self.abandon(is_me, epoch, out);
            return;
        }
        self.promised = epoch;
        let follows = match &self.role {
            Role::Leading(leader) => leader.epoch == assignment.epoch,
            Role::Following(follower) => follower.epoch == assignment.epoch,
            Role::Idle | Role::Fencing(_) => false,
        };
        if follows {
            self.change_voters(now_ns, log, assignment, out);
            // A follower says only once that it has left, and the controller that heard of it may be gone.
            if let Some(promised) = self
                .led_progress()
                .iter()
                .filter_map(|it| it.outbid_by)
                .max()
            {
                out.push(Output::Notice(Notice::Abandoned { epoch, promised }));
            }
            return;
        }
        self.rest(out);
        if is_me && epoch > self.led {
            self.is_tail_in_doubt = false;
            self.lead(now_ns, log, assignment, out);
        } else {
            self.abandon(is_me, epoch, out);
        }
    }

    /// Says that it does not lead, where the metadata has it as the leader.
    fn abandon(&self, is_me: bool, epoch: Epoch, out: &mut Vec<Output>) {
        if is_me {
            let promised = self.promised;
            out.push(Output::Notice(Notice::Abandoned { epoch, promised }));
        }
    }

    /// Whether its log rests. Where the end of it is still being cut off, it cannot lead yet.
    #[must_use]
    pub fn can_lead(&self) -> bool {
        !self.is_truncating
    }

    /// The controller looks for a leader of a later epoch: this replica follows nobody of an earlier one.
    /// Before it knows the metadata of that version it does not answer: it may be about to get the log
    /// anew.
    pub fn fence(&mut self, log: &Log<'_>, (epoch, version): (Epoch, u32), out: &mut Vec<Output>) {
        if version > self.version && !mutant("P23") {
            return;
        }
        if epoch <= self.promised {
            let promised = self.promised;
            out.push(Output::Notice(Notice::Refused { epoch, promised }));
            return;
        }
        if !mutant("P04") {
            self.promised = epoch;
        }
        self.rest(out);
        self.role = Role::Fencing(epoch);
        self.respond_to_fence(log, out);
    }

    /// It follows nobody of an earlier epoch from now on, and leads in none.
    pub fn promise(&mut self, epoch: Epoch, out: &mut Vec<Output>) {
        if epoch > self.promised {
            self.promised = epoch;
            self.rest(out);
        }
    }

    /// It does not lead any more, and somebody else has to.
    pub fn resign(&mut self, out: &mut Vec<Output>) {
        if let Some(epoch) = self.leads() {
            self.rest(out);
            self.abandon(true, epoch, out);
        }
    }

    /// Ends what it does.
    pub(crate) fn rest(&mut self, out: &mut Vec<Output>) {
        match &self.role {
            Role::Leading(leader) => out.push(Output::Notice(Notice::Resigns(leader.epoch))),
            // A leader without contact to the controller learns only this way that it is replaced.
            Role::Following(it) if self.peers.contains(&it.leader) => {
                self.outbid(it.leader, it.epoch, out)
            }
            Role::Idle | Role::Fencing(_) | Role::Following(_) => {}
        }
        self.role = Role::Idle;
        self.waiting = None;
    }

    /// Says how far the log reaches, durable or not: whoever is chosen for it leads as the same process,
    /// and counts on its own disk only for what is there.
    fn respond_to_fence(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        let Role::Fencing(epoch) = self.role else {
            return;
        };
        if self.is_truncating && !mutant("P09") {
            return;
        }
        self.role = Role::Idle;
        out.push(Output::Notice(Notice::Fenced(Fenced {
            epoch,
            replica: self.me,
            position: log.position(),
            is_complete: self.is_complete,
            has_corrupt_tail: log.has_corrupt_tail(),
            is_tail_in_doubt: self.is_tail_in_doubt,
        })));
    }

    /// More of the log is durable.
    pub fn persisted(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        match &self.role {
            Role::Idle | Role::Fencing(_) => {}
            // No follower can get past that. Others decide whether it was committed.
            Role::Leading(_) if log.has_corrupt_tail() => self.resign(out),
            Role::Leading(_) => self.commit(log, out),
            Role::Following(_) => self.acknowledge(log, false, out),
        }
    }

    /// The beginning of an epoch is durable.
    pub fn epoch_begun(&mut self, log: &Log<'_>, epoch: Epoch, out: &mut Vec<Output>) {
        // One that was cut off meanwhile is none.
        if log.epochs.iter().any(|known| known.0 == epoch) {
            self.held = self.held.max(epoch);
            self.persisted(log, out);
        }
    }

    /// The log was cut, durably.
    pub fn truncated(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        assert!(
            self.is_truncating,
            "a log is cut because its replica wants it"
        );
        self.is_truncating = false;
        self.held = log.last_epoch();
        if let Some((leader, lead)) = self.waiting.take() {
            self.follow(log, leader, lead, out);
        } else if let Role::Following(_) = self.role {
            self.appended(log, out);
            self.acknowledge(log, false, out);
        } else {
            self.respond_to_fence(log, out);
        }
    }

    /// A message of another replica has arrived.
    pub fn receive(
        &mut self,
        log: &Log<'_>,
        from: Incarnation,
        message: Message,
        out: &mut Vec<Output>,
    ) {
        match message {
            Message::Lead(lead) => self.led_by(log, from, lead, out),
            Message::Ack(ack) => self.acknowledged(log, from, &ack, out),
            Message::Commit {
                epoch,
                upto,
                log_start,
            } => self.sent_committed(log, (from, epoch), (upto, log_start), out),
            Message::Outbid { epoch, promised } => {
                if self.leads() == Some(epoch) && promised > epoch {
                    self.progress_mut(from.node)
                        .into_iter()
                        .for_each(|it| it.outbid_by = Some(promised));
                    out.push(Output::Notice(Notice::Abandoned { epoch, promised }));
                }
            }
            Message::Confirm { epoch, round } => self.asked_to_confirm(from, (epoch, round), out),
            Message::Confirmed { epoch, round } => self.confirmed(from, (epoch, round), out),
        }
    }

    fn led_progress(&self) -> &[Progress] {
        match &self.role {
            Role::Leading(leader) => leader.followers(),
            Role::Idle | Role::Fencing(_) | Role::Following(_) => &[],
        }
    }

    /// The followers that it leads.
    pub fn followers(&self) -> impl Iterator<Item = Incarnation> {
        self.led_progress().iter().map(|progress| progress.follower)
    }

    /// How far the followers that it leads have the log on disk, where that is known.
    pub fn follower_ends(&self) -> impl Iterator<Item = (NodeId, Option<Offset>)> {
        self.led_progress()
            .iter()
            .map(|it| (it.follower.node, it.matched))
    }

    /// The durable end that each follower has last reported, even before it holds this epoch.
    pub fn reported_ends(&self) -> impl Iterator<Item = (NodeId, Offset)> {
        self.led_progress()
            .iter()
            .map(|it| (it.follower.node, it.durable))
    }

    /// Another node can be reached, for the first time or again.
    pub fn peer_up(
        &mut self,
        now_ns: u64,
        log: &Log<'_>,
        peer: Incarnation,
        out: &mut Vec<Output>,
    ) {
        self.peer_down(peer.node);
        self.peers.push(peer);
        self.lead_peer(now_ns, log, peer, out);
    }

    /// Another node cannot be reached any more: what was on its way to it may be lost.
    pub fn peer_down(&mut self, node: NodeId) {
        self.peers.retain(|peer| peer.node != node);
        match &mut self.role {
            Role::Leading(leader) => {
                leader.forget(node);
                leader.maintain_voters(self.me.node, 0);
            }
            Role::Following(follower) => self.is_behind |= follower.leader.node == node,
            Role::Idle | Role::Fencing(_) => {}
        }
    }

    /// Sends a follower's state to its leader.
    pub(crate) fn acknowledge(&mut self, log: &Log<'_>, resend: bool, out: &mut Vec<Output>) {
        let Role::Following(follower) = &mut self.role else {
            return;
        };
        if self.is_truncating && !mutant("P14") {
            return;
        }
        follower.commit(log, out);
        if follower.is_whole(self.held, log.intact) {
            (self.is_complete, self.is_tail_in_doubt, self.is_behind) = (true, false, false);
        }
        self.is_tail_in_doubt &= !mutant("P47");
        let durable = match mutant("P06") {
            true => log.end,
            false if mutant("P28") => log.durable,
            false => log.intact,
        };
        let ack = Ack {
            epoch: follower.epoch,
            version: follower.version,
            held: self.held,
            durable,
            end: log.end,
            resend,
        };
        out.push(Output::Send(follower.leader.node, Message::Ack(ack)));
    }
}

#[cfg(test)]
mod tests;
