//! What the metadata says of a node beside its registration: its host name, its mode, reserved ids and
//! removed disks.

use highwater_base::{DiskId, NodeId};
use highwater_consensus::Incarnation;
use highwater_membership::{Node, Record};
use highwater_wire::NODE_MODE;

use super::{Effect, Image};
use crate::config::balancer::NodeMode;
use crate::config::broker::Layer;
use crate::config::shared::{PEER_ADDRESS, published};
use crate::record::MetadataRecord;

/// The key in a node's broker layer that lists its removed disks, comma-separated. Earlier releases keep
/// and ignore an unknown key, so it needs no cluster version.
pub(crate) const REMOVED_DISKS: &str = "highwater.removed.disks";
/// For each node id. Older disks are forgotten.
const REMOVED_DISKS_MAX: usize = 16;

impl Image {
    pub(super) fn admit(&mut self, node: i32, disk: [u8; 16], address: &str) -> Effect {
        self.admitted.insert(node, (disk, address.to_owned()));
        Effect::None
    }

    /// The reserved ids, each with its disk and address.
    pub fn admitted(&self) -> impl Iterator<Item = (i32, [u8; 16], &str)> {
        self.admitted
            .iter()
            .map(|(node, (disk, address))| (*node, *disk, &address[..]))
    }

    /// The `HOST:PORT` that a node was configured with for other nodes. Earlier releases publish none.
    #[must_use]
    pub fn peer_name(&self, node: NodeId) -> Option<&str> {
        let published = self
            .cluster
            .node(node)
            .and(published(&self.dynamic, node, PEER_ADDRESS));
        published.or_else(|| Some(&self.admitted.get(&node.0)?.1))
    }

    #[must_use]
    pub fn mode_of(&self, node: NodeId) -> NodeMode {
        NodeMode::of(self.dynamic.value(Layer::Node(node.0), NODE_MODE))
    }

    /// The record that makes a node active, unless it is.
    #[must_use]
    pub fn activation(&self, node: NodeId) -> Option<MetadataRecord> {
        self.dynamic.value(Layer::Node(node.0), NODE_MODE)?;
        let config = self
            .dynamic
            .layer(Layer::Node(node.0))
            .iter()
            .filter(|it| it.0 != NODE_MODE);
        Some(MetadataRecord::BrokerConfig {
            node_id: Some(node.0),
            config: config.cloned().collect(),
        })
    }

    /// The records that remove a replaced node. The next node with its id does not inherit its mode.
    pub fn removal(&self, node: Incarnation) -> impl Iterator<Item = MetadataRecord> {
        [(&Record::Remove(node)).into()]
            .into_iter()
            .chain(self.activation(node.node))
    }

    /// Like [`Image::removal`], but the node's disk can never register again.
    pub(crate) fn permanent_removal(&self, node: &Node) -> [MetadataRecord; 2] {
        let id = node.incarnation.node;
        let disks = [&node.registration.disk]
            .into_iter()
            .chain(self.cluster.removed_disks(id));
        let disks = Vec::from_iter(disks.take(REMOVED_DISKS_MAX).map(DiskId::to_string));
        let mut config = self.dynamic.layer(Layer::Node(id.0)).to_vec();
        config.retain(|(key, _)| key != NODE_MODE && key != REMOVED_DISKS);
        config.push((REMOVED_DISKS.to_owned(), disks.join(",")));
        config.sort();
        [
            (&Record::Remove(node.incarnation)).into(),
            MetadataRecord::BrokerConfig {
                node_id: Some(id.0),
                config,
            },
        ]
    }

    /// Copies the settings of a node that [`highwater_membership::Cluster`] needs.
    pub(super) fn load_node_settings(&mut self, node: i32) {
        let is_drained = self.mode_of(NodeId(node)) == NodeMode::Drained;
        self.cluster.set_drained(NodeId(node), is_drained);

        let listed = self.dynamic.value(Layer::Node(node), REMOVED_DISKS);
        let disks = listed
            .unwrap_or_default()
            .split(',')
            .filter_map(DiskId::parse);
        self.cluster
            .set_removed_disks(NodeId(node), disks.collect());
    }
}
