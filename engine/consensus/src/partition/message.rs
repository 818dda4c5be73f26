//! What replicas of a partition say to each other, and to the controller when they are fenced. How it
//! becomes bytes is the business of the connection between two nodes.

use highwater_base::{Epoch, NodeId, Offset, PartitionIndex, Position, TopicId};

/// A partition of a topic.
pub type Partition = (TopicId, PartitionIndex);

/// A node from one registration with the cluster to the next: a process that was restarted is another one.
/// What the former one promised or acknowledged is not the promise of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation {
    pub node: NodeId,
    /// Offset of its registration in the metadata log (Kafka's broker epoch).
    pub registration: u64,
}

/// Between two replicas, in order for as long as their connection lasts. Batches travel beside them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Lead(Lead),
    Ack(Ack),
    /// Everything in front of `upto` is committed, and the leader's log begins at `log_start`: for a
    /// follower that gets no batches at the moment.
    Commit {
        epoch: Epoch,
        upto: Offset,
        log_start: Offset,
    },
    /// The sender has promised not to follow `epoch` any more, because of a later one.
    Outbid {
        epoch: Epoch,
        promised: Epoch,
    },
    /// The leader asks in this round whether the receiver has promised anything to a later one.
    Confirm {
        epoch: Epoch,
        round: u64,
    },
    /// It has not.
    Confirmed {
        epoch: Epoch,
        round: u64,
    },
}

/// A leader begins to lead a follower, or begins again after their connection was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lead {
    pub epoch: Epoch,
    /// The epochs of the leader's log with their first offsets, its own last.
    pub epochs: Vec<(Epoch, Offset)>,
    /// Where its first batch begins.
    pub first: Offset,
    pub end: Offset,
    pub committed: Offset,
    /// Of the metadata by which the follower has the log. One that knows only older ones may still have a
    /// log that it is about to give up.
    pub version: u32,
}

/// How far a follower is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The epoch of the leader that it follows.
    pub epoch: Epoch,
    /// As the leader has introduced itself.
    pub version: u32,
    /// The last epoch whose beginning is durable in its log.
    pub held: Epoch,
    pub durable: Offset,
    pub end: Offset,
    /// It misses batches: the leader goes on at `end`.
    pub resend: bool,
}

/// What a replica answers the controller that fences it. From then on it follows no earlier epoch, and
/// nothing changes its log before a leader of this one or of a later one does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fenced {
    pub epoch: Epoch,
    pub replica: Incarnation,
    pub position: Position,
    /// The log holds everything that this replica ever acknowledged.
    pub is_complete: bool,
    /// See [`crate::Log::has_corrupt_tail`]: it counts in an election, and cannot win it.
    pub has_corrupt_tail: bool,
    /// See [`crate::Replica::is_tail_in_doubt`].
    pub is_tail_in_doubt: bool,
}
