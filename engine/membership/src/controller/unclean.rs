//! A partition is deadlocked when no election can end: too few of its voters are there, or those that are
//! have lost too much. It stays so until they are back, or until an operator accepts that committed records
//! may be lost: for this once, or for the topic with `unclean.leader.election.enable`.
//!
//! Even then every replica that is there is asked first, and a clean election wins if their answers allow
//! one.

use highwater_base::Epoch;
use highwater_base::mutants::mutant;
use highwater_consensus::{Assignment, Partition};

use super::Controller;
use crate::cluster::Cluster;
use crate::election::Election;

/// A partition that has had no leader for so long is deadlocked. A node restarts in less.
const DEADLOCKED_AFTER_NS: u64 = 10_000_000_000;

/// What comes of an operator's wish for a leader at any price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// There will be one within about a second.
    Begun,
    /// There is one.
    NotNeeded,
    /// No node that has the partition, or is to have it, is there.
    NoReplica,
}

fn is_deadlocked(now_ns: u64, election: &Election) -> bool {
    let since_ns = election.leaderless_since_ns;
    since_ns.is_some_and(|since_ns| now_ns >= since_ns + DEADLOCKED_AFTER_NS)
}

/// Whether an election may end with a leader that lacks committed records.
pub(super) fn is_allowed(now_ns: u64, assignment: &Assignment, election: &Election) -> bool {
    let by_topic = assignment.target.allows_unclean || mutant("C11");
    election.may_be_unclean || by_topic && is_deadlocked(now_ns, election)
}

impl Controller {
    /// An operator wants a partition led, whatever is lost by it. The next controller does not know of it.
    pub fn recover(&mut self, now_ns: u64, cluster: &Cluster, partition: Partition) -> Recovery {
        let election = self.elections.get_mut(&partition);
        let election = election.filter(|it| it.leaderless_since_ns.is_some());
        let Some((election, assignment)) = election.zip(cluster.partition(partition)) else {
            return Recovery::NotNeeded;
        };
        if !assignment
            .replicas()
            .any(|node| self.leases.is_valid(node, now_ns))
        {
            return Recovery::NoReplica;
        }
        if !std::mem::replace(&mut election.may_be_unclean, true) {
            self.search(now_ns, cluster, partition, Epoch(0));
        }
        Recovery::Begun
    }

    /// The partitions that are deadlocked.
    pub fn deadlocked(&self, now_ns: u64) -> impl Iterator<Item = Partition> {
        let elections = self.elections.iter();
        elections
            .filter(move |it| is_deadlocked(now_ns, it.1))
            .map(|it| *it.0)
    }
}
