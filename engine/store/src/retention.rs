//! Housekeeping: retention by time and size, DeleteRecords, producer expiry.
//!
//! Each log is looked at every `retention_check_interval_ms`, as Kafka does, and one that keeps its
//! records for less than that as often as its `retention.ms` says. Logs go by the time of their
//! records; where no record of a segment has one, by when the segment was last written to. A segment
//! goes only when the log start behind it is durable in the marks ledger: a crash between the two
//! leaves a segment that recovery removes, never a log that seems to lack its front. The active
//! segment is sealed only to go itself, when everything in front of it goes too.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};

use crate::awaited_marks::AwaitedMark;
use crate::log::{Log, LogId};
use crate::log_file::LogFile;
use crate::marks::Mark;
use crate::read::ReadError;
use crate::segment::{Naming, Segment};
use crate::store::{Store, StoreEvent};

/// The work of one tick. Its unit is a look at a log that needs nothing.
const TICK_WORK: usize = 256;
/// The work of moving a log start, with the removals that follow.
const EXPIRY_WORK: usize = 8;
const PRODUCERS_PER_WORK: usize = 8;
/// A log is not looked at more often than that for its `retention.ms`.
const SHORT_RETENTION_MS_MIN: u64 = 1000;
/// A timestamp that is no further ahead delays retention too little to be reported.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

/// How much a log keeps. A negative value is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub ms: i64,
    pub bytes: i64,
    /// Neither limit removes a record that is younger than this. 0 is no floor.
    pub floor_ms: i64,
}

/// The time from which the age of a segment counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Age {
    /// The timestamp of its youngest record, as in Kafka.
    ByRecords,
    /// The same, but no later than its last append. It is for copies, whose removal loses no record.
    ByRecordsOrAppend,
}

impl Age {
    fn since_ms(self, segment: &Segment) -> i64 {
        match self {
            Age::ByRecords => segment.youngest_ms(),
            Age::ByRecordsOrAppend => segment.youngest_ms().min(segment.last_append_ms),
        }
    }
}

/// What decides about the segments of a log.
#[derive(Clone, Copy, Debug)]
struct Limits {
    retention: Retention,
    age: Age,
    /// Segments that end after this offset stay.
    upto: Offset,
}

impl Limits {
    fn of(retention: Retention) -> Limits {
        Limits {
            retention,
            age: Age::ByRecords,
            upto: Offset(i64::MAX),
        }
    }
}

impl Retention {
    /// Records before this time have expired.
    #[must_use]
    pub fn oldest_ms(self, now: Now) -> i64 {
        if self.ms < 0 {
            i64::MIN
        } else {
            now.wall_ms.saturating_sub(self.ms.max(self.floor_ms))
        }
    }

    /// The floor protects the records from this time on.
    #[must_use]
    pub fn kept_from_ms(self, now: Now) -> i64 {
        if self.floor_ms > 0 {
            now.wall_ms.saturating_sub(self.floor_ms)
        } else {
            i64::MAX
        }
    }
}

impl crate::log::LogConfig {
    #[must_use]
    pub fn retention(&self) -> Retention {
        Retention {
            ms: self.retention_ms,
            bytes: self.retention_bytes,
            floor_ms: self.floor_ms,
        }
    }
}

/// When each log is looked at next.
#[derive(Debug, Default)]
pub(crate) struct Housekeeping {
    looks: BTreeSet<(u64, LogId)>,
}

impl Housekeeping {
    pub fn deadline_ns(&self) -> Option<u64> {
        self.looks.first().map(|&(at_ns, _)| at_ns)
    }

    /// A log that is new, or whose configuration is, is looked at in the next tick.
    pub fn look_soon(&mut self, id: LogId, log: &mut Log) {
        self.forget(id, log);
        self.look_at(id, log, 0);
    }

    pub fn forget(&mut self, id: LogId, log: &Log) {
        self.looks.remove(&(log.next_look_ns, id));
    }

    fn look_at(&mut self, id: LogId, log: &mut Log, at_ns: u64) {
        log.next_look_ns = at_ns;
        self.looks.insert((at_ns, id));
    }

    fn take_due(&mut self, now: Now) -> Option<LogId> {
        let &(at_ns, _) = self.looks.first()?;
        let due = now.reached(at_ns).then(|| self.looks.pop_first())?;
        due.map(|(_, id)| id)
    }
}

impl Store {
    /// DeleteRecords: the log starts at `offset` from now on. [`StoreEvent::LogStart`] follows when
    /// that is durable; then whole segments below it go. An offset below the log start changes
    /// nothing and is confirmed all the same. What is deleted in one turn shares a flush.
    ///
    /// # Errors
    /// `OutOfRange` above the high-water mark.
    pub fn delete_records(&mut self, log: LogId, offset: Offset) -> Result<(), ReadError> {
        let state = &self.logs[log];
        let high_watermark = state.ends.committed().offset;
        if offset > high_watermark {
            return Err(ReadError::OutOfRange {
                log_start: state.ends.start(),
                high_watermark,
            });
        }
        if !state.ends.will_start_at(offset) {
            self.move_log_start(log, offset);
        }
        Ok(())
    }

    /// The leader's log starts at `offset`: so does this one, as far as it goes.
    pub fn follow_log_start(&mut self, log: LogId, offset: Offset) {
        let Log {
            ends, compacted, ..
        } = &self.logs[log];
        let offset = offset.min(ends.committed_on_disk().offset);
        let start = compacted
            .as_ref()
            .map_or(ends.start(), |it| it.planned_start);
        if offset > start && !ends.will_start_at(offset) {
            self.move_log_start(log, offset);
        }
    }

    /// The partition's first local offset is `offset`. Call it whenever the log is opened.
    pub fn begin_at(&mut self, log: LogId, offset: Offset) {
        let state = &mut self.logs[log];
        if state.ends.end() >= offset || !state.segments.is_empty() {
            // A crash may have kept the first records, and not the mark.
            return self.follow_log_start(log, offset);
        }
        state.ends.reset(offset);
        state.epochs = Default::default();
        self.ledger.record(Mark::Reset {
            key: state.key,
            to: offset,
        });
        self.move_log_start(log, offset);
    }

    /// Looks at the logs that are due, a few in each tick.
    pub(crate) fn housekeep_if_due(&mut self, now: Now) {
        let mut work = 0;
        while work < TICK_WORK
            && let Some(log) = self.housekeeping.take_due(now)
        {
            let state = &mut self.logs[log];
            work += 1 + state
                .producers
                .as_ref()
                .map_or(0, |it| it.len() / PRODUCERS_PER_WORK);
            let has_more = state.expire_producers(now, self.config.producer_id_expiration_ms);
            self.housekeep_log(now, log);
            self.count_producers(log);

            let state = &mut self.logs[log];
            work += state.ends.pending_start().map_or(0, |_| EXPIRY_WORK);
            let interval_ms = match has_more {
                true => 0,
                false => state.look_interval_ms(self.config.retention_check_interval_ms),
            };
            self.housekeeping
                .look_at(log, state, now.plus_ms(interval_ms));
        }
    }

    fn housekeep_log(&mut self, now: Now, log: LogId) {
        let state = &self.logs[log];
        let refuses = state.holes.refuse_appends(state.ends.quorum());
        let is_left_alone = refuses || state.truncation.is_some();
        let lacks_snapshot = state
            .producers
            .as_ref()
            .is_some_and(|it| it.saved.has_failed());
        if state.segments.is_empty() && lacks_snapshot && !is_left_alone {
            self.snapshot_producers(log);
        }
        let state = &self.logs[log];
        if state.segments.is_empty() && state.compacted.is_none() || is_left_alone {
            return;
        }
        // Only finalized segments are removed. In an idle log no write finalizes what recovery found.
        self.finalize_sealed(log);
        if self.logs[log].compacted.is_some() {
            self.remove_below(log, self.live_start(log));
        }
        self.apply_retention(now, log);
    }

    fn apply_retention(&mut self, now: Now, log: LogId) {
        let state = &self.logs[log];
        let mut limits = Limits::of(state.config.retention());
        let active = state.segments.active();

        // A follower takes its log start from the leader, which removes its sealed segments. It only has to
        // look after an active segment that lies wholly before that start.
        if !state.decides_retention {
            limits.upto = self.log_start(log);
            if active.is_none_or(|it| it.next_offset > limits.upto) {
                return;
            }
        }

        // The active segment can only go once the journal has flushed its records to it.
        if active.is_some_and(|it| it.youngest_ms() < limits.retention.oldest_ms(now)) {
            self.settle_soon(log);
        }
        if let Some(start) = self.retention_start(now, log, limits) {
            self.expire_below(log, start);
        }
    }

    /// Where `retention` would start the log, if it removes any segment.
    #[must_use]
    pub fn expired_end(&self, now: Now, log: LogId, retention: Retention) -> Option<Offset> {
        self.later_start(now, log, Limits::of(retention))
    }

    /// The same for the segments that end by `upto`, whose records have a copy elsewhere. One record from a
    /// fast clock does not keep those.
    #[must_use]
    pub fn expired_end_of_copies(
        &self,
        now: Now,
        log: LogId,
        retention: Retention,
        upto: Offset,
    ) -> Option<Offset> {
        let age = Age::ByRecordsOrAppend;
        self.later_start(
            now,
            log,
            Limits {
                retention,
                age,
                upto,
            },
        )
    }

    /// The end of the oldest segment, if only a timestamp in the future keeps `retention.ms` from removing
    /// it. That segment keeps all later ones too. `None` on a replica that follows another's retention.
    #[must_use]
    pub fn kept_by_future_timestamp(&self, now: Now, log: LogId) -> Option<Offset> {
        let state = &self.logs[log];
        let parts = self.sealed_log(log).into_iter().chain([log]);
        let mut segments = parts.flat_map(|part| self.logs[part].segments.iter());
        // The active segment stays when all its records are deleted.
        let oldest = segments.find(|segment| segment.next_offset > self.log_start(log))?;

        let is_ahead = oldest.max_timestamp > now.wall_ms.saturating_add(CLOCK_SKEW_MS_MAX);
        let is_due = oldest.last_append_ms < state.config.retention().oldest_ms(now);
        (state.decides_retention && is_ahead && is_due).then_some(oldest.next_offset)
    }

    fn later_start(&self, now: Now, log: LogId, limits: Limits) -> Option<Offset> {
        self.retention_start(now, log, limits)
            .filter(|it| *it > self.log_start(log) && self.logs[log].truncation.is_none())
    }

    /// The first offset of the first segment that has no timestamps and was written at `since_ms` or later.
    /// A lookup by time passes over such records.
    #[must_use]
    pub fn first_untimed(&self, log: LogId, since_ms: i64) -> Option<Offset> {
        let parts = self.sealed_log(log).into_iter().chain([log]);
        parts
            .flat_map(|part| self.logs[part].segments.iter())
            .filter(|segment| segment.next_offset > self.log_start(log))
            .find(|segment| segment.max_timestamp < 0 && segment.youngest_ms() >= since_ms)
            .map(|segment| segment.base_offset)
    }

    /// Removes the segments before a result of [`Store::expired_end`].
    pub fn expire_below(&mut self, log: LogId, start: Offset) {
        let active = self.logs[log].segments.active();
        if active.is_some_and(|active| active.base_offset < start) {
            self.seal_active(log);
        }
        // Where the log starts there already, a segment in front of it is still to be removed.
        self.move_log_start(log, start);
    }

    /// Retention takes the generation first. Live segments below the base say nothing about it.
    fn retention_start(&self, now: Now, log: LogId, limits: Limits) -> Option<Offset> {
        let live = &self.logs[log];
        let Some(sealed) = self.sealed_log(log).filter(|_| !mutant("K12")) else {
            return live.retention_start(now, limits, 0);
        };
        let start = self.logs[sealed].retention_start(now, limits, self.dirty_bytes(log))?;
        match start < live.ends.start() {
            true => Some(start),
            false => live.retention_start(now, limits, 0).max(Some(start)),
        }
    }

    pub(crate) fn move_log_start(&mut self, log: LogId, offset: Offset) {
        let state = &mut self.logs[log];
        if let Some(compacted) = state.compacted.as_mut().filter(|it| offset < it.id.base) {
            let (key, offset) = (state.key, offset.max(compacted.planned_start));
            compacted.planned_start = offset;
            self.ledger.record(Mark::LogStart { key, offset });
            return self.awaited_marks.push(log, AwaitedMark::LogStart(offset));
        }
        let offset = state.ends.plan_start(offset);
        self.awaited_marks.push_log_start(log);
        if mutant("S10") {
            self.remove_below(log, offset);
        }
    }

    /// A log start is durable: whole segments below it go.
    pub(crate) fn log_start_flushed(&mut self, log: LogId, offset: Offset) {
        self.trim_generation(log, offset);
        let state = &mut self.logs[log];
        if offset < state.ends.start() {
            // It is in the generation, or the log was emptied since and goes on behind it.
            return;
        }
        state.ends.move_start(offset);
        state.forget_deleted_holes();
        self.count_producers(log);
        self.outbox.event(StoreEvent::LogStart { log, offset });
        self.remove_below(log, offset);
    }

    /// The write of a producer snapshot has ended, and segments may have waited for it. If the disk had no
    /// room for it, deleted segments are removed anyway to make some; a crash before housekeeping has
    /// repeated the write then forgets the producers. Compacted segments wait.
    pub(crate) fn producers_saved(&mut self, log: LogId, is_durable: bool) {
        if !self.operation_done(log) {
            return;
        }
        let state = &mut self.logs[log];
        let producers = state.producers.as_mut();
        let saved = &mut producers.expect("a table stays while it is written").saved;
        saved.end(is_durable);
        if state.compacted.is_none() || mutant("K20") {
            saved.release();
        }
        let start = state.ends.start();
        self.remove_saved_below(log, start);
        if is_durable {
            self.snapshot_if_last_is_below(log, start);
        }
    }

    /// Removes the segments that end at `start` or in front of it, once what they tell of producers is
    /// saved elsewhere. Those of a log that is being cut go in the next round over all logs.
    pub(crate) fn remove_below(&mut self, log: LogId, start: Offset) {
        self.remove_saved_below(log, start);
        self.snapshot_if_last_is_below(log, start);
    }

    /// The last segment can only be removed once there is a snapshot at its end.
    fn snapshot_if_last_is_below(&mut self, log: LogId, start: Offset) {
        let state = &self.logs[log];
        // The disk may reorder two operations on one name.
        let is_busy = state
            .producers
            .as_ref()
            .is_some_and(|it| it.saved.is_being_written());
        let may_go = !is_busy && state.truncation.is_none() && state.only_copy_at_start().is_none();
        let last = state.segments.last().filter(|_| may_go);
        if last.is_some_and(|last| last.is_finished() && last.next_offset <= start) {
            self.snapshot_producers(log);
        }
    }

    fn remove_saved_below(&mut self, log: LogId, start: Offset) {
        let state = &mut self.logs[log];
        if state.truncation.is_some() {
            return;
        }
        let producers = state.producers.as_ref();
        let saved = producers.map_or(start, |producers| producers.saved.upto());
        let mut upto = match mutant("S44") {
            true => start,
            false => start.min(saved),
        };
        if let Some(base) = state.only_copy_at_start() {
            upto = upto.min(base.plus(-1));
        }
        let removed = state.segments.remove_below(upto);
        if removed.is_empty() {
            return;
        }
        let directory = state.directory();
        state.epochs.forget_below(start);
        for segment in removed {
            while let Some(buffer) = self.logs[log].tail.pop_oldest_of(segment.base_offset) {
                self.buffers.release(buffer);
            }
            let path = self.detach_segment(segment.file.file);
            self.remove_later(path);
            let [index, producers] =
                LogFile::sidecar_paths(&directory, segment.base_offset, segment.epoch);
            self.outbox.remove(index);
            // Corruption can empty the segment at the start. Only its snapshot knows the earlier batches.
            if segment.base_offset < upto {
                self.outbox.remove(producers);
            }
        }
    }
}

impl Log {
    /// Returns true if another call may find more.
    fn expire_producers(&mut self, now: Now, expiration_ms: i64) -> bool {
        let producers = self.producers.as_mut();
        let has_more = producers.is_some_and(|it| it.expire(now.wall_ms, expiration_ms));
        self.producers
            .take_if(|it| it.is_empty() && !it.saved.is_being_written());
        has_more
    }

    /// `retention.ms` is -1 where nothing goes by its age.
    fn look_interval_ms(&self, interval_ms: u64) -> u64 {
        let retention_ms = u64::try_from(self.config.retention_ms).unwrap_or(u64::MAX);
        interval_ms.min(retention_ms.max(SHORT_RETENTION_MS_MIN))
    }

    /// Where the log should start by retention: behind the last segment that has to go. The active
    /// one goes for its age or size alone: records that DeleteRecords took stay in it.
    fn retention_start(
        &self,
        now: Now,
        Limits {
            retention,
            age,
            upto,
        }: Limits,
        later_bytes: u64,
    ) -> Option<Offset> {
        let mut start = None;
        let mut kept_bytes = self.segments.data_bytes() + later_bytes;
        for segment in self
            .segments
            .iter()
            .take_while(|it| it.next_offset <= upto && self.may_go(it))
        {
            let bytes = segment.data_bytes();
            let below = segment.is_sealed()
                && segment.next_offset <= self.ends.start()
                && self.only_copy_at_start() != Some(segment.base_offset);
            let too_large = retention.bytes >= 0 && kept_bytes - bytes >= retention.bytes as u64;
            let is_old = (below || age.since_ms(segment) < retention.oldest_ms(now))
                && !self.awaits_repair_of(segment);
            let is_protected = retention.floor_ms > 0
                && (segment.youngest_ms() >= retention.kept_from_ms(now)
                    || self.awaits_repair_of(segment))
                && !mutant("O60");
            if !(is_old || too_large && !is_protected) {
                break;
            }
            kept_bytes -= bytes;
            start = Some(segment.next_offset);
        }
        start
    }

    /// Whether all of a segment is committed, and nothing is under way for it that would be in the way of
    /// its removal.
    fn may_go(&self, segment: &Segment) -> bool {
        if segment.next_offset > self.ends.committed().offset && !mutant("S38") {
            return false;
        }
        if segment.is_sealed() {
            return segment.is_finished();
        }
        segment.data_bytes() > 0 && self.is_quiet() && segment.file.naming == Naming::Final
    }

    /// The base of the segment with a hole at the log start that no replica can repair. Even if it has
    /// no valid batch after the log start, an operator may salvage records from its file.
    fn only_copy_at_start(&self) -> Option<Offset> {
        let start = self.ends.start();
        let is_lost = self.holes.at(start).is_some() && !self.holes.may_be_had(self.ends.quorum());
        let segment = self.segments.holding(start).filter(|_| is_lost)?;
        Some(segment.base_offset)
    }

    /// A hole hides how young the records of its segment are, and where they end.
    fn awaits_repair_of(&self, segment: &Segment) -> bool {
        let base = segment.base_offset;
        let Some(hole) = self.holes.as_slice().iter().find(|hole| hole.to > base.0) else {
            return false;
        };
        let next = self.segments.partition_point(|it| it.base_offset <= base);
        let is_within = self
            .segments
            .get(next)
            .is_none_or(|next| hole.from < next.base_offset.0);
        is_within && self.holes.may_be_had(self.ends.quorum()) && !mutant("S82")
    }
}
