//! Marks that somebody waits for: they go to the disk at once, all those of a turn by one durable flush of
//! the ledger, and what they allow happens when they are there.

use highwater_base::mutants::mutant;
use std::collections::VecDeque;

use highwater_base::{Epoch, Now, Offset};

use crate::log::LogId;
use crate::log_queue::LogQueue;
use crate::store::{Store, StoreEvent};
use crate::{LedgerFlush, Mark};

/// What waits for the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AwaitedMark {
    /// Segments below a log start go.
    LogStart(Offset),
    /// The host may say that this replica has the epoch.
    Epoch(Epoch),
    /// A log may be cut.
    Cutting,
    /// A log was cut, and takes appends again.
    Cut,
    /// A log may be emptied.
    Reset,
    /// A generation takes the place of the records below its base.
    Base,
    /// What a dropped log has left may be cleared away.
    Dropped,
    /// The next [`Store::flush_marks_early`] may cause a flush.
    Early,
}

/// Marks on their way.
#[derive(Debug, Default)]
pub(crate) struct AwaitedMarks {
    /// In the ledger's memory.
    recorded: Vec<(LogId, AwaitedMark)>,
    /// Logs whose log start is to be recorded: the last one of a turn counts.
    log_starts: LogQueue,
    flushing: VecDeque<(LedgerFlush, LogId, AwaitedMark)>,
}

impl AwaitedMarks {
    /// The mark was recorded: the next turn's end hands it to the disk.
    pub fn push(&mut self, log: LogId, mark: AwaitedMark) {
        self.recorded.push((log, mark));
    }

    /// The log has a pending start.
    pub fn push_log_start(&mut self, log: LogId) {
        self.log_starts.push(log);
    }

    /// Whether a log start of this log is on its way.
    pub fn know_log_start(&self, log: LogId) -> bool {
        let is_it = |(_, of, mark): &(_, LogId, AwaitedMark)| {
            *of == log && matches!(mark, AwaitedMark::LogStart(_))
        };
        self.log_starts.contains(log) || self.flushing.iter().any(is_it)
    }

    /// Whether no mark is on its way. A log start may still wait for its log.
    pub fn is_idle(&self) -> bool {
        self.recorded.is_empty() && self.flushing.is_empty()
    }

    pub fn retain(&mut self, keeps: impl Fn(&LogId) -> bool) {
        let keeps_mark =
            |log: &LogId, mark: &AwaitedMark| keeps(log) || *mark == AwaitedMark::Dropped;
        self.recorded.retain(|(log, mark)| keeps_mark(log, mark));
        self.log_starts.retain(&keeps);
        self.flushing.retain(|(_, log, mark)| keeps_mark(log, mark));
    }
}

impl Store {
    /// Writes the marks of a log, and all others, with this turn, unless awaited marks are under way. A
    /// host that creates or drops thousands of logs thus keeps their marks out of one long turn.
    pub fn flush_marks_early(&mut self, log: LogId) {
        if self.awaited_marks.is_idle() {
            self.awaited_marks.push(log, AwaitedMark::Early);
        }
    }

    /// One durable flush for all marks recorded since the last one.
    pub(crate) fn flush_awaited_marks(&mut self) {
        self.record_log_starts();
        if self.awaited_marks.recorded.is_empty() {
            return;
        }
        let flush = self.ledger.flush(!mutant("S09"), &mut self.outbox.requests);
        let awaited = &mut self.awaited_marks;
        let recorded = awaited.recorded.drain(..);
        let flushing = recorded.map(|(log, mark)| (flush, log, mark));
        awaited.flushing.extend(flushing);
    }

    /// A log starts behind records once this disk has them, however many others do: what they tell of
    /// their producers would be lost with the power. One that is being cut starts elsewhere after that.
    fn record_log_starts(&mut self) {
        for _ in 0..self.awaited_marks.log_starts.len() {
            let log = self.awaited_marks.log_starts.pop();
            let log = log.expect("counted just now");
            // It may be gone, or the flush before this one has confirmed the same start.
            let Some(state) = self.logs.live(log) else {
                continue;
            };
            let Some(offset) = state.ends.pending_start() else {
                continue;
            };
            let is_there = offset <= state.ends.committed_on_disk().offset
                && state.has_files_before(offset)
                || mutant("S47");
            if !is_there || state.truncation.is_some() {
                self.awaited_marks.log_starts.push(log);
                continue;
            }
            let key = state.key;
            self.ledger.record(Mark::LogStart { key, offset });
            self.awaited_marks.push(log, AwaitedMark::LogStart(offset));
        }
    }

    /// Marks up to `flush` are durable.
    pub(crate) fn awaited_marks_flushed(&mut self, now: Now, flush: LedgerFlush) {
        while let Some(&(awaited, log, mark)) = self.awaited_marks.flushing.front()
            && awaited <= flush
        {
            self.awaited_marks.flushing.pop_front();
            if mark == AwaitedMark::Dropped {
                self.operation_done(log);
            }
            if !self.logs.is_live(log) {
                continue;
            }
            match mark {
                AwaitedMark::LogStart(offset) => self.log_start_flushed(log, offset),
                AwaitedMark::Epoch(epoch) => {
                    self.outbox.event(StoreEvent::EpochBegun { log, epoch });
                }
                AwaitedMark::Cutting => self.cut_log(log),
                AwaitedMark::Cut => self.end_truncation(log),
                AwaitedMark::Reset => {
                    self.empty_log_files(log);
                    self.generation_reset(now, log);
                }
                AwaitedMark::Base => self.swap_generation(now, log),
                AwaitedMark::Early => {}
                AwaitedMark::Dropped => unreachable!("its id is free when this is done"),
            }
        }
    }
}
