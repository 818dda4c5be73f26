//! The value of a shared setting that a start omits.
//!
//! A start can lack its file by mistake, so an omission never keeps less than the metadata has recorded:
//! for this node, or for a node that has left the cluster. Only an explicit value does.
//!
//! Standalone nodes published nothing up to 0.4.0. On such a directory nothing expires by a default until
//! the operator confirms the configuration, which an explicit `log.retention.ms` does.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_membership::Cluster;

use super::super::broker::{DynamicConfig, Layer, UNDO_HOURS};
use super::keys::{OFFSETS_RETENTION, RETENTION_MS, SharedKey};
use super::published;

const LONG_MAX: &str = "9223372036854775807";

/// The values with which nothing expires, for a directory whose earlier values are unknown.
const KEEPING_ALL: [(&str, &str); 5] = [
    (RETENTION_MS, "-1"),
    ("log.cleaner.min.compaction.lag.ms", LONG_MAX),
    ("log.cleaner.delete.retention.ms", LONG_MAX),
    (OFFSETS_RETENTION, "2147483647"),
    (UNDO_HOURS, "87600"),
];

/// A value that replaces the built-in default of an omitted key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    pub key: &'static str,
    pub value: String,
    /// The earlier value is unknown, and this one only deletes nothing. It is never published.
    pub is_assumed: bool,
}

/// What the metadata remembers for one node.
pub(super) struct Memory<'a> {
    pub node: NodeId,
    pub dynamic: &'a DynamicConfig,
    pub cluster: &'a Cluster,
    /// The node has started on a directory with topics, and its configuration omits the retention.
    pub needs_a_record: bool,
    /// A release that publishes nothing has used the directory since the last publication.
    pub is_record_outdated: bool,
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

        if self.is_unconfirmed()
            && let Some((_, value)) = KEEPING_ALL.iter().find(|(name, _)| *name == key.name)
        {
            return Some(kept(value, true));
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

    /// Whether neither a publication nor a run-time setting says how long records are kept.
    fn is_unconfirmed(&self) -> bool {
        let has_published = |node| published(self.dynamic, node, RETENTION_MS).is_some();
        let is_standalone = self.cluster.nodes().next().is_none();
        self.needs_a_record
            && self.dynamic.in_force(self.node.0, RETENTION_MS).is_none()
            && (self.is_record_outdated && is_standalone || !self.nodes().any(has_published))
    }
}
