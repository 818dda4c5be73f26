//! A full disk: appends whose segment found no room are taken back, the log refuses more, and tries
//! again until a file could be made for it.
//!
//! A nearly full disk has room for small files and none for large ones. So each attempt is for a smaller
//! file than the one that failed, and a log that takes and refuses records in turn counts as full until
//! none was refused for a while.

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::transaction::MARKER_BYTES;
use highwater_base::{Now, Offset};

use crate::log::{LogId, Quorum};
use crate::log_queue::LogQueue;
use crate::segment::{FileState, block_ceil};
use crate::shutdown::Shutdown;
use crate::store::{AppendError, Store, StoreEvent};

/// How long a full disk is left alone.
const RETRY_MS: u64 = 500;
/// Logs that try again at once: little is lost when there is no room yet, and each that finds room lets
/// the next one try.
const RETRIES_MAX: usize = 8;
/// Waiting logs looked at to find one that can try.
const LOOKS_MAX: usize = 64;
/// How long after a refusal a disk still counts as full.
const ECHO_NS: u64 = 10_000_000_000;
/// Times a segment's size is quartered at most when there is no room for a larger one.
const SIZE_QUARTERED_MAX: u8 = 8;

/// Whether records of a log are refused for want of room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Shortage {
    #[default]
    None,
    /// They are.
    Lasting { since_ms: i64 },
    /// They were. If they are again soon, it never ended.
    Over { since_ms: i64, ended_ns: u64 },
}

/// What a log knows of the room on the disk.
#[derive(Debug, Default)]
pub(crate) struct Room {
    shortage: Shortage,
    /// How many times the next segment is quartered, because a larger one found no room.
    size_quartered: u8,
}

impl Room {
    /// Whether records are refused.
    pub fn is_short(&self) -> bool {
        matches!(self.shortage, Shortage::Lasting { .. })
    }

    /// Since when records are refused, as time of day, if they are or were a moment ago.
    pub fn short_since_ms(&self, now_ns: u64) -> Option<i64> {
        match self.shortage {
            Shortage::Lasting { since_ms } => Some(since_ms),
            Shortage::Over { since_ms, ended_ns } => {
                (now_ns.saturating_sub(ended_ns) < ECHO_NS).then_some(since_ms)
            }
            Shortage::None => None,
        }
    }

    /// The size to try where `bytes` are wanted.
    pub fn size_to_try(&self, bytes: u64) -> u64 {
        bytes >> (2 * u32::from(self.size_quartered))
    }

    /// A file of that size found no room: the next attempt is for a smaller one.
    fn try_smaller(&mut self) {
        self.size_quartered = (self.size_quartered + 1).min(SIZE_QUARTERED_MAX);
    }

    /// A file could be made: the one after it may be larger again.
    pub fn try_larger(&mut self) {
        self.size_quartered = self.size_quartered.saturating_sub(1);
    }

    /// Records are refused from now on.
    fn begin_shortage(&mut self, now: Now) {
        let since_ms = self.short_since_ms(now.monotonic_ns);
        let since_ms = since_ms.unwrap_or(now.wall_ms);
        self.shortage = Shortage::Lasting { since_ms };
    }

    /// Records are taken again. False when none were refused.
    pub fn end_shortage(&mut self, now: Now) -> bool {
        let Shortage::Lasting { since_ms } = self.shortage else {
            return false;
        };
        let ended_ns = now.monotonic_ns;
        self.shortage = Shortage::Over { since_ms, ended_ns };
        true
    }
}

/// Logs that wait for room on the disk.
#[derive(Debug, Default)]
pub(crate) struct FullDisk {
    waiting: LogQueue,
    retry_at_ns: u64,
}

impl FullDisk {
    /// Whether it is long enough ago that a file found no room.
    pub fn may_try(&self, now: Now) -> bool {
        now.reached(self.retry_at_ns)
    }

    /// Whether a file has found no room so recently that the disk still counts as full.
    pub fn was_full_lately(&self, now: Now) -> bool {
        self.retry_at_ns > 0 && !now.reached(self.retry_at_ns + ECHO_NS)
    }

    /// When the next logs try again.
    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.waiting.is_empty()).then_some(self.retry_at_ns)
    }

    /// Whether the log waits for room.
    pub fn knows(&self, log: LogId) -> bool {
        self.waiting.contains(log)
    }

    pub fn retain(&mut self, keeps: impl Fn(&LogId) -> bool) {
        self.waiting.retain(keeps);
    }

    /// Nobody tries again.
    pub fn give_up(&mut self) {
        self.waiting.clear();
    }
}

impl Store {
    /// Since when a log rejects records because their writes would use up the node's reserve.
    #[inline]
    pub(crate) fn overdrawn_since_ms(&self, log: LogId) -> Option<i64> {
        let since_ms = self.config.volume.overdrawn_since_ms();
        since_ms.filter(|_| !self.logs[log].is_essential && !mutant("R31"))
    }

    /// Keeps the end of a compacted log's last segment for the markers of its open transactions, while the
    /// disk may have no space for another. Without those markers no pass could free the disk. A replicated
    /// log does not do this, so that its leadership moves to a node with space.
    ///
    /// # Errors
    /// `DiskFull` if a batch of `bytes` has to wait for the next segment's file.
    pub fn keep_room_for_markers(
        &mut self,
        now: Now,
        log: LogId,
        bytes: usize,
    ) -> Result<(), AppendError> {
        let state = &self.logs[log];
        let is_tight = state.room.size_quartered > 0 || self.draft_space().spare_bytes == 0;
        if !is_tight
            || state.ends.quorum() != Quorum::OfOne
            || state.room.is_short()
            || mutant("K31")
        {
            return Ok(());
        }
        let marker_bytes = (self.open_transactions(log).count() * MARKER_BYTES) as u64;
        let is_filled = state.segments.active().is_some_and(|it| {
            it.file.state == FileState::Ready
                && it.end_position + bytes as u64 + block_ceil(marker_bytes) > it.file.size_bytes
        });
        let prepared = state.segments.prepared.as_ref().map(|file| file.state);
        if marker_bytes == 0 || !is_filled || prepared == Some(FileState::Ready) {
            return Ok(());
        }
        let is_serving = self.shutdown == Shutdown::Serving && state.truncation.is_none();
        if prepared.is_none()
            && is_serving
            && self.creating.may_prepare()
            && self.full_disk.may_try(now)
        {
            self.create_prepared(log);
        }
        Err(AppendError::DiskFull)
    }

    /// The file of the segment at `base` could not be created, nor can those after it. Its appends are
    /// taken back, unless the journal or other replicas may have them. Then they wait for room.
    pub(crate) fn segment_has_no_room(&mut self, now: Now, log: LogId, base: Offset) {
        let state = &mut self.logs[log];
        let is_owed = state.owes(base) && !mutant("J11");
        if !is_owed && (state.ends.quorum() == Quorum::OfOne || mutant("S37")) {
            state.room.begin_shortage(now);
            state.room.try_smaller();
            return self.discard_from(now, log, base);
        }

        let segment = state.segments.at_base(base).expect("its segment exists");
        segment.file.state = FileState::Absent;
        // The next attempt is for what it holds, and no more.
        segment.file.size_bytes = block_ceil(segment.end_position);
        self.full_disk.retry_at_ns = now.plus_ms(RETRY_MS);
        if !(is_owed && self.retry_owed_file(log)) {
            self.logs[log].room.begin_shortage(now);
            self.full_disk.waiting.push(log);
        }
    }

    /// Appends from `from` on, none of them acknowledged, are taken back.
    fn discard_from(&mut self, now: Now, log: LogId, from: Offset) {
        let state = &mut self.logs[log];
        state.take_back(from);
        self.drop_segments_from(log, from);
        self.full_disk.waiting.push(log);
        self.full_disk.retry_at_ns = now.plus_ms(RETRY_MS);
        self.outbox.event(StoreEvent::Discarded {
            log,
            from,
            error: DiskError::Full,
        });
    }

    /// There was no room for a file made ready ahead.
    pub(crate) fn no_room_ahead(&mut self, now: Now, log: LogId) {
        let room = &mut self.logs[log].room;
        room.try_smaller();
        self.full_disk.retry_at_ns = now.plus_ms(RETRY_MS);
        if room.is_short() {
            self.full_disk.waiting.push(log);
        }
    }

    /// There was room for it: the log takes records again, and another one may try.
    pub(crate) fn room_ahead(&mut self, now: Now, log: LogId) {
        let room = &mut self.logs[log].room;
        room.try_larger();
        if room.end_shortage(now) {
            self.retry_full_logs(now, 1);
        }
    }

    /// Gives logs that wait for room another try, a few at a time.
    pub(crate) fn retry_full_disk(&mut self, now: Now) {
        if !self.full_disk.waiting.is_empty() && self.full_disk.may_try(now) {
            self.full_disk.retry_at_ns = now.plus_ms(RETRY_MS);
            self.retry_full_logs(now, RETRIES_MAX);
        }
    }

    fn retry_full_logs(&mut self, now: Now, mut tries: usize) {
        for _ in 0..self.full_disk.waiting.len().min(LOOKS_MAX) {
            if tries == 0 {
                return;
            }
            let log = self.full_disk.waiting.pop().expect("counted just now");
            let Some(state) = self.logs.live(log) else {
                continue;
            };
            let prepared = state.segments.prepared.as_ref().map(|file| file.state);
            if state.ends.quorum() == Quorum::OfSeveral || state.owed_file.is_some() {
                // Its segment's file is made again, with what it was to hold.
                self.resume_writes(log);
                tries -= 1;
            } else if !state.room.is_short() {
                // Its file was made meanwhile.
            } else if prepared == Some(FileState::Ready) {
                state.room.end_shortage(now);
            } else if prepared.is_some() || state.operations > 0 {
                // What is left of the segment that found no room must be gone first.
                self.full_disk.waiting.push(log);
            } else {
                tries -= 1;
                self.create_prepared(log);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Now {
        Now {
            monotonic_ns: second * 1_000_000_000,
            wall_ms: second as i64 * 1000,
        }
    }

    #[test]
    fn a_shortage_that_comes_back_soon_never_ended() {
        let mut room = Room::default();
        assert!(!room.end_shortage(at(1)));
        room.begin_shortage(at(5));
        assert!(room.is_short() && room.end_shortage(at(60)) && !room.is_short());
        assert_eq!(room.short_since_ms(at(69).monotonic_ns), Some(5000));
        room.begin_shortage(at(69));
        assert_eq!(room.short_since_ms(at(500).monotonic_ns), Some(5000));
        room.end_shortage(at(500));
        assert_eq!(room.short_since_ms(at(510).monotonic_ns), None);
        room.begin_shortage(at(510));
        assert_eq!(room.short_since_ms(at(510).monotonic_ns), Some(510_000));
    }
}
