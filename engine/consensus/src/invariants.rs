//! The invariants of the protocols. Tests and the simulator check them between two inputs; a running node
//! does not. They hold if all peers are correct, so only the rules that no message can break are also
//! asserted where the state changes.
//!
//! This module has what one replica or elector can check alone. These rules between replicas follow from
//! it, and `tests/world` and the simulator's oracle check them:
//!
//! * An epoch has at most one leader.
//! * A new leader has every committed record, unless its election was unclean or in doubt.
//! * All replicas have the same record at a committed offset.
//! * A confirmed leader knows every commit that preceded its question.

use highwater_base::{Epoch, NodeId};

use crate::metadata_quorum::elector::{Elector, Stage};
use crate::partition::epochs::Log;
use crate::partition::follower::Follower;
use crate::partition::leader::Leader;
use crate::partition::progress::{Progress, WINDOW_BYTES, WINDOW_BYTES_MIN};
use crate::partition::quorum::Quorum;
use crate::partition::replica::{Replica, Role};

/// Asserts each rule, and names the broken one with the state.
macro_rules! rules {
    ($state:expr; $($rule:literal: $holds:expr,)+) => {
        $(assert!($holds, "broken invariant: {}\n{:?}", $rule, $state);)+
    };
}

fn are_distinct(mut nodes: impl Iterator<Item = NodeId> + Clone) -> bool {
    while let Some(node) = nodes.next() {
        if nodes.clone().any(|later| later == node) {
            return false;
        }
    }
    true
}

impl Replica {
    /// Checks the replica against its log, once the host has performed all outputs.
    ///
    /// # Panics
    /// With the rule that does not hold.
    pub fn check_invariants(&self, log: &Log<'_>) {
        check_log(log);
        let peers = self.peers.iter().map(|peer| peer.node);
        rules! { (self, log);
            "a replica has promised every epoch that it led": self.led <= self.promised,
            "a replica leads or follows only in its promised epoch":
                self.epoch().is_none_or(|epoch| epoch == self.promised),
            "the durable epoch is in the log": self.is_truncating || self.held <= log.last_epoch(),
            "a replica knows one incarnation of each node": are_distinct(peers.chain([self.me.node])),
            "only a truncation delays a leader's introduction":
                self.waiting.is_none() || self.is_truncating && matches!(self.role, Role::Idle),
            "a delayed introduction is of the promised epoch":
                self.waiting.iter().all(|(_, lead)| lead.epoch == self.promised),
        }
        match &self.role {
            Role::Idle => {}
            Role::Fencing(epoch) => {
                rules! { (self, log);
                    "a fence is promised before the response": *epoch == self.promised,
                    "only a truncation delays the response to a fence": self.is_truncating,
                }
            }
            Role::Leading(leader) => self.check_leader(leader, log),
            Role::Following(follower) => self.check_follower(follower, log),
        }
    }

    fn check_leader(&self, leader: &Leader, log: &Log<'_>) {
        rules! { (self, log);
            "a leader remembers its epoch, so that it leads it once": self.led == leader.epoch,
            "a leader never truncates": !self.is_truncating && leader.start <= log.end,
            "a leader's log ends in its epoch": log.last_epoch() == leader.epoch,
            "a leader's tail is not in doubt": !self.is_tail_in_doubt(),
            "a leader's voters come from applied metadata": leader.voters.version <= self.version,
            "a follower counts once": are_distinct(leader.followers().iter().map(|it| it.follower.node)),
            "only the connected incarnation of a follower counts":
                self.followers().all(|follower| self.peers.contains(&follower)),
        }
        check_quorum(&leader.quorum);
        leader
            .voters
            .second_quorum()
            .into_iter()
            .for_each(check_quorum);
        for progress in leader.followers() {
            check_progress(progress, log);
        }
    }

    fn check_follower(&self, follower: &Follower, log: &Log<'_>) {
        rules! { (self, log);
            "a replica does not follow itself": follower.leader.node != self.me.node,
            "a follower has applied the metadata of its introduction": follower.version <= self.version,
        }
        if self.is_truncating {
            return;
        }
        let last = follower
            .ahead
            .back()
            .map_or(log.last_epoch(), |(epoch, _)| *epoch);
        rules! { (self, log);
            "a follower's epochs end in that of its leader": last == follower.epoch,
            "a follower begins an epoch where its leader did":
                follower.ahead.iter().all(|(epoch, start)| *epoch > log.last_epoch() && *start > log.end),
        }
    }
}

fn check_log(log: &Log<'_>) {
    rules! { log;
        "intact records are durable, and durable ones are in the log":
            log.intact <= log.durable && log.durable <= log.end,
        "committed records are in the log": log.committed <= log.end,
        "epochs ascend": log.epochs.is_sorted_by(|(epoch, start), (next, next_start)| {
            epoch < next && start <= next_start
        }),
    }
}

fn check_quorum(quorum: &Quorum) {
    let voters = quorum.voters();
    rules! { quorum;
        "a voter counts once": are_distinct(voters.iter().copied()),
        "any two commits share a voter": 2 * quorum.commit_size() > voters.len(),
        "a commit and an election share a voter":
            quorum.commit_size() + quorum.election_size() > voters.len(),
    }
}

fn check_progress(progress: &Progress, log: &Log<'_>) {
    let ends = progress.in_flight.iter().map(|(end, _)| *end);
    let bytes: usize = progress.in_flight.iter().map(|(_, bytes)| bytes).sum();
    rules! { (progress, log);
        "a follower has no more than its leader":
            progress.durable <= log.end && progress.matched <= Some(log.end),
        "a follower hears only of real commits": progress.sent_commit <= log.committed,
        "batches are sent in order, from the log":
            ends.chain(progress.next()).chain([log.end]).is_sorted(),
        "the bytes in flight are counted": progress.in_flight_bytes == bytes,
        "the window is within its limits":
            (WINDOW_BYTES_MIN..=WINDOW_BYTES).contains(&progress.window_bytes),
    }
}

impl Elector {
    /// Checks the elector, once the host has performed all choices. `led` is the epoch in which this node's
    /// replica of the metadata log leads.
    ///
    /// # Panics
    /// With the rule that does not hold.
    pub fn check_invariants(&self, led: Option<Epoch>) {
        let is_elected = matches!(self.stage, Stage::Leading { .. });
        let stands = is_elected || matches!(self.stage, Stage::Candidate(_));
        let is_voter = |node: NodeId| node == self.me || self.others.contains(&node);
        rules! { (self, led);
            "the replica leads only in the term that the elector has won":
                led.is_none_or(|epoch| is_elected && epoch == self.term()),
            "a candidate or leader has voted for itself": !stands || self.vote.candidate == Some(self.me),
            "only the current vote is announced": self.owes.is_none_or(|vote| vote == self.vote),
            "a leader's own vote is durable": !is_elected || self.owes.is_none(),
            "a voter counts once": are_distinct(self.others.iter().copied().chain([self.me])),
            "majorities are those of the durable voters": self.others == self.voters.others(self.me),
            "sets of voters only get newer":
                self.coming.iter().all(|coming| coming.version > self.voters.version),
        }
        match &self.stage {
            Stage::Follower => {}
            Stage::PreCandidate(tally) | Stage::Candidate(tally) => {
                rules! { self;
                    "only voters elect": tally.voters().all(is_voter) && are_distinct(tally.voters()),
                }
            }
            Stage::Leading { heard, .. } => {
                let nodes = || heard.iter().map(|(node, ..)| *node);
                rules! { self;
                    "only other voters extend a lease":
                        nodes().all(is_voter) && are_distinct(nodes().chain([self.me])),
                }
            }
        }
    }
}
