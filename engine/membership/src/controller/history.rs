//! Why the controller's recent elections began and how long they took. Only operators read this.

use highwater_base::NodeId;
use highwater_consensus::{Assignment, Partition};

use super::Controller;
use crate::Cluster;

const KEPT_MAX: usize = 100;
/// Elections with the same cause are one entry while they end this close together.
const TOGETHER_NS: u64 = 1_000_000_000;

/// The beginning of an election.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    began_ns: u64,
    pub leader: Option<NodeId>,
    pub cause: &'static str,
}

/// Elections that have ended.
#[derive(Clone, Copy, Debug)]
pub struct Ended {
    pub origin: Origin,
    pub ended_ns: u64,
    pub longest_ns: u64,
    pub partitions: u32,
}

impl Controller {
    /// The newest first.
    pub fn recent_elections(&self) -> impl Iterator<Item = &Ended> {
        self.history.iter()
    }

    pub(super) fn origin(
        &self,
        now_ns: u64,
        cluster: &Cluster,
        partition: Partition,
        assignment: &Assignment,
    ) -> Origin {
        let cause = match assignment.leader {
            None => "the partition had no leader",
            Some(it) if !cluster.is_current(it) => "the leader restarted",
            Some(it) if !self.is_up(it.node, now_ns) => "the leader was down",
            Some(it) if !self.is_healthy(it.node, now_ns) => {
                "the leader was stopping, unhealthy or in maintenance"
            }
            Some(it) if !assignment.target.nodes.contains(&it.node) => "the leader's replica moved",
            Some(it) if !self.reaches_quorum(it.node, assignment) => {
                "the leader could not reach a quorum"
            }
            Some(_) if self.transfers.has(partition) => "the preferred replica took over",
            Some(_) => "the leader resigned",
        };
        Origin {
            began_ns: now_ns,
            leader: assignment.leader.map(|it| it.node),
            cause,
        }
    }

    pub(super) fn end_election(&mut self, now_ns: u64, partition: Partition) {
        let Some(origin) = self.elections.remove(&partition).and_then(|it| it.origin) else {
            return;
        };
        let mut ended = Ended {
            origin,
            ended_ns: now_ns,
            longest_ns: now_ns.saturating_sub(origin.began_ns),
            partitions: 1,
        };
        let same = self.history.iter().position(|it| {
            (it.origin.leader, it.origin.cause) == (origin.leader, origin.cause)
                && now_ns < it.ended_ns + TOGETHER_NS
        });
        if let Some(earlier) = same.and_then(|at| self.history.remove(at)) {
            (ended.longest_ns, ended.partitions) = (
                ended.longest_ns.max(earlier.longest_ns),
                earlier.partitions.saturating_add(1),
            );
        }
        self.history.push_front(ended);
        self.history.truncate(KEPT_MAX);
    }
}
