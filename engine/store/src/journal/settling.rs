//! What is only in the journal stays in its log's tail until it is *settled*: durable in its segment.
//!
//! A log is settled when a window of it is full, when it begins a segment, after `journal_settle_ms`,
//! when the journal fills up, and when somebody needs its file or its memory. Any write into a segment
//! takes along all that is in front of it, and so does the same.
//!
//! Blocks are *released* when all that they hold is settled. Every block of the marks ledger says how far
//! that is, and a start replays nothing in front of it. A log is cut, repaired or given up only when the
//! ledger has released its last entry: a replay never undoes any of that.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};

use super::JournalFigures;
use super::ring::Ring;
use crate::LedgerFlush;
use crate::log::{Log, LogEnd, LogId};
use crate::log_queue::LogQueue;
use crate::shutdown::Shutdown;
use crate::store::Store;

/// The share of the tail cache that may hold what is not settled.
const PINNED_EIGHTHS: usize = 3;
/// Blocks are to be released when the journal has gone on by this share of its length.
const USED_QUARTERS: u64 = 3;

/// What one log has in the journal.
#[derive(Debug, Default)]
pub(crate) struct Journalled {
    /// Where its last entry ends, until that is settled.
    end: Option<LogEnd>,
    /// The block behind that entry.
    end_block: u64,
    /// The number of the hold that its next entry joins.
    open_hold: Option<u64>,
    /// It is to be settled up to there.
    wanted: Offset,
    /// Its parts of the sums of [`Settling`].
    unsettled_bytes: u64,
    pinned_bytes: usize,
}

impl Journalled {
    pub fn end(&self) -> Option<LogEnd> {
        self.end
    }

    /// Whether this run has journalled anything of the log.
    pub fn has_had_entries(&self) -> bool {
        self.end_block > 0
    }

    /// A write into the segment is issued: what comes behind it does not keep the blocks in front of it.
    pub fn note_segment_write(&mut self) {
        self.open_hold = None;
    }
}

/// A log needs the journal from a block on, until it is settled up to an offset.
#[derive(Debug)]
struct Hold {
    log: LogId,
    block: u64,
    upto: Offset,
    since: Now,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Settling {
    /// Logs that are to be settled now.
    pub due: LogQueue,
    /// Oldest first. No more than the journal has entries.
    holds: VecDeque<Hold>,
    /// The number of the first one, and how many from there on have been asked to settle.
    first_hold: u64,
    asked: usize,
    /// Blocks in front of this one are wanted back at once.
    wanted: u64,
    /// How far the ledger has the release that was waited for, and the flush that takes it further.
    confirmed: u64,
    confirming: Option<(LedgerFlush, u64)>,
    /// Logs that have something to settle.
    logs: usize,
    sums: JournalFigures,
}

impl Log {
    /// Memory of the buffers that cannot be given up yet.
    fn unsettled_capacity(&self) -> usize {
        let buffers = self.tail.newest_behind(self.ends.settled().offset);
        buffers.map(|tail| tail.buffer.capacity()).sum()
    }

    pub(crate) fn is_to_be_settled(&self) -> bool {
        self.ends.settled().offset < self.journalled.wanted
    }
}

impl Settling {
    pub fn new(tail_cache_bytes: usize) -> Settling {
        let mut settling = Settling::default();
        settling.set_memory(tail_cache_bytes);
        settling
    }

    /// What is not settled gets its share of so many bytes.
    pub fn set_memory(&mut self, bytes: usize) {
        self.sums.pinned_bytes_max = bytes / 8 * PINNED_EIGHTHS;
    }

    pub(super) fn logs(&self) -> usize {
        self.logs
    }

    /// The ledger has durably released the blocks before this one.
    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    pub(super) fn figures(&self) -> JournalFigures {
        JournalFigures {
            unsettled_since_ns: self.holds.front().map(|hold| hold.since.monotonic_ns),
            ..self.sums
        }
    }

    /// When the next log is settled for its age.
    pub fn deadline_ns(&self, settle_ms: u64) -> Option<u64> {
        Some(self.holds.get(self.asked)?.since.plus_ms(settle_ms))
    }

    pub(super) fn has_memory_for(&self, state: &Log) -> bool {
        let others = self.sums.pinned_bytes - state.journalled.pinned_bytes;
        others + state.unsettled_capacity() <= self.sums.pinned_bytes_max
    }

    /// An append found no room. A full journal cannot record a release itself, so the ledger has to.
    pub(super) fn note_no_room(&mut self, ring: &Ring) {
        if ring.durably_released < ring.used.start {
            self.wanted = self.wanted.max(ring.used.start);
        }
    }

    /// All that a log has is in the journal now, the last of it in these blocks.
    pub(super) fn note_journalled(
        &mut self,
        now: Now,
        (log, state): (LogId, &mut Log),
        blocks: Range<u64>,
    ) {
        let (end, journalled) = (state.memory_end(), &mut state.journalled);
        match journalled.open_hold {
            Some(hold) => self.holds[(hold - self.first_hold) as usize].upto = end.offset,
            None => {
                journalled.open_hold = Some(self.first_hold + self.holds.len() as u64);
                self.holds.push_back(Hold {
                    log,
                    block: blocks.start,
                    upto: end.offset,
                    since: now,
                });
            }
        }
        self.logs += usize::from(journalled.end.replace(end).is_none());
        journalled.end_block = blocks.end;
        let before = journalled.unsettled_bytes;
        self.count(state);
        self.sums.journalled_bytes += state.journalled.unsettled_bytes - before;

        let settled = state.ends.settled().offset;
        let last_full = state.tail.newest_behind(settled).nth(1);
        if let Some(upto) = last_full.map(|tail| tail.end_offset) {
            self.ask(log, state, upto);
        }
    }

    /// A write into a segment of the log is durable.
    pub fn note_settled(&mut self, log: LogId, state: &mut Log) {
        let Some(end) = state.journalled.end else {
            return;
        };
        if end.offset <= state.ends.settled().offset {
            (state.journalled.end, state.journalled.wanted) = (None, Offset::ZERO);
            // The creation of a file may have been under way before the entry.
            state.journalled.open_hold = None;
            self.logs -= 1;
        } else if state.is_to_be_settled() {
            self.due.push(log);
        }
        self.count(state);
    }

    fn count(&mut self, state: &mut Log) {
        let (unsettled_bytes, pinned_bytes) = match state.journalled.end {
            Some(end) => (
                state.bytes_between(state.ends.settled(), end),
                state.unsettled_capacity(),
            ),
            None => (0, 0),
        };
        let (sums, part) = (&mut self.sums, &mut state.journalled);
        sums.unsettled_bytes = sums.unsettled_bytes - part.unsettled_bytes + unsettled_bytes;
        sums.pinned_bytes = sums.pinned_bytes - part.pinned_bytes + pinned_bytes;
        (part.unsettled_bytes, part.pinned_bytes) = (unsettled_bytes, pinned_bytes);
    }

    fn ask(&mut self, log: LogId, state: &mut Log, upto: Offset) {
        if state.ends.settled().offset < upto {
            state.journalled.wanted = state.journalled.wanted.max(upto);
            self.due.push(log);
        }
    }
}

impl Store {
    /// Somebody needs in the log's file what is in the journal.
    pub(crate) fn settle_soon(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        if let Some(end) = state.journalled.end {
            self.journal.settling.ask(log, state, end.offset);
        }
    }

    /// Whether small appends will soon find no room in the journal, or no memory.
    pub(crate) fn is_journal_filling_up(&self) -> bool {
        let (ring, sums) = (&self.journal.ring, &self.journal.settling.sums);
        ring.used.end - ring.used.start > ring.blocks / 4 * USED_QUARTERS
            || sums.pinned_bytes > sums.pinned_bytes_max / 4 * USED_QUARTERS as usize
    }

    /// Somebody needs the memory.
    pub(crate) fn settle_all_soon(&mut self) {
        self.journal.settling.wanted = self.journal.ring.used.end;
    }

    /// Whether no start will replay anything of this log. If one might, that is seen to.
    pub(crate) fn leaves_journal(&mut self, log: LogId) -> bool {
        let (settling, end) = (
            &mut self.journal.settling,
            self.logs[log].journalled.end_block,
        );
        settling.wanted = settling.wanted.max(end);
        end <= settling.confirmed
    }

    /// Releases what can be, and settles the logs that are due.
    pub(crate) fn step_settling(&mut self, now: Now) {
        let settling = &self.journal.settling;
        if self.journal.ring.used.is_empty() && settling.wanted <= settling.confirmed {
            return;
        }
        self.release_blocks();
        let (ring, settling) = (&self.journal.ring, &mut self.journal.settling);
        let wanted = match self.shutdown {
            Shutdown::Serving => ring
                .used
                .end
                .saturating_sub(ring.blocks / 4 * USED_QUARTERS),
            _ => ring.used.end,
        };
        while let Some(&Hold {
            log,
            block,
            upto,
            since,
        }) = settling.holds.get(settling.asked)
            && (block < wanted.max(settling.wanted)
                || now.reached(since.plus_ms(self.config.journal_settle_ms)))
        {
            let state = &mut self.logs[log];
            // What joined it from now on would not be asked for.
            let number = settling.first_hold + settling.asked as u64;
            state.journalled.open_hold.take_if(|open| *open == number);
            settling.ask(log, state, upto);
            settling.asked += 1;
        }
        self.issue_settling_writes(now);
    }

    fn release_blocks(&mut self) {
        let (used, settling) = (&mut self.journal.ring.used, &mut self.journal.settling);
        while let Some(hold) = settling.holds.front()
            && (hold.upto <= self.logs[hold.log].ends.settled().offset
                || mutant("S72") && settling.asked > 0)
        {
            settling.holds.pop_front();
            settling.first_hold += 1;
            settling.asked = settling.asked.saturating_sub(1);
        }
        let held = settling.holds.front().map_or(used.end, |hold| hold.block);
        let under_way = self.journal.writes.oldest();
        used.start = under_way.map_or(held, |flight| held.min(flight.first_block));
        self.ledger.release_journal(used.start);
        if settling.confirming.is_none() && settling.confirmed < settling.wanted.min(used.start) {
            let flush = self.ledger.flush(true, &mut self.outbox.requests);
            settling.confirming = Some((flush, used.start));
        }
    }

    /// The ledger is written up to this flush.
    pub(crate) fn release_flushed(&mut self, flush: LedgerFlush) {
        let settling = &mut self.journal.settling;
        if let Some((_, released)) = settling.confirming.take_if(|it| it.0 <= flush) {
            settling.confirmed = released;
            self.journal.ring.note_durable_release(released);
            self.step_wipe();
        }
    }
}
