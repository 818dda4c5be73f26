//! The consumer: assigned partitions in, records out, in order and from exactly the given start.
//!
//! Per partition: find the start offset if it is not a number, then fetch; one fetch is prefetched
//! while the caller works on the one before. One Fetch is outstanding per broker and covers all
//! partitions that have room, in a fetch session (KIP-227) if the consumer has several.
//!
//! A broker sends whole batches, so the first may begin before the wanted offset: those records are
//! skipped here. The last may be cut: it is fetched again.
//!
//! A failure that may pass is waited out, partition by partition, and `trouble` names it meanwhile;
//! one that does not pass by itself ends the partition and becomes an error of `poll`.
//!
//! The driver calls: `assign`; `poll_request` until it is `None`; `handle_offsets`,
//! `handle_fetch` or `handle_failure` for each; `take_metadata_wanted`; `poll`.

#[doc(hidden)]
pub mod aborted;
pub(crate) mod batches;
mod bodies;
mod fetches;
mod nearest;
mod partition;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::SystemTime;

use highwater_base::{ErrorCode, Now};

pub use self::batches::FetchedBatch;
pub use highwater_wire::records::{Record, RecordHeader};

use self::nearest::Source;
use self::partition::Partition;
use crate::Isolation;
use crate::calls::{ListOffsets, OffsetAt, OffsetSpec};
use crate::error::{ClientError, ErrorKind};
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
    /// Where a partition goes on whose next record is not there any more; `None` fails it.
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
    /// Encode with `encode_fetch`, answer with `handle_fetch`.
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
            metadata_wanted: BTreeSet::new(),
        }
    }

    /// Adds a partition; once per partition.
    pub fn assign(&mut self, topic: &str, partition: i32, start: Start) {
        let added = Partition::new(topic, partition, start);
        // Requests know partitions by their place, so one with an outstanding request keeps it.
        let free = |one: &&mut Partition| one.is_released() && !one.requested;
        match self.partitions.iter_mut().find(free) {
            Some(place) => *place = added,
            None => self.partitions.push(added),
        }
    }

    /// Takes a partition away. What was fetched is dropped, what is under way is ignored.
    pub fn unassign(&mut self, topic: &str, partition: i32) {
        for one in &mut self.partitions {
            if *one.topic == *topic && one.index == partition {
                one.release();
            }
        }
    }

    /// The next offset the caller will see, where it is known.
    #[must_use]
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.partitions[self.assigned(topic, partition)?].position()
    }

    /// The place of an assigned partition.
    pub(crate) fn assigned(&self, topic: &str, partition: i32) -> Option<usize> {
        let known =
            |one: &Partition| *one.topic == *topic && one.index == partition && !one.is_released();
        self.partitions.iter().position(known)
    }

    /// Whether every partition was read up to its high-water mark as last received.
    #[must_use]
    pub fn reached_end(&self) -> bool {
        self.partitions.iter().all(Partition::reached_end)
    }

    /// Records between where the caller is and the high-water marks as last received.
    #[must_use]
    pub fn lag(&self) -> u64 {
        let lag = |it: &Partition| u64::try_from(it.high_water_mark? - it.position()?).ok();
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
            if !now.reached(partition.retry_at_ns)
                && partition.leader_epoch >= 0
                && let Ok((_, epoch)) = metadata.leader(&partition.topic, partition.index)
                && epoch > partition.leader_epoch
            {
                partition.leader_epoch = epoch;
                partition.retry_at_ns = 0;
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

    fn poll_offsets(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<ConsumerRequest> {
        let mut chosen: Option<(Rc<str>, OffsetSpec, i32)> = None;
        let mut members = Vec::new();
        for at in 0..self.partitions.len() {
            let Some(spec) = self.partitions[at].to_look_up(now) else {
                continue;
            };
            let Some((leader, _)) = self.leader_of(at, now, metadata) else {
                continue;
            };
            let topic = Rc::clone(&self.partitions[at].topic);
            let this = (topic, spec, leader);
            if chosen.is_none() && may_use(leader) {
                chosen = Some(this.clone());
            }
            if chosen.as_ref() == Some(&this) {
                members.push(at);
            }
        }
        let (topic, spec, broker) = chosen?;
        let partitions = members
            .iter()
            .map(|at| self.partitions[*at].index)
            .collect();
        let call = ListOffsets {
            topic: topic.to_string(),
            partitions,
            spec,
        };
        let request = self.start(broker, false, members);
        Some(ConsumerRequest::Offsets {
            request,
            broker,
            call,
        })
    }

    fn poll_fetch(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<ConsumerRequest> {
        let mut chosen = None;
        let mut members = Vec::new();
        for at in 0..self.partitions.len() {
            if !self.partitions[at].to_fetch(now) {
                continue;
            }
            let Some((leader, epoch)) = self.leader_of(at, now, metadata) else {
                continue;
            };
            if let Err(error) = self.check_topic_id(at, metadata) {
                self.trouble_at(now, at, error);
                continue;
            }
            let broker = match self.partitions[at].source(now, may_use) {
                Source::Leader => leader,
                Source::Replica(broker) => broker,
                Source::Nobody => continue,
            };
            let mut fetches = self.outstanding.values().filter(|one| one.is_fetch);
            if fetches.any(|one| one.broker == broker) {
                continue;
            }
            if chosen.is_none() && may_use(broker) {
                chosen = Some(broker);
            }
            if chosen == Some(broker) {
                self.partitions[at].leader_epoch = epoch;
                members.push(at);
            }
        }
        let broker = chosen?;
        if self.partitions.len() > 1 {
            self.sessions
                .entry(broker)
                .or_default()
                .begin(&self.partitions, &members);
        }
        let request = self.start(broker, true, members);
        Some(ConsumerRequest::Fetch { request, broker })
    }

    /// A position means nothing in a later topic of the same name.
    fn check_topic_id(&mut self, at: usize, metadata: &MetadataCache) -> Result<(), ClientError> {
        let partition = &mut self.partitions[at];
        let id = metadata.topic(&partition.topic).map(|it| it.id);
        match id.filter(|id| id.0 != [0; 16]) {
            Some(id) if *partition.topic_id.get_or_insert(id) != id => ClientError::check(
                &partition.subject(),
                ErrorCode::OffsetOutOfRange.code(),
                Some("the topic was deleted and created again"),
            ),
            _ => Ok(()),
        }
    }

    fn leader_of(&mut self, at: usize, now: Now, metadata: &MetadataCache) -> Option<(i32, i32)> {
        let partition = &mut self.partitions[at];
        match metadata.leader(&partition.topic, partition.index) {
            Ok(leader) => Some(leader),
            Err(error) => {
                if error.kind() == ErrorKind::Fatal && metadata.topic(&partition.topic).is_some() {
                    partition.fail(error);
                    return None;
                }
                partition.back_off(now, error);
                if metadata.is_unheard_of(&partition.topic) {
                    // Its first look-up is under way.
                    partition.trouble = None;
                }
                self.metadata_wanted.insert(Rc::clone(&partition.topic));
                None
            }
        }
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

    /// Takes the answer to a look-up of offsets.
    pub fn handle_offsets(&mut self, now: Now, request: u64, answer: Vec<OffsetAt>) {
        for at in self.end(request) {
            let index = self.partitions[at].index;
            match answer.iter().find(|one| one.partition == index) {
                Some(found) => match &found.offset {
                    Ok(offset) => self.partitions[at].found(*offset),
                    Err(error) => self.trouble_at(now, at, error.clone()),
                },
                None => self.partitions[at].left_out(now),
            }
        }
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
            .find_map(|partition| partition.trouble.as_ref())
    }

    fn trouble_at(&mut self, now: Now, at: usize, error: ClientError) {
        let partition = &mut self.partitions[at];
        if partition.is_released() {
            return;
        }
        if partition.nearest.take().is_some() {
            partition.back_off(now, error);
            self.metadata_wanted.insert(Rc::clone(&partition.topic));
            return;
        }
        if let Some(spec) = self.settings.out_of_range
            && error.code() == Some(ErrorCode::OffsetOutOfRange)
        {
            partition.go_on_at(now, spec, error);
            return;
        }
        // A topic that metadata listed and its leader does not know yet, or not any more.
        let moved = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        if error.kind() == ErrorKind::Retriable || moved {
            partition.back_off(now, error);
            self.metadata_wanted.insert(Rc::clone(&partition.topic));
        } else {
            partition.fail(error);
        }
    }

    /// The next records, one batch at a time and partitions in turn; `Ok(None)` when there are none
    /// yet.
    ///
    /// # Errors
    /// A partition that cannot go on: its offset is out of range, its data is unreadable, or it
    /// does not exist. Returned once, after the records that came before; the other partitions go
    /// on.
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
            std::iter::once(partition.retry_at_ns).chain(nearest)
        });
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
