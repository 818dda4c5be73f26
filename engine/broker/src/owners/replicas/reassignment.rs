//! Follows the controller's decisions: partitions that come or leave, and unclean elections.
//!
//! The data of a removed replica goes to quarantine, or is deleted if disk space is short. No log can be
//! created in its place until that is done, so a partition that comes back at once waits.

use highwater_balancer::Disk;
use highwater_base::mutants::mutant;
use highwater_base::{Offset, Timestamp};
use highwater_consensus::Partition;
use highwater_membership::{Change, Record};
use highwater_meta::Topic;
use highwater_store::LogId;
use highwater_store::segment::partition_directory;

use super::{Replicas, leadership, remove};
use crate::base::partition_table::Owner;
use crate::base::quarantine::Reason;
use crate::core::Core;
use crate::owners::balancing::loads::own_disk;
use crate::parts::context::Context;

/// The delay before a postponed reassignment is retried.
const RETRY_MS: u64 = 20;

/// Whether an unclean election has superseded a log on this core.
fn is_superseded(core: &Core, partition: Partition, log: LogId) -> bool {
    let assignment = core.image.cluster.partition(partition);
    assignment.is_some_and(|it| it.supersedes(core.node_id(), core.store.epoch(log)))
        && core.store.log_end(log) > Offset::ZERO
        && !mutant("B23")
}

impl Replicas {
    /// A record about nodes or leaders has made `change` in the image.
    pub(super) fn follow_decision(
        &mut self,
        cx: &mut Context<'_>,
        record: &Record,
        change: Option<Change>,
        decided_ms: Timestamp,
    ) {
        if let Record::ElectUncleanly {
            partition: key,
            epoch,
            end,
            ..
        } = *record
            && change.is_some()
            && let Some(Owner::Here(log)) = cx.core.owner_of(key.0, key.1.0)
        {
            cx.core.logs[log].first_kept = cx.core.image.first_kept(key);
            let (topic, partition) = cx.core.name_of(log);
            tracing::error!(topic, partition, epoch = epoch.0, %end,
                "unclean election: acknowledged records that the new leader lacks are lost, and their \
                 offsets are used again; the logs of the other replicas go to quarantine");
        }
        cx.replicate(|replicator, step| replicator.applied(step, record, change));
        if let Some(Change::Elected(partition) | Change::Reassigned(partition)) = change {
            self.follow_assignment(cx, partition, decided_ms);
        }
    }

    /// Makes this core's table and logs agree with the assignment of a partition.
    pub(super) fn follow_assignment(
        &mut self,
        cx: &mut Context<'_>,
        partition: Partition,
        decided_ms: Timestamp,
    ) {
        let (core, number) = (&cx.core, partition.1.0 as u32);
        // Without an owner, the record that creates the partition is still to come.
        let Some((topic, owner)) = core
            .image
            .topic(partition.0)
            .zip(core.owner_of(partition.0, partition.1.0))
        else {
            return;
        };
        let place = core.image.core_of(topic, number, core.cores);
        let is_here = place == Some(core.id);
        let (has_data, agrees) = match owner {
            Owner::Here(log) => (true, is_here && !is_superseded(core, partition, log)),
            Owner::Offline => (true, is_here),
            Owner::Elsewhere(other) => (false, place == Some(other)),
            Owner::OtherNode => (false, place.is_none()),
        };
        if agrees {
            return;
        }
        let (topic, retry) = (topic.clone(), (cx.now.plus_ms(RETRY_MS), decided_ms));
        // Until a process has joined, its metadata may be older than that of the previous process, which
        // may have acknowledged records in this replica.
        if has_data && !is_here && cx.core.is_joining() && !mutant("B56") {
            self.postponed.insert(partition, retry);
        } else if has_data || !is_here {
            if has_data || place.is_none() {
                self.remove_replica(cx, &topic, number, decided_ms);
            }
            if is_here {
                // The superseded log is replaced by an empty one.
                cx.core.table.vacate(&cx.core.image, &topic, [number]);
                self.postponed.insert(partition, retry);
            } else {
                cx.core
                    .table
                    .move_partition(&cx.core.image, &topic, number, None);
            }
        } else if cx.core.store.is_clearing(&partition_directory(
            &topic.name,
            topic.id,
            partition.1,
        )) {
            self.postponed.insert(partition, retry);
        } else {
            tracing::info!(topic = %topic.name, partition = number, "a replica is assigned to this node");
            let log = self.create_log(cx, &topic, number);
            cx.core
                .table
                .move_partition(&cx.core.image, &topic, number, Some(log));
            self.open(cx, &topic, &[(number, log)]);
        }
    }

    /// Core 0 runs this for the replicas of other cores too, to schedule the removal of their data.
    fn remove_replica(
        &mut self,
        cx: &mut Context<'_>,
        topic: &Topic,
        partition: u32,
        decided_ms: Timestamp,
    ) {
        let quarantine = self.quarantine(cx, Reason::Moved, topic.id, decided_ms);
        if let Some(Owner::Here(log)) = cx.core.owner_of(topic.id, partition as i32) {
            tracing::info!(topic = %topic.name, partition, "a replica is removed from this node");
            leadership::resign(cx, log);
        }
        let assignment = cx.core.image.cluster.partition(topic.partition(partition));
        let is_redundant = assignment.is_some_and(|it| it.unclean_epoch.is_none());
        let gives_way = is_redundant && own_disk(cx.core).is_some_and(Disk::is_short);
        remove(cx, topic, partition, quarantine.filter(|_| !gives_way));
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::Offset;
    use highwater_replication::Effect;
    use highwater_store::{StoreConfig, StoreEvent};

    use crate::base::partition_table::Owner;
    use crate::test_shard::{TOPIC, TestShard};

    #[test]
    fn a_snapshot_opens_a_replica_that_does_not_vote_yet() {
        use highwater_meta::record::{MetadataRecord, PlacedPartition, Voters};

        let mut test = TestShard::new(StoreConfig::default());
        test.apply(&[MetadataRecord::Replicas {
            topic_id: TOPIC.0,
            first: 0,
            min_insync: 1,
            partitions: vec![PlacedPartition {
                nodes: [2, 3].into_iter().collect(),
                core_slot: 0,
            }],
        }]);
        test.create_topic(1, &[]);
        assert_eq!(test.shard.core.owner_of(TOPIC, 0), Some(Owner::OtherNode));

        test.apply(&[MetadataRecord::VotersAre(Box::new(Voters {
            topic_id: TOPIC.0,
            partition: 0,
            version: 1,
            voters: vec![2, 3],
            commit_size: 2,
            nodes: vec![2, 3, 1],
            former: vec![2, 3],
        }))]);
        assert!(matches!(
            test.shard.core.owner_of(TOPIC, 0),
            Some(Owner::Here(_))
        ));
    }

    /// The metadata log and the partition that it takes away were durable in the same turn.
    #[test]
    fn an_event_of_a_log_that_was_dropped_in_the_same_turn_is_passed_over() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1]);
        let (log, now) = (test.log(0), test.now);
        test.step(|shard, _, out| {
            shard.core.store.drop_partition(log, out.disk());
            let (durable, committed) = (Offset(1), Offset(1));
            let event = StoreEvent::Advanced {
                log,
                durable,
                committed,
            };
            shard.core.effects.push_back(Effect::Store(event));
            shard.drain(now, out);
        });
    }
}
