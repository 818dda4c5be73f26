//! Produce: from a checked batch to an answer that waits for the disk, or for the quorum.
//!
//! A request becomes one [`PendingProduce`] with a result per partition. Partitions of this core
//! are appended at once and wait in their partition's queue until the batch is stored; those of other
//! cores are forwarded as slices of the received frame. When the last result is in, or the time of the
//! request is over, the answer leaves. Entries and their vectors are reused: steady state allocates
//! nothing.

mod answer;
pub mod backlog;
mod condition;
mod forwarding;
mod in_place;
mod pauses;
pub mod pending;
mod producers;
mod queued;
#[cfg(test)]
mod sequence_tests;
mod slow;
mod timeouts;
mod unverified;
pub mod waiting;

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, ErrorCode, Now, Offset};
use highwater_port::{ConnectionId, Outbox};
use highwater_store::producer_state::UnknownProducers;
use highwater_store::{AppendError, Appended, LogId, Store};
use highwater_wire::Acks;
use highwater_wire::answer_text::shortened;

use crate::base::batch_check::Refusal;
use crate::base::log_map::LogMap;
use crate::base::message::{Message, ProduceResult};
use crate::base::partition_table::TopicEntry;
use crate::base::recompression;
use crate::base::request::Request;
use crate::base::slab::{Key, Slab};
use crate::core::Core;
use crate::parts::produce::answer::{LEADERSHIP_LOST, answer};
use crate::parts::produce::backlog::Backlog;
use crate::parts::produce::pending::{PendingProduce, Place, ProduceOrigin};
use crate::parts::produce::timeouts::deadline_ns;
use crate::parts::produce::waiting::{ProduceWaiter, Stored, Waiters};
use crate::policies::Policies;

/// The produce requests of a core.
#[derive(Debug)]
pub struct Produces {
    pending: Slab<PendingProduce>,
    /// Entries that are used again.
    spares: Vec<PendingProduce>,
    /// Results that wait, by log.
    waiters: LogMap<Waiters>,
    backlog: Backlog,
    pub(crate) forwards: forwarding::Forwards,
    pauses: pauses::Pauses,
    unverified: unverified::Unverified,
    /// When the time of a request or a pause may be over.
    look_at_ns: Option<u64>,
}

fn refusal_of(error: &AppendError) -> Refusal {
    let code = match error {
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::OpenTransaction(_) => ErrorCode::InvalidTxnState,
        AppendError::TooManyTransactions => ErrorCode::PolicyViolation,
        AppendError::TooLarge => ErrorCode::RecordListTooLarge,
        AppendError::DiskFull | AppendError::Offline | AppendError::NoMemory => {
            ErrorCode::KafkaStorageError
        }
        AppendError::Busy | AppendError::TooManyProducers | AppendError::UnknownProducer { .. } => {
            ErrorCode::NotEnoughReplicas
        }
    };
    Refusal::new(code, error.to_string())
}

/// Whether an earlier batch of the log is queued, or this one has to be compressed again.
#[inline]
fn must_queue(core: &Core, place: &Place<'_>, records: &[u8]) -> bool {
    core.unpacking.holds(place.log) || recompression::target(place.config, records).is_some()
}

fn requests_of(core: &Core, connection: ConnectionId) -> usize {
    core.connections
        .get(connection)
        .map_or(0, |it| it.requests_in_flight())
}

/// A request that has no answer yet. It stays when its client goes: its records are stored all the same.
fn waiting(pending: &mut Slab<PendingProduce>, key: Key) -> &mut PendingProduce {
    let pending = pending.get_mut(key);
    pending.expect("a request waits until its last result is in")
}

impl Produces {
    /// None yet; `cache_bytes` is the size of the tail cache.
    #[must_use]
    pub fn new(cache_bytes: usize) -> Produces {
        Produces {
            pending: Slab::default(),
            spares: Vec::new(),
            waiters: LogMap::default(),
            backlog: Backlog::new(cache_bytes),
            forwards: forwarding::Forwards::default(),
            pauses: pauses::Pauses::default(),
            unverified: unverified::Unverified::new(),
            look_at_ns: None,
        }
    }

    /// There is a new log.
    pub fn open_log(&mut self, log: LogId) {
        self.waiters.open(log);
    }

    /// Requests whose results are not all in.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// What waits for the disk, and who waits for that.
    #[must_use]
    pub fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Bytes of records that wait for the disk or the quorum.
    #[must_use]
    pub fn unacknowledged_bytes(&self) -> usize {
        self.waiters.values().map(Waiters::bytes).sum()
    }

    /// When a request may have to be answered whatever is in.
    #[must_use]
    pub fn next_deadline_ns(&self) -> Option<u64> {
        self.look_at_ns
    }

    /// Whether a produce request of this size has to wait, unread, in its socket.
    #[inline]
    pub fn must_wait(&self, core: &Core, connection: ConnectionId, bytes: usize) -> bool {
        core.unpacking.lacks_memory()
            || self.pauses.contains(connection)
            || self
                .backlog
                .holds_back(bytes, || requests_of(core, connection))
    }

    /// It does.
    pub fn defer(&mut self, connection: ConnectionId, bytes: usize) {
        if !self.pauses.defer(connection) {
            self.backlog.defer(connection, bytes);
        }
    }

    /// The turn ends: connections that waited are read again if there is room.
    #[inline]
    pub fn end_turn(&mut self, core: &Core, out: &mut Outbox<Message>) {
        if !core.unpacking.lacks_memory() {
            self.backlog
                .resume(|connection| requests_of(core, connection), out);
        }
    }

    /// An entry for a request, with the memory of an earlier one.
    #[inline]
    pub fn entry(&mut self, core: &Core, origin: ProduceOrigin, acks: Acks) -> PendingProduce {
        let spare = self.spares.pop();
        let mut pending = spare.unwrap_or_else(|| PendingProduce::new(origin, acks));
        (pending.origin, pending.acks, pending.deadline_ns) = (origin, acks, None);
        pending.arrived_ns = core.meters.arrived_ns;
        pending.busy_since_ns = core.meters.turns.busy_since_ns(pending.arrived_ns);
        pending
    }

    /// The request waits for a result of each partition in the entry.
    #[inline]
    pub fn begin(&mut self, mut pending: PendingProduce) -> Key {
        pending.missing = pending.results.len();
        self.pending.insert(pending)
    }

    /// An entry for a client's request, which is answered within `timeout_ms` unless it wants no answer.
    #[inline]
    pub fn entry_for_client(
        &mut self,
        core: &Core,
        now: Now,
        request: Request,
        (acks, timeout_ms): (Acks, i32),
    ) -> PendingProduce {
        let mut pending = self.entry(core, ProduceOrigin::Client(request), acks);
        pending.deadline_ns = (acks != Acks::None).then(|| deadline_ns(now, timeout_ms));
        let dues = [self.look_at_ns, pending.deadline_ns].into_iter().flatten();
        self.look_at_ns = dues.min();
        pending
    }

    /// Appends a batch, or records why not. False when that has to wait ([`Produces::append_later`]): it
    /// takes long to unpack, is compressed again or finds no memory, or one in front of it does.
    pub fn append(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        place: &Place<'_>,
        records: &[u8],
    ) -> bool {
        if must_queue(core, place, records) {
            return false;
        }
        if let Some(header) = place.checked {
            return self.append_checked(core, policies, now, place, Ok(*header), records);
        }
        let checked = core
            .unpacking
            .check_at_once(records, place.config, place.version, now);
        let Some(header) = checked.transpose() else {
            return false;
        };
        self.append_checked(core, policies, now, place, header, records)
    }

    /// Whether the log takes records with the acknowledgement that the request wants.
    #[inline]
    fn check_takes(&mut self, core: &Core, place: &Place<'_>) -> Result<(), ErrorCode> {
        core.check_writable(place.log)?;
        match core.check_replicas(place.log) {
            Err(too_few)
                if self
                    .pending
                    .get_mut(place.key)
                    .is_some_and(|it| it.acks == Acks::All) =>
            {
                Err(too_few)
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Appends a batch that was checked, with the header that the check made of its own. False when it has
    /// to wait for memory.
    fn append_checked(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        place: &Place<'_>,
        header: Result<BatchHeader, Refusal>,
        records: &[u8],
    ) -> bool {
        let append_time = place.config.log_append_time.then_some(now.wall_ms);
        let takes = self.check_takes(core, place);
        let unknown = match place.is_oldest || mutant("B30") {
            true => UnknownProducers::StartAnywhere,
            false => UnknownProducers::StartAtZero,
        };
        let appended = match takes.map_err(Refusal::from).and(header) {
            Ok(header)
                if condition::applies(place, &header)
                    && let Some(result) =
                        condition::check(core, place, &header, append_time, unknown)
                            .transpose() =>
            {
                result
            }
            Ok(header)
                if header.is_transactional()
                    && !header.is_imported()
                    && let Some(refusal) = unverified::check(core, policies, place, &header) =>
            {
                Err(refusal)
            }
            Ok(_)
                if place.config.compacts
                    && let Err(full) =
                        core.store
                            .keep_room_for_markers(now, place.log, records.len()) =>
            {
                Err(refusal_of(&full))
            }
            Ok(header) => {
                let append = |store: &mut Store| {
                    store.append_with(place.log, now, &header, records, append_time, unknown)
                };
                match self.append_charged(core, place, header.producer_id, append) {
                    // On a full disk no write frees the memory.
                    Err(AppendError::NoMemory) if !core.store.lacks_room() => {
                        core.unpacking.await_memory(now);
                        return false;
                    }
                    // The batch is verified, so a later leader has the marker that this log lacks.
                    Err(error @ AppendError::OpenTransaction(_))
                        if header.is_transactional() && core.cluster.is_some() =>
                    {
                        let message = error.to_string();
                        Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message))
                    }
                    appended => appended.map_err(|error| refusal_of(&error)),
                }
            }
            Err(refusal) => Err(refusal),
        };
        self.conclude_append(core, policies, now, place, appended, records.len());
        true
    }

    /// A batch of `bytes` is appended or rejected.
    #[inline]
    fn conclude_append(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        place: &Place<'_>,
        appended: Result<Appended, Refusal>,
        bytes: usize,
    ) {
        match appended {
            Ok(appended) => {
                core.note_appended(place.log);
                if place.config.compacts {
                    self.charge_compaction(policies, now, place, bytes);
                }
                self.await_stored(core, place, &appended, bytes);
            }
            Err(refusal) => {
                tracing::debug!(code = refusal.code.kafka_name(), message = ?refusal.message,
                    "batch refused");
                self.refuse(place.key, place.index, refusal);
            }
        }
    }

    /// Notes the pause that a batch for a compacted log has earned its producer.
    fn charge_compaction(
        &mut self,
        policies: &mut Policies,
        now: Now,
        place: &Place<'_>,
        bytes: usize,
    ) {
        if let Some(until_ns) = policies
            .compaction
            .cleaner
            .note_input(now, place.log, bytes)
        {
            let pending = waiting(&mut self.pending, place.key);
            pending.results[place.index as usize].paused_until_ns = until_ns;
            self.pause(place.key, until_ns);
        }
    }

    /// Pauses the connection of a request, if it is on this core.
    #[cold]
    fn pause(&mut self, key: Key, until_ns: u64) {
        let pending = waiting(&mut self.pending, key);
        if let ProduceOrigin::Client(request) = pending.origin {
            pending.paused_until_ns = pending.paused_until_ns.max(until_ns);
            self.pauses.extend(request.connection, until_ns);
            self.look_at_ns = Some(self.look_at_ns.map_or(until_ns, |it| it.min(until_ns)));
        }
    }

    /// Settles or queues the result of an append that went through.
    fn await_stored(
        &mut self,
        core: &mut Core,
        place: &Place<'_>,
        appended: &Appended,
        bytes: usize,
    ) {
        let log = place.log;
        let log_start = core.log_start(log).0;
        let stored = Stored {
            durable: core.store.durable_end(log),
            committed: core.store.committed_end(log),
        };
        let pending = waiting(&mut self.pending, place.key);
        let is_stored = appended.next_offset <= stored.upto(pending.acks)
            || (appended.duplicate && mutant("B01"))
            || mutant("B03");
        if !appended.duplicate {
            let records = appended.next_offset.0 - appended.base_offset.0;
            core.logs[log].meter.count_in(records, bytes);
            core.meters.total.count_in(records, bytes);
            let waited_ns = core.meters.since(pending.arrived_ns);
            core.meters.produce_queue.record(waited_ns);
            pending
                .trace
                .add_append(bytes as u64, core.meters.writes.bytes());
        }
        let result = &mut pending.results[place.index as usize];
        result.base_offset = appended.base_offset.0;
        if appended.base_offset.0 < 0 {
            // Clients take this for success. After any error the Java client may bump its epoch and resend.
            result.error = ErrorCode::DuplicateSequenceNumber;
        }
        result.log_append_time = appended.log_append_time;
        result.log_start = log_start;
        if is_stored {
            result.is_in = true;
            pending.missing -= 1;
        } else {
            self.backlog.add(bytes);
            let waiter = ProduceWaiter {
                end: appended.next_offset,
                key: place.key,
                index: place.index,
                bytes: bytes as u32,
                appended_ns: core.meters.now_ns,
                durable_ns: None,
            };
            self.waiters[log].push(pending.acks, waiter);
        }
    }

    /// Records why the batch for one partition was not taken.
    pub fn refuse(&mut self, key: Key, index: u32, refusal: Refusal) {
        let pending = waiting(&mut self.pending, key);
        let result = &mut pending.results[index as usize];
        result.error = refusal.code;
        result.message = refusal.message;
        result.record_errors = refusal.record_errors;
        result.is_in = true;
        pending.missing -= 1;
    }

    /// One batch is for a partition of this core that could not be recovered.
    pub fn refuse_offline(&mut self, key: Key, index: u32, entry: &TopicEntry, partition: i32) {
        let reason = entry.offline_reason(partition).map_or("", |reason| reason);
        let message = format!("the partition is offline: {reason}");
        let refusal = Refusal::new(ErrorCode::KafkaStorageError, shortened(message));
        self.refuse(key, index, refusal);
    }

    /// Answers the request if its last result is in.
    pub fn finish(&mut self, core: &mut Core, key: Key, out: &mut Outbox<Message>) {
        if waiting(&mut self.pending, key).missing > 0 {
            return;
        }
        let pending = self.pending.remove(key);
        let mut pending = pending.expect("it was there a moment ago");
        match pending.origin {
            ProduceOrigin::Client(request) => answer(core, &request, &mut pending, out),
            ProduceOrigin::Answered => {}
            ProduceOrigin::Core(sender) => {
                let mut forward = pending.forward.take().expect("it came with a message");
                forward.results.append(&mut pending.results);
                forward.trace = slow::trace(core, &pending);
                out.mail(sender, Message::ProduceDone(forward));
            }
        }
        pending.clear();
        self.spares.push(pending);
    }

    /// More of a partition's log is stored than was: so are the batches in front of its ends.
    pub fn acknowledge(
        &mut self,
        core: &mut Core,
        log: LogId,
        mut stored: Stored,
        out: &mut Outbox<Message>,
    ) {
        if mutant("B02") {
            stored.durable.0 += 1;
            stored.committed.0 += 1;
        }
        let mut slowest_ns = 0;
        while let Some(waiter) = self.waiters[log].pop_stored(stored) {
            let took_ns = core.meters.since(waiter.appended_ns);
            let replication_ns = waiter.durable_ns.map_or(0, |at| core.meters.since(at));
            core.meters.produce_disk.record(took_ns - replication_ns);
            if core.cluster.is_some() {
                core.meters.produce_replication.record(replication_ns);
            }
            slowest_ns = slowest_ns.max(took_ns);
            self.backlog.remove(waiter.bytes as usize);
            let pending = waiting(&mut self.pending, waiter.key);
            let result = &mut pending.results[waiter.index as usize];
            (result.is_in, result.storing_ns) = (true, (took_ns, replication_ns));
            pending.missing -= 1;
            self.finish(core, waiter.key, out);
        }
        let now_ns = core.meters.now_ns;
        if stored.durable > stored.committed {
            self.waiters[log].note_durable(stored.durable, now_ns);
        }
        if core.meters.slowest.may_take(slowest_ns, now_ns)
            && let Some(key) = core.store.key(log)
        {
            core.meters.slowest.record(key, slowest_ns, now_ns);
        }
    }

    /// Appends from an offset on were dropped: whoever waits for them gets a retriable error.
    pub fn discard(
        &mut self,
        core: &mut Core,
        log: LogId,
        (from, error): (Offset, DiskError),
        out: &mut Outbox<Message>,
    ) {
        if mutant("B04") {
            let all = Offset(i64::MAX - 1);
            let (durable, committed) = (all, all);
            return self.acknowledge(core, log, Stored { durable, committed }, out);
        }
        let reason = if error == DiskError::Full {
            "the disk is full; the broker accepts records again as soon as there is free space"
                .to_owned()
        } else {
            format!("the end of the partition's log cannot be read: {error}")
        };
        let refusal = Refusal::new(ErrorCode::KafkaStorageError, reason);
        self.refuse_waiters(core, log, from, &refusal, out);
    }

    /// The log's topic is deleted: nothing that waits for it will be durable.
    pub fn close_log(&mut self, core: &mut Core, log: LogId, out: &mut Outbox<Message>) {
        let refusal = ErrorCode::UnknownTopicOrPartition.into();
        self.refuse_waiters(core, log, Offset(-1), &refusal, out);
    }

    /// This node no longer leads a log. The batches that wait for it may still be committed.
    pub fn lose_leadership(&mut self, core: &mut Core, log: LogId, out: &mut Outbox<Message>) {
        let reason =
            "the broker lost leadership before the records were committed; they may be stored";
        let refusal = Refusal::new(LEADERSHIP_LOST, reason);
        self.refuse_waiters(core, log, Offset(-1), &refusal, out);
    }

    /// Refuses what waits for offsets beyond `from`.
    fn refuse_waiters(
        &mut self,
        core: &mut Core,
        log: LogId,
        from: Offset,
        refusal: &Refusal,
        out: &mut Outbox<Message>,
    ) {
        for waiter in self.waiters[log].take_behind(from) {
            self.backlog.remove(waiter.bytes as usize);
            let pending = waiting(&mut self.pending, waiter.key);
            let result = &mut pending.results[waiter.index as usize];
            *result = ProduceResult::pending(result.index, result.partition);
            self.refuse(waiter.key, waiter.index, refusal.clone());
            self.finish(core, waiter.key, out);
        }
    }
}
