//! What the controller reports to the command line. It travels as JSON, so its names are an interface.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Layout;

/// A topic id and a partition index, where a page of partitions begins.
pub type Cursor = ([u8; 16], i32);

/// What the controller does about lost nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Healing {
    pub is_on: bool,
    pub delay_ms: u64,
    /// The nodes that have been down for that long, and whose replicas and votes go to others.
    pub lost_nodes: Vec<i32>,
    /// Nodes have been down for that long, but too many are down to rebuild anything.
    pub is_held_back: bool,
    /// Partitions with a replica on a lost node.
    pub partitions_left: usize,
    /// Those of them that have no leader to copy from.
    pub without_leader: usize,
    /// Those of them for which no other node has space.
    pub without_space: usize,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub is_on: bool,
    /// The cluster is older than the balancer, and no operator has turned it on or off.
    pub is_undecided: bool,
    /// What the balancer does or waits for.
    pub activity: String,
    /// It has found nothing to move since the nodes last changed.
    pub is_balanced: bool,
    /// Moves that are planned or in progress.
    pub moves_left: usize,
    /// Moves that this controller has started.
    pub moves_started: u64,
    /// Partitions that still lack the replica of a replaced node.
    pub refills_left: usize,
    /// `None` only in the default value.
    pub healing: Option<Healing>,
    /// The first partitions that hold up a replacement, because too few of their voters survive it.
    pub blockers: Vec<(String, i32)>,
    /// Why nodes were rejected in the last seconds.
    pub rejections: Vec<String>,
    /// The id of the disk of each node.
    pub disks: BTreeMap<i32, [u8; 16]>,
    /// All nodes, and the requested page of partitions.
    pub layout: Layout,
    pub next: Option<Cursor>,
}
