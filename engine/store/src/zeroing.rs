//! Zeroing ahead of the appends: background writes of zeros over reserved blocks, so that the
//! appends that follow change no file metadata and a plain write suffices.
//!
//! A `Zero` never touches a block an append may be written to while it is under way: it starts
//! behind the bytes appended so far, and a write that would reach into it waits. When appends
//! overtake it they are durable writes, and it begins anew in front of them.
//!
//! Zeros cost the device as much as records do. There are none where they save nobody a wait: for large
//! writes, while the journal takes the small ones, for a log that is written into its segment only now and
//! then, and for a segment with next to nothing in it.

use highwater_base::disk::{DiskError, DiskOperation, FileId};

use crate::log::{LogId, Segments};
use crate::log_queue::LogQueue;
use crate::segment::{FileState, SegmentFile, block_ceil};
use crate::shutdown::Shutdown;
use crate::store::Store;
use crate::tokens::TokenKind;

/// Bytes zeroed by one request: what an append may have to wait for.
const ZERO_BYTES: u64 = 1 << 20;
/// Requests under way at once per core: zeroing yields to the appends.
const ZEROS_IN_FLIGHT_MAX: usize = 2;
/// Zeroing starts this far ahead of the appends, so that those of the next turns do not wait.
const MARGIN_BYTES: u64 = 256 << 10;
/// The same in a segment too small for that.
const MARGIN_BYTES_SMALL: u64 = 16 << 10;

/// Zeroing is at most so many times as far ahead as the active segment has data, but at least so far. A new
/// leader begins segments in all of its logs and on all nodes at once, and most of them fill slowly.
const AHEAD_TO_DATA_MAX: u64 = 8;
const AHEAD_BYTES_MIN: u64 = 1 << 20;
/// Nothing is zeroed for a segment with less.
const DATA_BYTES_MIN: u64 = 4 << 10;
/// Nor for a log whose writes are larger than this on average.
const WRITE_BYTES_MAX: usize = 64 << 10;
/// Nor before so many writes have gone into its segment in a row. The first records of a load over many
/// logs find the journal idle, and those behind them do not.
const DIRECT_WRITES_MIN: u8 = 4;

/// Logs with blocks to zero.
#[derive(Debug, Default)]
pub(crate) struct Zeroing {
    waiting: LogQueue,
    in_flight: usize,
}

impl Zeroing {
    pub fn is_idle(&self) -> bool {
        self.in_flight == 0
    }

    pub fn retain(&mut self, keeps: impl Fn(&LogId) -> bool) {
        self.waiting.retain(keeps);
    }

    /// Nothing more is zeroed.
    pub fn give_up(&mut self) {
        self.waiting.clear();
    }
}

/// The next range to zero in `file`, whose appends have reached `end_position`.
fn next_range(file: &mut SegmentFile, end_position: u64, ahead_bytes: u64) -> Option<(u64, u64)> {
    if file.state != FileState::Ready || file.zeroing_off || file.zeroing.is_some() {
        return None;
    }
    let reached = block_ceil(end_position);
    if file.zeroed.is_empty() || file.zeroed.end <= reached {
        let margin = match (reached, file.size_bytes - reached) {
            (0, _) => 0,
            (_, room) if room < 4 * MARGIN_BYTES => MARGIN_BYTES_SMALL,
            _ => MARGIN_BYTES,
        };
        file.zeroed = reached + margin..reached + margin;
    }
    let from = file.zeroed.end;
    let to = (reached + ahead_bytes)
        .min(file.size_bytes)
        .min(from + ZERO_BYTES);
    (from < to).then_some((from, block_ceil(to)))
}

/// Chooses the next range to zero for a log, of its active segment or else of the file made ready for
/// the next one, and notes it there.
fn begin_zeroing(segments: &mut Segments, ahead_bytes: u64) -> Option<(FileId, (u64, u64))> {
    let begin = |file: &mut SegmentFile, end_position: u64| {
        let (from, to) = next_range(file, end_position, ahead_bytes)?;
        file.zeroing = Some(from..to);
        Some((file.file, (from, to)))
    };
    let active = segments.active_mut();
    active
        .and_then(|active| begin(&mut active.file, active.end_position))
        .or_else(|| begin(segments.prepared.as_deref_mut()?, 0))
}

impl Store {
    /// How far ahead a log is to be zeroed now: not at all where that saves nobody a wait.
    fn zero_ahead_bytes(&self, log: LogId) -> u64 {
        let state = &self.logs[log];
        let data_bytes = state.segments.active().map_or(0, |it| it.data_bytes());
        let is_useless = data_bytes < DATA_BYTES_MIN
            || state.tail.direct_writes < DIRECT_WRITES_MIN
            || state.tail.is_streaming
            || state.tail.write_bytes > WRITE_BYTES_MAX
            || self.journal_is_busy();
        if is_useless {
            return 0;
        }
        (data_bytes * AHEAD_TO_DATA_MAX)
            .max(AHEAD_BYTES_MIN)
            .min(self.config.zero_ahead_bytes)
    }

    /// Puts a log in line for zeroing, when it has something to zero.
    pub(crate) fn queue_zeroing(&mut self, log: LogId) {
        let (state, ahead_bytes) = (&self.logs[log], self.zero_ahead_bytes(log));
        if self.zeroing.waiting.contains(log) || ahead_bytes == 0 {
            return;
        }
        let wants = |file: &SegmentFile, end_position: u64| {
            // In steps of half the distance, so that a small append does not cost a small zeroing.
            let target = (end_position + ahead_bytes / 2).min(file.size_bytes);
            file.state == FileState::Ready && !file.zeroing_off && file.zeroed.end < target
        };
        let active = state
            .segments
            .active()
            .is_some_and(|segment| wants(&segment.file, segment.end_position));
        let prepared = state
            .segments
            .prepared
            .as_ref()
            .is_some_and(|file| wants(file, 0));
        if active || prepared {
            self.zeroing.waiting.push(log);
        }
    }

    /// Starts zeroing for the logs in line, as far as the bound allows.
    pub(crate) fn start_zeroing(&mut self) {
        if self.shutdown != Shutdown::Serving {
            return;
        }
        while self.zeroing.in_flight < ZEROS_IN_FLIGHT_MAX {
            let Some(log) = self.zeroing.waiting.pop() else {
                return;
            };
            if !self.logs.is_live(log) {
                continue;
            }
            // What was useful when the log got in line may be so no more.
            let ahead_bytes = self.zero_ahead_bytes(log);
            let state = &mut self.logs[log];
            if ahead_bytes == 0 || state.segments.zeroing_file().is_some() {
                // When that or its next write ends, the log gets in line again.
                continue;
            }
            let Some((file, (from, to))) = begin_zeroing(&mut state.segments, ahead_bytes) else {
                // Appends were faster.
                continue;
            };
            self.zeroing.in_flight += 1;
            let zero = DiskOperation::Zero {
                file,
                offset: from,
                len: to - from,
            };
            self.request(TokenKind::Zero, log, zero);
        }
    }

    /// A `Zero` ended: appends that waited for it go on, and the next one gets in line.
    pub(crate) fn zero_done(&mut self, log: LogId, result: Result<usize, DiskError>) {
        self.zeroing.in_flight -= 1;
        if !self.operation_done(log) {
            return;
        }
        let state = &mut self.logs[log];
        // The segment may have been taken back meanwhile.
        if let Some(file) = state.segments.zeroing_file()
            && let Some(range) = file.zeroing.take()
        {
            match result {
                Ok(_) => file.zeroed.end = range.end,
                // It is an optimisation: without it the appends are durable writes.
                Err(_) => file.zeroing_off = true,
            }
        }
        if state.is_to_be_settled() {
            self.journal.settling.due.push(log);
        }
        if state.has_unissued_appends() {
            self.group_commit.dirty.push(log);
        }
        self.finalize_sealed(log);
        self.queue_zeroing(log);
    }
}
