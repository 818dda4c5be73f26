//! Another quorum for a partition while it is led: replicas come and go, and a voter whose node is gone is
//! given up for a while when nothing could be committed without it.
//!
//! The leader proposes, the metadata decide. From before it has proposed until it sees what was decided,
//! the leader commits only what both quorums have: whichever of them elects the next leader finds all of
//! it. Nothing but a later version of the metadata ends that, so a proposal that does not do any more is
//! withdrawn by proposing the quorum that there is.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId, Offset};

use crate::partition::assignment::{Assignment, Target};
use crate::partition::epochs::Log;
use crate::partition::leader::Leader;
use crate::partition::progress::Progress;
use crate::partition::quorum::Quorum;
use crate::partition::replica::{Notice, Output, Replica, Role};

/// While something is to change, the leader looks this often whether it can.
const LOOK_NS: u64 = 100_000_000;
/// A proposal that was not decided is repeated after this time.
const REPEAT_NS: u64 = 200_000_000;
/// A voter is given up when it could not be reached for so long: longer than a lease, so that others lead
/// by then what it led.
const DEMOTE_AFTER_NS: u64 = 800_000_000;

/// What a leader asks the controller for. It has no effect in another epoch, nor when the metadata have
/// another version by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub epoch: Epoch,
    pub version: u32,
    pub quorum: Quorum,
}

/// The quorum that a leader wants instead of the one that there is.
#[derive(Debug)]
struct Wanted {
    quorum: Quorum,
    /// When it was proposed last. Before that it can be forgotten.
    proposed_at_ns: Option<u64>,
    is_withdrawn: bool,
}

impl Wanted {
    fn new(quorum: Quorum) -> Wanted {
        Wanted {
            quorum,
            proposed_at_ns: None,
            is_withdrawn: false,
        }
    }

    fn is_proposed(&self) -> bool {
        self.proposed_at_ns.is_some()
    }
}

/// What a leader knows of changes of its quorum.
#[derive(Debug)]
pub(crate) struct Voters {
    pub version: u32,
    target: Target,
    wanted: Option<Wanted>,
    /// When it looks again, if there is something to look at.
    look_at_ns: Option<u64>,
    /// What was committed when it looked last. Who has that on disk has caught up.
    mark: Offset,
    /// Voters that cannot be reached, and since when.
    gone: Vec<(NodeId, u64)>,
}

impl Voters {
    pub fn new(now_ns: u64, assignment: &Assignment) -> Voters {
        Voters {
            version: assignment.version,
            target: assignment.target.clone(),
            wanted: None,
            look_at_ns: (!assignment.quorum.is_of_metadata()).then_some(now_ns),
            mark: Offset(i64::MAX),
            gone: Vec::new(),
        }
    }

    /// The quorum that has to have a record as well before it is committed.
    pub fn second_quorum(&self) -> Option<&Quorum> {
        let wanted = self.wanted.as_ref().filter(|_| !mutant("P21"));
        let wanted = wanted.filter(|it| !(it.is_withdrawn && mutant("P36")));
        wanted.map(|wanted| &wanted.quorum)
    }

    /// Whether a node has the log because it is to have it.
    pub fn are_to_have(&self, node: NodeId) -> bool {
        self.target.nodes.contains(&node)
    }

    pub fn allow_unclean(&self) -> bool {
        self.target.allows_unclean
    }

    /// When [`Replica::check_voters`] has something to do.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.look_at_ns
    }
}

/// A quorum that would be better than the one that there is, if these have caught up and those are gone.
fn better_quorum(
    quorum: &Quorum,
    target: &Target,
    has_caught_up: impl Fn(NodeId) -> bool,
    is_down: impl Fn(NodeId) -> bool,
) -> Option<Quorum> {
    let voters = quorum.voters();
    let can_vote = |node: &&NodeId| voters.contains(node) || has_caught_up(**node);
    let mut able: Vec<NodeId> = target.nodes.iter().filter(can_vote).copied().collect();
    if able.len() == target.nodes.len() && target.quorum() != *quorum {
        return Some(target.quorum());
    }
    let there = voters.iter().filter(|node| !is_down(**node));
    let there: Vec<NodeId> = there.copied().collect();
    if there.len() < quorum.commit_size() {
        let are_enough = there.len() >= target.voters_min();
        return are_enough.then(|| Quorum::new(there, target.min_insync));
    }
    // Some of those that were given up are back. An even number survives no more losses than one less.
    if able.len().is_multiple_of(2) && able.len() > target.voters_min() {
        let newest = able.iter().rposition(|node| !voters.contains(node));
        newest.map(|at| able.remove(at));
    }
    let stays = |node: &NodeId| able.contains(node);
    let is_more = able.len() > voters.len() && voters.iter().all(stays);
    (is_more && able.len() >= target.min_insync).then(|| Quorum::new(able, target.min_insync))
}

impl Leader {
    /// Whether a follower can be reached and makes progress, however far behind it is.
    fn is_up(&self, node: NodeId) -> bool {
        let is_late = |it: &Progress| it.matched < Some(self.start) && mutant("P35");
        self.progress(node)
            .is_some_and(|it| !is_late(it) && !it.is_stalled())
    }

    /// The voters that can be reached, `me` included.
    fn voters_up(&self, me: NodeId) -> usize {
        let voters = self.quorum.voters().iter();
        let is_up = |node: &&NodeId| **node == me || self.is_up(**node);
        voters.filter(is_up).count()
    }

    /// Sees to it that the voters are looked at if anything about them can change.
    pub fn maintain_voters(&mut self, me: NodeId, at_ns: u64) {
        if self.quorum.is_of_metadata() {
            // They stay the same.
            self.voters.look_at_ns = None;
            return;
        }
        let (voters, target) = (self.quorum.voters(), &self.voters.target);
        let missing = target.nodes.iter().filter(|node| !voters.contains(node));
        let is_followed = |node: &NodeId| self.progress(*node).is_some();
        // Of nodes that cannot be reached nothing changes until they can.
        let are_down = missing.clone().count() > 0 && !missing.clone().any(is_followed);
        let can_follow_target = target.quorum() != self.quorum && !are_down;
        let there = self.voters_up(me);
        let lacks_voters = there < self.quorum.commit_size() && there >= target.voters_min();
        let has_reason = self.voters.wanted.is_some() || can_follow_target || lacks_voters;
        self.voters.look_at_ns = has_reason.then_some(at_ns);
    }

    /// A quorum that would be better now than the one that there is.
    fn better_quorum(&self, me: NodeId, now_ns: u64) -> Option<Quorum> {
        let voters = &self.voters;
        let is_down = |node: NodeId| {
            let mut gone = voters.gone.iter();
            gone.any(|gone| gone.0 == node && now_ns >= gone.1 + DEMOTE_AFTER_NS)
        };
        let has_caught_up = |node: NodeId| self.has_caught_up(me, node);
        let better = better_quorum(&self.quorum, &voters.target, has_caught_up, is_down);
        better.filter(|quorum| self.keeps_up(me, quorum))
    }

    /// Whether a node has on disk what was committed a while ago, and whatever it may have lost.
    fn has_caught_up(&self, me: NodeId, node: NodeId) -> bool {
        let reached = |it: &Progress| it.matched >= Some(it.introduced_at.max(self.voters.mark));
        node == me || self.progress(node).is_some_and(reached)
    }

    /// Whether as many voters of a quorum as commit have.
    fn keeps_up(&self, me: NodeId, quorum: &Quorum) -> bool {
        let voters = quorum.voters().iter().copied();
        let there: Vec<NodeId> = voters
            .filter(|node| self.has_caught_up(me, *node))
            .collect();
        quorum.is_reached_by(&there)
    }

    /// Whether what is wanted is to be proposed now, for the first time or again. The other quorum has to
    /// have everything that is committed: it does soon, for nothing else is committed meanwhile.
    fn is_proposal_due(
        &mut self,
        me: NodeId,
        own: (Epoch, Offset),
        now_ns: u64,
        log: &Log<'_>,
    ) -> bool {
        let Some(mut wanted) = self.voters.wanted.take() else {
            return false;
        };
        let is_due = match wanted.proposed_at_ns {
            None => {
                let needed = self.start.max(log.committed);
                let reached = wanted.quorum.reached(|node| self.has(me, own, node));
                reached >= Some(needed) || mutant("P22")
            }
            Some(at_ns) => {
                let is_over = !wanted.is_withdrawn && !self.keeps_up(me, &wanted.quorum);
                wanted.is_withdrawn |= is_over;
                is_over || now_ns >= at_ns + REPEAT_NS
            }
        };
        self.voters.wanted = Some(wanted);
        is_due
    }

    /// Notes who cannot be reached.
    fn note_down(&mut self, me: NodeId, now_ns: u64) {
        let mut gone = std::mem::take(&mut self.voters.gone);
        gone.retain(|(node, _)| !self.is_up(*node));
        for node in self.quorum.voters() {
            let is_known = gone.iter().any(|known| known.0 == *node);
            if *node != me && !is_known && !self.is_up(*node) {
                gone.push((*node, now_ns));
            }
        }
        self.voters.gone = gone;
    }
}

impl Replica {
    /// The metadata have another quorum or target for the epoch in which this replica leads.
    pub(crate) fn change_voters(
        &mut self,
        now_ns: u64,
        log: &Log<'_>,
        assignment: &Assignment,
        out: &mut Vec<Output>,
    ) {
        let me = self.me.node;
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        leader.voters.target.clone_from(&assignment.target);
        if assignment.version > leader.voters.version {
            leader.voters.version = assignment.version;
            leader.voters.wanted = None;
            leader.quorum.clone_from(&assignment.quorum);
            for peer in self.peers.clone() {
                let Role::Leading(leader) = &mut self.role else {
                    unreachable!("it leads");
                };
                let is_led = leader.progress(peer.node).is_some();
                if !leader.has_follower(peer.node) {
                    leader.forget(peer.node);
                } else if !is_led {
                    self.lead_peer(now_ns, log, peer, out);
                }
            }
        }
        if let Role::Leading(leader) = &mut self.role {
            leader.maintain_voters(me, now_ns);
        }
        self.commit(log, out);
        self.check_confirmation(out);
    }

    /// The nodes that keep the metadata log are others now.
    pub fn change_metadata_voters(&mut self, log: &Log<'_>, quorum: Quorum, out: &mut Vec<Output>) {
        assert!(quorum.is_of_metadata(), "other voters are in the metadata");
        if let Role::Leading(leader) = &mut self.role {
            leader.quorum = quorum;
        }
        self.commit(log, out);
        self.check_confirmation(out);
    }

    /// Whether this replica leads, and a quorum of its voters has on disk what is committed: more than the
    /// former ones had.
    #[must_use]
    pub fn is_settled(&self, log: &Log<'_>) -> bool {
        let Role::Leading(leader) = &self.role else {
            return false;
        };
        let own = (self.held, log.intact);
        let reached = leader
            .quorum
            .reached(|node| leader.has(self.me.node, own, node));
        reached >= Some(log.committed.max(leader.start)) || mutant("P27")
    }

    /// Looks whether the voters can become what they are to be, or whether it has to go on without some.
    pub(crate) fn check_voters(&mut self, now_ns: u64, log: &Log<'_>, out: &mut Vec<Output>) {
        let (me, own) = (self.me.node, (self.held, log.intact));
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        if leader.voters.look_at_ns.is_none_or(|at_ns| now_ns < at_ns) {
            return;
        }
        leader.note_down(me, now_ns);
        let is_proposed = leader
            .voters
            .wanted
            .as_ref()
            .is_some_and(Wanted::is_proposed);
        if !is_proposed {
            let better = leader.better_quorum(me, now_ns);
            leader.voters.wanted = better.map(Wanted::new);
        }
        let is_due = leader.is_proposal_due(me, own, now_ns, log);
        leader.voters.mark = log.committed;
        if let Some(wanted) = leader.voters.wanted.as_mut().filter(|_| is_due) {
            wanted.proposed_at_ns = Some(now_ns);
            out.push(Output::Notice(Notice::Propose(Proposal {
                epoch: leader.epoch,
                version: leader.voters.version,
                quorum: match wanted.is_withdrawn {
                    true => leader.quorum.clone(),
                    false => wanted.quorum.clone(),
                },
            })));
        }
        leader.maintain_voters(me, now_ns + LOOK_NS);
        self.check_confirmation(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::message::{Ack, Incarnation, Message};

    /// Node 1, which leads in epoch 1 and has ten records on its disk.
    struct Leading {
        replica: Replica,
        log: Log<'static>,
        now_ns: u64,
    }

    fn incarnation(node: i32) -> Incarnation {
        Incarnation {
            node: NodeId(node),
            registration: 1,
        }
    }

    impl Leading {
        /// Node 2 can be reached, and is to have the partition as well.
        fn among(voters: &[i32]) -> Leading {
            let log = Log {
                first: Offset(0),
                start: Offset(0),
                committed: Offset(10),
                durable: Offset(10),
                intact: Offset(10),
                end: Offset(10),
                epochs: &[(Epoch(1), Offset(0))],
            };
            let quorum = Quorum::new(voters.iter().copied().map(NodeId).collect(), 1);
            let mut assignment = Assignment::new(Epoch(1), Some(incarnation(1)), quorum);
            assignment.target.nodes = vec![NodeId(1), NodeId(2)];
            assignment.target.min_insync = 1;
            let before = Log { epochs: &[], ..log };
            let mut replica = Replica::new(incarnation(1), Epoch(0), &before, true);
            replica.assign(0, &before, &assignment, &mut Vec::new());
            replica.epoch_begun(&log, Epoch(1), &mut Vec::new());
            replica.peer_up(0, &log, incarnation(2), &mut Vec::new());
            Leading {
                replica,
                log,
                now_ns: 0,
            }
        }

        fn follower_has(&mut self, end: i64) {
            let ack = Message::Ack(Ack {
                epoch: Epoch(1),
                version: 0,
                held: Epoch(1),
                durable: Offset(end),
                end: Offset(end),
                resend: false,
            });
            self.replica
                .receive(&self.log, incarnation(2), ack, &mut Vec::new());
        }

        /// How many voters it proposes last while some seconds pass.
        fn proposes(&mut self) -> Option<usize> {
            let mut out = Vec::new();
            for _ in 0..30 {
                self.now_ns += LOOK_NS;
                self.replica.tick(self.now_ns, &self.log, &mut out);
            }
            out.iter().rev().find_map(|output| match output {
                Output::Notice(Notice::Propose(proposal)) => Some(proposal.quorum.voters().len()),
                _ => None,
            })
        }
    }

    #[test]
    fn a_voter_is_given_up_when_it_is_gone_and_never_for_being_slow() {
        let mut leading = Leading::among(&[1, 2]);
        leading.follower_has(3);
        assert_eq!(leading.proposes(), None);
        leading.replica.peer_down(NodeId(2));
        assert_eq!(leading.proposes(), Some(1));
    }

    /// Its disk is full: it responds to every probe, and never stores the record.
    #[test]
    fn a_voter_that_stores_nothing_is_given_up() {
        let mut leading = Leading::among(&[1, 2]);
        leading.follower_has(10);
        (leading.log.durable, leading.log.intact, leading.log.end) =
            (Offset(12), Offset(12), Offset(12));
        let proposals = [(); 4].map(|()| {
            leading.follower_has(10);
            leading
                .replica
                .sent(leading.now_ns, &leading.log, NodeId(2), Offset(12), 100);
            leading.proposes()
        });
        assert_eq!((proposals[0], proposals[3]), (None, Some(1)));
    }

    /// The proposal may be accepted before its withdrawal arrives.
    #[test]
    fn both_quorums_count_until_a_withdrawal_is_in_the_metadata() {
        let mut leading = Leading::among(&[1]);
        leading.follower_has(10);
        assert_eq!(leading.proposes(), Some(2));
        leading.replica.peer_down(NodeId(2));
        assert_eq!(leading.proposes(), Some(1));
        let (end, mut out) = (Offset(12), Vec::new());
        let longer = Log {
            durable: end,
            intact: end,
            end,
            ..leading.log
        };
        leading.replica.persisted(&longer, &mut out);
        assert_eq!(out, []);
    }

    #[test]
    fn a_leader_that_finds_its_tail_damaged_resigns() {
        let mut leading = Leading::among(&[1, 2]);
        let damaged = Log {
            durable: Offset(12),
            end: Offset(12),
            ..leading.log
        };
        leading.replica.persisted(&damaged, &mut Vec::new());
        assert_eq!(leading.replica.leads(), None);
    }

    #[test]
    fn a_voter_is_proposed_only_when_it_has_all_committed_records() {
        let mut leading = Leading::among(&[1]);
        leading.follower_has(10);
        leading.replica.tick(0, &leading.log, &mut Vec::new());

        // At the next look the follower counts as caught up, but two more records are committed.
        let end = Offset(12);
        leading.log = Log {
            committed: end,
            durable: end,
            intact: end,
            end,
            ..leading.log
        };
        assert_eq!(leading.proposes(), None);
        leading.follower_has(12);
        assert_eq!(leading.proposes(), Some(2));
    }

    #[test]
    fn a_leader_is_settled_only_when_its_quorum_has_all_committed_records() {
        let mut leading = Leading::among(&[1, 2]);
        for (end, is_settled) in [(9, false), (10, true)] {
            leading.follower_has(end);
            assert_eq!(leading.replica.is_settled(&leading.log), is_settled);
        }
    }
}
