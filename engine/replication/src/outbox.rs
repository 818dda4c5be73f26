//! What the replicas of a core want to be sent, and what their host has to know.

use std::ops::Range;

use highwater_base::{Epoch, NodeId, Offset};
use highwater_replica::{Fenced, Incarnation, Message, Proposal};
use highwater_store::{LogId, ReadPiece, StoreEvent};

/// Something for another node.
#[derive(Debug)]
pub struct ToSend {
    pub to: NodeId,
    /// Of which partition it is.
    pub log: LogId,
    pub sent: Sent,
}

/// What is sent, in order for as long as a connection lasts.
#[derive(Debug)]
pub enum Sent {
    Message(Message),
    /// Whole batches as the leader's log has them.
    Batches {
        epoch: Epoch,
        /// The offset of the first record.
        first: Offset,
        committed: Offset,
        /// Those of the outbox's pieces that they consist of.
        pieces: Range<usize>,
    },
    /// To the leader: the batch at this offset arrived corrupt.
    Corrupt(Offset),
    /// To the leader: a request for the producer state of the batches before this offset.
    ProducersRequest(Offset),
    /// The response.
    Producers(Offset, Vec<u8>),
}

/// What became of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// It leads: clients may produce.
    Leads(Epoch),
    /// It leads, and clients may not produce until it says again that it does.
    Pauses(Epoch),
    /// It does not any more. What was not committed may stay or go.
    Resigns(Epoch),
    /// For the coordinator: it wants to lead with other voters.
    Propose(Proposal),
    /// There was no later leader when [`crate::Replicas::confirm`] asked last.
    Confirmed,
    /// The leader's log begins there. This one follows with [`highwater_store::Store::follow_log_start`],
    /// once its host has no use for what is in front of it.
    StartAt(Offset),
    /// For the coordinator, who fenced it.
    Fenced(Fenced),
    /// For the coordinator: a later epoch was promised already.
    Refused { epoch: Epoch, promised: Epoch },
    /// For the coordinator: nobody can lead in this epoch any more, as a later one was promised.
    Abandoned { epoch: Epoch, promised: Epoch },
    /// Its leader lacks what is committed here. It follows nobody; somebody has to look.
    Conflict { leader: Incarnation, at: Offset },
}

/// See the module.
#[derive(Debug, Default)]
pub struct Outbox {
    pub to_send: Vec<ToSend>,
    /// Batches that are sent; empty again when everything is.
    pub pieces: Vec<ReadPiece>,
    pub notices: Vec<(LogId, Notice)>,
    /// Input of other nodes that was not applied, and why.
    pub rejected: Vec<(LogId, NodeId, String)>,
    /// What the store said when something was committed.
    pub events: Vec<StoreEvent>,
}
