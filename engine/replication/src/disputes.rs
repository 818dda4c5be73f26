//! Replicas whose committed records differ find out which of them is wrong.
//!
//! The leader sends digests, and followers compare them with their logs. A replica that finds a difference
//! sends its own digest of that range to all others, once. So all checksums become known, and a replica
//! that a majority of the voters contradicts with one and the same checksum is *outvoted*.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{Digest, NodeId, Now, Offset};
use highwater_consensus::Partition;
use highwater_store::LogId;

use crate::effect::{Effect, Step};
use crate::local::Local;
use crate::replicator::Replicator;

/// Further disputes are ignored, and found again by the next scrub.
const DISPUTES_MAX: usize = 1024;
const DISPUTE_MS: u64 = 600_000;

#[derive(Debug, Default)]
struct Dispute {
    ends_at_ns: u64,
    /// This replica's checksum, once it is known to differ from another one.
    own: Option<u32>,
    others: BTreeMap<NodeId, u32>,
}

impl Dispute {
    fn is_lost(&self, voters: &[NodeId]) -> bool {
        let votes = || voters.iter().filter_map(|node| self.others.get(node));
        let has_majority = |checksum| {
            2 * votes().filter(|it| *it == checksum).count() > voters.len() || mutant("P52")
        };
        self.own
            .is_some_and(|own| votes().any(|it| *it != own && has_majority(it)))
    }
}

/// By partition and range of offsets.
#[derive(Debug, Default)]
pub(crate) struct Disputes(BTreeMap<(Partition, Offset, Offset), Dispute>);

impl Disputes {
    fn of(
        &mut self,
        now: Now,
        partition: Partition,
        digest: Digest,
        begins: bool,
    ) -> Option<&mut Dispute> {
        self.0.retain(|_, it| !now.reached(it.ends_at_ns));
        let key = (partition, digest.from, digest.to);
        if begins && self.0.len() < DISPUTES_MAX {
            let ends_at_ns = now.plus_ms(DISPUTE_MS);
            self.0.entry(key).or_insert(Dispute {
                ends_at_ns,
                ..Dispute::default()
            });
        }
        self.0.get_mut(&key)
    }
}

impl Local {
    /// Another replica has sent a digest.
    pub fn compare<M>(
        &mut self,
        step: &mut Step<'_, M>,
        node: NodeId,
        partition: Partition,
        digest: Digest,
    ) {
        let Some(log) = self.log_of(partition) else {
            return;
        };
        step.store.compare(step.now, log, digest);
        let Some(assignment) = step.cluster.partition(partition) else {
            return;
        };
        let is_routine = assignment.leader.is_some_and(|it| it.node == node);
        if let Some(dispute) = self.disputes.of(step.now, partition, digest, !is_routine) {
            dispute.others.insert(node, digest.checksum);
            step.effects.extend(
                dispute
                    .is_lost(assignment.quorum.voters())
                    .then_some(Effect::Outvoted(log)),
            );
        }
    }
}

impl Replicator {
    /// Sends a digest of a log to its other replicas.
    pub(crate) fn send_digest<M>(&mut self, step: &Step<'_, M>, log: LogId, digest: Digest) {
        let Some(partition) = self.local.partition_of(log) else {
            return;
        };
        for node in self.local.nodes_with(step, partition) {
            if let Some(link) = self.link_for(step, node, partition) {
                link.frame().digest(partition, digest);
            }
        }
    }

    /// This replica's digest differs from one that it was sent.
    pub(crate) fn dispute<M>(&mut self, step: &mut Step<'_, M>, log: LogId, own: Digest) {
        let partition = self.local.partition_of(log);
        let Some((partition, assignment)) =
            partition.and_then(|it| Some((it, step.cluster.partition(it)?)))
        else {
            return;
        };
        if let Some(dispute) = self.local.disputes.of(step.now, partition, own, true)
            && dispute.own.replace(own.checksum).is_none()
        {
            step.effects.extend(
                dispute
                    .is_lost(assignment.quorum.voters())
                    .then_some(Effect::Outvoted(log)),
            );
            self.send_digest(step, log, own);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_outvoted_only_by_a_majority_that_agrees() {
        let is_lost = |voters: i32, others: &[(i32, u32)]| {
            let others = others.iter().map(|it| (NodeId(it.0), it.1)).collect();
            let dispute = Dispute {
                ends_at_ns: 0,
                own: Some(1),
                others,
            };
            dispute.is_lost(&Vec::from_iter((1..=voters).map(NodeId)))
        };
        assert!(is_lost(3, &[(2, 7), (3, 7)]));
        assert!(!is_lost(3, &[(2, 7), (3, 1)]) && !is_lost(3, &[(2, 7), (3, 8)]));
        assert!(!is_lost(2, &[(2, 7)]), "one against one");
        assert!(
            !is_lost(3, &[(2, 7), (4, 7)]),
            "a learner has copied its leader"
        );
    }
}
