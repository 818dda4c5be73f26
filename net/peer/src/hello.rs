//! The first thing on a connection, in both directions: who speaks, and in which versions of the protocol.

use highwater_base::{ClusterId, CoreId, DiskId, NodeId};
use highwater_cluster::version;

/// The versions of the protocol that this node speaks, first and last.
pub const PROTOCOL: (u16, u16) = (version::OLDEST, version::NEWEST);

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whom it means to speak to.
    pub to: NodeId,
    /// With the disk and its count of starts the metadata tells which process it is.
    pub disk: DiskId,
    pub starts: u64,
    pub core: CoreId,
    /// Which core of the other node: all of them listen at one address.
    pub to_core: CoreId,
    /// How many the node has.
    pub cores: u16,
    pub protocol: (u16, u16),
    /// A bit for each thing that a node may or may not do. None is defined yet.
    pub features: u64,
    /// Proves who it is, where that is asked for.
    pub credentials: Vec<u8>,
}

/// Two nodes that do not go together. The connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stranger {
    #[error("node {node} belongs to cluster {theirs}, this one to {mine}")]
    Cluster {
        node: i32,
        theirs: ClusterId,
        mine: ClusterId,
    },
    #[error(
        "it means to speak to node {wanted}, and this is node {me}: an address belongs to another node"
    )]
    Node { wanted: i32, me: i32 },
    #[error(
        "node {node} speaks versions {theirs:?} of the protocol between nodes, this one {mine:?}"
    )]
    Protocol {
        node: i32,
        theirs: (u16, u16),
        mine: (u16, u16),
    },
}

impl Hello {
    /// The version of the protocol that both nodes speak.
    ///
    /// # Errors
    /// They do not belong together.
    pub fn agree(&self, theirs: &Hello) -> Result<u16, Stranger> {
        let node = theirs.node.0;
        if theirs.cluster != self.cluster {
            return Err(Stranger::Cluster {
                node,
                theirs: theirs.cluster,
                mine: self.cluster,
            });
        }
        if theirs.to != self.node || theirs.node != self.to {
            return Err(Stranger::Node {
                wanted: theirs.to.0,
                me: self.node.0,
            });
        }
        let version = self.protocol.1.min(theirs.protocol.1);
        if version < self.protocol.0.max(theirs.protocol.0) {
            return Err(Stranger::Protocol {
                node,
                theirs: theirs.protocol,
                mine: self.protocol,
            });
        }
        Ok(version)
    }
}
