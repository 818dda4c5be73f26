//! The follower: its log becomes the leader's, first by giving up what the leader does not have, then batch
//! by batch.

use std::collections::VecDeque;

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Offset};

use crate::partition::epochs::{Log, sync_point};
use crate::partition::lag::Lag;
use crate::partition::message::{Incarnation, Lead, Message};
use crate::partition::replica::{Notice, Output, Replica, Role};

/// A follower of one leader.
#[derive(Debug)]
pub(crate) struct Follower {
    pub leader: Incarnation,
    pub epoch: Epoch,
    /// As the leader has introduced itself.
    pub version: u32,
    /// Epochs of the leader that begin where this log ends, or behind that.
    pub ahead: VecDeque<(Epoch, Offset)>,
    /// Where the leader's log begins, as far as it has said.
    leader_start: Offset,
    /// Where the leader's log ended when it began to lead. Whatever this replica acknowledged before, and
    /// was committed, lies in front of it.
    leader_end: Offset,
    /// What the leader says is committed, wherever this log ends.
    pub committed: Offset,
    pub lag: Lag,
    /// It told the leader that it misses batches, and has appended none since. When it has no room, it does
    /// not ask for the same ones all the time.
    has_complained: bool,
    /// The oldest epoch that the leader lists. Batches that it is about to delete may have older ones.
    oldest_epoch: Epoch,
    /// Where this log ended when a corrupt batch last arrived.
    corrupt_at: Option<Offset>,
}

impl Follower {
    /// Whether a log that has the beginning of epoch `held` on disk, and this much, has all that its
    /// replica ever acknowledged, whatever was lost before.
    pub fn is_whole(&self, held: Epoch, durable: Offset) -> bool {
        held == self.epoch && durable >= self.leader_end
    }

    /// Passes on what is committed, as far as it is on this disk. The log start can move only that far.
    pub fn commit(&self, log: &Log<'_>, out: &mut Vec<Output>) {
        let upto = self.committed.min(log.durable);
        if upto > log.committed {
            out.push(Output::Commit(upto));
            if self.leader_start > log.start.max(log.committed) {
                out.push(Output::Notice(Notice::StartAt(self.leader_start)));
            }
        }
    }
}

impl Replica {
    /// A leader wants to be followed.
    pub(crate) fn led_by(
        &mut self,
        log: &Log<'_>,
        from: Incarnation,
        lead: Lead,
        out: &mut Vec<Output>,
    ) {
        if lead.epoch < self.promised {
            self.outbid(from, lead.epoch, out);
            return;
        }
        if lead.version > self.version && !mutant("P23") {
            // This log may be about to be given up. The leader asks again until that is known here.
            return;
        }
        if self.contradiction(from, &lead).is_some() {
            return;
        }

        // A leader only appends, so it has sent this Lead before the last records here. It may have
        // committed them with this replica's acknowledgement. It repeats its Lead if it needs a response.
        let is_outdated = log.last_epoch() == lead.epoch && lead.end < log.end;
        if is_outdated && !mutant("P54") {
            return;
        }

        self.promised = lead.epoch;
        self.rest(out);
        if self.is_truncating {
            self.waiting = Some((from, lead));
        } else {
            self.follow(log, from, lead, out);
        }
    }

    /// Why a message cannot come from a correct replica of this log. The host logs the reason, and does not
    /// pass the message on.
    #[must_use]
    pub fn reason_to_reject(
        &self,
        log: &Log<'_>,
        from: Incarnation,
        message: &Message,
    ) -> Option<&'static str> {
        match message {
            Message::Lead(lead) => self.contradiction(from, lead),
            Message::Ack(ack) => self.reason_to_reject_ack(log, from, ack),
            Message::Commit { .. }
            | Message::Outbid { .. }
            | Message::Confirm { .. }
            | Message::Confirmed { .. } => None,
        }
    }

    fn contradiction(&self, from: Incarnation, lead: &Lead) -> Option<&'static str> {
        let leader = match &self.role {
            Role::Leading(leader) => Some((leader.epoch, self.me)),
            Role::Following(follower) => Some((follower.epoch, follower.leader)),
            Role::Idle | Role::Fencing(_) => None,
        };
        let ascend = |pair: &[(Epoch, Offset)]| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1;
        let is_own = |last: &(Epoch, Offset)| last.0 == lead.epoch && last.1 <= lead.end;
        if mutant("P43") {
            None
        } else if leader.is_some_and(|(epoch, leader)| epoch == lead.epoch && leader != from) {
            Some("it claims to lead an epoch that has another leader")
        } else if !lead.epochs.windows(2).all(ascend) {
            Some("the epochs of its log do not ascend")
        } else if !lead.epochs.last().is_some_and(is_own) {
            Some("its log does not end in the epoch that it leads")
        } else if lead.first.max(lead.committed) > lead.end {
            Some("its log starts or is committed after its end")
        } else {
            None
        }
    }

    /// Tells a leader of an earlier epoch than this replica has promised.
    pub(crate) fn outbid(&self, leader: Incarnation, epoch: Epoch, out: &mut Vec<Output>) {
        let promised = self.promised;
        if epoch < promised {
            let outbid = Message::Outbid { epoch, promised };
            out.push(Output::Send(leader.node, outbid));
        }
    }

    /// Follows a leader; what only this log has goes.
    pub(crate) fn follow(
        &mut self,
        log: &Log<'_>,
        leader: Incarnation,
        lead: Lead,
        out: &mut Vec<Output>,
    ) {
        assert_eq!(
            lead.epoch, self.promised,
            "a follower has promised its epoch"
        );
        assert!(!self.is_truncating, "one truncation runs at a time");
        self.is_behind = true;
        let point = sync_point(log, &lead.epochs, lead.end);
        let common = point.epoch.unwrap_or(Epoch(0));
        // The leader's log may have lost its beginning to retention since: what is there was committed.
        let is_behind_start = point.end < lead.first;
        if point.end.max(lead.first) < log.committed {
            let at = point.end;
            out.push(Output::Notice(Notice::Conflict { leader, at }));
            return;
        }
        let is_kept = |known: &(Epoch, Offset)| !is_behind_start && known.0 <= common;
        let oldest_epoch = lead.epochs.first().map_or(lead.epoch, |oldest| oldest.0);
        let ahead = lead.epochs.into_iter().filter(|known| !is_kept(known));
        self.role = Role::Following(Follower {
            leader,
            epoch: lead.epoch,
            version: lead.version,
            ahead: ahead.collect(),
            leader_start: Offset::ZERO,
            leader_end: lead.end,
            committed: lead.committed,
            lag: Lag::default(),
            has_complained: false,
            oldest_epoch,
            corrupt_at: None,
        });
        if is_behind_start {
            self.is_truncating = true;
            out.push(Output::Reset { to: lead.first });
        } else if point.end < log.end || common < log.last_epoch() {
            self.is_truncating = true;
            let upto_epoch = match mutant("P08") {
                true => log.last_epoch(),
                false => common,
            };
            let to = point.end;
            out.push(Output::Truncate { to, upto_epoch });
        } else {
            self.appended(log, out);
            self.acknowledge(log, false, out);
        }
    }

    /// The host did not begin the truncation or reset that this replica has just asked for.
    pub fn truncation_rejected(&mut self) {
        self.is_truncating = false;
        self.stop_following();
    }

    /// It follows nobody until a leader asks again.
    pub fn stop_following(&mut self) {
        self.waiting = None;
        if let Role::Following(_) = self.role {
            self.role = Role::Idle;
        }
    }

    /// The leader that it follows.
    #[must_use]
    pub fn leader(&self) -> Option<Incarnation> {
        match &self.role {
            Role::Following(follower) => Some(follower.leader),
            Role::Idle | Role::Fencing(_) | Role::Leading(_) => None,
        }
    }

    /// Whether it takes batches from this leader now.
    #[must_use]
    pub fn follows(&self, (from, epoch): (Incarnation, Epoch)) -> bool {
        let is_it = |follower: &Follower| follower.leader == from && follower.epoch == epoch;
        matches!(&self.role, Role::Following(follower) if is_it(follower)) && !self.is_truncating
    }

    /// Whether the batch that continues the log may have this epoch, by the epochs that the leader listed.
    #[must_use]
    pub fn expects_epoch(&self, log: &Log<'_>, epoch: Epoch) -> bool {
        let Role::Following(follower) = &self.role else {
            return false;
        };
        epoch == log.last_epoch() || (log.last_epoch()..follower.oldest_epoch).contains(&epoch)
    }

    /// A corrupt batch has arrived. The first time at this place the follower asks for it again at once.
    /// After that it waits for the leader's timeout, so that lasting corruption causes no busy loop.
    pub fn received_corrupt(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        let Role::Following(follower) = &mut self.role else {
            return;
        };
        follower.has_complained = true;
        if follower.corrupt_at.replace(log.end) != Some(log.end) || mutant("P42") {
            self.acknowledge(log, true, out);
        }
    }

    /// A batch of the leader has arrived, with what was committed when it was sent. True when it is to be
    /// appended, and [`Replica::appended`] to be called; false when it is there already, or cannot be yet.
    #[must_use]
    pub fn offer(
        &mut self,
        log: &Log<'_>,
        (from, epoch): (Incarnation, Epoch),
        base: Offset,
        committed: Offset,
        out: &mut Vec<Output>,
    ) -> bool {
        let Role::Following(follower) = &mut self.role else {
            self.outbid(from, epoch, out);
            return false;
        };
        if follower.leader != from || follower.epoch != epoch || self.is_truncating {
            return false;
        }
        if base <= log.end {
            // Before version 4 it is relative to `base`, which no CRC covers.
            follower.committed = follower.committed.max(committed);
        }
        if base > log.end && !follower.has_complained {
            follower.has_complained = true;
            self.acknowledge(log, true, out);
            return false;
        }
        if base < log.end {
            // Nothing becomes durable by it: what it says is committed counts at once.
            follower.commit(log, out);
        }
        base == log.end || base < log.end && mutant("P37")
    }

    /// What was offered found no room: nothing behind it is missed until [`Replica::ask_again`].
    pub fn is_out_of_memory(&mut self) {
        if let Role::Following(follower) = &mut self.role {
            follower.has_complained = true;
        }
    }

    /// There may be room now: the leader is to send again what comes next.
    pub fn ask_again(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        self.is_out_of_memory();
        self.acknowledge(log, true, out);
    }

    /// What was offered is in the log: epochs of the leader that begin where it ends now begin.
    pub fn appended(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        let Role::Following(follower) = &mut self.role else {
            return;
        };
        follower.has_complained = false;
        while let Some((epoch, start)) = follower.ahead.front().copied()
            && start <= log.end
        {
            follower.ahead.pop_front();
            out.push(Output::BeginEpoch(epoch));
        }
    }

    /// The leader says what is committed, and where its log begins.
    pub(crate) fn sent_committed(
        &mut self,
        log: &Log<'_>,
        (from, epoch): (Incarnation, Epoch),
        (upto, log_start): (Offset, Offset),
        out: &mut Vec<Output>,
    ) {
        if let Role::Following(follower) = &mut self.role
            && follower.leader == from
            && follower.epoch == epoch
            && !self.is_truncating
        {
            follower.committed = follower.committed.max(upto);
            follower.commit(log, out);
            follower.leader_start = log_start;
            if log_start > log.start {
                out.push(Output::Notice(Notice::StartAt(log_start)));
            }
        } else {
            self.outbid(from, epoch, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::NodeId;

    use super::*;
    use crate::partition::message::Ack;

    /// The metadata knows the epoch since this process has started, and this disk does not.
    #[test]
    fn an_epoch_is_acknowledged_when_its_beginning_is_durable() {
        let [me, leader] = [1, 2].map(|node| Incarnation {
            node: NodeId(node),
            registration: 7,
        });
        let (epochs, end) = ([(Epoch(2), Offset(0)), (Epoch(4), Offset(10))], Offset(10));
        let after = Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(0),
            durable: end,
            intact: end,
            end,
            epochs: &epochs,
        };
        let before = Log {
            epochs: &epochs[..1],
            ..after
        };
        let acknowledges = |held| {
            let ack = Ack {
                epoch: Epoch(4),
                version: 0,
                held,
                durable: end,
                end,
                resend: false,
            };
            Output::Send(leader.node, Message::Ack(ack))
        };
        let lead = Lead {
            epoch: Epoch(4),
            epochs: epochs.to_vec(),
            first: Offset(0),
            end,
            committed: Offset(0),
            version: 0,
        };
        let (mut replica, mut out) = (Replica::new(me, Epoch(4), &before, true), Vec::new());
        replica.receive(&before, leader, Message::Lead(lead), &mut out);
        assert_eq!(out, [Output::BeginEpoch(Epoch(4)), acknowledges(Epoch(2))]);
        out.clear();
        replica.epoch_begun(&after, Epoch(4), &mut out);
        assert_eq!(out, [acknowledges(Epoch(4))]);
    }

    #[test]
    fn consumers_read_a_follower_that_has_what_its_leader_had() {
        let [me, leader] = [1, 2].map(|node| Incarnation {
            node: NodeId(node),
            registration: 7,
        });
        let epochs = [(Epoch(4), Offset(0))];
        let log = |durable| Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(0),
            durable: Offset(durable),
            intact: Offset(durable),
            end: Offset(durable),
            epochs: &epochs,
        };
        let lead = |epoch| Lead {
            epoch: Epoch(epoch),
            epochs: epochs.to_vec(),
            first: Offset(0),
            end: Offset(10),
            committed: Offset(0),
            version: 0,
        };
        let (mut replica, mut out) = (Replica::new(me, Epoch(4), &log(5), true), Vec::new());
        assert!(!replica.may_be_read(), "nobody leads it");
        replica.receive(&log(5), leader, Message::Lead(lead(4)), &mut out);
        assert!(!replica.may_be_read(), "it lacks five records");
        replica.persisted(&log(10), &mut out);
        assert!(replica.may_be_read());
        replica.peer_down(leader.node);
        assert!(!replica.may_be_read(), "its leader is gone");
        replica.receive(&log(10), leader, Message::Lead(lead(4)), &mut out);
        assert!(replica.may_be_read());
        replica.promise(Epoch(5), &mut out);
        assert!(!replica.may_be_read(), "another one is about to lead");
    }

    /// A replica with 20 records of epoch 4, of which it knows 10 as committed, gets a Lead of a log that
    /// has `kept` of them. Returns the replica and its outputs.
    fn led_by_shorter_log(epoch: Epoch, kept: Offset) -> (Replica, Vec<Output>) {
        let [me, leader] = [1, 2].map(|node| Incarnation {
            node: NodeId(node),
            registration: 7,
        });
        let log = Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(10),
            durable: Offset(20),
            intact: Offset(20),
            end: Offset(20),
            epochs: &[(Epoch(4), Offset(0))],
        };
        let current = Lead {
            epoch: Epoch(4),
            epochs: log.epochs.to_vec(),
            first: Offset(0),
            end: log.end,
            committed: Offset(0),
            version: 0,
        };
        let mut replica = Replica::new(me, Epoch(4), &log, true);
        replica.receive(
            &log,
            leader,
            Message::Lead(current.clone()),
            &mut Vec::new(),
        );
        assert!(replica.is_led() && !replica.is_behind());

        let mut shorter = Lead {
            epoch,
            end: kept,
            ..current
        };
        if epoch > Epoch(4) {
            shorter.epochs.push((epoch, kept));
        }
        let mut out = Vec::new();
        replica.receive(&log, leader, Message::Lead(shorter), &mut out);
        (replica, out)
    }

    #[test]
    fn only_a_later_epoch_truncates_records() {
        for kept in [5, 10, 19].map(Offset) {
            let (replica, out) = led_by_shorter_log(Epoch(4), kept);
            assert_eq!(out, [], "an outdated Lead with {kept} records");
            assert!(replica.is_led() && !replica.is_out_of_sync());
        }

        let (to, upto_epoch) = (Offset(10), Epoch(4));
        let (_, out) = led_by_shorter_log(Epoch(5), to);
        assert_eq!(out, [Output::Truncate { to, upto_epoch }]);
    }

    #[test]
    fn a_replica_that_rejects_its_leader_is_out_of_sync() {
        let (replica, out) = led_by_shorter_log(Epoch(5), Offset(5));
        assert!(matches!(out[..], [Output::Notice(Notice::Conflict { .. })]));
        assert!(replica.is_out_of_sync());
    }

    /// The metadata that it does not know yet may take its log away, and give it an empty one.
    #[test]
    fn who_knows_older_metadata_answers_no_fence_and_follows_nobody() {
        let [me, leader] = [1, 2].map(|node| Incarnation {
            node: NodeId(node),
            registration: 7,
        });
        let log = Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(0),
            durable: Offset(0),
            intact: Offset(0),
            end: Offset(0),
            epochs: &[],
        };
        let (mut replica, mut out) = (Replica::new(me, Epoch(3), &log, true), Vec::new());
        replica.fence(&log, (Epoch(4), 1), &mut out);
        let lead = Lead {
            epoch: Epoch(5),
            epochs: vec![(Epoch(5), Offset(0))],
            first: Offset(0),
            end: Offset(0),
            committed: Offset(0),
            version: 1,
        };
        replica.receive(&log, leader, Message::Lead(lead), &mut out);
        assert_eq!(out, []);
        replica.fence(&log, (Epoch(4), 0), &mut out);
        assert!(
            matches!(out[..], [Output::Notice(Notice::Fenced(_))]),
            "{out:?}"
        );
    }

    #[test]
    fn a_log_start_beyond_the_disk_is_followed_when_the_disk_gets_there() {
        let [me, leader] = [1, 2].map(|node| Incarnation {
            node: NodeId(node),
            registration: 7,
        });
        let (epoch, epochs, end) = (Epoch(4), [(Epoch(4), Offset(0))], Offset(13));
        let log = |committed, durable| Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(committed),
            durable: Offset(durable),
            intact: Offset(durable),
            end,
            epochs: &epochs,
        };
        let lead = Lead {
            epoch,
            epochs: epochs.to_vec(),
            first: Offset(0),
            end,
            committed: Offset(11),
            version: 0,
        };
        let (mut replica, mut out) = (Replica::new(me, epoch, &log(11, 11), true), Vec::new());
        replica.receive(&log(11, 11), leader, Message::Lead(lead), &mut out);
        replica.sent_committed(&log(11, 11), (leader, epoch), (end, end), &mut out);
        out.clear();
        replica.persisted(&log(11, 13), &mut out);
        assert_eq!(
            out[..2],
            [Output::Commit(end), Output::Notice(Notice::StartAt(end))]
        );
    }
}
