//! The image as records: what they repeat may go from the metadata log. They are for who begins with them;
//! an image that has seen what is before them passes them over.

use std::ops::{Bound, Range};

use highwater_base::{NodeId, TopicId};
use highwater_consensus::{Assignment, Partition};
use highwater_membership::{Record, version};

use super::paging::{PART_ENTRIES, take_part};
use super::security::SecurityPart;
use super::{Image, Topic};
use crate::config::broker::Layer;
use crate::record::{MetadataRecord, PlacedPartition, Voters};

/// The position in a snapshot that is taken in parts.
#[derive(Clone, Debug)]
pub enum SnapshotPart {
    Head,
    /// The settings of groups, from this one on.
    Groups(String),
    Security(SecurityPart),
    /// Mirrors, and the settings of nodes.
    Settings,
    /// The replicas of a topic, from this partition on. The last such part has the topic itself.
    Replicas(TopicId, u32),
    /// All else about its partitions, from this one on.
    Partitions(TopicId, u32),
    Tail,
}

/// The partitions of the part that begins at `first`.
fn partitions_of_part(topic: &Topic, first: u32) -> Range<u32> {
    first..topic.partitions.min(first + PART_ENTRIES as u32)
}

impl Image {
    /// The records that rebuild this image from nothing.
    #[must_use]
    pub fn snapshot(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        let mut next = Some(SnapshotPart::Head);
        while let Some(part) = next {
            next = self.snapshot_part(part, &mut records);
        }
        records
    }

    /// Adds the records of one part, and returns the next. The image must not change between two parts.
    pub fn snapshot_part(
        &self,
        part: SnapshotPart,
        records: &mut Vec<MetadataRecord>,
    ) -> Option<SnapshotPart> {
        let next = match part {
            SnapshotPart::Head => {
                self.snapshot_head(records);
                SnapshotPart::Groups(String::new())
            }
            SnapshotPart::Groups(first) => {
                let groups = self.group_settings.records_from(first);
                match take_part(groups, |(_, record)| records.push(record)) {
                    Some((group, _)) => SnapshotPart::Groups(group.clone()),
                    None => SnapshotPart::Security(SecurityPart::Head),
                }
            }
            SnapshotPart::Security(part) => {
                let next = self.security.snapshot_part(part, records);
                next.map_or(SnapshotPart::Settings, SnapshotPart::Security)
            }
            SnapshotPart::Settings => {
                self.snapshot_settings(records);
                self.next_topic_part(Bound::Unbounded)
            }
            SnapshotPart::Replicas(id, first) => {
                self.snapshot_replicas(&self.topics[&id], first, records)
            }
            SnapshotPart::Partitions(id, first) => {
                self.snapshot_partitions(&self.topics[&id], first, records)
            }
            SnapshotPart::Tail => {
                self.snapshot_tail(records);
                return None;
            }
        };
        Some(next)
    }

    fn next_topic_part(&self, from: Bound<TopicId>) -> SnapshotPart {
        let next = self.topics.range((from, Bound::Unbounded)).next();
        next.map_or(SnapshotPart::Tail, |(id, _)| SnapshotPart::Replicas(*id, 0))
    }

    fn snapshot_head(&self, records: &mut Vec<MetadataRecord>) {
        records.push(MetadataRecord::SnapshotBegin);
        let version = self.cluster.version();
        records.extend(
            (version > version::UNNAMED).then_some(MetadataRecord::VersionFinalized { version }),
        );
        records.extend(self.delegations.records());
    }

    fn snapshot_settings(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(self.mirrors.records());
        for (layer, config) in self.dynamic.layers() {
            records.push(MetadataRecord::BrokerConfig {
                node_id: match layer {
                    Layer::Cluster => None,
                    Layer::Node(node_id) => Some(node_id),
                },
                config: config.to_vec(),
            });
        }
    }

    fn snapshot_replicas(
        &self,
        topic: &Topic,
        first: u32,
        records: &mut Vec<MetadataRecord>,
    ) -> SnapshotPart {
        if first == 0 {
            records.extend(self.tiers.records_of(topic.id));
        }

        let partitions = partitions_of_part(topic, first);
        records.extend(self.placement(topic, partitions.clone()));
        if partitions.end < topic.partitions {
            return SnapshotPart::Replicas(topic.id, partitions.end);
        }

        records.push(MetadataRecord::Topic {
            topic_id: topic.id.0,
            name: topic.name.to_string(),
            partitions: topic.partitions,
            core_slot_base: topic.core_slot_base,
            config: topic.overrides.clone(),
        });
        SnapshotPart::Partitions(topic.id, 0)
    }

    fn snapshot_partitions(
        &self,
        topic: &Topic,
        first: u32,
        records: &mut Vec<MetadataRecord>,
    ) -> SnapshotPart {
        let partitions = partitions_of_part(topic, first);
        let placed_commit_size = self.placed_commit_size(topic);
        for (partition, assignment) in self.assignments(topic, partitions.clone()) {
            records.extend(leader(partition, assignment));
            // The record of the replicas implies the voters of a partition that has never changed.
            if assignment.version > 0 || Some(assignment.quorum.commit_size()) != placed_commit_size
            {
                records.push(voters(partition, assignment));
            }
            records.extend(unclean_epoch(partition, assignment));
            records.extend(placement_note(partition, assignment));
        }
        records.extend(self.deletions(topic, partitions.clone()));

        if partitions.end < topic.partitions {
            SnapshotPart::Partitions(topic.id, partitions.end)
        } else {
            self.next_topic_part(Bound::Excluded(topic.id))
        }
    }

    fn snapshot_tail(&self, records: &mut Vec<MetadataRecord>) {
        records.push(MetadataRecord::ProducerIds {
            next: self.next_producer_id,
        });
        records.extend(self.tier_records());
        records.extend(self.balancing());
        records.extend(self.nodes());
        records.push(MetadataRecord::SnapshotEnd);
    }

    /// Whether a record changes nothing because of where it is: in a snapshot of what is known, or behind
    /// records that the log has lost, where a snapshot follows.
    pub(super) fn passes_over(&mut self, offset: u64, record: &MetadataRecord) -> bool {
        let (is_empty, is_snapshot) = (self.version == 0, *record == MetadataRecord::SnapshotBegin);
        if is_empty && offset > 0 && !is_snapshot {
            return true;
        }
        self.version += 1;
        self.is_in_snapshot |= is_snapshot && !is_empty;
        if *record == MetadataRecord::SnapshotEnd {
            (self.is_in_snapshot, self.snapshot_end) = (false, offset + 1);
        }
        self.is_in_snapshot
    }

    fn assignments(
        &self,
        topic: &Topic,
        partitions: Range<u32>,
    ) -> impl Iterator<Item = (Partition, &Assignment)> {
        let end = topic.partition(partitions.end);
        let assignments = self
            .cluster
            .partitions_from(topic.partition(partitions.start));
        assignments.take_while(move |(partition, _)| *partition < end)
    }

    /// The commit size with which a snapshot places all partitions of a topic: that of the first.
    fn placed_commit_size(&self, topic: &Topic) -> Option<usize> {
        let first = self.cluster.partition(topic.partition(0))?;
        Some(first.quorum.commit_size())
    }

    /// Where these partitions of a topic are. A standalone node has no such record.
    fn placement(&self, topic: &Topic, partitions: Range<u32>) -> Option<MetadataRecord> {
        let place = |(partition, assignment): (Partition, &Assignment)| PlacedPartition {
            nodes: assignment.quorum.voters().iter().map(|it| it.0).collect(),
            core_slot: self.cluster.core_slot(partition).unwrap_or_default(),
        };
        Some(MetadataRecord::Replicas {
            topic_id: topic.id.0,
            first: partitions.start,
            min_insync: self.placed_commit_size(topic)? as u32,
            partitions: self.assignments(topic, partitions).map(place).collect(),
        })
    }

    /// What clients have deleted of these partitions.
    fn deletions(
        &self,
        topic: &Topic,
        partitions: Range<u32>,
    ) -> impl Iterator<Item = MetadataRecord> {
        let keys = topic.partition(partitions.start)..topic.partition(partitions.end);
        let deletions = self.first_kept.range(keys);
        deletions.map(
            |((topic_id, partition), before)| MetadataRecord::RecordsDeleted {
                topic_id: topic_id.0,
                partition: partition.0,
                before: before.0,
            },
        )
    }

    fn balancing(&self) -> impl Iterator<Item = MetadataRecord> {
        let admitted =
            self.admitted()
                .map(|(node_id, disk_id, address)| MetadataRecord::NodeAdmitted {
                    node_id,
                    disk_id,
                    address: address.to_owned(),
                });
        let balances = self.cluster.balances_by_default();
        let heals = self.cluster.heals_by_default();
        admitted
            .chain(balances.then_some(MetadataRecord::BalancedByDefault))
            .chain(heals.then_some(MetadataRecord::HealedByDefault))
    }

    fn nodes(&self) -> impl Iterator<Item = MetadataRecord> {
        let registered = self.cluster.nodes().flat_map(|node| {
            let register = Record::Register {
                registration: node.registration.clone(),
                replaces: None,
            };
            let offset = node.incarnation.registration;
            [MetadataRecord::WrittenAt { offset }, (&register).into()]
        });
        let coordinator = self.cluster.controller();
        let coordinator = coordinator
            .map(|(node, term)| MetadataRecord::from(&Record::ControllerElected { node, term }));
        registered.chain(coordinator)
    }
}

/// A partition's leader. It precedes the nodes in a snapshot, or the preferred replica would lead anew.
fn leader(partition: Partition, assignment: &Assignment) -> Option<MetadataRecord> {
    let elected = Record::Elect {
        partition,
        epoch: assignment.epoch,
        leader: assignment.leader?,
        counted: Vec::new(),
        version: 0,
    };
    Some((&elected).into())
}

fn voters((topic, index): Partition, assignment: &Assignment) -> MetadataRecord {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    MetadataRecord::VotersAre(Box::new(Voters {
        topic_id: topic.0,
        partition: index.0,
        version: assignment.version,
        voters: ids(assignment.quorum.voters()),
        commit_size: assignment.quorum.commit_size() as u32,
        nodes: ids(&assignment.target.nodes),
        former: ids(&assignment.former),
    }))
}

fn unclean_epoch((topic, index): Partition, assignment: &Assignment) -> Option<MetadataRecord> {
    Some(MetadataRecord::UncleanEpoch {
        topic_id: topic.0,
        partition: index.0,
        epoch: assignment.unclean_epoch?.0,
    })
}

/// For a partition that is pinned, is moved by the controller, or lacks the replica of a replaced node.
fn placement_note(partition: Partition, assignment: &Assignment) -> Option<MetadataRecord> {
    let flags = [assignment.is_pinned, assignment.is_automatic];
    let restores = &assignment.target.restores;
    let is_noted = flags.contains(&true) || !restores.is_empty();
    is_noted.then(|| MetadataRecord::placement_note(partition, flags, restores))
}

#[cfg(test)]
mod part_tests;

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use highwater_base::{DiskId, Epoch, PartitionIndex, TopicId};
    use highwater_consensus::Incarnation;
    use highwater_membership::Registration;

    use super::*;
    use crate::config::TopicConfig;
    use crate::image::Effect;

    pub(super) fn register(node: i32, replaces: Option<u64>) -> MetadataRecord {
        let node = NodeId(node);
        let record = Record::Register {
            registration: Registration {
                node,
                disk: DiskId([node.0 as u8; 16]),
                starts: 1,
                cores: 2,
                rack: None,
                address: SocketAddr::from(([10, 0, 0, node.0 as u8], 9093)),
                client_address: (format!("node-{}", node.0), 9092),
            },
            replaces: replaces.map(|registration| Incarnation { node, registration }),
        };
        (&record).into()
    }

    fn records() -> Vec<MetadataRecord> {
        let placed = |nodes: &[i32], core_slot| PlacedPartition {
            nodes: nodes.iter().copied().collect(),
            core_slot,
        };
        let elected = Record::Elect {
            partition: (TopicId([1; 16]), PartitionIndex(1)),
            epoch: Epoch(7),
            leader: Incarnation {
                node: NodeId(1),
                registration: 0,
            },
            counted: Vec::new(),
            version: 0,
        };
        vec![
            register(1, None),
            register(2, None),
            MetadataRecord::Replicas {
                topic_id: [1; 16],
                first: 0,
                min_insync: 3,
                partitions: vec![
                    placed(&[2, 1, 3], 5),
                    placed(&[1, 3, 2], 4),
                    placed(&[3, 1, 2], 3),
                ],
            },
            MetadataRecord::Topic {
                topic_id: [1; 16],
                name: "a".to_string(),
                partitions: 3,
                core_slot_base: 0,
                config: Vec::new(),
            },
            (&elected).into(),
            MetadataRecord::Reassigned {
                topic_id: [1; 16],
                partition: 2,
                nodes: vec![1, 2],
            },
            MetadataRecord::placement_note(
                (TopicId([1; 16]), PartitionIndex(2)),
                [true, true],
                &[3, 1, 2].map(NodeId),
            ),
            MetadataRecord::BalancedByDefault,
            MetadataRecord::HealedByDefault,
            MetadataRecord::NodeAdmitted {
                node_id: 3,
                disk_id: [3; 16],
                address: "n3:9093".to_owned(),
            },
            // What it led is still led by the process that has ended.
            register(1, Some(0)),
            (&Record::ControllerElected {
                node: NodeId(2),
                term: Epoch(4),
            })
                .into(),
        ]
    }

    #[test]
    fn a_snapshot_of_a_cluster_has_its_nodes_and_leaders() {
        let mut image = Image::new(1, TopicConfig::default());
        for (offset, record) in (0..).zip(records()) {
            image.apply_at(offset, &record);
        }
        let mut copy = Image::new(1, TopicConfig::default());
        // The log may begin with records that are no use without those before them.
        let left = records().into_iter().skip(2);
        for (offset, record) in (100..).zip(left.chain(image.snapshot())) {
            copy.apply_at(offset, &record);
        }
        assert_eq!(copy.snapshot(), image.snapshot());
        let of = |image: &Image| format!("{:?}", image.cluster);
        assert_eq!(of(&copy), of(&image));
        assert_eq!(copy.peer_name(NodeId(3)), Some("n3:9093"));
        let led = image
            .cluster
            .partition((TopicId([1; 16]), PartitionIndex(1)));
        let leader = led.and_then(|it| it.leader).expect("it was elected");
        assert!(!copy.cluster.is_current(leader));
    }

    #[test]
    fn whoever_has_seen_what_is_before_a_snapshot_passes_it_over() {
        let mut image = Image::new(1, TopicConfig::default());
        for (offset, record) in (0..).zip(records()) {
            image.apply_at(offset, &record);
        }
        let before = image.snapshot();
        for (offset, record) in (100..).zip(image.snapshot()) {
            let effect = image.apply_at(offset, &record);
            assert!(matches!(effect, Effect::None), "{record:?}: {effect:?}");
        }
        assert_eq!(image.snapshot(), before);
        let deleted = MetadataRecord::TopicDeleted { topic_id: [1; 16] };
        assert!(matches!(image.apply(&deleted), Effect::Drop { .. }));
    }
}
