//! Where partitions are, and where those that are being reassigned will be.

use std::collections::{BTreeMap, BTreeSet};

use highwater_balancer::{Node, NodeState, Partition};
use highwater_client::calls::{
    DescribeCluster, DescribedBroker, FetchMetadata, ListReassignments, OngoingReassignment, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::metadata::{PartitionMetadata, TopicMetadata};

use super::plan::Place;
use crate::CommandError;
use crate::output::listed;

/// A topic's name and a partition's index.
type Name = (String, i32);

/// The cluster as one broker sees it.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    brokers: Vec<DescribedBroker>,
    partitions: BTreeMap<Name, PartitionMetadata>,
    moving: BTreeMap<Name, OngoingReassignment>,
}

fn name_of(place: &Place) -> Name {
    (place.topic.clone(), place.partition)
}

impl Layout {
    pub async fn fetch(client: &Client) -> Result<Layout, CommandError> {
        let brokers = client.call(Target::Any, &DescribeCluster).await?.brokers;
        // In this order, a reassignment that ends in between has its new replicas either way.
        let moving = client.call(Target::Any, &ListReassignments).await?;
        let metadata = client
            .call(Target::Any, &FetchMetadata { topics: None })
            .await?;
        Ok(Layout::of(brokers, metadata.topics, moving))
    }

    pub fn of(
        brokers: Vec<DescribedBroker>,
        topics: Vec<TopicMetadata>,
        moving: Vec<OngoingReassignment>,
    ) -> Layout {
        let mut partitions = BTreeMap::new();
        for topic in topics {
            partitions.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|it| ((topic.name.clone(), it.index), it)),
            );
        }
        let moving = moving
            .into_iter()
            .map(|it| ((it.topic.clone(), it.partition), it));
        Layout {
            brokers,
            partitions,
            moving: moving.collect(),
        }
    }

    /// Where all partitions are once their reassignments have ended.
    pub fn places(&self) -> Vec<Place> {
        let place = |(name, partition): (&Name, &PartitionMetadata)| {
            let mut brokers = partition.replicas.clone();
            brokers.retain(|it| {
                self.moving
                    .get(name)
                    .is_none_or(|moving| !moving.removing.contains(it))
            });
            Place {
                topic: name.0.clone(),
                partition: name.1,
                brokers,
            }
        };
        self.partitions.iter().map(place).collect()
    }

    /// Whether all replicas of a node are leaving it.
    pub fn is_being_drained(&self, node: i32) -> bool {
        self.moving.values().any(|it| it.removing.contains(&node))
            && !self.places().iter().any(|it| it.brokers.contains(&node))
    }

    /// The input of a plan for a broker that reports no sizes, cores or pins.
    pub fn for_plans(&self) -> highwater_balancer::Layout {
        let nodes = self.brokers.iter().map(|it| Node {
            id: it.id,
            rack: it.rack.clone(),
            cores: 1,
            disk: None,
            state: if it.fenced || self.is_being_drained(it.id) {
                NodeState::Down
            } else {
                NodeState::Active
            },
        });
        let mut layout = highwater_balancer::Layout {
            nodes: nodes.collect(),
            ..Default::default()
        };
        for Place {
            topic,
            partition,
            brokers,
        } in self.places()
        {
            layout.push(
                &topic,
                Partition {
                    index: partition,
                    factor: brokers.len(),
                    replicas: brokers,
                    ..Partition::default()
                },
            );
        }
        layout
    }

    pub fn is_up(&self, node: i32) -> bool {
        self.brokers.iter().any(|it| it.id == node && !it.fenced)
    }

    /// The nodes of a rack, whether up or down.
    pub fn require_rack(&self, rack: &str) -> Result<Vec<i32>, CommandError> {
        let inside = self
            .brokers
            .iter()
            .filter(|it| it.rack.as_deref() == Some(rack));
        let nodes = Vec::from_iter(inside.map(|it| it.id));
        if !nodes.is_empty() {
            return Ok(nodes);
        }
        let known = BTreeSet::from_iter(self.brokers.iter().filter_map(|it| it.rack.as_deref()));
        Err(CommandError::Failed(match known.is_empty() {
            true => format!("there is no rack {rack:?}; no node has the setting `rack`"),
            false => format!(
                "there is no rack {rack:?}; the racks are {}",
                Vec::from_iter(known).join(", ")
            ),
        }))
    }

    /// The partitions in which a node votes.
    pub fn served_by(&self, node: i32) -> impl Iterator<Item = (&str, PartitionMetadata)> {
        self.served()
            .filter(move |(_, it)| it.replicas.contains(&node))
    }

    /// All partitions by topic, without the replicas that a reassignment adds.
    pub fn served(&self) -> impl Iterator<Item = (&str, PartitionMetadata)> {
        self.partitions.iter().map(move |(name, partition)| {
            let mut partition = partition.clone();
            for nodes in [&mut partition.replicas, &mut partition.in_sync] {
                nodes.retain(|it| {
                    self.moving
                        .get(name)
                        .is_none_or(|moving| !moving.adding.contains(it))
                });
            }
            (&name.0[..], partition)
        })
    }

    /// The replicas that a partition has now, or `None` if it does not exist.
    pub fn replicas(&self, place: &Place) -> Option<&[i32]> {
        self.partitions
            .get(&name_of(place))
            .map(|it| &it.replicas[..])
    }

    /// The final places of partitions that still have a replica on a node.
    pub fn places_on(&self, node: i32) -> Vec<Place> {
        let mut places = self.places();
        places.retain(|it| self.replicas(it).is_some_and(|it| it.contains(&node)));
        places
    }

    pub fn require_node(&self, node: i32) -> Result<(), CommandError> {
        let ids = Vec::from_iter(self.brokers.iter().map(|it| it.id));
        let has_replicas = || {
            self.partitions
                .values()
                .any(|it| it.replicas.contains(&node))
        };
        match ids.contains(&node) || has_replicas() {
            true => Ok(()),
            false => Err(CommandError::Failed(format!(
                "there is no node {node}; the cluster has {}",
                listed(&ids)
            ))),
        }
    }

    pub fn require_place(&self, place: &Place) -> Result<(), CommandError> {
        let Place {
            topic, partition, ..
        } = place;
        if self.replicas(place).is_some() {
            return place
                .brokers
                .iter()
                .try_for_each(|it| self.require_node(*it));
        }
        let why = match self.partitions.keys().filter(|it| it.0 == *topic).count() {
            0 => format!("there is no topic {topic:?}; `highwater topic list` shows what exists"),
            count => format!(
                "topic {topic:?} has no partition {partition}; the last is {}",
                count - 1
            ),
        };
        Err(CommandError::Failed(why))
    }

    /// Why the reassignment of a partition cannot continue.
    pub fn obstacle(&self, place: &Place) -> Option<String> {
        let name = name_of(place);
        let (moving, partition) = (self.moving.get(&name)?, self.partitions.get(&name)?);
        let is_down = |it: &&DescribedBroker| it.fenced && moving.adding.contains(&it.id);
        match self.brokers.iter().find(is_down) {
            Some(node) => Some(format!(
                "node {} is down and cannot receive its replicas; start it, or run `highwater partition \
                 cancel`",
                node.id
            )),
            None => partition.leader.is_none().then(|| {
                "a partition has no leader to copy from; see `highwater cluster status`".to_owned()
            }),
        }
    }
}
