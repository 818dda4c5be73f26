//! The part of the fold that only a cluster has: where partitions are, who leads them, and what their
//! topics want of their quorums.

use std::collections::BTreeMap;

use highwater_base::{Epoch, NodeId, PartitionIndex, TopicId};
use highwater_consensus::Quorum;
use highwater_membership::{Change, Cluster, PartitionRow, Record};

use super::{Effect, Image, Topic};
use crate::record::{MetadataRecord, PlacedPartition, Voters, quorum_of};

impl Image {
    /// [`Image::core_slot`] for many partitions of a topic.
    pub fn core_slots(&self, topic: &Topic) -> impl Fn(u32) -> Option<u32> {
        let placement = self.cluster.placements(topic.id);
        move |partition| match placement(PartitionIndex(partition as i32)) {
            None => Some(topic.core_slot_base.wrapping_add(partition)),
            Some((slot, it)) => it.has_replica(NodeId(self.node_id)).then_some(slot),
        }
    }

    /// Partitions get their places, or from a snapshot what has become of those.
    pub(super) fn place_all(&mut self, record: &MetadataRecord) -> Effect {
        match record {
            MetadataRecord::Replicas {
                topic_id,
                first,
                min_insync,
                partitions,
            } => self.place(TopicId(*topic_id), *first, partitions, *min_insync as usize),
            MetadataRecord::VotersAre(known) => return self.restore_voters(known),
            MetadataRecord::UncleanEpoch {
                topic_id,
                partition,
                epoch,
            } => {
                let partition = (TopicId(*topic_id), PartitionIndex(*partition));
                self.cluster.restore_unclean_epoch(partition, Epoch(*epoch));
            }
            MetadataRecord::PlacementNoted {
                topic_id,
                partition,
                is_pinned,
                is_automatic,
                restores,
            } => {
                let partition = (TopicId(*topic_id), PartitionIndex(*partition));
                let restores = restores.iter().copied().map(NodeId).collect();
                self.cluster
                    .note_placement(partition, [*is_pinned, *is_automatic], restores);
            }
            _ => unreachable!("no other record places a partition"),
        }
        Effect::None
    }

    fn restore_voters(&mut self, known: &Voters) -> Effect {
        let partition = (TopicId(known.topic_id), PartitionIndex(known.partition));
        let voters = (known.version, quorum_of(&known.voters, known.commit_size));
        let nodes = [&known.nodes, &known.former];
        let nodes = nodes.map(|nodes| nodes.iter().copied().map(NodeId).collect());
        self.cluster.restore(partition, voters, nodes);

        // The snapshot has placed the partition on its voters, and the topic has opened only those.
        if known.nodes.contains(&self.node_id) && !known.voters.contains(&self.node_id) {
            Effect::Arrive { partition }
        } else {
            Effect::None
        }
    }

    /// New partitions have their replicas here. The preferred one leads first, where its node has ever
    /// joined.
    fn place(
        &mut self,
        topic: TopicId,
        first: u32,
        partitions: &[PlacedPartition],
        min_insync: usize,
    ) {
        let mut rows = Vec::with_capacity(partitions.len());
        let (mut values, mut by_nodes) = (Vec::new(), BTreeMap::new());
        for (index, placed) in (first..).zip(partitions) {
            let nodes = &placed.nodes[..];
            let Some(preferred) = nodes.first() else {
                continue;
            };

            let value = *by_nodes.entry(nodes).or_insert_with(|| {
                let voters = nodes.iter().copied().map(NodeId).collect();
                let quorum = Quorum::new(voters, min_insync.min(nodes.len()));
                values.push((quorum, self.cluster.incarnation(NodeId(*preferred))));
                values.len() as u32 - 1
            });
            rows.push(PartitionRow {
                index: PartitionIndex(index as i32),
                core_slot: placed.core_slot,
                value,
            });
        }
        self.cluster.create_all(topic, &rows, values);
    }

    pub(super) fn apply_of_cluster(&mut self, offset: u64, record: &MetadataRecord) -> Effect {
        let Some(record) = record.of_cluster() else {
            return Effect::None;
        };
        let was_alone = self.cluster.nodes().next().is_none();
        let change = self.cluster.apply(offset, &record);
        if let Some(Change::Registered(node)) = change
            && was_alone
        {
            self.give_topics(node);
        }
        if let Some(Change::Removed(node)) = change {
            self.admitted.remove(&node.0);
        }
        if let Some(Change::Registered(_) | Change::Removed(_)) = change {
            self.resolve_shared_settings();
        }
        if let (Record::ElectUncleanly { partition, end, .. }, Some(_)) = (&record, change)
            && let Some(first_kept) = self.first_kept.get_mut(partition)
        {
            // New records get the offsets behind that end, and nobody has deleted those.
            *first_kept = (*end).min(*first_kept);
        }
        Effect::Cluster(record, change)
    }

    /// What was created while there was no cluster is on the node that begins one.
    fn give_topics(&mut self, node: NodeId) {
        let leader = self.cluster.incarnation(node);
        for topic in self.topics.values() {
            for number in 0..topic.partitions {
                let partition = topic.partition(number);
                if self.cluster.partition(partition).is_none() {
                    let core_slot = topic.core_slot_base.wrapping_add(number);
                    let placement = (core_slot, Quorum::new(vec![node], 1));
                    self.cluster.create(partition, placement, leader);
                }
            }
        }
        self.configure_all_quorums();
    }

    pub(super) fn configure_all_quorums(&mut self) {
        for topic in self.topics.values() {
            configure_quorums(&mut self.cluster, topic);
        }
    }

    /// The quorums of a topic's partitions become those that its configuration asks for.
    pub(super) fn configure_quorums(&mut self, id: TopicId) {
        if let Some(topic) = self.topics.get(&id) {
            configure_quorums(&mut self.cluster, topic);
        }
    }
}

fn configure_quorums(cluster: &mut Cluster, topic: &Topic) {
    let config = &topic.config;
    cluster.configure(
        topic.id,
        0..topic.partitions,
        config.min_insync(),
        config.allows_unclean(),
    );
}
