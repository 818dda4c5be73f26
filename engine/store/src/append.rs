//! The append: producer check, room in the segment and the window, one copy, offsets.
//!
//! Nothing here touches the disk, and in steady state nothing allocates: the window has room, the
//! index has room, the producer is known. A batch is refused before anything changed, or it is in.

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::{
    ATTRIBUTE_LOG_APPEND_TIME, correct_timestamps, patch_offset_and_epoch, stamp_log_append_time,
};
use highwater_base::transaction::Marker;
use highwater_base::{BatchHeader, Epoch, Now, Offset, Timestamp};

use crate::index::IndexEntry;
use crate::journal::URGENT_BYTES_MAX;
use crate::log::{LogEnd, LogId};
use crate::producer_state::{Arrival, ProducerVerdict, UnknownProducers};
use crate::segment::{HEADER_BLOCK_BYTES, SEGMENT_BYTES_LIMIT, Stage, block_floor};
use crate::shutdown::Shutdown;
use crate::store::Store;
use crate::transactions::{Event, Transactions};

/// The largest buffer of the tail cache holds such a batch with the blocks around it.
const BATCH_BYTES_MAX: u64 = 511 << 20;

/// A batch that is in the tail cache, not durable yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: Offset,
    pub next_offset: Offset,
    /// The append time that was stamped, or -1.
    pub log_append_time: Timestamp,
    /// It was in the log before: the offsets are the original ones. It counts as stored once the log is
    /// committed or durable, whichever is asked for, up to `next_offset`. `base_offset` is -1 if the batch
    /// is too old for its offset to be known.
    pub duplicate: bool,
}

/// Why a batch was refused; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("sequence {found} is out of order, {expected} is expected")]
    OutOfOrderSequence { expected: i32, found: i32 },
    #[error(
        "the partition has no earlier batch of this producer, so sequence {found} cannot be checked; \
         resend from the oldest unacknowledged batch"
    )]
    UnknownProducer { found: i32 },
    #[error("producer epoch {found} is fenced by epoch {current}")]
    InvalidProducerEpoch { current: i16, found: i16 },
    #[error("the disk has no space for the next segment")]
    DiskFull,
    #[error("the log is being truncated, repaired or closed; try again")]
    Busy,
    #[error("the tail cache is full; try again")]
    NoMemory,
    #[error("the batch is larger than a segment can hold, or than 511 MiB")]
    TooLarge,
    #[error(
        "part of the partition's log is lost: it rejects new records until that part is restored \
         or deleted; `highwater topic describe` shows the offsets"
    )]
    Offline,
    #[error(
        "too many idempotent producers are active; retry, reuse producers, or raise producer_memory_bytes"
    )]
    TooManyProducers,
    #[error(
        "the producer has an open transaction of epoch {0}, which this batch does not belong to"
    )]
    OpenTransaction(i16),
    #[error(
        "the partition has too many open or retained aborted transactions; retention frees the \
         latter, which aborted_transaction_memory_bytes also limits"
    )]
    TooManyTransactions,
}

impl Store {
    /// Appends one whole batch whose header was parsed and whose CRC was verified by the caller.
    /// Assigns offsets, stamps the epoch, and, when `append_time` is given, the append time (then
    /// the CRC is renewed). Else `header` decides what is stored of the batch's timestamps: a caller
    /// that knows better than the batch says so there. The batch is durable when
    /// [`crate::StoreEvent::Advanced`] says so of its next offset.
    ///
    /// # Errors
    /// [`AppendError`]; nothing changed then.
    pub fn append(
        &mut self,
        log: LogId,
        now: Now,
        header: &BatchHeader,
        batch: &[u8],
        append_time: Option<Timestamp>,
    ) -> Result<Appended, AppendError> {
        let unknown = UnknownProducers::StartAnywhere;
        self.append_with(log, now, header, batch, append_time, unknown)
    }

    /// [`Store::append`] with a rule for producers that the log does not know.
    ///
    /// # Errors
    /// [`AppendError`]; nothing changed then.
    pub fn append_with(
        &mut self,
        log: LogId,
        now: Now,
        header: &BatchHeader,
        batch: &[u8],
        append_time: Option<Timestamp>,
        unknown: UnknownProducers,
    ) -> Result<Appended, AppendError> {
        assert_eq!(batch.len(), header.total_bytes(), "exactly one whole batch");
        self.admit(log, || {
            header.is_control() && self.accepted_loss_end(log).is_some()
        })?;
        if let Some(duplicate) = self.judge_producer(log, header, append_time, unknown)? {
            return Ok(duplicate);
        }
        let stamped = append_time.map(|time| BatchHeader {
            max_timestamp: time,
            attributes: header.attributes | ATTRIBUTE_LOG_APPEND_TIME,
            ..*header
        });
        let stored = stamped.as_ref().unwrap_or(header);
        let segment_limit = self.logs[log].config.segment_bytes.min(SEGMENT_BYTES_LIMIT);
        let batch_bytes_max = segment_limit.max(BLOCK_BYTES as u64 * 2) - HEADER_BLOCK_BYTES;
        let batch_bytes_max = batch_bytes_max.min(BATCH_BYTES_MAX);
        if batch.len() as u64 > batch_bytes_max {
            return Err(AppendError::TooLarge);
        }
        let base_offset = self.place(log, now, stored, batch, |copy, base_offset, epoch| {
            patch_offset_and_epoch(copy, base_offset, epoch);
            match append_time {
                Some(time) => stamp_log_append_time(copy, time),
                None => correct_timestamps(copy, header),
            }
        })?;
        Ok(Appended {
            base_offset,
            next_offset: self.logs[log].ends.end(),
            log_append_time: append_time.unwrap_or(-1),
            duplicate: false,
        })
    }

    /// What [`Store::append_with`] would return, unless it would store the batch.
    ///
    /// # Errors
    /// The log or the batch's sequence rules an append out.
    pub fn find_duplicate(
        &self,
        log: LogId,
        header: &BatchHeader,
        append_time: Option<Timestamp>,
        unknown: UnknownProducers,
    ) -> Result<Option<Appended>, AppendError> {
        self.admit(log, || false)?;
        self.judge_producer(log, header, append_time, unknown)
    }

    /// Appends a batch as the leader of the log has it: offset, epoch and timestamps are in it, and its
    /// producer was judged there. An epoch that is new begins with it.
    ///
    /// # Errors
    /// `Busy`, `NoMemory`, `DiskFull` and `Offline`; nothing changed then.
    ///
    /// # Panics
    /// When the batch does not follow the log, or its epoch is an earlier one.
    pub fn append_replicated(
        &mut self,
        log: LogId,
        now: Now,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Offset, AppendError> {
        assert_eq!(batch.len(), header.total_bytes(), "exactly one whole batch");
        self.admit(log, || header.is_control())?;
        let state = &self.logs[log];
        assert_eq!(
            header.base_offset,
            state.ends.end().0,
            "a replica has no gaps"
        );
        let epoch = Epoch(header.partition_leader_epoch as u32);
        let last = state.epochs.last();
        assert!(
            last <= Some(epoch),
            "epochs ascend: {epoch} is behind {last:?}"
        );
        if last < Some(epoch) {
            self.begin_epoch(log, epoch);
        }
        let base_offset = self.place(log, now, header, batch, |_, _, _| {})?;
        let state = &mut self.logs[log];
        if mutant("S59")
            && let Some(producers) = &mut state.producers
        {
            producers.cut(base_offset);
        }
        Ok(state.ends.end())
    }

    /// Puts a batch at the end of the log, after `stamp` has written into it what the log decides, and
    /// derives from it what follows from batches. `stored` is its header as far as it is not stamped.
    fn place(
        &mut self,
        log: LogId,
        now: Now,
        stored: &BatchHeader,
        batch: &[u8],
        stamp: impl FnOnce(&mut [u8], Offset, Epoch),
    ) -> Result<Offset, AppendError> {
        if let Err(error) = self.make_room(log, now, batch, stored) {
            if error == AppendError::NoMemory {
                self.buffers.note_starved(now, batch.len());
            }
            return Err(error);
        }
        let base_offset = self.copy_in(log, now, stored, batch, stamp);
        let state = &mut self.logs[log];
        state.tail.was_used = true;
        state.tail.note_batch(batch.len(), state.ends.end());
        if batch.len() <= URGENT_BYTES_MAX && !state.is_essential {
            self.cache_size.note_small_append(now);
        }
        if stored.is_idempotent() {
            let producers = state.producers.get_or_insert_default();
            let arrival = producers.note(stored, base_offset, now.wall_ms);
            let mut has_grown = arrival != Arrival::Known;
            if stored.is_transactional()
                && let Some(event) = Event::of(
                    stored,
                    Marker::parse(stored, batch),
                    base_offset,
                    now.wall_ms,
                )
            {
                producers.note_event(event);
                has_grown = true;
            }
            if has_grown {
                self.count_arrival(log, stored, arrival);
            }
        }
        self.group_commit.dirty.push(log);
        self.ledger_lag.note_appended(batch.len());
        Ok(base_offset)
    }

    /// The log takes appends in spite of holes, those that are declared later included, for as long
    /// as this process runs. For a log whose reader judges by offsets what is newer than the damage.
    /// They begin a segment of their own, so that no damaged file is written to.
    pub fn allow_appends_behind_holes(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        state.holes.let_appends_go_on();
        if !state.holes.is_empty() {
            state.segments.close_active();
        }
    }

    /// Only a marker may follow lost records: on the leader, once an operator has accepted the loss.
    #[inline(always)]
    fn admit(&self, log: LogId, may_follow_loss: impl Fn() -> bool) -> Result<(), AppendError> {
        let state = &self.logs[log];
        let has_loss =
            state.holes.refuse_appends(state.ends.quorum()) || self.is_generation_lost(log);
        if has_loss && !may_follow_loss() {
            return Err(AppendError::Offline);
        }
        if state.room.is_short() || self.overdrawn_since_ms(log).is_some() {
            return Err(AppendError::DiskFull);
        }
        if self.shutdown != Shutdown::Serving || state.truncation.is_some() {
            return Err(AppendError::Busy);
        }
        Ok(())
    }

    /// Whether a batch may join its producer's open transaction, or begin one.
    #[inline(always)]
    fn judge_transaction(
        &self,
        log: LogId,
        header: &BatchHeader,
        transactions: &Transactions,
    ) -> Result<(), AppendError> {
        match transactions.open_epoch(header.producer_id) {
            _ if header.is_control() => Ok(()),
            Some(open) if open != header.producer_epoch || !header.is_transactional() => {
                Err(AppendError::OpenTransaction(open))
            }
            None if header.is_transactional() && !self.admits_transaction(log, transactions) => {
                Err(AppendError::TooManyTransactions)
            }
            Some(_) | None => Ok(()),
        }
    }

    #[inline(always)]
    fn judge_producer(
        &self,
        log: LogId,
        header: &BatchHeader,
        append_time: Option<Timestamp>,
        unknown: UnknownProducers,
    ) -> Result<Option<Appended>, AppendError> {
        let state = &self.logs[log];
        if !header.is_idempotent() {
            return Ok(None);
        }
        if !state.holes.unseen().is_empty() || self.lacks_producers(log) {
            // This batch, or the one before it, may be among those that were lost.
            return Err(AppendError::Busy);
        }
        let producers = state.producers.as_ref();
        let verdict = producers.map_or(ProducerVerdict::Unknown, |it| it.judge(header));
        if let Some(transactions) = producers.and_then(|it| it.transactions.as_ref())
            && matches!(verdict, ProducerVerdict::Fresh | ProducerVerdict::Unknown)
        {
            self.judge_transaction(log, header, transactions)?;
        }
        match verdict {
            // No limit rejects a marker.
            ProducerVerdict::TooMany if header.is_control() => Ok(None),
            ProducerVerdict::Unknown if self.rejects_new_producer(header) => {
                Err(AppendError::TooManyProducers)
            }
            ProducerVerdict::Unknown => match (unknown, header.base_sequence) {
                (UnknownProducers::StartAtZero, found @ 1..) => {
                    Err(AppendError::UnknownProducer { found })
                }
                _ => Ok(None),
            },
            ProducerVerdict::Fresh
                if header.base_sequence == 0 && self.rejects_first_batch(log, header) =>
            {
                Err(AppendError::TooManyProducers)
            }
            ProducerVerdict::Fresh => Ok(None),
            ProducerVerdict::Duplicate {
                base_offset,
                next_offset,
                max_timestamp,
            } => Ok(Some(Appended {
                base_offset: match mutant("S60") {
                    true => state.ends.end(),
                    false => base_offset,
                },
                next_offset,
                // The time that the first answer told.
                log_append_time: append_time.map_or(-1, |_| max_timestamp),
                duplicate: true,
            })),
            ProducerVerdict::OutOfOrderSequence { expected, found } => {
                Err(AppendError::OutOfOrderSequence { expected, found })
            }
            ProducerVerdict::InvalidProducerEpoch { current, found } => {
                Err(AppendError::InvalidProducerEpoch { current, found })
            }
            ProducerVerdict::TooMany => Err(AppendError::TooManyProducers),
        }
    }

    /// Makes sure the active segment and the append window have room for the batch.
    fn make_room(
        &mut self,
        log: LogId,
        now: Now,
        batch: &[u8],
        header: &BatchHeader,
    ) -> Result<(), AppendError> {
        let bytes = batch.len();
        if self.must_roll(log, now, bytes, header)
            || self.logs[log].owed_file.is_some() && !self.cover_append(log, bytes)
        {
            return self.roll(log, bytes);
        }
        let state = &self.logs[log];
        match (state.tail.buffers.back(), &state.tail.loading) {
            (Some(window), _) if window.buffer.room() >= bytes => Ok(()),
            (Some(_), _) => match self.is_in_place(log, header, batch) {
                true => Ok(()),
                false => self.refill_window(log, bytes),
            },
            (None, Some(loading)) if loading.room() >= bytes => Ok(()),
            (None, Some(_)) => self.continue_loading_window(log, bytes),
            (None, None) => self.reopen_window(log, bytes),
        }
    }

    /// Whether the batch begins a new segment. Time alone rolls none: without a batch that is younger
    /// than the segment's first one by `segment.ms` it stays as it is, as in Kafka.
    fn must_roll(&self, log: LogId, now: Now, bytes: usize, header: &BatchHeader) -> bool {
        let state = &self.logs[log];
        let Some(active) = state.segments.active() else {
            return true;
        };
        let relative_end =
            state.ends.end().0 - active.base_offset.0 + i64::from(header.last_offset_delta);
        let age_ms = active.age_for_roll_ms(now.wall_ms, header.max_timestamp);
        // To reopen a window takes twice the memory of the batch.
        let is_too_large_to_reopen = || {
            bytes > (self.config.tail_cache_bytes / 16).max(1 << 20)
                && state.tail.buffers.is_empty()
                && state.tail.loading.is_none()
        };
        active.stage == Stage::Closing
            || is_too_large_to_reopen()
            || active.epoch != state.epochs.current()
            || active.end_position + bytes as u64 > active.file.size_bytes
            || relative_end > i64::from(i32::MAX)
            || (active.data_bytes() > 0 && age_ms > state.config.segment_ms)
    }

    /// The window is full: a larger one takes over, beginning with the last partial block.
    fn refill_window(&mut self, log: LogId, bytes: usize) -> Result<(), AppendError> {
        let state = &self.logs[log];
        let grown = state.next_window_bytes();
        let buffer = self.take_window(grown, BLOCK_BYTES + bytes)?;
        let state = &mut self.logs[log];
        let end = state.memory_end();
        let file_start = block_floor(end.position);
        let Some(window) = state.tail.buffers.back() else {
            // Taking a buffer may have evicted this log's own window.
            self.buffers.release(buffer);
            return self.reopen_window(log, bytes);
        };
        assert_eq!(
            window.end_position(),
            end.position,
            "the window ends the log"
        );
        buffer.append(window.last_block());
        let first = (end.position, end.offset);
        state.tail.push(buffer, end.segment_base, file_start, first);
        self.buffers.note_cached(log);
        Ok(())
    }

    fn copy_in(
        &mut self,
        log: LogId,
        now: Now,
        header: &BatchHeader,
        batch: &[u8],
        stamp: impl FnOnce(&mut [u8], Offset, Epoch),
    ) -> Offset {
        let max_timestamp = header.max_timestamp;
        let state = &mut self.logs[log];
        let (base_offset, epoch) = (state.ends.end(), state.epochs.current());
        let next_offset = base_offset.plus(i64::from(header.last_offset_delta) + 1);
        let interval_bytes = state.config.index_interval_bytes;
        let target = match (state.tail.buffers.back(), &state.tail.loading) {
            (Some(window), _) => &window.buffer,
            (None, Some(loading)) => &loading.interim,
            (None, None) => unreachable!("room was made"),
        };
        if target.is_claimed() {
            target.adopt(batch);
        } else {
            target.append_with(batch.len(), |copy| {
                copy.copy_from_slice(batch);
                stamp(copy, base_offset, epoch);
            });
        }
        match (state.tail.buffers.back_mut(), &mut state.tail.loading) {
            (Some(window), _) => window.end_offset = next_offset,
            (None, Some(loading)) => {
                loading.end.offset = next_offset;
                loading.end.position += batch.len() as u64;
            }
            (None, None) => unreachable!("room was made"),
        }
        let active = state.segments.active_mut().expect("room was made");
        assert_eq!(
            active.next_offset, base_offset,
            "a segment has no gaps: recovery would end the log there"
        );
        let reach = batch.len() as u64 * u64::from(mutant("S07"));
        active.index.note(
            IndexEntry {
                relative_offset: (base_offset.0 - active.base_offset.0) as u32,
                position: (active.end_position + reach) as u32,
                max_timestamp_before: active.max_timestamp,
            },
            interval_bytes,
        );
        if active.data_bytes() == 0 {
            active.first_timestamp = max_timestamp;
            active.opened_ms = now.wall_ms;
        }
        active.end_position += batch.len() as u64;
        active.next_offset = next_offset;
        active.max_timestamp = active.max_timestamp.max(max_timestamp);
        active.last_append_ms = now.wall_ms;
        let end = LogEnd {
            offset: next_offset,
            segment_base: active.base_offset,
            position: active.end_position,
        };
        state.ends.append(end, active.max_timestamp);
        base_offset
    }
}
