//! The consumer: assigned partitions in, records out, in order and from exactly the given start.
//!
//! Per partition: find the start offset if it is not a number, then fetch; one fetch is prefetched
//! while the caller works on the one before. One Fetch is outstanding per broker and covers all
//! partitions that have room, in a fetch session (KIP-227) if the consumer has several.
//!
//! A broker sends whole batches, so the first may begin before the wanted offset: those records are
//! skipped here. The last may be cut: it is fetched again.
//!
//! A position counts in one topic id and one history of leaders. Fetches name the id, and the first one to
//! each leader names the epoch of the last record, so the consumer notices a new topic and a truncated log.
//!
//! Failures are retried partition by partition, and `trouble` names them meanwhile. Only corrupt data, or
//! a lost position without `out_of_range`, ends a partition.
//!
//! The driver calls: `assign`; `poll_request` until it is `None`; `handle_offsets`,
//! `handle_fetch` or `handle_failure` for each; `take_metadata_wanted`; `poll`.

#[doc(hidden)]
pub mod aborted;
pub(crate) mod batches;
mod bodies;
mod fetches;
mod look_ups;
mod nearest;
mod partition;
mod position;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::SystemTime;

use highwater_base::Now;

pub use self::batches::FetchedBatch;
pub use self::position::{Position, Reset, ResetCause};
pub use highwater_wire::records::{Record, RecordHeader};

use self::partition::{Partition, Stage};
use crate::Isolation;
use crate::calls::{ListOffsets, OffsetSpec};
use crate::error::{Action, ClientError, Request, action};
use crate::metadata::MetadataCache;
use crate::record::FetchedRecord;

/// Highest version of Fetch that names topics instead of giving their ids.
pub const FETCH_VERSION_MAX: i16 = 12;

/// Where to start in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first record, the end, or by time.
    At(OffsetSpec),
    /// At this offset.
    Offset(i64),
}

impl Start {
    /// At the oldest record.
    pub const BEGINNING: Start = Start::At(OffsetSpec::Beginning);
    /// After the newest record.
    pub const END: Start = Start::At(OffsetSpec::End);

    /// At the first record whose timestamp is not before `time`.
    #[must_use]
    pub fn time(time: SystemTime) -> Start {
        Start::At(OffsetSpec::Timestamp(crate::record::timestamp_of(time)))
    }
}

/// How a consumer fetches.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerSettings {
    /// How long the broker may wait for `min_bytes`.
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    /// Most bytes of one answer, and of one partition in it.
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    /// Largest size a batch may unpack to.
    pub unpacked_bytes_max: usize,
    /// Where this consumer stands, by the names that brokers have for their racks. The leader may then send
    /// it to a nearer replica.
    pub rack: Option<String>,
    /// With `None` a partition fails if its position is no longer valid. Otherwise it goes on at the first
    /// record that it has not read, and at this place only if its offset lies beyond the end.
    pub out_of_range: Option<OffsetSpec>,
    /// Records come with the bytes of their batch.
    pub keeps_batches: bool,
    /// Whether records of open and aborted transactions are returned.
    pub isolation: Isolation,
}

impl Default for ConsumerSettings {
    fn default() -> ConsumerSettings {
        ConsumerSettings {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 16 * 1024 * 1024,
            partition_max_bytes: 1024 * 1024,
            unpacked_bytes_max: 256 * 1024 * 1024,
            rack: None,
            out_of_range: None,
            keeps_batches: false,
            isolation: Isolation::ReadUncommitted,
        }
    }
}

/// Records of one partition, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    pub topic: Rc<str>,
    pub partition: i32,
    pub records: Vec<FetchedRecord>,
    /// Their batch as the broker sent it, perhaps with earlier records; empty without `keeps_batches`.
    pub batch: Vec<u8>,
}

/// A request that is to be sent to `broker`.
#[derive(Clone, Debug)]
pub enum ConsumerRequest {
    /// Answer with `handle_offsets`.
    Offsets {
        request: u64,
        broker: i32,
        call: ListOffsets,
    },
    /// Encode with `encode_fetch`, in a version up to `fetch_version_max`; answer with `handle_fetch`.
    Fetch { request: u64, broker: i32 },
}

#[derive(Debug)]
struct Outstanding {
    broker: i32,
    is_fetch: bool,
    /// Positions in `Consumer::partitions`.
    partitions: Vec<usize>,
}

/// The state machine; see the module.
#[derive(Debug)]
pub struct Consumer {
    settings: ConsumerSettings,
    partitions: Vec<Partition>,
    outstanding: BTreeMap<u64, Outstanding>,
    request_next: u64,
    /// By broker.
    sessions: BTreeMap<i32, session::Session>,
    bodies: bodies::Bodies,
    /// Where `poll` looks first, so that no partition starves.
    turn: usize,
    /// A poll has made room for another fetch.
    has_new_room: bool,
    has_new_start: bool,
    /// At most one for each assigned partition.
    resets: BTreeMap<(Rc<str>, i32), Reset>,
    /// By broker: until when a quota forbids fetches (KIP-219).
    throttled_until_ns: BTreeMap<i32, u64>,
    metadata_wanted: BTreeSet<Rc<str>>,
}

impl Consumer {
    /// A consumer without partitions.
    #[must_use]
    pub fn new(settings: ConsumerSettings) -> Consumer {
        Consumer {
            settings,
            partitions: Vec::new(),
            outstanding: BTreeMap::new(),
            request_next: 0,
            sessions: BTreeMap::new(),
            bodies: bodies::Bodies::default(),
            turn: 0,
            has_new_room: false,
            has_new_start: false,
            resets: BTreeMap::new(),
            throttled_until_ns: BTreeMap::new(),
            metadata_wanted: BTreeSet::new(),
        }
    }

    /// Adds a partition, or moves one that there is.
    pub fn assign(&mut self, topic: &str, partition: i32, start: Start) {
        match start {
            Start::At(spec) => self.replace(topic, partition).stage = Stage::LookingUp(spec),
            Start::Offset(offset) => {
                let former = self
                    .assigned(topic, partition)
                    .map(|at| &self.partitions[at]);
                let position = former.and_then(|it| it.position_back_at(offset));
                self.assign_at(topic, partition, position.unwrap_or(Position::at(offset)));
            }
        }
    }

    /// The same at a position, which the leader verifies.
    pub fn assign_at(&mut self, topic: &str, partition: i32, position: Position) {
        let added = self.replace(topic, partition);
        added.place = position;
        added.go_to(position.offset, position.epoch);
    }

    /// Adds a partition that waits until it is assigned with its start.
    pub fn reserve(&mut self, topic: &str, partition: i32) {
        self.replace(topic, partition);
    }

    /// The partitions that wait for their start.
    pub fn reserved(&self) -> impl Iterator<Item = (&str, i32)> {
        let waiting = self
            .partitions
            .iter()
            .filter(|it| it.stage == Stage::Reserved);
        waiting.map(|it| (&*it.topic, it.index))
    }

    /// A partition without a start. It stays paused if it was.
    fn replace(&mut self, topic: &str, partition: i32) -> &mut Partition {
        let mut added = Partition::reserved(topic, partition);
        added.is_paused = self.set_paused(topic, partition, false);
        self.unassign(topic, partition);

        // Requests know partitions by their place, so one with an outstanding request keeps it.
        let is_free = |one: &Partition| one.is_released() && !one.requested;
        match self.partitions.iter().position(is_free) {
            Some(at) => {
                self.partitions[at] = added;
                &mut self.partitions[at]
            }
            None => self.partitions.push_mut(added),
        }
    }

    /// Takes a partition away. What was fetched is dropped, what is under way is ignored.
    pub fn unassign(&mut self, topic: &str, partition: i32) {
        if let Some(at) = self.assigned(topic, partition) {
            let gone = &mut self.partitions[at];
            self.resets.remove(&(Rc::clone(&gone.topic), partition));
            gone.release();
        }
    }

    /// The next offset the caller will see, where it is known.
    #[must_use]
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.full_position(topic, partition).map(|it| it.offset)
    }

    /// The same with its epoch and topic id.
    #[must_use]
    pub fn full_position(&self, topic: &str, partition: i32) -> Option<Position> {
        self.partitions[self.assigned(topic, partition)?].position()
    }

    /// The position from which a partition has been read without a jump.
    #[must_use]
    pub fn origin(&self, topic: &str, partition: i32) -> Option<Position> {
        self.partitions[self.assigned(topic, partition)?].origin
    }

    /// The place of an assigned partition.
    pub(crate) fn assigned(&self, topic: &str, partition: i32) -> Option<usize> {
        let known =
            |one: &Partition| *one.topic == *topic && one.index == partition && !one.is_released();
        self.partitions.iter().position(known)
    }

    /// Whether every partition was read up to its high-water mark as last received. A failed one was not.
    #[must_use]
    pub fn reached_end(&self) -> bool {
        self.partitions.iter().all(Partition::reached_end)
    }

    /// The error of a failed partition, once all others have reached their end.
    #[must_use]
    pub fn failure_before_end(&self) -> Option<&ClientError> {
        let mut behind = self.partitions.iter().filter(|it| !it.reached_end());
        let failure = behind.clone().next()?.setback.trouble.as_ref();
        failure.filter(|_| behind.all(|it| it.stage == Stage::Failed))
    }

    /// Records between where the caller is and the high-water marks as last received.
    #[must_use]
    pub fn lag(&self) -> u64 {
        let lag = |it: &Partition| u64::try_from(it.high_water_mark? - it.position()?.offset).ok();
        self.partitions.iter().filter_map(lag).sum()
    }

    /// The next request to send. `may_use` returns whether a broker can take one now.
    pub fn poll_request(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<ConsumerRequest> {
        self.follow_new_leaders(now, metadata);
        self.poll_offsets(now, metadata, may_use)
            .or_else(|| self.poll_fetch(now, metadata, may_use))
    }

    /// Ends the backoff of partitions that have had an election since their last fetch.
    fn follow_new_leaders(&mut self, now: Now, metadata: &MetadataCache) {
        for partition in &mut self.partitions {
            if !now.reached(partition.setback.retry_at_ns)
                && partition.leader_epoch >= 0
                && let Ok((_, epoch)) = metadata.leader(&partition.topic, partition.index)
                && epoch > partition.leader_epoch
            {
                partition.leader_epoch = epoch;
                partition.setback.retry_at_ns = 0;
            }
        }
    }

    /// With `ReadCommitted`, send [`ConsumerRequest::Offsets`] as [`crate::calls::ListStableOffsets`].
    #[must_use]
    pub fn isolation(&self) -> Isolation {
        self.settings.isolation
    }

    /// Stops or resumes fetching and returning an assigned partition. Returns whether it was paused.
    pub fn set_paused(&mut self, topic: &str, partition: i32, is_paused: bool) -> bool {
        let found = self
            .partitions
            .iter_mut()
            .find(|it| *it.topic == *topic && it.index == partition && !it.is_released());
        found.is_some_and(|it| std::mem::replace(&mut it.is_paused, is_paused))
    }

    /// Whether a poll may have made room for a fetch, even one that found only markers or aborted records.
    pub fn take_new_room(&mut self) -> bool {
        std::mem::take(&mut self.has_new_room)
    }

    fn leader_of(&mut self, at: usize, now: Now, metadata: &MetadataCache) -> Option<(i32, i32)> {
        let partition = &self.partitions[at];
        let error = match metadata.leader(&partition.topic, partition.index) {
            Ok(leader) => return Some(leader),
            Err(error) => error,
        };

        self.trouble_at(now, at, error);
        let partition = &mut self.partitions[at];
        if metadata.is_unheard_of(&partition.topic) {
            // Its first look-up is under way.
            partition.setback.trouble = None;
        }
        None
    }

    fn start(&mut self, broker: i32, is_fetch: bool, partitions: Vec<usize>) -> u64 {
        for at in &partitions {
            self.partitions[*at].requested = true;
        }
        let request = self.request_next;
        self.request_next += 1;
        self.outstanding.insert(
            request,
            Outstanding {
                broker,
                is_fetch,
                partitions,
            },
        );
        request
    }

    fn end(&mut self, request: u64) -> Vec<usize> {
        let members = self.outstanding.remove(&request).map(|one| one.partitions);
        let members = members.unwrap_or_default();
        for at in &members {
            self.partitions[*at].requested = false;
        }
        members
    }

    /// A request got no answer that can be used: the connection broke, time ran out, or the two
    /// sides do not understand each other.
    pub fn handle_failure(&mut self, now: Now, request: u64, error: &ClientError) {
        self.end_in_session(request, 0);
        for at in self.end(request) {
            self.trouble_at(now, at, error.clone());
        }
    }

    /// Why a partition does not get on at the moment, where one does not.
    #[must_use]
    pub fn trouble(&self) -> Option<&ClientError> {
        self.partitions
            .iter()
            .find_map(|partition| partition.setback.trouble.as_ref())
    }

    fn trouble_at(&mut self, now: Now, at: usize, error: ClientError) {
        let partition = &mut self.partitions[at];
        if partition.is_released() {
            return;
        }

        // Only the leader decides what is an error.
        let action = match partition.nearest.take() {
            Some(_) => Action::Relocate,
            None => action(Request::Fetch, &error),
        };
        match action {
            Action::Reposition => self.out_of_range(now, at, error),
            Action::Fail => partition.fail(error),
            _ => {
                partition.setback.failed(now, action, error);
                self.metadata_wanted.insert(Rc::clone(&partition.topic));
            }
        }
    }

    /// The next records, one batch at a time and partitions in turn; `Ok(None)` when there are none
    /// yet.
    ///
    /// # Errors
    /// A partition cannot go on, because its offset is out of range or its data is corrupt. That is
    /// returned once, after the records that came before. Or a broker keeps rejecting a partition, as for a
    /// missing right. That is returned every ten seconds, and reading goes on once it has passed.
    pub fn poll(&mut self) -> Result<Option<Fetched>, ClientError> {
        Ok(self.poll_batch()?.map(Fetched::from))
    }

    /// The same without copying the records.
    ///
    /// # Errors
    /// As [`Consumer::poll`].
    pub fn poll_batch(&mut self) -> Result<Option<FetchedBatch>, ClientError> {
        for step in 0..self.partitions.len() {
            let at = (self.turn + step) % self.partitions.len();
            let partition = &mut self.partitions[at];
            if partition.is_paused {
                continue;
            }
            self.has_new_room |= !partition.has_room();
            if let Some(fetched) = partition.next_records(&self.settings)? {
                self.turn = at + 1;
                return Ok(Some(fetched));
            }
        }
        Ok(None)
    }

    /// The next moment at which a backoff ends.
    #[must_use]
    pub fn next_deadline_ns(&self, now: Now) -> Option<u64> {
        let partitions = self.partitions.iter();
        let waits = partitions.flat_map(|partition| {
            let nearest = partition.nearest.map(|it| it.deadline_ns());
            std::iter::once(partition.setback.retry_at_ns).chain(nearest)
        });
        let waits = waits.chain(self.throttled_until_ns.values().copied());
        waits.filter(|at| !now.reached(*at)).min()
    }

    /// Topics whose metadata turned out to be old.
    pub fn take_metadata_wanted(&mut self) -> Vec<String> {
        std::mem::take(&mut self.metadata_wanted)
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}
