//! The input of a plan.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Disk;

/// A log preallocates about as much as it holds, up to a segment of the default size.
const PREALLOCATION_BYTES_MAX: u64 = 1 << 30;

/// Only an active node gains or loses anything in a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Active,
    Down,
    Unhealthy,
    Maintenance,
    Drained,
    /// Its disk is lost, and the controller is removing it.
    Replacing,
}

impl NodeState {
    /// Completes the sentence "node 1 is ...".
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            NodeState::Active => "up",
            NodeState::Down => "down",
            NodeState::Unhealthy => "unhealthy or stopping",
            NodeState::Maintenance => "in maintenance",
            NodeState::Drained => "drained",
            NodeState::Replacing => "being replaced",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: i32,
    /// A node without a rack counts as a rack of its own.
    pub rack: Option<String>,
    pub cores: u16,
    pub state: NodeState,
    /// `None` until the node has reported it.
    #[serde(default)]
    pub disk: Option<Disk>,
}

impl Node {
    /// The bytes that a plan may add to this node. An unknown disk sets no limit.
    #[must_use]
    pub fn spare_bytes(&self) -> u64 {
        self.disk.map_or(u64::MAX, Disk::spare_bytes)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    pub index: i32,
    /// The preferred leader first. During a reassignment, its target.
    pub replicas: Vec<i32>,
    /// How many replicas it should have.
    pub factor: usize,
    /// Selects its core on each node: see [`highwater_membership::core_of_slot`].
    pub core_slot: u32,
    pub bytes: u64,
    /// Its largest recent size ([`crate::Peak`]), or 0 if that is unknown.
    #[serde(default)]
    pub peak_bytes: u64,
    /// Bytes per second between its leader and clients.
    pub traffic: u64,
    /// It counts, but stays where it is.
    pub is_pinned: bool,
}

impl Partition {
    /// The size that plans even out.
    pub(crate) fn weight_bytes(&self) -> u64 {
        self.bytes.max(self.peak_bytes)
    }

    /// An estimate of the disk space that a new replica takes.
    pub(crate) fn needed_bytes(&self) -> u64 {
        space_for(self.weight_bytes())
    }
}

/// An estimate of the disk space that a new replica takes, if its partition has this size.
pub(crate) fn space_for(bytes: u64) -> u64 {
    bytes.saturating_add(bytes.min(PREALLOCATION_BYTES_MAX))
}

/// The nodes, and the partitions of each topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub nodes: Vec<Node>,
    pub topics: Vec<(String, Vec<Partition>)>,
    /// `leader.racks` of the topics that have any.
    #[serde(default)]
    pub leader_racks: BTreeMap<String, Vec<String>>,
}

impl Layout {
    /// Adds a partition. Those of one topic must be added in a row.
    pub fn push(&mut self, topic: &str, partition: Partition) {
        match self.topics.last_mut().filter(|it| it.0 == topic) {
            Some((_, partitions)) => partitions.push(partition),
            None => self.topics.push((topic.to_owned(), vec![partition])),
        }
    }

    /// The nodes that may receive replicas.
    pub fn active_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|it| it.state == NodeState::Active)
    }

    /// The disk of a node, if the node has reported it.
    #[must_use]
    pub fn disk_of(&self, node: i32) -> Option<Disk> {
        self.nodes.iter().find(|it| it.id == node)?.disk
    }

    /// `None` for a node that the cluster does not have.
    #[must_use]
    pub fn state_of(&self, node: i32) -> Option<NodeState> {
        self.nodes
            .iter()
            .find(|it| it.id == node)
            .map(|it| it.state)
    }
}
