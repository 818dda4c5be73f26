//! Truncation while the log is served: a follower gives up what it appended and the quorum did not commit.
//!
//! ```text
//! quieting ──all is settled──> marking ──mark──> cutting ──files──> confirming ──mark──> truncated
//! ```
//! The first mark says where the log is to end, and in which epoch. From then on it ends there: a recovery
//! that finds the mark finishes the cut before it looks at a batch. The second mark says that the cut is
//! done, and only then the log takes appends again, in a new segment: what lies behind the mark's position
//! in the old one is never anything else than what was given up. Before the first mark those bytes are
//! copied (`quarantine`).
//!
//! A follower whose log ends in front of where its leader's begins needs nothing of what it has. Its log is
//! cut to what is committed, and then one more mark says that it is empty and goes on at another offset:
//! files that are left have ended in front of the log's start. The leader's producer state is written
//! before that mark (`producers`).

mod producers;
pub(crate) mod quarantine;

use highwater_base::disk::{DiskError, DiskOperation};
use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Offset};

use crate::Mark;
use crate::awaited_marks::AwaitedMark;
use crate::log::{BatchEnd, Epochs, Holes, Log, LogEnd, LogId};
use crate::log_file::LogFile;
use crate::producer_state::ProducerTable;
use crate::segment::{HEADER_BLOCK_BYTES, Stage, block_ceil};
use crate::store::{Store, StoreEvent};
pub(crate) use producers::decode_exported;

/// How far a truncation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// What was appended is being written, and other work for the log ends.
    Quieting,
    /// The bytes that go are being copied.
    Copying,
    /// The mark that the log is to be cut is on its way.
    Marking,
    /// Files are being cut and removed.
    Cutting,
    /// The mark that it was cut is on its way.
    Confirming,
    /// The leader's producer state is being written.
    SavingProducers,
    /// The mark that it is empty is on its way.
    Resetting,
    /// Its files are being removed.
    Emptying,
}

/// A log being cut.
#[derive(Debug)]
pub(crate) struct Truncation {
    to: BatchEnd,
    /// The last epoch that the log keeps.
    upto_epoch: Epoch,
    /// Where the log goes on, emptied, if not where it was cut.
    goes_on_at: Option<Offset>,
    /// The producer state at `goes_on_at`, and the epoch of the segment that will begin there.
    producers: Option<(Epoch, ProducerTable)>,
    step: Step,
}

impl Log {
    /// Where it goes on after the reset that is under way.
    pub(crate) fn resets_to(&self) -> Option<Offset> {
        self.truncation.as_ref()?.goes_on_at
    }

    /// Where it ends when it is cut at `to`: in the last segment that stays. Beside a hole the nearest end
    /// of a batch may be known in another one.
    fn place_of_cut(&self, to: Offset) -> BatchEnd {
        let mut place = self
            .ends
            .batch_end(to)
            .expect("what is committed is never cut");
        let last = self.segments.holding(to.plus(-1));
        if let Some(last) = last.filter(|last| last.base_offset != place.end.segment_base) {
            (place.end.position, place.max_timestamp) =
                match last.base_offset < place.end.segment_base {
                    true => (last.end_position, last.max_timestamp),
                    false => (HEADER_BLOCK_BYTES, -1),
                };
            place.end.segment_base = last.base_offset;
        }
        place.end.offset = to;
        place
    }
}

impl Store {
    /// Whether [`Store::truncate`] accepts `to`: the end of a batch, or a place in a hole, that is not
    /// before the committed end.
    #[must_use]
    pub fn can_truncate(&self, log: LogId, to: Offset) -> bool {
        let state = &self.logs[log];
        let last = state.ends.batch_end(to);
        last.is_some_and(|last| last.end.offset == to || state.holes.at(to.plus(-1)).is_some())
    }

    /// The log is to end at `to`, which is the end of a batch behind the committed end or that end itself,
    /// and to forget epochs after `upto_epoch`. Appends are refused until [`StoreEvent::Truncated`] says
    /// that it does, whatever happens to the power.
    ///
    /// # Panics
    /// When `to` is no such end, or the log is being cut already.
    pub fn truncate(&mut self, log: LogId, to: Offset, upto_epoch: Epoch) {
        self.begin_truncation(log, to, upto_epoch, None);
    }

    /// The log is to be emptied and to go on at `to`, where another replica's log begins: behind what is
    /// committed, or there. Appends are refused until [`StoreEvent::Truncated`] says that it does. The
    /// log forgets its producers; [`Store::reset_with_producers`] does not.
    ///
    /// # Panics
    /// When more is committed, or the log is being cut already.
    pub fn reset(&mut self, log: LogId, to: Offset) {
        let state = &self.logs[log];
        let committed = state.ends.committed().offset;
        assert!(committed <= to, "what is committed is there or deleted");
        self.begin_truncation(log, committed, state.epochs.current(), Some(to));
    }

    fn begin_truncation(
        &mut self,
        log: LogId,
        to: Offset,
        upto_epoch: Epoch,
        goes_on_at: Option<Offset>,
    ) {
        assert!(
            self.can_truncate(log, to),
            "a log is cut at the end of a batch, or in a hole"
        );
        let state = &mut self.logs[log];
        let to = state.place_of_cut(to);
        assert!(state.truncation.is_none(), "one truncation at a time");
        state.truncation = Some(Box::new(Truncation {
            to,
            upto_epoch,
            goes_on_at,
            producers: None,
            step: Step::Quieting,
        }));
        self.truncating.push(log);
        self.seal_active(log);
    }

    /// Goes on with truncations that waited for something which may have ended.
    pub(crate) fn step_truncations(&mut self) {
        for _ in 0..self.truncating.len() {
            let log = self.truncating.pop().expect("counted just now");
            if self.logs.is_live(log) && self.logs[log].truncation.is_some() {
                self.step_truncation(log);
                self.truncating.push(log);
            }
        }
    }

    fn step_truncation(&mut self, log: LogId) {
        if !mutant("S74") && !self.leaves_journal(log) {
            return;
        }
        let state = &mut self.logs[log];
        let is_idle = state.is_quiet() && state.operations == 0;
        let Some(&Truncation { to, step, .. }) = state.truncation.as_deref().filter(|_| is_idle)
        else {
            return;
        };
        // A repair that was under way may have filled what lies in front of it.
        let to = match matches!(step, Step::Quieting | Step::Copying) {
            true => state.place_of_cut(to.end.offset),
            false => to,
        };
        let truncation = state.truncation.as_mut().expect("it was there just now");
        truncation.to = to;
        let (to, epoch, key) = (truncation.to.end, truncation.upto_epoch, state.key);
        let position = match truncation.step {
            Step::Quieting => {
                truncation.step = Step::Copying;
                self.copy_truncated_bytes(log, to);
                return self.step_truncation(log);
            }
            Step::Copying => {
                truncation.step = Step::Marking;
                match mutant("S34") {
                    true => self.cut_log(log),
                    false => self.awaited_marks.push(log, AwaitedMark::Cutting),
                }
                (to.position as u32).max(HEADER_BLOCK_BYTES as u32)
            }
            Step::Cutting => {
                truncation.step = Step::Confirming;
                self.awaited_marks.push(log, AwaitedMark::Cut);
                0
            }
            Step::Emptying => return self.finish_truncation(log),
            Step::Marking | Step::Confirming | Step::SavingProducers | Step::Resetting => return,
        };
        self.ledger.record(Mark::Truncated {
            key,
            epoch,
            position,
            to: to.offset,
        });
    }

    /// The mark that the log is to be cut is durable.
    pub(crate) fn cut_log(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        let truncation = state.truncation.as_mut();
        let truncation = truncation.expect("the mark is of a truncation");
        truncation.step = Step::Cutting;
        let Truncation { to, upto_epoch, .. } = **truncation;
        while let Some(buffer) = self.logs[log].tail.pop_oldest() {
            self.buffers.release(buffer);
        }
        self.drop_segments_from(log, to.end.offset);
        let state = &mut self.logs[log];
        state.ends.cut(to);
        state.holes.cut(to.end.offset);
        state.epochs.cut(to.end.offset, upto_epoch);
        state.positions = Default::default();
        if let Some(producers) = &mut state.producers
            && !mutant("S41")
        {
            producers.cut(to.end.offset);
        }
        let last = state.segments.last();
        if last.is_some_and(|last| last.end_position > to.end.position) {
            self.cut_last_segment(log, &to);
        }
        if let Some(last) = self.logs[log].segments.last_mut() {
            let holes = &mut last.hole_positions;
            holes.retain(|at| at.1 < to.end.offset);
        }
    }

    fn cut_last_segment(&mut self, log: LogId, to: &BatchEnd) {
        let LogEnd {
            offset, position, ..
        } = to.end;
        let state = &mut self.logs[log];
        let segment = state.segments.reopen_last();
        let segment = segment.expect("the caller saw it");
        segment.stage = Stage::Sealed;
        segment.index.cut(position);
        segment
            .unchecked
            .remove(position..segment.end_position.max(position));
        segment.end_position = position;
        // Where the log ends in a hole, the segment ends in front of that.
        let hole = segment.hole_positions.iter().find(|at| at.0 == position);
        segment.next_offset = hole.map_or(offset, |at| at.1.min(offset));
        segment.max_timestamp = to.max_timestamp;
        segment.file.size_bytes = block_ceil(position);
        if !mutant("F09") {
            self.buffers.drop_chunks_of(segment.file.file);
        }
        let cut = DiskOperation::Truncate {
            file: segment.file.file,
            size_bytes: position,
        };
        self.request_in_background(log, cut);
        self.finalize_sealed(log);
    }

    /// The mark that the log was cut is durable.
    pub(crate) fn end_truncation(&mut self, log: LogId) {
        if self.truncation(log).goes_on_at.is_none() {
            self.finish_truncation(log);
        } else if !self.save_received_producers(log) {
            self.mark_reset(log);
        }
    }

    fn truncation(&mut self, log: LogId) -> &mut Truncation {
        let truncation = self.logs[log].truncation.as_mut();
        truncation.expect("the log is being truncated")
    }

    /// A disk request that a truncation waited for has ended.
    pub(crate) fn truncation_request_done(&mut self, log: LogId, result: Result<usize, DiskError>) {
        if self.operation_done(log) {
            self.received_producers_saved(log, result.is_ok());
        }
    }

    fn mark_reset(&mut self, log: LogId) {
        let truncation = self.truncation(log);
        truncation.step = Step::Resetting;
        let to = truncation.goes_on_at.expect("the log is being reset");
        let key = self.logs[log].key;
        let mark = self
            .reset_to_base(log, to)
            .unwrap_or(Mark::Reset { key, to });
        self.ledger.record(mark);
        match mutant("S45") {
            true => self.empty_log_files(log),
            false => self.awaited_marks.push(log, AwaitedMark::Reset),
        }
    }

    fn finish_truncation(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        state.truncation = None;
        let end = state.ends.end();
        self.outbox.event(StoreEvent::Truncated { log, end });
    }

    /// The mark that the log is empty is durable: its files are of no use any more.
    pub(crate) fn empty_log_files(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        let truncation = state.truncation.as_mut();
        let truncation = truncation.expect("the mark is of a truncation");
        truncation.step = Step::Emptying;
        let to = truncation.goes_on_at;
        let to = to.expect("the log goes on elsewhere");
        let first = state.segments.first();
        let producers = first.map(|first| {
            let (base, epoch) = (first.base_offset, first.epoch);
            LogFile::Producers(base, epoch).path(&state.directory())
        });
        if let Some(producers) = &mut state.producers {
            producers.forget_all();
        }
        self.drop_segments_from(log, Offset::ZERO);
        if let Some(path) = producers {
            self.request_in_background(log, DiskOperation::Remove { path });
        }
        let state = &mut self.logs[log];
        state.ends.reset(to);
        state.epochs = Epochs::default();
        state.holes = Holes::default();
        state.positions = Default::default();
        self.adopt_received_producers(log, to);
        // The committed end has jumped, and a consumer may wait at the former one.
        self.outbox.event(StoreEvent::Located { log });
    }
}
