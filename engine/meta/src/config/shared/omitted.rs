//! The value of a shared setting that a start omits.
//!
//! A start can lack its file by mistake, so an omission never keeps less than the metadata has recorded:
//! for this node, or for a node that has left the cluster. Only an explicit value does.

use std::fmt;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_membership::Cluster;

use super::super::broker::{DynamicConfig, Layer};
use super::keys::{RETENTION_MS, SharedKey};
use super::published;

/// A value that replaces the built-in default of an omitted key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    pub key: &'static str,
    pub value: String,
    /// The metadata has no earlier value, and this one only deletes nothing. It is never published.
    pub is_assumed: bool,
}

impl fmt::Display for Kept {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Kept { key, value, .. } = self;
        if self.is_assumed {
            write!(
                out,
                "this node has no configuration file, and the earlier release has not recorded its {key}, \
                 so the node deletes no record by age. Start it with its file, or set {key}"
            )
        } else {
            write!(
                out,
                "this node's configuration omits {key}, so the node keeps the earlier value {value:?}. \
                 Check that it was started with its file; to change the value, set {key} explicitly"
            )
        }
    }
}

/// What the metadata remembers for one node.
pub(super) struct Memory<'a> {
    pub node: NodeId,
    pub dynamic: &'a DynamicConfig,
    pub cluster: &'a Cluster,
    /// The node has started without any file, on a directory with topics.
    pub may_lack_its_file: bool,
}

impl Memory<'_> {
    /// The value of an omitted key, unless that is `built_in`.
    pub fn kept(&self, key: &SharedKey, built_in: &str) -> Option<Kept> {
        if mutant("B89") {
            return None;
        }
        let kept = |value: &str, is_assumed| Kept {
            key: key.name,
            value: value.to_owned(),
            is_assumed,
        };

        // Standalone nodes published nothing up to 0.4.0. Their file may have kept records for ever.
        if key.name == RETENTION_MS && self.may_lack_its_file && self.is_unrecorded(key.name) {
            return Some(kept("-1", true));
        }

        let last = published(self.dynamic, self.node, key.name);
        let own = last.map_or(built_in, |last| key.safest.when_omitted(built_in, last));

        // A node that has left may have been the only one with the file.
        let former_nodes = self.nodes().filter(|node| self.has_left(*node));
        let value = former_nodes
            .filter_map(|node| published(self.dynamic, node, key.name))
            .fold(own, |own, other| key.safest.safer(own, other));
        (value != built_in).then(|| kept(value, false))
    }

    /// The nodes that have or had settings of their own.
    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.dynamic.layers().filter_map(|(layer, _)| match layer {
            Layer::Node(id) => Some(NodeId(id)),
            Layer::Cluster => None,
        })
    }

    fn has_left(&self, node: NodeId) -> bool {
        node != self.node && self.cluster.node(node).is_none()
    }

    /// Whether no node has published the key, and no run-time setting replaces it.
    fn is_unrecorded(&self, name: &str) -> bool {
        self.dynamic.in_force(self.node.0, name).is_none()
            && self
                .nodes()
                .all(|node| published(self.dynamic, node, name).is_none())
    }
}
