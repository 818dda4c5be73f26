//! What a call of the replicator works with, and what its host and other cores have to do because of it.

use highwater_base::{CoreId, Epoch, NodeId, Now, Offset};
use highwater_cluster::{Cluster, Fence, Record, Report};
use highwater_port::Outbox;
use highwater_replica::{Incarnation, Partition, QuorumState, VoterSet};
use highwater_store::{LogId, Store, StoreEvent};

use crate::fitness::{Ailment, Condition};

/// What the host lends for one call.
pub struct Step<'a, M> {
    pub now: Now,
    pub store: &'a mut Store,
    /// What this core has applied of the metadata.
    pub cluster: &'a Cluster,
    /// Up to where every core of the node has applied the metadata log. Only core 0 knows.
    pub applied: Offset,
    pub out: &'a mut Outbox<M>,
    /// For the host, in the order in which it happened.
    pub effects: &'a mut Vec<Effect>,
}

/// What the host has to know or do.
#[derive(Debug)]
pub enum Effect {
    /// The store says this because something was committed. The replicator knows it already.
    Store(StoreEvent),
    /// The log is led here: clients may produce.
    Leads(LogId, Epoch),
    /// It is, and takes nothing until that is said again: another replica is about to lead.
    Pauses(LogId, Epoch),
    /// It is not any more. What was not committed may stay or go.
    Resigns(LogId, Epoch),
    /// No other node led the log when [`crate::Replicator::confirm`] asked last.
    Confirmed(LogId),
    /// This is to become durable; then [`crate::Replicator::persisted`].
    Persist(QuorumState),
    /// These nodes keep the metadata log from now on.
    VotersAre(VoterSet),
    /// The metadata log takes this record, behind those before it, unless it is not led here by then.
    Write(Record),
    /// The leader of a log lacks what is committed here. It is not followed; somebody has to look.
    Conflict {
        log: LogId,
        leader: Incarnation,
        at: Offset,
    },
    /// The first core of a node can be reached, or none of them any more. Both come when a connection
    /// replaces the only one: what was on its way may be lost.
    Reached(NodeId),
    Lost(NodeId),
    /// The node is cut off from its cluster, or is back and knows what was decided meanwhile. In between
    /// others may lead in its place.
    Isolated(bool),
    /// The replicas of a node have caught up with their leaders, or some may lack what those have. None of
    /// a node counts before this says so, nor after it was lost.
    InSync(NodeId, bool),
    /// Gossip says that no node reaches these. It may be wrong.
    Down(Vec<NodeId>),
    /// On core 0: this node asks to lead nothing for this reason, or is well again.
    Ails(Option<Ailment>),
    /// A node is there, for it has answered this question of [`crate::Replicator::ask`].
    Answered(NodeId, u64),
    /// The host of another node wants something of this one; then [`crate::Replicator::reply`].
    Request {
        from: NodeId,
        ticket: u64,
        body: Vec<u8>,
    },
    /// What came of a [`crate::Replicator::request`].
    Reply {
        ticket: u64,
        body: Vec<u8>,
    },
    /// No replica of a log has something that is missing here. It takes no more records.
    Lacks(LogId),
    /// No replica has supplied the producer state of batches that were corrupted and deleted here.
    LostProducers(LogId),
    /// What another node has sent for a hole is not what this one had there.
    Unfit {
        log: LogId,
        node: NodeId,
        from: Offset,
        why: &'static str,
    },
    /// This node rejected what another node sent. At most a few of these come each second.
    Rejected(Rejection),
    /// Another node received a corrupt batch from this one, which verifies its own copy now.
    CorruptionReported {
        log: LogId,
        node: NodeId,
        offset: Offset,
    },
    /// A node that does not belong here has called, or was called: a line for the log.
    Stranger(String),
}

/// Input from another node that this node did not apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub node: NodeId,
    /// The partition that the input was about, if any.
    pub partition: Option<Partition>,
    pub reason: String,
}

impl Effect {
    /// The log that it is about.
    #[must_use]
    pub fn log(&self) -> Option<LogId> {
        match self {
            Effect::Store(event) => event.log(),
            Effect::Leads(log, _)
            | Effect::Pauses(log, _)
            | Effect::Resigns(log, _)
            | Effect::Confirmed(log)
            | Effect::Lacks(log)
            | Effect::LostProducers(log)
            | Effect::Conflict { log, .. }
            | Effect::CorruptionReported { log, .. }
            | Effect::Unfit { log, .. } => Some(*log),
            Effect::Persist(_)
            | Effect::VotersAre(_)
            | Effect::Write(_)
            | Effect::Reached(_)
            | Effect::Lost(_)
            | Effect::Isolated(_)
            | Effect::InSync(..)
            | Effect::Down(_)
            | Effect::Ails(_)
            | Effect::Answered(..)
            | Effect::Request { .. }
            | Effect::Reply { .. }
            | Effect::Rejected(_)
            | Effect::Stranger(_) => None,
        }
    }
}

/// Between the cores of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mail {
    /// From core 0: the coordinator fences these replicas.
    Fence(Vec<Fence>),
    /// From core 0: see [`Effect::Isolated`].
    Isolated(bool),
    /// From core 0: see [`Effect::InSync`].
    InSync(NodeId, bool),
    /// From core 0: see [`Effect::Down`].
    Down(Vec<NodeId>),
    /// To core 0: this core runs, and is so.
    Condition(CoreId, Condition),
    /// To core 0: this core has replicas that may lack something, or none any more.
    Behind(CoreId, bool),
    /// From core 0: there is a coordinator that does not know what the former one was told.
    AssignAgain,
    /// From core 0, before the registration of this process: its disk is no old copy. The process on an old
    /// copy counts its starts as a former one did, and must not take that one's registration for its own.
    MayJoin,
    /// To core 0: the coordinator has to know this.
    Report(Report),
    /// It travels with a connection of another node, which is for the core that gets it.
    Connection,
}
