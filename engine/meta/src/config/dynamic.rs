//! The layers of broker settings that were changed at run time.

use std::collections::BTreeMap;

use highwater_wire::SCRUB_REQUESTED;

use super::broker::{REPLICA_SELECTOR, Setting, find};
use super::{ReplicaSelector, TopicConfig};

/// Whose brokers a layer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    /// All brokers of the cluster.
    Cluster,
    /// One, by its node id.
    Node(i32),
}

/// Key and value pairs, in key order.
pub type Pairs = Vec<(String, String)>;

/// Everything that was changed at run time.
#[derive(Clone, Debug, Default)]
pub struct DynamicConfig {
    layers: BTreeMap<Layer, Pairs>,
}

impl DynamicConfig {
    /// Replaces a layer.
    pub fn put(&mut self, layer: Layer, pairs: &[(String, String)]) {
        if pairs.is_empty() {
            self.layers.remove(&layer);
        } else {
            self.layers.insert(layer, pairs.to_vec());
        }
    }

    /// What a layer holds.
    #[must_use]
    pub fn layer(&self, layer: Layer) -> &[(String, String)] {
        self.layers.get(&layer).map_or(&[], |pairs| pairs)
    }

    /// All layers that hold something.
    pub fn layers(&self) -> impl Iterator<Item = (Layer, &[(String, String)])> {
        self.layers
            .iter()
            .map(|(layer, pairs)| (*layer, &pairs[..]))
    }

    /// A layer's value of a key.
    #[must_use]
    pub fn value(&self, layer: Layer, name: &str) -> Option<&str> {
        let mut pairs = self.layer(layer).iter();
        pairs
            .find(|(key, _)| key == name)
            .map(|(_, value)| &**value)
    }

    /// Topic defaults of a node: the file's with the layers over them. A key that a later version
    /// no longer knows, or narrows, falls back rather than keeping the node down.
    #[must_use]
    pub fn topic_defaults(&self, file_defaults: &TopicConfig, node_id: i32) -> TopicConfig {
        let mut config = file_defaults.clone();
        for layer in [Layer::Cluster, Layer::Node(node_id)] {
            for (name, value) in self.layer(layer) {
                let Some(Setting::TopicDefault(of)) = find(name).map(|key| key.setting) else {
                    continue;
                };
                if let Err(error) = config.set(of, value) {
                    tracing::warn!(%error, "broker configuration change ignored");
                }
            }
        }
        config
    }

    /// `replica.selector.class`, where it was changed.
    #[must_use]
    pub fn replica_selector(&self, node_id: i32) -> Option<ReplicaSelector> {
        ReplicaSelector::parse(self.in_force(node_id, REPLICA_SELECTOR)?)
    }

    /// The value of a key for a node, where it was changed.
    pub(super) fn in_force(&self, node_id: i32, name: &str) -> Option<&str> {
        let own = self.value(Layer::Node(node_id), name);
        own.or_else(|| self.value(Layer::Cluster, name))
    }

    /// When a scrub of this node or of all was last requested; 0 when none was.
    #[must_use]
    pub fn scrub_requested_ms(&self, node_id: i32) -> i64 {
        let layers = [Layer::Cluster, Layer::Node(node_id)];
        let texts = layers.map(|layer| self.value(layer, SCRUB_REQUESTED));
        let times = texts.into_iter().flatten();
        let times = times.filter_map(|text| text.parse().ok());
        times.max().unwrap_or(0)
    }
}
