//! The leader: every follower gets what its log lacks, and what enough disks have is committed.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId, Offset};

use crate::partition::assignment::Assignment;
use crate::partition::check_quorum::QuorumCheck;
use crate::partition::epochs::Log;
use crate::partition::leadership_transfer::Leaving;
use crate::partition::message::{Ack, Incarnation, Lead, Message};
use crate::partition::progress::Progress;
use crate::partition::quorum::Quorum;
use crate::partition::read_index::Confirmation;
use crate::partition::reconfiguration::Voters;
use crate::partition::replica::{Notice, Output, Replica, Role};

/// A leader in one epoch.
#[derive(Debug)]
pub(crate) struct Leader {
    pub epoch: Epoch,
    /// Where the epoch begins in the log.
    pub start: Offset,
    pub quorum: Quorum,
    pub voters: Voters,
    followers: Vec<Progress>,
    pub confirmation: Confirmation,
    /// It lets another replica lead: see `transfer`.
    pub leaving: Option<Leaving>,
    pub quorum_check: QuorumCheck,
}

impl Leader {
    pub fn progress(&self, node: NodeId) -> Option<&Progress> {
        self.followers.iter().find(|it| it.follower.node == node)
    }

    pub fn progress_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.followers
            .iter_mut()
            .find(|it| it.follower.node == node)
    }

    pub fn followers(&self) -> &[Progress] {
        &self.followers
    }

    /// Whether a node has the log, and follows.
    pub fn has_follower(&self, node: NodeId) -> bool {
        self.quorum.has_follower(node) || self.voters.are_to_have(node)
    }

    /// Up to where a node has the log on disk, if it has the beginning of this epoch. `own` is what the
    /// leader `me` has: the last epoch that has begun, and the durable end.
    pub fn has(&self, me: NodeId, own: (Epoch, Offset), node: NodeId) -> Option<Offset> {
        match node == me {
            true => (own.0 == self.epoch).then_some(own.1),
            false if mutant("P17") => self.followers.iter().filter_map(|it| it.matched).max(),
            false => self.progress(node)?.matched,
        }
    }

    /// Nothing is known of a follower any more.
    pub fn forget(&mut self, node: NodeId) {
        self.followers.retain(|it| it.follower.node != node);
    }
}

impl Replica {
    pub(crate) fn lead(
        &mut self,
        now_ns: u64,
        log: &Log<'_>,
        assignment: &Assignment,
        out: &mut Vec<Output>,
    ) {
        assert_eq!(
            assignment.epoch, self.promised,
            "a leader has promised its epoch"
        );
        assert!(assignment.epoch > self.led, "a replica leads an epoch once");
        self.led = assignment.epoch;
        let has_epoch = log.epochs.last().is_some_and(|last| last.0 >= self.led);
        if self.is_truncating || has_epoch {
            // It followed a peer that the controller did not elect. Another election has to follow.
            self.promised = self.promised.max(log.last_epoch());
            let (epoch, promised) = (assignment.epoch, self.promised);
            return out.push(Output::Notice(Notice::Abandoned { epoch, promised }));
        }
        self.is_behind = false;
        self.role = Role::Leading(Box::new(Leader {
            epoch: assignment.epoch,
            start: log.end,
            quorum: assignment.quorum.clone(),
            voters: Voters::new(now_ns, assignment),
            followers: Vec::new(),
            confirmation: Confirmation::default(),
            leaving: None,
            quorum_check: QuorumCheck::default(),
        }));
        if assignment.unclean_epoch == Some(assignment.epoch) {
            // Whatever it has is the partition from now on.
            self.is_complete = true;
            out.push(Output::Commit(log.durable));
        }
        out.push(Output::BeginEpoch(assignment.epoch));
        for at in 0..self.peers.len() {
            self.lead_peer(now_ns, log, self.peers[at], out);
        }
        out.push(Output::Notice(Notice::Leads(assignment.epoch)));
    }

    /// Begins to lead a node, if it has a replica and this one leads.
    pub(crate) fn lead_peer(
        &mut self,
        now_ns: u64,
        log: &Log<'_>,
        peer: Incarnation,
        out: &mut Vec<Output>,
    ) {
        let me = self.me.node;
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        if leader.has_follower(peer.node) {
            leader.forget(peer.node);
            let news_ns = leader.quorum.commit_news_ns();
            let progress = Progress::asked(peer, (leader.voters.version, log.end), now_ns, news_ns);
            leader.followers.push(progress);
            leader.introduce(log, peer.node, out);
            leader.maintain_voters(me, now_ns);
        }
    }

    /// Why an acknowledgement for this leader cannot be true.
    pub(crate) fn reason_to_reject_ack(
        &self,
        log: &Log<'_>,
        from: Incarnation,
        ack: &Ack,
    ) -> Option<&'static str> {
        let is_current = self.leads() == Some(ack.epoch) && self.followers().any(|it| it == from);
        let is_impossible = ack.end > log.end || ack.durable > ack.end || ack.held > ack.epoch;
        (is_current && is_impossible && !mutant("P44"))
            .then_some("it acknowledges more than this leader's log or its own log has")
    }

    /// A follower says how far it is.
    pub(crate) fn acknowledged(
        &mut self,
        log: &Log<'_>,
        from: Incarnation,
        ack: &Ack,
        out: &mut Vec<Output>,
    ) {
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let progress = leader.followers.iter_mut().find(|it| it.follower == from);
        if let Some(progress) = progress
            && ack.epoch == leader.epoch
            && (ack.version >= progress.since_version || mutant("P24"))
        {
            let was_stalled = progress.is_stalled();
            progress.note(ack, leader.epoch);
            if was_stalled {
                leader.maintain_voters(self.me.node, 0);
            }
            self.commit(log, out);
        }
    }

    /// Commits what a quorum has on disk. Not before all of it has the beginning of this epoch: only then
    /// no other log can win an election that lacks what is committed.
    pub(crate) fn commit(&mut self, log: &Log<'_>, out: &mut Vec<Output>) {
        let Role::Leading(leader) = &self.role else {
            return;
        };
        let own = (self.held, log.intact);
        let has = |node: NodeId| leader.has(self.me.node, own, node);
        let mut reached = leader.quorum.reached(has);
        if let Some(second) = leader.voters.second_quorum() {
            reached = reached.min(second.reached(has));
        }
        if let Some(reached) = reached
            && (reached >= leader.start || mutant("P01"))
            && reached > log.committed
        {
            out.push(Output::Commit(reached.min(log.end)));
        }
    }

    /// Whether every follower that can be reached has the log up to there on disk, and was told that it is
    /// committed.
    #[must_use]
    pub fn is_known_everywhere(&self, upto: Offset) -> bool {
        let Role::Leading(leader) = &self.role else {
            return false;
        };
        let mut followers = leader.followers.iter();
        followers.all(|progress| progress.knows(upto))
    }

    /// The same of every other voter, whether it can be reached or not.
    #[must_use]
    pub fn is_known_to_voters(&self, upto: Offset) -> bool {
        let Role::Leading(leader) = &self.role else {
            return false;
        };
        let knows = |node: &NodeId| leader.progress(*node).is_some_and(|it| it.knows(upto));
        let mut voters = leader.quorum.voters().iter();
        voters.all(|node| *node == self.me.node || knows(node))
    }

    /// Whether a follower is in sync, and has the log up to there on disk: consumers may read it there.
    #[must_use]
    pub fn may_be_read_at(&self, node: NodeId, upto: Offset) -> bool {
        let Role::Leading(leader) = &self.role else {
            return false;
        };
        let has = |it: &Progress| it.matched >= Some(upto.max(it.introduced_at)) || mutant("P30");
        leader.quorum.voters().contains(&node) && leader.progress(node).is_some_and(has)
    }

    /// Whether records are committed with what a follower has, or are about to be. It must not be kept
    /// waiting.
    #[must_use]
    pub fn counts(&self, node: NodeId) -> bool {
        let Role::Leading(leader) = &self.role else {
            return false;
        };
        let second = leader.voters.second_quorum();
        let mut quorums = std::iter::once(&leader.quorum).chain(second);
        quorums.any(|it| it.voters().contains(&node)) && !mutant("P31")
    }

    /// Consumers read a follower: it hears at once what is committed.
    pub fn is_read_at(&mut self, node: NodeId) {
        self.progress_mut(node)
            .into_iter()
            .for_each(Progress::notify_at_once);
    }

    /// Before [`Replica::tick`]: the link to a follower has a backlog since that time.
    pub fn hold_probe(&mut self, now_ns: u64, node: NodeId, backlog_ns: u64) {
        if let Some(progress) = self.progress_mut(node) {
            progress.hold_probe(now_ns, backlog_ns);
        }
    }

    pub(crate) fn progress_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        match &mut self.role {
            Role::Leading(leader) => leader.progress_mut(node),
            Role::Idle | Role::Fencing(_) | Role::Following(_) => None,
        }
    }

    /// Where batches for a follower begin, if it may get more.
    #[must_use]
    pub fn next_for(&self, node: NodeId) -> Option<Offset> {
        let Role::Leading(leader) = &self.role else {
            return None;
        };
        leader.progress(node)?.next()
    }

    /// Batches up to `upto` were sent to a follower, and with them what is committed.
    ///
    /// # Panics
    /// When [`Replica::next_for`] did not ask for them.
    pub fn sent(&mut self, now_ns: u64, log: &Log<'_>, node: NodeId, upto: Offset, bytes: usize) {
        let Role::Leading(leader) = &mut self.role else {
            panic!("only a leader sends batches");
        };
        let progress = leader
            .progress_mut(node)
            .expect("batches go to a follower that is known");
        progress.sent(now_ns, upto, bytes, log.committed);
    }

    /// Asks followers again that did not answer, and tells those what is committed that get no batches.
    pub fn tick(&mut self, now_ns: u64, log: &Log<'_>, out: &mut Vec<Output>) {
        let leader = match &mut self.role {
            Role::Leading(leader) => leader,
            Role::Following(follower) => {
                return follower.lag.tick(now_ns, log.intact, follower.committed);
            }
            Role::Idle | Role::Fencing(_) => return,
        };
        let mut has_stalled = false;
        let mut followers = std::mem::take(&mut leader.followers);
        for progress in &mut followers {
            let node = progress.follower.node;
            if progress.ask_again(now_ns, log.end) {
                leader.introduce(log, node, out);
                has_stalled |= progress.is_stalled();
            } else if progress.tell(now_ns, log) {
                let commit = Message::Commit {
                    epoch: leader.epoch,
                    upto: log.committed,
                    log_start: log.start,
                };
                out.push(Output::Send(node, commit));
            }
        }
        leader.followers = followers;
        if has_stalled && leader.voters.deadline_ns().is_none() {
            leader.maintain_voters(self.me.node, now_ns);
        }
        self.check_voters(now_ns, log, out);
        self.end_transfer(now_ns, log, out);
    }

    /// When [`Replica::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self, log: &Log<'_>) -> Option<u64> {
        let leader = match &self.role {
            Role::Leading(leader) => leader,
            Role::Following(follower) => {
                return follower.lag.deadline_ns(log.intact, follower.committed);
            }
            Role::Idle | Role::Fencing(_) => return None,
        };
        let followers = leader.followers.iter();
        let deadlines = followers.filter_map(|it| it.deadline_ns(log));
        let looks = leader.voters.deadline_ns().into_iter();
        let leaves = leader.leaving.map(|it| it.look_at_ns);
        deadlines.chain(looks).chain(leaves).min()
    }
}

impl Leader {
    /// Everything that a follower has to answer, which may not have heard any of it.
    fn introduce(&self, log: &Log<'_>, node: NodeId, out: &mut Vec<Output>) {
        let lead = Message::Lead(self.introduction(log));
        out.push(Output::Send(node, lead));
        let question = self.confirmation.question(self.epoch);
        out.extend(question.map(|question| Output::Send(node, question)));
    }

    fn introduction(&self, log: &Log<'_>) -> Lead {
        let mut epochs = log.epochs.to_vec();
        if log.last_epoch() < self.epoch {
            // It begins when the output that says so is carried out.
            epochs.push((self.epoch, log.end));
        }
        Lead {
            epoch: self.epoch,
            epochs,
            first: log.first,
            end: log.end,
            committed: log.committed,
            version: self.voters.version,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnation(node: i32) -> Incarnation {
        Incarnation {
            node: NodeId(node),
            registration: 7,
        }
    }

    /// The leader of epoch 4, which begins at 10, with followers that were just asked. Of them node 4 does
    /// not vote.
    fn leader(log: &Log<'_>) -> Replica {
        let before = Log {
            epochs: &log.epochs[..1],
            ..*log
        };
        let mut replica = Replica::new(incarnation(1), Epoch(2), &before, true);
        let quorum = Quorum::of_metadata([1, 2, 3].map(NodeId).to_vec());
        let assignment = Assignment::new(Epoch(4), Some(incarnation(1)), quorum);
        let mut out = Vec::new();
        replica.assign(0, &before, &assignment, &mut out);
        assert_eq!(
            out,
            [
                Output::BeginEpoch(Epoch(4)),
                Output::Notice(Notice::Leads(Epoch(4)))
            ]
        );
        out.clear();
        replica.epoch_begun(log, Epoch(4), &mut out);
        for node in [2, 3, 4] {
            replica.peer_up(0, log, incarnation(node), &mut out);
        }
        assert_eq!(out.len(), 3, "{out:?}");
        replica
    }

    fn commits(
        (replica, from): (&mut Replica, i32),
        log: &Log<'_>,
        held: u32,
        durable: i64,
    ) -> Vec<Output> {
        let ack = Ack {
            epoch: Epoch(4),
            version: 0,
            held: Epoch(held),
            durable: Offset(durable),
            end: Offset(10),
            resend: false,
        };
        let mut out = Vec::new();
        replica.receive(log, incarnation(from), Message::Ack(ack), &mut out);
        out
    }

    /// The log of these tests: all of it is on the leader's disk.
    fn with_log(test: impl FnOnce(&Log<'_>)) {
        test(&Log {
            first: Offset(0),
            start: Offset(0),
            committed: Offset(3),
            durable: Offset(10),
            intact: Offset(10),
            end: Offset(10),
            epochs: &[(Epoch(2), Offset(0)), (Epoch(4), Offset(10))],
        });
    }

    /// Figure 8 of the Raft paper: a replica that has the records of earlier epochs, and not the beginning
    /// of this one, may lose an election to one that lacks them.
    #[test]
    fn records_are_committed_with_the_beginning_of_the_epoch_and_not_before() {
        with_log(|log| {
            let mut replica = leader(log);
            let mut commits = |held, durable| commits((&mut replica, 2), log, held, durable);
            assert_eq!(commits(2, 10), [], "not the beginning");
            assert_eq!(commits(4, 9), [], "not all before it");
            assert_eq!(commits(4, 10), [Output::Commit(Offset(10))]);
        });
    }

    /// Another replica may give up its log because this one has everything.
    #[test]
    fn a_replica_counts_for_what_it_has_in_front_of_its_first_damage() {
        with_log(|log| {
            let mut replica = leader(log);
            let damaged = Log {
                intact: Offset(7),
                ..*log
            };
            assert_eq!(commits((&mut replica, 2), &damaged, 4, 10), []);
            let committed = commits((&mut replica, 3), &damaged, 4, 10);
            assert_eq!(
                committed,
                [Output::Commit(Offset(10))],
                "two others have it"
            );
            let (me, leader) = (incarnation(2), incarnation(1));
            let mut follower = Replica::new(me, Epoch(2), &damaged, true);
            let (lead, mut out) = (replica_leads(&damaged), Vec::new());
            follower.receive(&damaged, leader, Message::Lead(lead), &mut out);
            let [Output::Send(_, Message::Ack(ack))] = &out[..] else {
                panic!("{out:?}");
            };
            assert_eq!((ack.durable, ack.end), (Offset(7), Offset(10)));
        });
    }

    /// How the leader of epoch 4 introduces itself.
    fn replica_leads(log: &Log<'_>) -> Lead {
        Lead {
            epoch: Epoch(4),
            epochs: log.epochs.to_vec(),
            first: log.first,
            end: log.end,
            committed: log.committed,
            version: 0,
        }
    }

    /// It left and came back with nothing. What it said before was still on its way.
    #[test]
    fn what_a_replica_had_before_it_left_counts_for_nothing() {
        with_log(|log| {
            let mut replica = leader(log);
            let quorum = |nodes: &[i32]| {
                let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
                Assignment::new(Epoch(4), Some(incarnation(1)), Quorum::new(nodes, 1))
            };
            let mut out = Vec::new();
            for (version, nodes) in [(1, &[1, 3][..]), (2, &[1, 2, 3])] {
                let mut assignment = quorum(nodes);
                assignment.version = version;
                replica.assign(0, log, &assignment, &mut out);
            }
            assert_eq!(commits((&mut replica, 2), log, 4, 10), [], "of version 0");
            let ack = Ack {
                epoch: Epoch(4),
                version: 2,
                held: Epoch(4),
                durable: Offset(10),
                end: Offset(10),
                resend: false,
            };
            out.clear();
            replica.receive(log, incarnation(2), Message::Ack(ack), &mut out);
            assert_eq!(out, [Output::Commit(Offset(10))]);
        });
    }

    /// Node 4 follows and does not vote.
    #[test]
    fn consumers_are_sent_to_voters_that_have_their_record_on_disk() {
        with_log(|log| {
            let mut replica = leader(log);
            for (node, held, durable) in [(2, 4, 12), (3, 4, 9), (4, 4, 12)] {
                commits((&mut replica, node), log, held, durable);
            }
            let may = |node, offset| replica.may_be_read_at(NodeId(node), Offset(offset));
            assert!(may(2, 12) && may(2, 0));
            assert!(!may(2, 13), "it does not have it");
            assert!(!may(3, 5), "it has not caught up");
            assert!(!may(4, 5) && !may(1, 5));
        });
    }

    #[test]
    fn what_a_follower_has_that_does_not_vote_counts_for_nothing() {
        with_log(|log| {
            let mut replica = leader(log);
            assert_eq!(commits((&mut replica, 4), log, 4, 10), []);
            let committed = commits((&mut replica, 3), log, 4, 10);
            assert_eq!(committed, [Output::Commit(Offset(10))]);
        });
    }
}
