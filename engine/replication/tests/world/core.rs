//! A core as the host of its replicator: a store, an image of the cluster, clients that append. What the
//! records of the metadata log say is kept in memory, and the log has their numbers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use highwater_base::disk::DiskCompletion;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{BatchHeader, CoreId, Epoch, NodeId, Now, Offset};
use highwater_consensus::{Notice, Partition, QuorumState};
use highwater_membership::{Cluster, MemberState, Record};
use highwater_port::{
    CloseReason, ConnectError, ConnectionId, ConnectionInfo, CoreGauges, Frame, FrameVerdict,
    Outbox, Service, UserSignal,
};
use highwater_replication::{Effect, Mail, Replicator, ReplicatorJob, Step};
use highwater_store::{LogId, Lookup, Store, StoreEvent};

use crate::batch;

/// How long a vote takes to the disk.
const VOTE_NS: u64 = 300_000;
/// After this time the metadata log is read again when there was no memory for it.
const RETRY_NS: u64 = 1_000_000;

/// The records that were ever written, by their numbers.
pub type Records = Rc<RefCell<Vec<Record>>>;

/// Gets a frame without its length.
pub type Tamper = Box<dyn FnMut(&mut [u8])>;

/// Between the cores of a node.
pub enum Message {
    Replicator(Mail),
    /// From this same core: the first job may run a slice.
    Slice,
    /// The next record of the metadata, and its offset.
    Record(u64, Record),
}

impl From<Mail> for Message {
    fn from(mail: Mail) -> Message {
        Message::Replicator(mail)
    }
}

/// What core 0 has of the metadata log.
pub struct Metadata {
    pub log: LogId,
    pub records: Records,
    pub cores: u16,
    /// Up to where it was applied.
    pub applied: Offset,
    /// A read is under way.
    pub is_reading: bool,
    pub retry_at_ns: Option<u64>,
    /// Numbers of records for the log: there may be no room at the moment.
    pub to_write: VecDeque<usize>,
    /// What the elector has on disk, and what is on its way there.
    pub state: Rc<RefCell<QuorumState>>,
    pub writing: Option<(u64, QuorumState)>,
}

/// What has happened to a core since the world has looked.
#[derive(Default)]
pub struct News {
    /// Partitions that are led here since, and in which epoch.
    pub led: Vec<(Partition, Epoch)>,
    pub acknowledged: Vec<(Partition, BatchHeader)>,
    pub cuts: u64,
    pub resets: u64,
}

/// See the module.
pub struct Core {
    id: CoreId,
    pub store: Store,
    pub replicator: Replicator,
    pub cluster: Cluster,
    /// The partitions that have a replica here.
    pub logs: BTreeMap<Partition, LogId>,
    /// Core 0 has it.
    pub metadata: Option<Metadata>,
    /// Nodes whose replicas have caught up.
    pub in_sync: BTreeSet<NodeId>,
    /// Partitions of which every replica has lost something.
    pub halted: Vec<Partition>,
    /// Rejections of other nodes' input, and their reports of corruption.
    pub faults: Vec<Effect>,
    /// How often another node was lost.
    pub losses: u64,
    /// Changes frames as they arrive.
    pub tamper: Option<Tamper>,
    /// Other nodes send what no correct node does, so replicas may diverge.
    pub has_faulty_peers: bool,
    /// It reads no more of the metadata log, as on a drive that is busy but not stalled.
    pub has_stopped_applying: bool,
    /// What clients wait for.
    waiting: Vec<(Partition, BatchHeader)>,
    pub news: News,
    effects: VecDeque<Effect>,
    /// The jobs that wait. While there are any, a [`Message::Slice`] is under way.
    jobs: VecDeque<ReplicatorJob>,
}

impl Core {
    pub fn new(
        id: CoreId,
        store: Store,
        replicator: Replicator,
        cluster: Cluster,
        metadata: Option<Metadata>,
    ) -> Core {
        Core {
            id,
            store,
            replicator,
            cluster,
            logs: BTreeMap::new(),
            metadata,
            in_sync: BTreeSet::new(),
            halted: Vec::new(),
            faults: Vec::new(),
            losses: 0,
            tamper: None,
            has_faulty_peers: false,
            has_stopped_applying: false,
            waiting: Vec::new(),
            news: News::default(),
            effects: VecDeque::new(),
            jobs: VecDeque::new(),
        }
    }

    /// Has the replicator do something, and does what follows.
    pub fn replicate<R>(
        &mut self,
        now: Now,
        out: &mut Outbox<Message>,
        ask: impl FnOnce(&mut Replicator, &mut Step<'_, Message>) -> R,
    ) -> R {
        let done = self.ask(now, out, ask);
        while let Some(effect) = self.effects.pop_front() {
            self.ask(now, out, |replicator, step| {
                replicator.observe(step, &effect)
            });
            self.heed(now, effect, out);
        }
        done
    }

    fn ask<R>(
        &mut self,
        now: Now,
        out: &mut Outbox<Message>,
        ask: impl FnOnce(&mut Replicator, &mut Step<'_, Message>) -> R,
    ) -> R {
        let mut step = Step {
            now,
            store: &mut self.store,
            cluster: &self.cluster,
            applied: self.metadata.as_ref().map_or(Offset::ZERO, |it| it.applied),
            out,
            effects: &mut self.effects,
        };
        ask(&mut self.replicator, &mut step)
    }

    fn request_slice(&mut self, job: ReplicatorJob, out: &mut Outbox<Message>) {
        if self.jobs.is_empty() {
            out.continue_later(self.id, Message::Slice);
        }
        if !self.jobs.contains(&job) {
            self.jobs.push_back(job);
        }
    }

    fn heed(&mut self, now: Now, effect: Effect, out: &mut Outbox<Message>) {
        match effect {
            Effect::Call(_, highwater_replication::Channel::Data, _) => {
                unreachable!("this host makes no calls")
            }
            Effect::Store(event) => self.stored(now, &event, out),
            Effect::NeedsSlice(job) => self.request_slice(job, out),
            Effect::Replica(log, Notice::Leads(epoch)) => {
                let partition = self.partition(log);
                self.waiting.retain(|waiting| waiting.0 != partition);
                self.news.led.push((partition, epoch));
            }
            Effect::Replica(log, Notice::Resigns(_) | Notice::Pauses(_)) => {
                let partition = self.partition(log);
                self.waiting.retain(|waiting| waiting.0 != partition);
            }
            Effect::Persist(state) => {
                self.metadata().writing = Some((now.monotonic_ns + VOTE_NS, state));
            }
            Effect::VotersAre(_) | Effect::Down(_) | Effect::Health(_) => {}
            Effect::Write(record) => {
                let metadata = self.metadata();
                metadata.records.borrow_mut().push(record);
                let number = metadata.records.borrow().len() - 1;
                metadata.to_write.push_back(number);
                self.write_records(now);
            }
            Effect::Replica(_, Notice::Conflict { .. })
            | Effect::RepairRejected { .. }
            | Effect::PeerRejected(_)
            | Effect::Outvoted(_)
            | Effect::Answered(..)
            | Effect::Call(..)
                if self.has_faulty_peers => {}
            Effect::Replica(log, Notice::Conflict { leader, at }) => {
                panic!("{leader:?} lacks what {log:?} has committed from {at} on")
            }
            Effect::InSync(node, Some(state)) if state.behind.is_empty() => {
                self.in_sync.extend([node]);
            }
            Effect::InSync(node, _) => drop(self.in_sync.remove(&node)),
            Effect::Lost(_) => self.losses += 1,
            Effect::Reached(_) | Effect::Contact(_) => {}
            Effect::Replica(_, Notice::Confirmed) => panic!("nobody asks for it"),
            Effect::Recompact { .. } | Effect::NotCopied { .. } => panic!("no log is compacted"),
            Effect::Replica(..) | Effect::Fence(_) | Effect::ResendReports => {}
            Effect::Answered(..) | Effect::Call(..) => {
                panic!("nobody asks for anything")
            }
            Effect::Rejected(_) | Effect::CorruptionReported { .. } => {
                assert!(self.tamper.is_some() || self.has_faulty_peers, "{effect:?}");
                self.faults.push(effect);
            }
            Effect::PeerRejected(why) => panic!("{why}"),
            Effect::Unrepairable(log) => self.halted.push(self.partition(log)),
            Effect::Outvoted(_) => panic!("replicas are equal"),
            Effect::LostProducers(_) => panic!("another replica knows the producers"),
            Effect::RepairRejected { why, .. } => panic!("replicas are equal: {why}"),
        }
    }

    fn metadata(&mut self) -> &mut Metadata {
        self.metadata.as_mut().expect("core 0 has the metadata log")
    }

    fn partition(&self, log: LogId) -> Partition {
        let of_log = self.logs.iter().find(|it| *it.1 == log);
        *of_log.expect("it is one of the partitions").0
    }

    fn write_records(&mut self, now: Now) {
        let Some(metadata) = &mut self.metadata else {
            return;
        };
        if !self.replicator.leads(metadata.log) {
            metadata.to_write.clear();
        }
        while let Some(number) = metadata.to_write.front() {
            let bytes = batch::of_metadata(*number);
            let header = BatchHeader::parse(&bytes).expect("valid");
            let appended = self.store.append(metadata.log, now, &header, &bytes, None);
            if appended.is_err() {
                return;
            }
            metadata.to_write.pop_front();
            self.replicator.appended(metadata.log);
        }
    }

    /// The store says something.
    fn handle(&mut self, now: Now, event: StoreEvent, out: &mut Outbox<Message>) {
        self.replicate(now, out, |_, step| {
            step.effects.push_back(Effect::Store(event))
        });
    }

    fn stored(&mut self, now: Now, event: &StoreEvent, out: &mut Outbox<Message>) {
        match event {
            StoreEvent::Fatal { .. } | StoreEvent::Discarded { .. } => panic!("{event:?}"),
            StoreEvent::Truncated { log, end } => {
                let is_empty = self.store.log_start(*log) == *end;
                self.news.resets += u64::from(is_empty && *end > Offset::ZERO);
                self.news.cuts += u64::from(!is_empty);
            }
            StoreEvent::Advanced { log, .. } => {
                if self.metadata.as_ref().is_some_and(|it| it.log == *log) {
                    self.apply(now, out);
                } else {
                    self.acknowledge(*log);
                }
            }
            StoreEvent::LookupRead { result, .. } => {
                self.metadata().is_reading = false;
                if let Ok(slice) = result {
                    self.apply_batches(now, slice.bytes(), out);
                }
                self.apply(now, out);
            }
            _ => {}
        }
    }

    /// Reads what is committed of the metadata log, and applies it.
    fn apply(&mut self, now: Now, out: &mut Outbox<Message>) {
        if self.has_stopped_applying {
            return;
        }
        while let Some(metadata) = self.metadata.as_mut().filter(|it| !it.is_reading) {
            let (log, from) = (metadata.log, metadata.applied);
            if self.has_faulty_peers && from < self.store.log_start(log) {
                // A broker restarts now, and loads a snapshot.
                return;
            }
            match self.store.read_batches(log, from, 0, out.disk()) {
                Lookup::Ready(slice) => self.apply_batches(now, slice.bytes(), out),
                Lookup::Pending => metadata.is_reading = true,
                Lookup::Busy => {
                    metadata.retry_at_ns = Some(now.monotonic_ns + RETRY_NS);
                    return;
                }
                Lookup::Empty => return,
            }
        }
    }

    fn apply_batches(&mut self, now: Now, bytes: &[u8], out: &mut Outbox<Message>) {
        for (header, batch) in batch::split(bytes) {
            let metadata = self.metadata.as_mut().expect("it was read there");
            let end = self.store.committed_end(metadata.log);
            if header.base_offset != metadata.applied.0 || header.next_offset() > end {
                continue;
            }
            metadata.applied = header.next_offset();
            let Some(record) = metadata
                .records
                .borrow()
                .get(batch::number_of(batch))
                .cloned()
            else {
                // A broker ends here, with a message.
                assert!(self.has_faulty_peers, "the batch is no record");
                continue;
            };
            let offset = header.base_offset as u64;
            for core in 1..metadata.cores {
                out.mail(CoreId(core), Message::Record(offset, record.clone()));
            }
            self.apply_record(now, offset, &record, out);
        }
    }

    fn apply_record(&mut self, now: Now, offset: u64, record: &Record, out: &mut Outbox<Message>) {
        let change = self.cluster.apply(offset, record);
        self.replicate(now, out, |replicator, step| {
            replicator.applied(step, record, change);
        });
        if let Some(state @ (MemberState::Replaced | MemberState::Refused(_))) =
            self.replicator.state()
            && !self.has_faulty_peers
        {
            panic!("{state:?}");
        }
    }

    /// A client appends a batch, where its partition is led: what it is as the log has it.
    pub fn append(&mut self, now: Now, partition: Partition, value: u64) -> Option<BatchHeader> {
        self.append_bytes(now, partition, batch::of_client(value))
    }

    /// The same for any batch.
    pub fn append_bytes(
        &mut self,
        now: Now,
        partition: Partition,
        mut bytes: Vec<u8>,
    ) -> Option<BatchHeader> {
        let log = *self.logs.get(&partition)?;
        if !self.replicator.leads(log) {
            return None;
        }
        let epoch = self.store.last_epoch(log).expect("it has begun its epoch");
        let header = BatchHeader::parse(&bytes).expect("valid");
        let appended = self.store.append(log, now, &header, &bytes, None);
        let base = appended.ok()?.base_offset;
        self.replicator.appended(log);
        patch_offset_and_epoch(&mut bytes, base, epoch);
        let header = BatchHeader::parse(&bytes).expect("valid");
        self.waiting.push((partition, header));
        Some(header)
    }

    /// Clients hear of what is committed.
    fn acknowledge(&mut self, log: LogId) {
        let committed = self.store.committed_end(log);
        let partition = self.partition(log);
        let is_done = |it: &mut (Partition, BatchHeader)| {
            it.0 == partition && it.1.next_offset() <= committed
        };
        let done = self.waiting.extract_if(.., is_done);
        self.news.acknowledged.extend(done);
    }

    /// What the elector keeps may be durable by now.
    fn keep_state(&mut self, now: Now, out: &mut Outbox<Message>) {
        if let Some(metadata) = &mut self.metadata
            && let Some((_, state)) = metadata.writing.take_if(|it| now.reached(it.0))
        {
            metadata.state.replace(state.clone());
            self.replicate(now, out, |replicator, step| {
                replicator.persisted(step, &state, true);
            });
        }
    }
}

impl Service for Core {
    type Message = Message;

    fn on_start(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.store.take_attached(out.disk());
        self.apply(now, out);
    }

    fn on_connection(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _: &ConnectionInfo,
        _: &mut Outbox<Message>,
    ) {
        self.replicator.accepted(now, connection);
    }

    fn on_connected(
        &mut self,
        now: Now,
        ticket: u64,
        connected: Result<(ConnectionId, ConnectionInfo), ConnectError>,
        out: &mut Outbox<Message>,
    ) {
        let connected = connected.map(|(connection, _)| connection);
        self.replicate(now, out, |replicator, step| {
            replicator.connected(step, ticket, connected);
        });
    }

    fn on_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<Message>,
    ) -> FrameVerdict {
        let mut bytes = frame.bytes().to_vec();
        if let Some(tamper) = &mut self.tamper {
            tamper(&mut bytes);
        }
        self.replicate(now, out, |replicator, step| {
            replicator.receive(step, connection, (&bytes, None))
        })
    }

    fn on_drained(&mut self, _: Now, _: ConnectionId, _: &mut Outbox<Message>) {}

    fn on_closed(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _: &CloseReason,
        out: &mut Outbox<Message>,
    ) {
        self.replicate(now, out, |replicator, step| {
            replicator.closed(step, connection)
        });
    }

    fn on_adopted(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _: &ConnectionInfo,
        message: Message,
        _: &mut Outbox<Message>,
    ) {
        assert!(matches!(message, Message::Replicator(Mail::Connection)));
        self.replicator.accepted(now, connection);
    }

    fn on_disk(&mut self, now: Now, completion: DiskCompletion, out: &mut Outbox<Message>) {
        let mut events = Vec::new();
        self.store
            .complete(now, completion, out.disk(), &mut events);
        for event in events {
            self.handle(now, event, out);
        }
    }

    fn on_message(&mut self, now: Now, _: CoreId, message: Message, out: &mut Outbox<Message>) {
        match message {
            Message::Replicator(mail) => {
                self.replicate(now, out, |replicator, step| replicator.mail(step, mail));
            }
            Message::Slice => {
                let job = self.jobs.pop_front().expect("a job has requested it");
                if !self.jobs.is_empty() {
                    out.continue_later(self.id, Message::Slice);
                }
                self.replicate(now, out, |replicator, step| replicator.run_slice(step, job));
            }
            Message::Record(offset, record) => self.apply_record(now, offset, &record, out),
        }
    }

    fn on_outside(&mut self, _: Now, _: &CoreGauges, _: Message, _: &mut Outbox<Message>) {
        unreachable!("nobody asks from outside");
    }

    fn on_datagram(
        &mut self,
        now: Now,
        _: std::net::SocketAddr,
        bytes: &[u8],
        out: &mut Outbox<Message>,
    ) {
        self.replicate(now, out, |replicator, step| {
            replicator.receive_datagram(step, bytes)
        });
    }

    fn on_timer(&mut self, now: Now, out: &mut Outbox<Message>) {
        let mut events = Vec::new();
        self.store.tick(now, out.disk(), &mut events);
        for event in events {
            self.handle(now, event, out);
        }
        self.keep_state(now, out);
        let metadata = self.metadata.as_mut();
        if metadata.is_some_and(|it| {
            it.retry_at_ns
                .take_if(|at_ns| now.reached(*at_ns))
                .is_some()
        }) {
            self.apply(now, out);
        }
        self.replicate(now, out, |replicator, step| replicator.tick(step));
    }

    fn next_deadline_ns(&self) -> Option<u64> {
        let writing = self.metadata.as_ref().and_then(|it| it.writing.as_ref());
        let deadlines = [
            self.store.next_deadline_ns(),
            self.replicator.deadline_ns(),
            writing.map(|it| it.0),
            self.metadata.as_ref().and_then(|it| it.retry_at_ns),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.write_records(now);
        self.replicate(now, out, |replicator, step| replicator.end_turn(step));
        self.replicate(now, out, |replicator, step| replicator.send_frames(step));
        self.store.end_turn(now, out.disk());
        self.store.check_invariants();
        self.replicator.check_invariants(&self.store);
    }

    fn on_shutdown(&mut self, _: Now, _: &mut Outbox<Message>) {
        unreachable!("processes are killed here");
    }

    fn on_signal(&mut self, _: Now, _: &CoreGauges, _: UserSignal, _: &mut Outbox<Message>) {}
}
