//! What this core tells of its cluster: what metadata show to clients, counted when it is asked for.

use std::ops::Range;

use highwater_base::{CoreId, NodeId};
use highwater_membership::version;
use highwater_meta::Topic;
use highwater_ops::figures::{ClusterFigures, ReplicaFigures};
use highwater_replication::{HealthCondition, Liveness};

use super::sliced::logs_among;
use crate::core::Core;
use crate::owners::balancing::Balancing;
use crate::owners::cluster::Member;

/// Core 0 tells it for the node. A standalone node has nothing to tell.
pub(super) fn cluster_figures(
    core: &Core,
    member: &Member,
    balancing: Option<&Balancing>,
) -> Option<ClusterFigures> {
    let (replicator, control) = (core.replicator.as_ref()?, core.control()?);
    let here = core.node.config.node_id;
    // Who was elected here decides once it knows all that was decided before.
    let decides = |node: &i32| match *node == here {
        true => replicator.is_controller(),
        false => core.is_up(*node),
    };
    let coordinator = replicator.controller().map(|node| node.0);
    let nodes = core.known_brokers();
    let nodes = nodes.iter().map(|broker| broker.id);
    let (alive, suspected): (Vec<_>, Vec<_>) = replicator
        .rumours()
        .partition(|it| it.liveness == Liveness::Alive);
    let said = alive.iter().filter_map(|it| it.status);
    let applied = core.metadata_applied;
    let farthest = said.clone().fold(applied, |far, it| far.max(it.applied));
    let in_office = control.controller();
    let differences = core.image.shared().differences();
    Some(ClusterFigures {
        differing_settings: differences.iter().map(ToString::to_string).collect(),
        version: core.image.cluster.version(),
        automatic_moves: core.image.cluster.automatic_moves().len() as u64,
        refills_left: core.image.cluster.refills_left() as u64,
        in_sync: core.cluster.as_ref()?.has_caught_up(),
        version_known: version::NEWEST,
        ailment: replicator.condition().map(HealthCondition::words),
        deadlocked: in_office.map_or(0, |it| it.deadlocked(core.meters.now_ns).count() as u64),
        elections_in_doubt: control.doubts().total(),
        suspected: suspected.len() as u64,
        stalled_cores: said.map(|it| u64::from(it.stalled_cores)).sum(),
        metadata_lag_records: (farthest.0 - applied.0) as u64,
        controller: balancing.map(|it| it.figures(core)),
        joined: !core.is_joining() && !member.is_starting(),
        coordinator: coordinator.filter(decides),
        unreachable: nodes.filter(|node| !core.is_up(*node)).collect(),
    })
}

/// What some partitions of a topic have of their replicas.
pub(super) fn replicas_of(core: &Core, topic: &Topic, partitions: Range<u32>) -> ReplicaFigures {
    let mut figures = ReplicaFigures::default();
    if core.id == CoreId(0) {
        let lacks_leader = |at: &u32| core.leading_broker(topic, *at).is_none();
        figures.without_leader = partitions.clone().filter(lacks_leader).count() as u64;
    }
    for (partition, log) in logs_among(core, topic, partitions) {
        if core.check_leads(log).is_err() {
            continue;
        }
        figures.led += 1;
        let Some(placed) = core.image.cluster.partition(topic.partition(partition)) else {
            continue;
        };
        let replicas = core.replicas(topic, partition);
        let in_sync = replicas.in_sync.len();
        let is_missing =
            |node: &i32| !replicas.in_sync.contains(node) && !placed.is_arriving(NodeId(*node));
        figures.under_replicated +=
            u64::from(replicas.nodes.iter().any(is_missing) || !placed.target.restores.is_empty());
        figures.under_min_isr += u64::from(in_sync < placed.voters_needed());
    }
    figures
}

#[cfg(test)]
mod tests {
    use highwater_meta::MetadataRecord;
    use highwater_store::StoreConfig;

    use super::*;
    use crate::test_shard::{TOPIC, TestShard};

    fn replicas(test: &TestShard) -> ReplicaFigures {
        let topic = test.shard.core.image.topic(TOPIC);
        let topic = topic.expect("it was created");
        replicas_of(&test.shard.core, topic, 0..topic.partitions)
    }

    #[test]
    fn what_partitions_lack_follows_from_the_nodes_that_are_gone() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1, 1, 2, 3]);
        let whole = ReplicaFigures {
            led: 2,
            ..ReplicaFigures::default()
        };
        assert_eq!(replicas(&test), whole);
        let now = test.now;
        let lose = |test: &mut TestShard, node| {
            let view = test.shard.core.cluster.as_mut();
            view.expect("it is a member").lose(now, NodeId(node));
            replicas(test)
        };
        let without_one = ReplicaFigures {
            under_replicated: 2,
            without_leader: 1,
            ..whole
        };
        assert_eq!(lose(&mut test, 2), without_one);
        let without_two = ReplicaFigures {
            under_min_isr: 2,
            without_leader: 2,
            ..without_one
        };
        assert_eq!(lose(&mut test, 3), without_two);
    }

    /// Kafka's metric leaves them out as well: nobody has to be woken for a move.
    #[test]
    fn what_is_on_its_way_is_not_missing() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1]);
        let moved = |nodes: &[i32]| MetadataRecord::Reassigned {
            topic_id: TOPIC.0,
            partition: 0,
            nodes: nodes.to_vec(),
        };
        test.shard.core.image.apply(&moved(&[1, 2, 3, 4]));
        assert_eq!(replicas(&test).under_replicated, 0);
        let view = test.shard.core.cluster.as_mut();
        view.expect("it is a member").lose(test.now, NodeId(3));
        assert_eq!(replicas(&test).under_replicated, 1);
    }

    #[test]
    fn a_node_alone_leads_all_that_it_has_and_knows_no_cluster() {
        let mut test = TestShard::new(StoreConfig::default());
        test.create_topic(4, &[]);
        let led = ReplicaFigures {
            led: 2,
            ..ReplicaFigures::default()
        };
        assert_eq!(replicas(&test), led);
        assert_eq!(
            cluster_figures(&test.shard.core, &Member::default(), None),
            None
        );
    }
}
