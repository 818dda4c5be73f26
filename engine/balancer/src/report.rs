//! What the controller reports to the command line. It travels as JSON, so its names are an interface.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Layout;

/// A topic id and a partition index, where a page of partitions begins.
pub type Cursor = ([u8; 16], i32);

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
