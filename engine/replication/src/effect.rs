//! The context of a call of the replicator, and its consequences for the host and for other cores.

use std::collections::VecDeque;

use highwater_base::{CoreId, GenerationId, NodeId, Now, Offset};
use highwater_consensus::{Notice, Partition, QuorumState, VoterSet};
use highwater_membership::{Cluster, Fence, Record, Report};
use highwater_port::Outbox;
use highwater_store::generation::DraftError;
use highwater_store::{LogId, Store, StoreEvent};

use crate::health::{CoreHealth, HealthCondition};
use crate::in_sync::NodeSync;
use crate::isolation::Contact;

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
    pub effects: &'a mut VecDeque<Effect>,
}

impl<M: From<Mail>> Step<'_, M> {
    pub(crate) fn request_slice(&mut self, job: ReplicatorJob) {
        self.effects.push_back(Effect::NeedsSlice(job));
    }

    /// Sends mail from core 0 to every other core.
    pub(crate) fn broadcast(&mut self, cores: u16, mail: &Mail) {
        for core in (1..cores).map(CoreId) {
            self.out.mail(core, mail.clone().into());
        }
    }
}

/// A consequence of a call. The host passes it to [`crate::Replicator::observe`], and then acts on it.
#[derive(Debug)]
pub enum Effect {
    /// An event of the store: the result of a commit, or any that the host has queued itself.
    Store(StoreEvent),
    /// A notice from the replica of a log.
    Replica(LogId, Notice),
    /// Write this state durably, then call [`crate::Replicator::persisted`].
    Persist(QuorumState),
    /// The voters of the metadata log have changed.
    VotersAre(VoterSet),
    /// Append this record to the metadata log, in order, unless this node no longer leads that log.
    Write(Record),
    /// The controller fences replicas of this node.
    Fence(Vec<Fence>),
    /// A new controller is reachable, so the replicas repeat what they reported to the previous one.
    ResendReports,
    /// The first link to a node is up, or the last one is down. A replaced connection causes both, because
    /// messages in flight may be lost.
    Reached(NodeId),
    Lost(NodeId),
    /// This node's contact with its cluster has changed.
    Contact(Contact),
    /// Which replicas of a node are in sync.
    InSync(NodeId, NodeSync),
    /// The nodes that gossip reports as down. This is a hint.
    Down(Vec<NodeId>),
    /// On core 0: this node has become unhealthy, or healthy again.
    Health(Option<HealthCondition>),
    /// A node has responded to this [`crate::Replicator::ask`].
    Answered(NodeId, u64),
    /// Another node has sent this with [`crate::Replicator::call`].
    Call(NodeId, Channel, Vec<u8>),
    /// No replica has the records of a hole, so the log rejects appends.
    Unrepairable(LogId),
    /// This generation is corrupt wherever it is, and this replica has the records to make a greater one.
    Recompact(LogId, GenerationId),
    /// A generation could not be copied to this disk. The replica tries again.
    NotCopied(LogId, DraftError),
    /// A majority of the voters has other committed records than this replica.
    Outvoted(LogId),
    /// No replica has supplied the producer state of batches that were corrupted and deleted here.
    LostProducers(LogId),
    /// The batches that another node sent for a hole do not match the local log.
    RepairRejected {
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
    /// A node that does not belong to this cluster was rejected, for this reason.
    PeerRejected(String),
    /// The host has to call [`crate::Replicator::run_slice`] after it has served new inputs. One call
    /// covers all requests for the same job until then.
    NeedsSlice(ReplicatorJob),
}

/// Work of the replicator that runs in slices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicatorJob {
    /// Continues the sweep and the replicas' timers.
    Sweep,
    /// Reports many replicas that are not in sync.
    InSyncReport,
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
            Effect::Replica(log, _)
            | Effect::Unrepairable(log)
            | Effect::Outvoted(log)
            | Effect::Recompact(log, _)
            | Effect::NotCopied(log, _)
            | Effect::LostProducers(log)
            | Effect::CorruptionReported { log, .. }
            | Effect::RepairRejected { log, .. } => Some(*log),
            _ => None,
        }
    }
}

/// Between the cores of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mail {
    /// From core 0: the controller fences these replicas.
    Fence(Vec<Fence>),
    /// From core 0: see [`Effect::Contact`].
    Contact(Contact),
    /// From core 0: whether the control lane to a node is up.
    Reachable(NodeId, bool),
    /// From core 0: see [`Effect::InSync`].
    InSync(NodeId, NodeSync),
    /// From core 0: see [`Effect::Down`].
    Down(Vec<NodeId>),
    /// To core 0: this core runs, and is so.
    CoreHealth(CoreId, CoreHealth),
    /// To core 0: which replicas of this core are in sync.
    CoreSync(CoreId, NodeSync),
    /// From core 0: there is a controller that does not know what the former one was told.
    ResendReports,
    /// From core 0, before the registration of this process: its disk is no old copy. The process on an old
    /// copy counts its starts as a former one did, and must not take that one's registration for its own.
    MayJoin,
    /// To core 0: the controller has to know this.
    Report(Box<Report>),
    /// It travels with a connection of another node, which is for the core that gets it.
    Connection,
}

/// The way that a call takes to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// To any core, with this turn's records.
    Data,
    /// From core 0 to core 0. A reply with the same ticket follows, unless [`Effect::Lost`] does.
    Request(u64),
    Reply(u64),
}
