//! What must hold of every log between two calls, as code. Tests and simulations ask after each step; a
//! node that serves does not, because it goes through everything.
//!
//! What a type rules out is not asked here. What is: that queues, counts and states which are kept apart
//! for speed say the same, and that whatever waits is known to somebody who will go on with it.

use crate::log::{Log, LogId, Quorum};
use crate::segment::{FileState, Naming, Segment, Stage};
use crate::shutdown::Shutdown;
use crate::store::Store;
use highwater_base::mutants::mutant;

impl Store {
    /// Panics with the partition and the rule when one does not hold.
    pub fn check_invariants(&self) {
        if self.shutdown == Shutdown::Failed {
            return;
        }
        assert!(self.outbox.events.is_empty(), "each event is handed over");
        self.buffers.check_invariants();
        let is_attached = |file| self.files.name(file).is_some();
        self.buffers.chunks.check_invariants(is_attached);
        for (id, log) in self.logs.iter() {
            log.check_ends();
            log.check_segments();
            log.check_files();
            log.check_epochs_and_holes();
            self.check_waiting(id, log);
        }
    }

    /// Whatever a log waits for, somebody goes on with it.
    fn check_waiting(&self, id: LogId, log: &Log) {
        let is_served = self.shutdown == Shutdown::Serving;
        let has_window = !log.tail.buffers.is_empty() || log.tail.loading.is_some();
        log.require(
            "a log with an append window may lose it",
            !has_window || self.buffers.knows_window(id),
        );
        log.require(
            "a log with bytes to write is dirty, or waits for something that makes it so",
            self.group_commit.dirty.contains(id)
                || self.journal.awaits(id)
                || self.creating.knows(id)
                || !log.has_bytes_to_write()
                || log.operations > 0
                || self.full_disk.knows(id)
                || (!is_served && log.room.is_short()),
        );
        log.require(
            "an owed file is being made, or waits for something that leads there",
            log.owed_file.is_none()
                || log.operations > 0
                || self.journal.settling.due.contains(id)
                || self.creating.knows(id)
                || self.full_disk.knows(id)
                || !self.group_commit.is_idle(),
        );
        let (settled, durable) = (log.ends.settled().offset, log.ends.durable().offset);
        let journalled = log.journalled.end().map_or(settled, |end| end.offset);
        log.require(
            "what is durable and not settled is in the journal, and in memory",
            (settled..=journalled).contains(&durable)
                && (settled == durable || log.tail.find(settled).is_some()),
        );
        log.require(
            "a log being cut is looked at again",
            log.truncation.is_none() || self.truncating.contains(id),
        );
        log.require(
            "a log start on its way is in a flush of the ledger, or in the next one",
            log.ends.pending_start().is_none() || self.awaited_marks.know_log_start(id),
        );
        log.require(
            "a log that refuses records for want of room tries again",
            !(is_served && log.room.is_short())
                || self.full_disk.knows(id)
                || log.segments.prepared.is_some()
                || log.owed_file.is_some()
                || (log.ends.quorum() == Quorum::OfSeveral && !log.is_quiet()),
        );
    }
}

impl Log {
    fn require(&self, rule: &str, holds: bool) {
        assert!(
            holds,
            "{}-{}: {rule}; {:?}, {:?}, segments {:?}",
            self.topic,
            self.key.partition.0,
            self.ends,
            self.holes,
            self.segments
                .iter()
                .map(|it| (it.base_offset.0..it.next_offset.0, it.epoch.0, it.stage))
                .collect::<Vec<_>>()
        );
    }

    fn has_bytes_to_write(&self) -> bool {
        let appended_to_load = self.tail.loading.as_ref().map(|it| it.interim.filled());
        self.has_unissued_appends() || appended_to_load > Some(0)
    }

    fn check_ends(&self) {
        let (start, durable, end) = (self.ends.start(), self.ends.durable(), self.ends.end());
        let committed = self.ends.committed();
        self.require(
            "a log starts, is committed and durable, and ends in this order",
            start <= end && committed.offset <= end && durable.offset <= end,
        );
        self.require(
            "in a quorum of one the durable end is committed",
            self.ends.quorum() == Quorum::OfSeveral || committed == durable || mutant("S08"),
        );
        let pending = self.ends.pending_start();
        self.require(
            "a log start moves forward, within the log",
            pending.is_none_or(|pending| start <= pending && pending <= end),
        );
    }

    fn check_segments(&self) {
        let is_declared = |from: i64, to: i64| {
            // Holes end at the log's start, and a gap may begin in front of it.
            let from = from.max(self.ends.start().0);
            let mut holes = self.holes.as_slice().iter();
            from >= to || holes.any(|hole| hole.from <= from && to <= hole.to)
        };
        for pair in self.segments.windows(2) {
            let [older, newer] = pair else {
                unreachable!("windows of two");
            };
            self.require(
                "segments ascend and do not overlap",
                older.base_offset < newer.base_offset && older.next_offset <= newer.base_offset,
            );
            self.require("only the last segment takes appends", older.is_sealed());
            self.require(
                "a gap between segments is a declared hole or below the log start",
                is_declared(older.next_offset.0, newer.base_offset.0),
            );
        }
        let first = self.segments.first();
        let begins = first.map_or(self.ends.end(), |first| first.base_offset);
        self.require(
            "what is missing in front of the first segment is a declared hole",
            is_declared(self.ends.start().0, begins.0),
        );
        let last = self.segments.last();
        let fits = |segment: &Segment| segment.next_offset <= self.ends.end();
        self.require("the last segment ends with the log", last.is_none_or(fits));
    }

    fn check_files(&self) {
        let (durable, settled) = (self.ends.durable().offset, self.ends.settled().offset);
        for segment in self.segments.iter() {
            let file = &segment.file;
            self.require(
                "what is durable is in a file that exists, or that is owed",
                file.state == FileState::Ready
                    || durable <= segment.base_offset
                    || self.owes(segment.base_offset),
            );
            self.require(
                "a segment is finalized when it is settled",
                segment.stage != Stage::Finalized || segment.next_offset <= settled,
            );
        }
        self.require(
            "segments that count as finished are",
            self.segments.finished().iter().all(Segment::is_finished),
        );
        let names = || self.segments.iter().map(|segment| segment.file.naming);
        let unnamed = names().filter(|naming| *naming != Naming::Final);
        self.require(
            "the oldest file without its final name is renamed first",
            !unnamed
                .skip(1)
                .any(|naming| matches!(naming, Naming::Renaming(_))),
        );
        let ahead = self.segments.prepared.as_ref();
        self.require(
            "a file made ready ahead has the name of one",
            ahead.is_none_or(|file| matches!(file.naming, Naming::Prepared(_))),
        );
    }

    fn check_epochs_and_holes(&self) {
        let epochs = self.epochs.starts();
        let ascend = |pair: &[(_, _)]| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1;
        self.require(
            "epochs and their starts ascend, up to the current one",
            epochs.windows(2).all(ascend)
                && epochs.last().map_or(0, |last| last.0.0) == self.epochs.current().0,
        );
        let holes = self.holes.as_slice();
        let apart = |pair: &[crate::Hole]| pair[0].to < pair[1].from;
        let within = |hole: &crate::Hole| hole.from < hole.to && self.ends.start().0 <= hole.from;
        self.require(
            "holes ascend, apart, above the log start",
            holes.windows(2).all(apart) && holes.iter().all(within),
        );
    }
}
