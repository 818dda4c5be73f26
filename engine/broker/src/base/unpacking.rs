//! What a core unpacks at once, and what waits in line for it.

use std::collections::VecDeque;

use highwater_base::{BatchHeader, LookupMap, Now};
use highwater_meta::config::TopicConfig;
use highwater_store::LogId;
use highwater_wire::compression::Codec;
use highwater_wire::unpack::Unpacker;

use crate::base::batch_check::{BatchCheck, Refusal};
use crate::base::jobs::{Job, Jobs};
use crate::base::message::ProducePart;
use crate::base::reads::PendingLookup;
use crate::base::recompression::{Recompression, Recompressor};
use crate::base::slab::Key;
use crate::base::timestamp_lookup::BatchSearch;

/// The work of one turn, in decompressed bytes as [`Unpacker::take_work`] weighs them.
pub(crate) const TURN_WORK: usize = 512 << 10;
/// A compressed batch up to this size is tried at once even if the attempt could not be continued.
const SMALL_BATCH_BYTES: usize = 32 << 10;
/// Checking and appending a batch costs about its size divided by this, in the same unit.
const APPEND_SHARES: usize = 4;

/// What a core unpacks.
#[derive(Debug, Default)]
pub struct Unpacking {
    /// Of batches that are through at once.
    pub unpacker: Unpacker,
    /// The work of this turn so far.
    turn_work: usize,
    line: VecDeque<Waiting>,
    /// The line has waited since the last turn, and has not advanced in this one.
    is_line_overdue: bool,
    /// How many produced batches of each log are in line.
    produced: LookupMap<LogId, usize>,
    /// The unfinished check of the batch that is about to be the first in line.
    interrupted: Option<BatchCheck>,
    /// A batch has found the tail cache full, and the line rests until then.
    retry_at_ns: Option<u64>,
    /// Of the first in line.
    pub line_unpacker: Unpacker,
    pub recompressor: Recompressor,
}

/// A batch in line, and what it is unpacked for.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would be an allocation per batch"
)]
pub enum Waiting {
    Produce(WaitingProduce),
    Search(Box<WaitingSearch>),
}

/// A produced batch whose records are checked before it is appended.
#[derive(Debug)]
pub struct WaitingProduce {
    pub key: Key,
    /// Its place in the request's results.
    pub index: u32,
    pub log: LogId,
    pub part: ProducePart,
    /// Since it is the first in line.
    pub check: Option<BatchCheck>,
    /// The result of the check, while the batch waits for memory.
    pub header: Option<BatchHeader>,
    pub recompression: Option<Recompression>,
}

/// A batch in which a look-up by time goes on.
#[derive(Debug)]
pub struct WaitingSearch {
    pub lookup: PendingLookup,
    pub batch: Vec<u8>,
    pub search: Option<BatchSearch>,
}

impl Unpacking {
    /// Rejects batches whose decompression needs more than so many bytes at once.
    pub fn new(memory_bytes_max: usize) -> Unpacking {
        let mut new = Unpacking::default();
        new.unpacker.memory_bytes_max = memory_bytes_max;
        new.line_unpacker.memory_bytes_max = memory_bytes_max;
        new
    }

    /// Checks a batch if that is through at once; `None` if it has to wait in line.
    pub fn check_at_once(
        &mut self,
        records: &[u8],
        config: &TopicConfig,
        version: i16,
        now: Now,
    ) -> Result<Option<BatchHeader>, Refusal> {
        let is_first = self.line.is_empty();
        if !is_first && is_large_and_compressed(records) {
            return Ok(None);
        }
        let work_max = self.work_at_once();
        let mut check = BatchCheck::begin(records, config, version, now, &mut self.unpacker)?;
        if check.walk_on(records, &mut self.unpacker, work_max)? {
            return check.finish().map(Some);
        }
        if is_first {
            self.turn_work += self.unpacker.take_work();
            std::mem::swap(&mut self.unpacker, &mut self.line_unpacker);
            self.interrupted = Some(check);
        }
        Ok(None)
    }

    /// The check that [`Unpacking::check_at_once`] has just left unfinished, if it can be continued.
    pub fn take_interrupted(&mut self) -> Option<BatchCheck> {
        self.interrupted.take()
    }

    /// Checks a batch for another core while its bytes are in this core's cache. `None` leaves the check to
    /// the owner, which keeps the partition's order while a batch waits, and words the rejection.
    pub fn check_for_owner(
        &mut self,
        records: &[u8],
        config: &TopicConfig,
        version: i16,
        now: Now,
    ) -> Option<BatchHeader> {
        if is_large_and_compressed(records) {
            return None;
        }
        let work_max = self.work_at_once();
        let mut check =
            BatchCheck::begin(records, config, version, now, &mut self.unpacker).ok()?;
        let is_through = check.walk_on(records, &mut self.unpacker, work_max).ok()?;
        is_through.then(|| check.finish().ok())?
    }

    /// Checks all of an uncompressed batch that already has its offset.
    pub fn check_stamped(
        &mut self,
        records: &[u8],
        config: &TopicConfig,
        version: i16,
        now: Now,
    ) -> Result<BatchHeader, Refusal> {
        let mut check =
            BatchCheck::begin_stamped(records, config, version, now, &mut self.unpacker)?;
        while !check.walk_on(records, &mut self.unpacker, TURN_WORK)? {}
        check.finish()
    }

    /// The work that a new batch may still take in this turn. Half of a turn is kept for the line.
    #[inline]
    pub fn work_at_once(&mut self) -> usize {
        self.turn_work += self.unpacker.take_work();
        let share = if self.line.is_empty() {
            TURN_WORK
        } else {
            TURN_WORK / 2
        };
        share.saturating_sub(self.turn_work)
    }

    /// Puts a batch behind all others.
    pub fn push(&mut self, waiting: Waiting) {
        self.count(&waiting);
        self.line.push_back(waiting);
    }

    /// Puts back what is not through.
    pub fn push_front(&mut self, waiting: Waiting) {
        self.collect_work();
        self.count(&waiting);
        self.line.push_front(waiting);
    }

    fn count(&mut self, waiting: &Waiting) {
        if let Waiting::Produce(batch) = waiting {
            *self.produced.entry(batch.log).or_default() += 1;
        }
    }

    fn collect_work(&mut self) {
        self.turn_work += self.unpacker.take_work()
            + self.line_unpacker.take_work()
            + self.recompressor.take_work();
    }

    /// The first in line and the work that it may take, unless the turn has done enough.
    pub fn pop(&mut self) -> Option<(Waiting, usize)> {
        self.collect_work();
        let left = TURN_WORK.saturating_sub(self.turn_work);
        // New batches may overshoot their share by a block, and must not starve the line that way.
        let left = if self.is_line_overdue {
            left.max(1)
        } else {
            left
        };
        self.is_line_overdue = false;
        if left == 0 {
            return None;
        }
        let first = self.line.pop_front()?;
        if let Waiting::Produce(batch) = &first {
            self.turn_work += batch.part.records.len() / APPEND_SHARES;
            let count = self.produced.get_mut(&batch.log).expect("it was counted");
            *count -= 1;
            if *count == 0 {
                self.produced.remove(&batch.log);
            }
        }
        Some((first, left))
    }

    /// Whether a produced batch of this partition waits in line: later ones wait behind it.
    #[inline]
    pub fn holds(&self, log: LogId) -> bool {
        self.is_waiting() && self.produced.contains_key(&log)
    }

    /// Bytes of produced batches in line.
    pub fn produced_bytes(&self) -> usize {
        let bytes = self.line.iter().map(|waiting| match waiting {
            Waiting::Produce(produce) => produce.part.records.bytes().len(),
            Waiting::Search(_) => 0,
        });
        bytes.sum()
    }

    /// A batch has found no memory. It is tried again when writes have had time to complete.
    pub fn await_memory(&mut self, now: Now) {
        self.retry_at_ns = Some(now.plus_ms(1));
    }

    /// Whether a batch waits for memory.
    #[inline]
    pub fn lacks_memory(&self) -> bool {
        self.retry_at_ns.is_some()
    }

    /// Ends the rest of the line if it is due.
    pub fn wake(&mut self, now: Now) {
        self.retry_at_ns.take_if(|at_ns| now.reached(*at_ns));
    }

    /// When the timer has to call.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.retry_at_ns
    }

    /// Whether anything is in line.
    pub fn is_waiting(&self) -> bool {
        !self.line.is_empty()
    }

    /// The next turn may unpack as much again. If batches wait, it follows at once.
    #[inline]
    pub fn end_turn(&mut self, jobs: &mut Jobs) {
        self.unpacker.take_work();
        self.turn_work = 0;
        self.is_line_overdue = self.is_waiting();
        if self.line_unpacker.unpacked_bytes() > 0 && !self.is_waiting() {
            // The last batch may have ended early, and left a large window behind.
            self.line_unpacker.give_back();
            self.line_unpacker.begin(Codec::None, 0);
        }
        if self.is_waiting() && !self.lacks_memory() {
            jobs.request(Job::Unpacking);
        }
    }
}

fn is_large_and_compressed(records: &[u8]) -> bool {
    records.len() > SMALL_BATCH_BYTES && BatchHeader::parse(records).is_ok_and(|it| it.codec() != 0)
}
