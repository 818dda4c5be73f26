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

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;

use highwater_base::account::{Account, Accounts};
use highwater_base::coordinator::{Output, Ticket, WriteId};
use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::time::earliest;
use highwater_base::transaction::{Claim, Marker, ProducerEpoch};
use highwater_base::{BatchHeader, CoreId, Epoch, ErrorCode, Now, Offset};
use highwater_meta::change::ChangeOutcome;
use highwater_meta::config::NodeConfig;
use highwater_meta::internal_topics::InternalTopic;
use highwater_meta::{Image, Topic};
use highwater_port::Outbox;
use highwater_store::{Appended, LogId};

use self::loading::Loads;
use self::pending_writes::PendingWrites;
use crate::base::client_state::Limits;
use crate::base::jobs::{HostJob, Job};
use crate::base::log_facts::Tenant;
use crate::base::message::{Message, ReplyTo};
use crate::base::slab::{Key, Slab};
use crate::core::Core;
use crate::core::gather::Gathers;
use crate::parts::query::Queries;
use crate::policies::calls::Calls;
use crate::policies::guards::Guards;

/// The actions that a coordinator has requested.
pub type Outputs<C> = Vec<Output<<C as Coordinator>::Response, <C as Coordinator>::Order>>;

/// A state machine without I/O that a [`Host`] runs.
pub trait Coordinator: Sized + 'static {
    type Request: Send;
    type Response: Send;
    /// The inputs and the outputs that only this coordinator has.
    type Notice;
    type Order;
    const TOPIC: &'static InternalTopic;

    /// `seed` is fresh randomness.
    fn create(config: &NodeConfig, limits: &Limits, seed: u64) -> Self;
    /// The key by which a client's request is routed and authorized.
    fn key_of(request: &Self::Request) -> &str;
    /// The response to a request whose key has no coordinator on this node.
    fn rejection(request: &Self::Request, error: ErrorCode) -> Self::Response;
    /// The partition of a request that only the latest leader may answer from memory.
    fn partition_to_confirm(&self, request: &Self::Request) -> Option<u32>;
    /// Whether a response is one of many that become due together. The host sends those in slices.
    fn ends_shared_wait(_response: &Self::Response) -> bool {
        false
    }
    /// Whether a request has so many entries that decoding and handling it are a slice each.
    fn is_wide_request(_request: &Self::Request) -> bool {
        false
    }
    /// The same for producing and encoding a response.
    fn is_wide_response(_response: &Self::Response) -> bool {
        false
    }
    /// The transaction in which a request writes. The host verifies it first.
    fn claim_of(_request: &Self::Request) -> Option<&Claim> {
        None
    }
    /// The write as which the coordinator counts a marker that the broker has appended to its log.
    fn adopt_marker(&mut self, _partition: u32, _marker: Marker) -> Option<WriteId> {
        None
    }
    /// Whether the coordinator wants [`Input::Flush`] in this turn.
    fn has_unwritten(&self) -> bool {
        false
    }
    /// Performs an [`Output::Order`].
    fn perform(host: &mut Host<Self>, cx: &mut HostContext<'_>, order: Self::Order);
    /// Whether a partition lacks records that its state depends on.
    fn has_lost_records(&self, partition: u32) -> bool;
    /// Logs a warning if one is due about its limits. It follows each [`Input::Tick`].
    fn warn(&mut self, _now: Now, _accounts: &Accounts) {}
    fn deadline_ns(&self) -> Option<u64>;
    fn step(&mut self, now: Now, input: Input<'_, Self>, out: &mut Outputs<Self>);
}

/// The input of a coordinator. A leading `u32` is a partition.
pub enum Input<'a, C: Coordinator> {
    /// With the party of a client that is still waiting.
    Request(Ticket, C::Request, Option<Account>),
    Notice(C::Notice),
    /// The turn ends.
    Flush,
    Metadata(MetadataEvent<'a>, &'a Core),
    /// The outcome of a [`Message::ChangeFor`].
    Changed(&'a ChangeOutcome),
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
    /// The broker has appended the marker of a transaction.
    Marked(Marker, Appended),
    /// An operator accepts the loss of records.
    AcceptLoss(ReplyTo),
}

/// What has happened to the metadata.
#[derive(Clone, Copy)]
pub enum MetadataEvent<'a> {
    /// A topic is new or has grown. With its new logs on this core, by partition.
    TopicOpened(&'a Topic, &'a [(u32, LogId)]),
    /// A topic of this name is deleted, or is about to be created.
    TopicEnded(&'a Arc<str>),
    Settings,
    /// The shard has started, or has applied a batch.
    Applied,
}

/// What the shard tells the hosts of all coordinators. Each ignores what concerns another.
#[derive(Clone, Copy)]
pub enum Event<'a> {
    Tick,
    /// The steps at the end of a turn, in order: append, ask the quorum, and send responses to other cores.
    Flush,
    Confirm,
    Send,
    Log(LogId, LogEvent),
    /// A read from this offset on has ended.
    Read(Tenant, Offset, Result<&'a [u8], DiskError>),
    Metadata(MetadataEvent<'a>),
    Changed(&'static InternalTopic, &'a ChangeOutcome),
    /// The client of this request has disconnected.
    Disconnected(&'static InternalTopic, Key),
    /// A job of this topic's host has got its slice.
    Slice(&'static InternalTopic, HostJob),
    Verified(LogId, ProducerEpoch, Result<(), ErrorCode>),
}

/// What a host borrows for one call.
pub struct HostContext<'a> {
    pub now: Now,
    pub out: &'a mut Outbox<Message>,
    pub core: &'a mut Core,
    pub calls: &'a mut Calls,
    pub guards: &'a mut Guards,
    pub queries: &'a mut Queries,
}

/// Runs one coordinator on one core.
pub struct Host<C: Coordinator> {
    coordinator: C,
    outputs: Outputs<C>,
    /// The requests of this core's clients, on whichever core their keys are.
    gathers: Gathers<C::Response>,
    /// The requests that the coordinator has not answered, and an index of them by sender.
    pending: Slab<requests::Origin<C::Response>>,
    by_sender: BTreeSet<(CoreId, u64, Key)>,
    /// Responses that wait for a slice of [`HostJob::Send`]. Connections bound them.
    unsent: VecDeque<(Ticket, C::Response)>,
    /// This core's mail to itself, from a wide request on. It waits for [`HostJob::OwnMail`].
    own_mail: VecDeque<requests::Mail<C>>,
    /// The partitions that this core leads.
    logs: BTreeMap<u32, PendingWrites>,
    /// No write of theirs is overdue before this time.
    writes_due_ns: Option<u64>,
    loads: Loads,
    /// Requests that wait for a verification, with their logs. Connections bound them.
    unverified: Vec<(LogId, Ticket, C::Request)>,
    unconfirmed: BTreeMap<u32, read_index::Waiting<C::Request>>,
    /// Operators' requests to accept a loss, by partition.
    accepting: Vec<(u32, ReplyTo)>,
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
            unsent: VecDeque::new(),
            own_mail: VecDeque::new(),
            logs: BTreeMap::new(),
            writes_due_ns: None,
            loads: Loads::default(),
            unverified: Vec::new(),
            unconfirmed: BTreeMap::new(),
            accepting: Vec::new(),
        }
    }

    /// Passes one input to the coordinator. Its outputs wait for the next `drive`.
    pub fn step(&mut self, now: Now, input: Input<'_, C>) {
        self.coordinator.step(now, input, &mut self.outputs);
    }

    /// The state machine, to prepare before the core starts. A later change would skip its outputs.
    pub fn coordinator_mut(&mut self) -> &mut C {
        &mut self.coordinator
    }

    /// The state machine, to look at.
    pub fn coordinator(&self) -> &C {
        &self.coordinator
    }

    /// Passes one input to the coordinator, and performs its outputs.
    pub fn input(&mut self, cx: &mut HostContext<'_>, input: Input<'_, C>) {
        self.step(cx.now, input);
        self.drive(cx);
    }

    /// Every turn has some events, so the checks for those are inlined.
    #[inline(always)]
    pub fn on(&mut self, cx: &mut HostContext<'_>, event: Event<'_>) {
        let own = |tenant| match tenant {
            Tenant::Coordinator(topic, partition) => (topic == C::TOPIC).then_some(partition),
            Tenant::Clients | Tenant::Metadata => None,
        };
        match event {
            Event::Tick => self.tick(cx),
            Event::Flush if self.coordinator.has_unwritten() => self.input(cx, Input::Flush),
            Event::Confirm if !self.unconfirmed.is_empty() => self.begin_to_confirm(cx),
            Event::Send => self.end_turn(cx),
            Event::Log(log, event) if let Some(partition) = own(cx.core.logs[log].tenant) => {
                self.on_log_event(cx, (partition, log), event)
            }
            Event::Read(tenant, from, bytes) if let Some(partition) = own(tenant) => {
                self.read_done(cx, (partition, from), bytes)
            }
            Event::Metadata(event) => {
                if let MetadataEvent::TopicOpened(topic, logs) = event {
                    self.open(cx, topic, logs);
                }
                // A waiting commit was checked against this topic, and must not outlive it.
                if matches!(event, MetadataEvent::TopicEnded(_)) && !mutant("B88") {
                    self.receive_own_mail(cx, self.own_mail.len());
                }
                self.step(cx.now, Input::Metadata(event, cx.core));
                self.drive(cx);
            }
            Event::Changed(topic, outcome) if topic == C::TOPIC => {
                self.input(cx, Input::Changed(outcome))
            }
            Event::Disconnected(topic, key) if topic == C::TOPIC => self.disconnected(cx, key),
            Event::Slice(topic, job) if topic == C::TOPIC => self.run_slice(cx, job),
            Event::Verified(log, producer, verdict) => self.verified(cx, (log, producer), verdict),
            Event::Flush
            | Event::Confirm
            | Event::Log(..)
            | Event::Read(..)
            | Event::Changed(..)
            | Event::Slice(..)
            | Event::Disconnected(..) => {}
        }
    }

    fn request_slice(cx: &mut HostContext<'_>, job: HostJob) {
        cx.core.jobs.request(Job::Host(C::TOPIC, job));
    }

    fn run_slice(&mut self, cx: &mut HostContext<'_>, job: HostJob) {
        match job {
            HostJob::Load => self.load_slice(cx),
            HostJob::OwnMail => self.own_slice(cx),
            HostJob::Send => self.send_slice(cx),
        }
    }

    /// Claims new logs if they belong to the coordinator's topic.
    fn open(&mut self, cx: &mut HostContext<'_>, topic: &Topic, logs: &[(u32, LogId)]) {
        if *topic.name != *C::TOPIC.name {
            return;
        }
        self.step(cx.now, Input::Partitions(topic.partitions));
        for (partition, log) in logs {
            cx.core.logs[*log].tenant = Tenant::Coordinator(C::TOPIC, *partition);
        }
        let entry = cx
            .core
            .table
            .by_id(topic.id)
            .filter(|_| cx.core.cluster.is_none());
        for (partition, _) in entry.iter().flat_map(|entry| entry.local_offline()) {
            self.step(cx.now, Input::Offline(partition));
        }
    }

    /// Handles an event of a log that [`Host::open`] has claimed.
    fn on_log_event(
        &mut self,
        cx: &mut HostContext<'_>,
        (partition, log): (u32, LogId),
        event: LogEvent,
    ) {
        match event {
            LogEvent::Leads => self.begin_load(cx, partition, log),
            LogEvent::AcceptLoss(reply_to) => {
                self.accepting.push((partition, reply_to));
                self.step(cx.now, Input::AcceptLoss(partition));
            }
            _ if !self.logs.contains_key(&partition) => return,
            LogEvent::Marked(marker, appended) => {
                return self.adopt(cx.now, partition, marker, &appended);
            }
            LogEvent::Resigns => self.resign(cx, partition),
            LogEvent::Confirmed => self.confirmed(cx, partition),
            LogEvent::Committed(offset) => self.committed(cx, partition, offset),
            LogEvent::Discarded(from, error) => self.discarded(cx, partition, from, error),
            LogEvent::StartMoved(offset) => self.start_moved(cx, partition, offset),
            LogEvent::Corrupted => self.corrupted(cx, partition),
            LogEvent::Repaired if self.coordinator.has_lost_records(partition) => {
                self.resign(cx, partition);
                self.drive(cx);
                self.begin_load(cx, partition, log);
            }
            LogEvent::Repaired => {}
        }
        self.drive(cx);
        self.start_loads(cx);
    }

    fn resign(&mut self, cx: &mut HostContext<'_>, partition: u32) {
        self.logs.remove(&partition);
        self.loads.forget(partition);
        self.finish_accepting(cx, partition, Err(ErrorCode::NotLeaderOrFollower));
        self.step(cx.now, Input::Resign(partition));
        // The coordinator rejects them now.
        let waiting = self.unconfirmed.remove(&partition);
        for (ticket, request) in waiting.into_iter().flat_map(|it| it.requests) {
            self.pass_on(cx.now, ticket, request);
        }
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        let deadlines = [
            self.coordinator.deadline_ns(),
            self.loads.retry_at_ns,
            self.writes_due_ns,
        ];
        earliest(deadlines)
    }

    fn tick(&mut self, cx: &mut HostContext<'_>) {
        if self
            .coordinator
            .deadline_ns()
            .is_some_and(|at_ns| cx.now.reached(at_ns))
        {
            self.input(cx, Input::Tick);
            self.coordinator.warn(cx.now, &cx.core.connections.accounts);
        }
        self.expire_writes(cx);
        self.retry_loads(cx);
    }
}
