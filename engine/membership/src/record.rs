//! What is written to the metadata log about nodes and leaders.

use std::net::SocketAddr;

use highwater_base::{DiskId, Epoch, NodeId, Offset};
use highwater_consensus::{Incarnation, Partition, Quorum};

/// What a process says of itself when it joins its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub node: NodeId,
    pub disk: DiskId,
    /// How often a process has started on this disk, with this time: the superblock counts them.
    pub starts: u64,
    pub cores: u16,
    /// Where the node stands. Replicas of a partition go to different ones.
    pub rack: Option<String>,
    /// Where other nodes reach it.
    pub address: SocketAddr,
    /// Where clients do: a host name or an address, and a port.
    pub client_address: (String, u16),
}

/// A change that is written before it holds. It names what it rests on: when that has changed since, the
/// record changes nothing, on every node alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A node leads the metadata log since this term, and is the controller. The first record of each
    /// term.
    ControllerElected { node: NodeId, term: Epoch },
    /// A process has started. All that the former one of its node has promised or led is over.
    Register {
        registration: Registration,
        /// The former registration of the node.
        replaces: Option<Incarnation>,
    },
    /// A replica leads a partition from now on.
    Elect {
        partition: Partition,
        epoch: Epoch,
        leader: Incarnation,
        /// Who was fenced for it.
        counted: Vec<Incarnation>,
        /// Of the partition when they were: see [`highwater_consensus::Assignment`].
        version: u32,
    },
    /// A replica leads a partition from now on, as its only voter, though it may lack committed records.
    ElectUncleanly {
        partition: Partition,
        epoch: Epoch,
        leader: Incarnation,
        /// Of the partition when its replicas were fenced.
        version: u32,
        /// Where the leader's log ends. What any other one has behind that is given up.
        end: Offset,
    },
    /// Every node knows this [`crate::version`].
    Finalize { version: u16 },
    /// The cluster is new, so its balancer is on unless an operator turns it off.
    BalanceByDefault,
    /// The cluster is new, so it rebuilds the replicas of lost nodes unless an operator turns that off.
    HealByDefault,
    /// The leader of a partition has asked for other voters, or asks for nothing any more: then they are
    /// those that there are.
    ChangeVoters {
        partition: Partition,
        epoch: Epoch,
        version: u32,
        quorum: Quorum,
    },
    /// A node has left for good. It has no effect while the node has replicas, or when it has registered
    /// since.
    Remove(Incarnation),
    /// An operator wants the preferred replica of a partition to lead after this epoch.
    TransferLeadership { partition: Partition, epoch: Epoch },
    /// An operator wants a partition on these nodes, the preferred leader first.
    Reassign {
        partition: Partition,
        nodes: Vec<NodeId>,
    },
}
