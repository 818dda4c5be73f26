//! The output of the replicas and the control plane during one call of the replicator.

use std::ops::Range;

use highwater_base::{Epoch, NodeId, Offset};
use highwater_consensus::{Ballot, Message, VoterSet};
use highwater_membership::{Order, Report};
use highwater_store::{LogId, ReadPiece, StoreEvent};

use crate::effect::Effect;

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
    Control(Box<ControlMessage>),
}

/// A message between the control planes of two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlMessage {
    Ballot(Ballot),
    /// The voters of the metadata log, as far as the sender knows.
    Voters(VoterSet),
    Report(Report),
    Order(Order),
}

/// See the module.
#[derive(Debug, Default)]
pub struct Outbox {
    pub to_send: Vec<ToSend>,
    /// The bytes of [`Sent::Batches`].
    pub pieces: Vec<ReadPiece>,
    /// Input from other nodes that was rejected, with the reason.
    pub rejected: Vec<(LogId, NodeId, String)>,
    pub effects: Vec<Effect>,
    /// Scratch space for the events of a commit.
    pub(crate) events: Vec<StoreEvent>,
}
