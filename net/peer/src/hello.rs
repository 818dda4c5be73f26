//! The first thing on a connection, in both directions: who speaks, and in which versions of the protocol.

use highwater_base::mutants::mutant;
use highwater_base::{ClusterId, CoreId, DiskId, NodeId};
use highwater_membership::version;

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
    /// The versions that the sender accepts. The first is at least its cluster's version.
    pub protocol: (u16, u16),
    /// Bits that a receiver ignores unless it knows them: [`Hello::DATA_LANE`].
    pub features: u64,
    /// Proves who it is, where that is asked for.
    pub credentials: Vec<u8>,
    /// The disks that the sender has on record for the receiver, by its registration and as a voter.
    pub recorded_disks: Vec<DiskId>,
    /// Only core 0 sends it.
    pub history: Option<History>,
}

/// Identifies the history of the metadata log that a node belongs to.
///
/// A cluster id does not: the same id can be founded twice. But a disk id is random and joins one history
/// only, so two nodes belong to the same history if they know a disk in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The voters that the node was formatted with, sorted. Empty if the node is not one of them.
    pub founders: Vec<NodeId>,
    /// Disks of the history: those of the voters, the sender and the receiver, as far as they are known.
    pub disks: Vec<(NodeId, DiskId)>,
    /// False for a node that belongs to no history yet. Its `disks` are those that a member has sent it.
    pub is_member: bool,
    /// A founder that has to respond, or be unreachable, before the sender may found the cluster.
    pub waits_for: Option<NodeId>,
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
    #[error("it expects node {wanted}, but this is node {me}: an address belongs to another node")]
    Node { wanted: i32, me: i32 },
    #[error(
        "another process uses this node's id {0}, or an address in the configuration leads back to this \
         node"
    )]
    SameId(i32),
    #[error("no node can be core {core} of {cores} on node {node}")]
    Invalid { node: i32, core: u16, cores: u16 },
    #[error(
        "node {node} runs an older release: it speaks versions up to {theirs} of the protocol between \
         nodes, and this node needs {needed}. A rolling upgrade goes from one release to the next. To \
         skip releases, stop all nodes before you start any of them with this one; see \"Restarts and \
         upgrades\" in docs/operations.md"
    )]
    Older { node: i32, theirs: u16, needed: u16 },
    #[error(
        "node {node} runs a newer version: it needs version {needed} of the protocol between nodes, and \
         this node speaks versions up to {mine}. Start this node with the release of node {node}"
    )]
    Newer { node: i32, mine: u16, needed: u16 },
}

impl Hello {
    /// The connection carries partitions only. Without it, one between two cores 0 is the control lane.
    pub const DATA_LANE: u64 = 1;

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
        if theirs.node == self.node {
            return Err(Stranger::SameId(node));
        }
        let (core, cores) = (theirs.core.0, theirs.cores);
        if !(0..NodeId::LIMIT).contains(&node) || core >= cores {
            return Err(Stranger::Invalid { node, core, cores });
        }
        if theirs.to != self.node || theirs.node != self.to {
            return Err(Stranger::Node {
                wanted: theirs.to.0,
                me: self.node.0,
            });
        }

        let ((my_first, my_last), (their_first, their_last)) = (self.protocol, theirs.protocol);
        if their_last < my_first && !mutant("C50") {
            return Err(Stranger::Older {
                node,
                theirs: their_last,
                needed: my_first,
            });
        }
        if my_last < their_first {
            return Err(Stranger::Newer {
                node,
                mine: my_last,
                needed: their_first,
            });
        }
        Ok(my_last.min(their_last))
    }
}
