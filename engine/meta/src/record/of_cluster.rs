//! What the coordinator writes about nodes and leaders, as metadata records have it.

use highwater_base::{DiskId, Epoch, NodeId, Offset, PartitionIndex, TopicId};
use highwater_consensus::{Incarnation, Partition, Quorum};
use highwater_membership::{Record, Registration};
use rkyv::{Archive, Deserialize, Serialize};

use super::{MetadataRecord, NodeList};

/// The replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct PlacedPartition {
    /// Their nodes, the preferred leader first.
    pub nodes: NodeList,
    /// On each of them the partition belongs to the core with this number, modulo their count.
    pub core_slot: u32,
}

/// A process of a node: the offset of its registration in the metadata log tells it from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct ReplicaId {
    pub node_id: i32,
    pub registration: u64,
}

/// What a process says of itself when it joins.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct NodeRegistration {
    pub node_id: i32,
    pub disk_id: [u8; 16],
    /// How often a process has started on this disk.
    pub starts: u64,
    pub cores: u16,
    pub rack: Option<String>,
    /// Where other nodes reach it.
    pub address: String,
    /// Where clients do.
    pub client_host: String,
    pub client_port: u16,
    /// The registration that it follows on.
    pub replaces: Option<u64>,
}

/// Who leads a partition.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Election {
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub epoch: u32,
    /// Of the voters who were fenced for it.
    pub version: u32,
    pub leader: ReplicaId,
    pub fenced: Vec<ReplicaId>,
}

/// Who leads a partition though it may lack committed records.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct UncleanElection {
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub epoch: u32,
    /// Of the partition when its replicas were fenced.
    pub version: u32,
    pub leader: ReplicaId,
    /// Where the leader's log ends.
    pub end: i64,
}

/// Who votes in a partition, and who is to.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Voters {
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub version: u32,
    pub voters: Vec<i32>,
    pub commit_size: u32,
    /// Where an operator wants it, the preferred leader first.
    pub nodes: Vec<i32>,
    /// Where it was to be before, while it moves.
    pub former: Vec<i32>,
}

impl From<Incarnation> for ReplicaId {
    fn from(replica: Incarnation) -> ReplicaId {
        ReplicaId {
            node_id: replica.node.0,
            registration: replica.registration,
        }
    }
}

impl From<ReplicaId> for Incarnation {
    fn from(replica: ReplicaId) -> Incarnation {
        Incarnation {
            node: NodeId(replica.node_id),
            registration: replica.registration,
        }
    }
}

impl From<&Record> for MetadataRecord {
    fn from(record: &Record) -> MetadataRecord {
        match record {
            Record::ControllerElected { node, term } => MetadataRecord::Coordinator {
                node_id: node.0,
                term: term.0,
            },
            Record::Register {
                registration,
                replaces,
            } => {
                let (client_host, client_port) = registration.client_address.clone();
                MetadataRecord::NodeRegistered(Box::new(NodeRegistration {
                    node_id: registration.node.0,
                    disk_id: registration.disk.0,
                    starts: registration.starts,
                    cores: registration.cores,
                    rack: registration.rack.clone(),
                    address: registration.address.to_string(),
                    client_host,
                    client_port,
                    replaces: replaces.map(|former| former.registration),
                }))
            }
            Record::Elect {
                partition,
                epoch,
                leader,
                counted,
                version,
            } => {
                let fenced = counted.iter().map(|replica| (*replica).into());
                elected(Election {
                    topic_id: partition.0.0,
                    partition: partition.1.0,
                    epoch: epoch.0,
                    version: *version,
                    leader: (*leader).into(),
                    fenced: fenced.collect(),
                })
            }
            Record::ChangeVoters { .. }
            | Record::Reassign { .. }
            | Record::TransferLeadership { .. }
            | Record::ElectUncleanly { .. }
            | Record::Finalize { .. }
            | Record::BalanceByDefault
            | Record::HealByDefault
            | Record::Remove(_) => rearranged(record),
        }
    }
}

fn rearranged(record: &Record) -> MetadataRecord {
    match record {
        Record::ChangeVoters {
            partition: (topic_id, partition),
            epoch,
            version,
            quorum,
        } => MetadataRecord::VotersChanged {
            topic_id: topic_id.0,
            partition: partition.0,
            epoch: epoch.0,
            version: *version,
            voters: quorum.voters().iter().map(|node| node.0).collect(),
            commit_size: quorum.commit_size() as u32,
        },
        Record::BalanceByDefault => MetadataRecord::BalancedByDefault,
        Record::HealByDefault => MetadataRecord::HealedByDefault,
        Record::Finalize { version } => MetadataRecord::VersionFinalized { version: *version },
        Record::ElectUncleanly {
            partition: (topic_id, partition),
            epoch,
            leader,
            version,
            end,
        } => MetadataRecord::LeaderElectedUncleanly(Box::new(UncleanElection {
            topic_id: topic_id.0,
            partition: partition.0,
            epoch: epoch.0,
            version: *version,
            leader: (*leader).into(),
            end: end.0,
        })),
        Record::Remove(incarnation) => MetadataRecord::NodeRemoved {
            node_id: incarnation.node.0,
            registration: incarnation.registration,
        },
        Record::TransferLeadership {
            partition: (topic_id, partition),
            epoch,
        } => MetadataRecord::HandedOver {
            topic_id: topic_id.0,
            partition: partition.0,
            epoch: epoch.0,
        },
        Record::Reassign {
            partition: (topic_id, partition),
            nodes,
        } => MetadataRecord::Reassigned {
            topic_id: topic_id.0,
            partition: partition.0,
            nodes: nodes.iter().map(|node| node.0).collect(),
        },
        Record::ControllerElected { .. } | Record::Register { .. } | Record::Elect { .. } => {
            unreachable!("the others are written elsewhere")
        }
    }
}

/// Nodes that know no other voters than the first ones understand it until those are changed.
fn elected(election: Election) -> MetadataRecord {
    if election.version > 0 {
        return MetadataRecord::LeaderElectedAmong(Box::new(election));
    }
    MetadataRecord::LeaderElected {
        topic_id: election.topic_id,
        partition: election.partition,
        epoch: election.epoch,
        leader: election.leader.node_id,
        leader_registration: election.leader.registration,
        fenced: election.fenced,
    }
}

/// A quorum as records have it.
pub(crate) fn quorum_of(voters: &[i32], commit_size: u32) -> Quorum {
    let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
    let commit_size = (commit_size as usize).min(voters.len());
    Quorum::new(voters, commit_size)
}

impl MetadataRecord {
    /// A [`MetadataRecord::PlacementNoted`].
    #[must_use]
    pub fn placement_note(
        partition: Partition,
        [is_pinned, is_automatic]: [bool; 2],
        restores: &[NodeId],
    ) -> MetadataRecord {
        let restores = restores.iter().map(|it| it.0).collect();
        MetadataRecord::PlacementNoted {
            topic_id: partition.0.0,
            partition: partition.1.0,
            is_pinned,
            is_automatic,
            restores,
        }
    }

    /// The record as the cluster reads it, if it is about nodes or leaders. One whose address cannot be
    /// read is none: no node has written it.
    #[must_use]
    pub fn of_cluster(&self) -> Option<Record> {
        match self {
            MetadataRecord::Coordinator { node_id, term } => Some(Record::ControllerElected {
                node: NodeId(*node_id),
                term: Epoch(*term),
            }),
            MetadataRecord::NodeRegistered(known) => registration_of(known),
            MetadataRecord::LeaderElected {
                topic_id,
                partition,
                epoch,
                leader,
                leader_registration,
                fenced,
            } => Some(Record::Elect {
                partition: (TopicId(*topic_id), PartitionIndex(*partition)),
                epoch: Epoch(*epoch),
                leader: Incarnation {
                    node: NodeId(*leader),
                    registration: *leader_registration,
                },
                counted: fenced.iter().map(|replica| (*replica).into()).collect(),
                version: 0,
            }),
            MetadataRecord::LeaderElectedAmong(_)
            | MetadataRecord::VotersChanged { .. }
            | MetadataRecord::HandedOver { .. }
            | MetadataRecord::NodeRemoved { .. }
            | MetadataRecord::VersionFinalized { .. }
            | MetadataRecord::BalancedByDefault
            | MetadataRecord::HealedByDefault
            | MetadataRecord::LeaderElectedUncleanly(_)
            | MetadataRecord::Reassigned { .. } => self.of_voters(),
            MetadataRecord::VotersAre(_)
            | MetadataRecord::UncleanEpoch { .. }
            | MetadataRecord::PlacementNoted { .. }
            | MetadataRecord::NodeAdmitted { .. }
            | MetadataRecord::Topic { .. }
            | MetadataRecord::Partitions { .. }
            | MetadataRecord::TopicDeleted { .. }
            | MetadataRecord::TopicConfig { .. }
            | MetadataRecord::ProducerIds { .. }
            | MetadataRecord::SnapshotBegin
            | MetadataRecord::SnapshotEnd
            | MetadataRecord::BrokerConfig { .. }
            | MetadataRecord::GroupConfig { .. }
            | MetadataRecord::Acl { .. }
            | MetadataRecord::Credential { .. }
            | MetadataRecord::UsersNoted { .. }
            | MetadataRecord::Quota { .. }
            | MetadataRecord::Membership { .. }
            | MetadataRecord::Tier(_)
            | MetadataRecord::Mirror(_)
            | MetadataRecord::Delegation(_)
            | MetadataRecord::Replicas { .. }
            | MetadataRecord::WrittenAt { .. }
            | MetadataRecord::RecordsDeleted { .. } => None,
        }
    }

    /// The same of those about partitions whose voters change.
    fn of_voters(&self) -> Option<Record> {
        match self {
            MetadataRecord::LeaderElectedAmong(election) => Some(Record::Elect {
                partition: (
                    TopicId(election.topic_id),
                    PartitionIndex(election.partition),
                ),
                epoch: Epoch(election.epoch),
                leader: election.leader.into(),
                counted: election.fenced.iter().map(|it| (*it).into()).collect(),
                version: election.version,
            }),
            MetadataRecord::VotersChanged {
                topic_id,
                partition,
                epoch,
                version,
                voters,
                commit_size,
            } => Some(Record::ChangeVoters {
                partition: (TopicId(*topic_id), PartitionIndex(*partition)),
                epoch: Epoch(*epoch),
                version: *version,
                quorum: quorum_of(voters, *commit_size),
            }),
            MetadataRecord::NodeRemoved {
                node_id,
                registration,
            } => Some(Record::Remove(Incarnation {
                node: NodeId(*node_id),
                registration: *registration,
            })),
            MetadataRecord::HandedOver {
                topic_id,
                partition,
                epoch,
            } => Some(Record::TransferLeadership {
                partition: (TopicId(*topic_id), PartitionIndex(*partition)),
                epoch: Epoch(*epoch),
            }),
            MetadataRecord::Reassigned {
                topic_id,
                partition,
                nodes,
            } => Some(Record::Reassign {
                partition: (TopicId(*topic_id), PartitionIndex(*partition)),
                nodes: nodes.iter().copied().map(NodeId).collect(),
            }),
            MetadataRecord::BalancedByDefault => Some(Record::BalanceByDefault),
            MetadataRecord::HealedByDefault => Some(Record::HealByDefault),
            MetadataRecord::VersionFinalized { version } => {
                Some(Record::Finalize { version: *version })
            }
            MetadataRecord::LeaderElectedUncleanly(election) => Some(Record::ElectUncleanly {
                partition: (
                    TopicId(election.topic_id),
                    PartitionIndex(election.partition),
                ),
                epoch: Epoch(election.epoch),
                leader: election.leader.into(),
                version: election.version,
                end: Offset(election.end),
            }),
            _ => None,
        }
    }
}

fn registration_of(known: &NodeRegistration) -> Option<Record> {
    let node = NodeId(known.node_id);
    let replaces = known
        .replaces
        .map(|registration| Incarnation { node, registration });
    let registration = Registration {
        node,
        disk: DiskId(known.disk_id),
        starts: known.starts,
        cores: known.cores,
        rack: known.rack.clone(),
        address: known.address.parse().ok()?,
        client_address: (known.client_host.clone(), known.client_port),
    };
    Some(Record::Register {
        registration,
        replaces,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_coordinator_writes_is_read_as_it_was() {
        let replica = |node, registration| Incarnation {
            node: NodeId(node),
            registration,
        };
        let registration = Registration {
            node: NodeId(3),
            disk: DiskId([7; 16]),
            starts: 12,
            cores: 4,
            rack: Some("b".to_owned()),
            address: "[::1]:9093".parse().expect("an address"),
            client_address: ("broker-3".to_owned(), 9092),
        };
        let records = [
            Record::ControllerElected {
                node: NodeId(2),
                term: Epoch(9),
            },
            Record::Register {
                registration,
                replaces: Some(replica(3, 5)),
            },
            Record::Elect {
                partition: (TopicId([1; 16]), PartitionIndex(4)),
                epoch: Epoch(2),
                leader: replica(1, 77),
                counted: vec![replica(1, 77), replica(3, 80)],
                version: 0,
            },
            Record::Elect {
                partition: (TopicId([1; 16]), PartitionIndex(4)),
                epoch: Epoch(2),
                leader: replica(1, 77),
                counted: vec![replica(1, 77), replica(3, 80)],
                version: 6,
            },
            Record::ChangeVoters {
                partition: (TopicId([1; 16]), PartitionIndex(4)),
                epoch: Epoch(2),
                version: 6,
                quorum: Quorum::new([4, 1, 5].map(NodeId).to_vec(), 3),
            },
            Record::Remove(replica(4, 9)),
            Record::TransferLeadership {
                partition: (TopicId([1; 16]), PartitionIndex(4)),
                epoch: Epoch(2),
            },
            Record::Reassign {
                partition: (TopicId([1; 16]), PartitionIndex(4)),
                nodes: [4, 5].map(NodeId).to_vec(),
            },
        ];
        for record in records {
            assert_eq!(MetadataRecord::from(&record).of_cluster(), Some(record));
        }
    }
}
