//! What a node and the controller say to each other. How it becomes bytes is the business of the
//! connection between them.

use highwater_base::{Epoch, NodeId, Offset};
use highwater_consensus::{Fenced, Incarnation, Partition, Proposal};

use crate::record::Registration;

/// A replica is to follow nobody of an earlier epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    pub partition: Partition,
    pub epoch: Epoch,
    /// Of the partition in the controller's metadata. Who knows only an older one does not answer.
    pub version: u32,
}

/// From a node to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A process has started and wants to be written down.
    Register(Registration),
    /// It is there.
    Heartbeat {
        from: Incarnation,
        /// By the clock of the node.
        sent_at_ns: u64,
        /// Its disks and cores keep up, and it does not mean to stop: it may lead.
        is_healthy: bool,
        /// The nodes that it has no link to.
        unreachable: Vec<NodeId>,
    },
    /// A replica has promised to follow nobody of an earlier epoch.
    Fenced(Partition, Fenced),
    /// It has promised a later epoch before.
    Refused {
        partition: Partition,
        epoch: Epoch,
        promised: Epoch,
    },
    /// The leader of a partition wants other voters.
    Propose {
        partition: Partition,
        from: Incarnation,
        proposal: Proposal,
    },
    /// Nobody can lead in the epoch that the metadata has: its leader does not, or is not followed, since a
    /// replica has promised this one.
    Abandoned {
        partition: Partition,
        epoch: Epoch,
        promised: Epoch,
    },
}

/// From the controller to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// The node was heard, with the time that it sent, when the metadata log was committed up to there.
    Heard { sent_at_ns: u64, upto: Offset },
    /// A leader is to be found: these replicas follow nobody of an earlier epoch.
    Fence(Vec<Fence>),
    /// The process may not join.
    Refuse(Rejection),
}

/// Why a process may not join its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error(
        "a later process has started on this disk: the data directory is a copy, or an old state of it. \
         Start from the one that was used last; if that is gone, see \"A lost disk\" in docs/operations.md"
    )]
    Outdated,
    #[error(
        "a node with this node_id has joined with another data directory, and what it acknowledged there \
         is missing in this one: start it on that one, or see \"A lost disk\" in docs/operations.md"
    )]
    Taken,
    #[error(
        "this node was removed with `highwater cluster remove`. Disable its service; or, to add it again, \
         empty its data directory and see \"Add a node\" in docs/cluster.md"
    )]
    Removed,
}
