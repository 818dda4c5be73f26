//! Hosts a coordinator: a state machine that keeps its state in an internal topic.
//!
//! A key, such as a group id, belongs to one partition of that topic, and the core that leads the partition
//! coordinates the key. The [`Host`] routes requests there (`requests`), loads a partition when this node
//! becomes its leader (`loading`), reports writes once they are committed (`writing`), holds reads until
//! the leadership is confirmed (`read_index`), and handles `corruption`.

mod admission;
mod corruption;
mod loading;
mod pending_writes;
mod read_index;
pub mod requests;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use highwater_base::coordinator::{Output, Ticket, WriteId};
use highwater_base::disk::DiskError;
use highwater_base::transaction::Claim;
use highwater_base::{BatchHeader, CoreId, Epoch, ErrorCode, Now, Offset};
use highwater_meta::{Change, Image, Topic};
use highwater_port::Outbox;
use highwater_security::acl::ResourceType;
use highwater_store::LogId;

pub use self::corruption::AcceptedLoss;
use self::loading::Loads;
use self::pending_writes::PendingWrites;
use self::requests::Mail;
use crate::connection::Connection;
use crate::gather::Gathers;
use crate::log_facts::Tenant;
use crate::message::{Message, ReplyTo};
use crate::shard::core::Core;
use crate::slab::{Key, Slab};
use crate::transactions::calls::Caller;

/// The actions that a coordinator has requested.
pub type Outputs<C> = Vec<Output<<C as Coordinator>::Response>>;

/// A state machine without I/O that a [`Host`] runs.
pub trait Coordinator: Debug + Sized {
    type Request: Debug;
    type Response: Debug;
    /// The internal topic, and the change that creates it.
    const TOPIC: &'static str;
    const CREATE_TOPIC: Change;
    /// What its keys are in ACLs.
    const RESOURCE: ResourceType;

    /// Marks the log of a partition as this coordinator's.
    fn tenant(partition: u32) -> Tenant;
    fn message(mail: Mail<Self>) -> Message;
    /// A connection's list of its requests to this coordinator.
    fn requests_of(connection: &mut Connection) -> &mut Vec<Key>;
    fn partition_of(key: &str, partitions: u32) -> u32;
    /// The response to a request whose key has no coordinator on this node.
    fn rejection(request: &Self::Request, error: ErrorCode) -> Self::Response;
    /// The key of a request that only the latest leader may answer from memory.
    fn key_to_confirm(request: &Self::Request) -> Option<&str>;
    /// The partition of such a request that has no key.
    fn partition_to_confirm(_request: &Self::Request) -> Option<u32> {
        None
    }
    /// A request that the coordinator returns, to get it again after a check.
    fn pop_unconfirmed(&mut self) -> Option<(Ticket, Self::Request)> {
        None
    }
    /// The key of a request that writes in a transaction, which has to be verified first.
    fn claim_of(_request: &Self::Request) -> Option<(&str, &Claim)> {
        None
    }
    /// Whether a request writes records that need [`crate::format`].
    fn needs_format(_request: &Self::Request) -> bool {
        false
    }
    /// Whether a partition lacks records that its state depends on.
    fn has_lost_records(&self, partition: u32) -> bool;
    fn deadline_ns(&self) -> Option<u64>;
    fn step(&mut self, now: Now, input: Input<'_, Self::Request>, out: &mut Outputs<Self>);
}

/// The input of a coordinator. A leading `u32` is a partition.
#[derive(Debug)]
pub enum Input<'a, R> {
    Request(Ticket, R),
    /// The client of a request has disconnected.
    Forget(Ticket),
    Tick,
    /// The topic has this many partitions.
    Partitions(u32),
    /// The partition could not be recovered, and has no other replica.
    Offline(u32),
    /// This node leads the partition. `Batch` and `Lost` follow in log order, and then `Loaded`.
    Loading(u32),
    Batch(u32, &'a BatchHeader, &'a [u8]),
    /// The records from the first offset up to the second cannot be read.
    Lost(u32, Offset, Offset),
    /// With the leader epoch.
    Loaded(u32, Epoch, &'a Image),
    Resign(u32),
    /// A write is committed at this offset.
    Committed(u32, WriteId, Offset),
    /// A write has failed, and so have all later ones.
    Failed(u32, WriteId, ErrorCode),
    /// Records that were loaded earlier have become corrupt.
    Corrupted(u32),
    /// An operator accepts the loss of records: rewrite the log, or output `LossNotAccepted`.
    AcceptLoss(u32),
    StartMoved(u32, Offset),
}

/// What has happened to the log of a partition.
#[derive(Clone, Copy, Debug)]
pub enum LogEvent {
    Leads,
    Resigns,
    /// The quorum has confirmed that no later leader exists.
    Confirmed,
    Committed(Offset),
    /// The store has dropped the appends from this offset on.
    Discarded(Offset, DiskError),
    StartMoved(Offset),
    Corrupted,
    Repaired,
}

/// See the module.
#[derive(Debug)]
pub struct Host<C: Coordinator> {
    pub coordinator: C,
    outputs: Outputs<C>,
    /// The requests of this core's clients, on whichever core their keys are.
    gathers: Gathers<C::Response>,
    /// The requests that the coordinator has not answered, and an index of them by sender.
    pending: Slab<requests::Origin>,
    by_sender: BTreeSet<(CoreId, u64, Key)>,
    /// The partitions that this core leads.
    logs: BTreeMap<u32, PendingWrites>,
    loads: Loads,
    /// Requests that wait for a verification, with their logs, and for the format. Connections bound them.
    unverified: Vec<(LogId, Ticket, C::Request)>,
    unformatted: Vec<(Ticket, C::Request)>,
    /// Responses to calls, which leave at the end of the turn.
    pub replies: Vec<(Caller, C::Response)>,
    unconfirmed: BTreeMap<u32, read_index::Waiting<C::Request>>,
    /// Operators' requests to accept a loss, by partition, and their results.
    accepting: Vec<(u32, ReplyTo)>,
    accepted: Vec<AcceptedLoss>,
}

impl<C: Coordinator> Host<C> {
    /// A host without partitions.
    pub fn new(coordinator: C) -> Host<C> {
        Host {
            coordinator,
            outputs: Vec::new(),
            gathers: Gathers::default(),
            pending: Slab::default(),
            by_sender: BTreeSet::new(),
            logs: BTreeMap::new(),
            loads: Loads::default(),
            unverified: Vec::new(),
            unformatted: Vec::new(),
            replies: Vec::new(),
            unconfirmed: BTreeMap::new(),
            accepting: Vec::new(),
            accepted: Vec::new(),
        }
    }

    fn step(&mut self, now: Now, input: Input<'_, C::Request>) {
        self.coordinator.step(now, input, &mut self.outputs);
    }

    /// Claims new logs if they belong to the coordinator's topic.
    pub fn open(&mut self, core: &mut Core, now: Now, topic: &Topic, logs: &[(u32, LogId)]) {
        if *topic.name != *C::TOPIC {
            return;
        }
        self.step(now, Input::Partitions(topic.partitions));
        for (partition, log) in logs {
            core.logs[*log].tenant = C::tenant(*partition);
        }
        let entry = core
            .table
            .by_id(topic.id)
            .filter(|_| core.cluster.is_none());
        for (partition, _) in entry.iter().flat_map(|entry| entry.local_offline()) {
            self.step(now, Input::Offline(partition));
        }
    }

    /// Handles an event of a log that [`Host::open`] has claimed.
    pub fn on_log_event(
        &mut self,
        core: &mut Core,
        now: Now,
        (partition, log): (u32, LogId),
        event: LogEvent,
        out: &mut Outbox<Message>,
    ) {
        match event {
            LogEvent::Leads => self.begin_load(now, partition, log),
            _ if !self.logs.contains_key(&partition) => return,
            LogEvent::Resigns => self.resign(now, partition),
            LogEvent::Confirmed => self.confirmed(now, partition),
            LogEvent::Committed(offset) => self.committed(core, now, partition, offset, out),
            LogEvent::Discarded(from, error) => self.discarded(now, partition, from, error),
            LogEvent::StartMoved(offset) => self.start_moved(core, now, partition, offset),
            LogEvent::Corrupted => self.corrupted(core, now, partition),
            LogEvent::Repaired if self.coordinator.has_lost_records(partition) => {
                self.resign(now, partition);
                self.drive(core, now, out);
                self.begin_load(now, partition, log);
            }
            LogEvent::Repaired => {}
        }
        self.drive(core, now, out);
        self.start_loads(core, now, out);
    }

    fn resign(&mut self, now: Now, partition: u32) {
        self.logs.remove(&partition);
        self.loads.forget(partition);
        self.finish_accepting(partition, Err(ErrorCode::NotLeaderOrFollower));
        self.step(now, Input::Resign(partition));
        // The coordinator rejects them now.
        let waiting = self.unconfirmed.remove(&partition);
        for (ticket, request) in waiting.into_iter().flat_map(|it| it.requests) {
            self.step(now, Input::Request(ticket, request));
        }
    }

    /// Calls the coordinator directly, and performs its outputs.
    pub fn call(
        &mut self,
        core: &mut Core,
        now: Now,
        out: &mut Outbox<Message>,
        call: impl FnOnce(&mut C, &mut Outputs<C>),
    ) {
        call(&mut self.coordinator, &mut self.outputs);
        self.drive(core, now, out);
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        let deadlines = [self.coordinator.deadline_ns(), self.loads.retry_at_ns];
        deadlines.into_iter().flatten().min()
    }

    pub fn tick(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        if self
            .coordinator
            .deadline_ns()
            .is_some_and(|at_ns| now.reached(at_ns))
        {
            self.step(now, Input::Tick);
            self.drive(core, now, out);
        }
        self.retry_loads(core, now, out);
    }
}
