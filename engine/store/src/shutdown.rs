//! The clean stop: everything settled, then indexes, producer state and the checkpoint, then CLEAN
//! marks. Each step begins when everything of the one before is on disk; a step that fails only
//! means that the next start scans.

use highwater_base::disk::{DiskError, DiskOperation, DiskRequest};
use highwater_base::{Now, Position};

use crate::checkpoint::{self, LogImage};
use crate::log::{Log, LogId};
use crate::log_file::LogFile;
use crate::segment::{Naming, Segment, Stage};
use crate::store::{Store, StoreEvent};
use crate::tokens::{TokenKind, token};
use crate::{LedgerFlush, Mark, sidecar};

/// Whether the store serves, and how far its clean stop is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    Serving,
    /// Appends are refused; what is under way ends.
    Draining,
    /// Sidecars are being written.
    Saving,
    /// The checkpoint is being written.
    Checkpointing,
    /// CLEAN marks are on their way.
    Marking(LedgerFlush),
    Done,
    /// A write failed, and what is on disk is not known: nothing more is issued.
    Failed,
}

impl Store {
    /// Begins the clean stop; [`StoreEvent::ShutdownComplete`] ends it. Appends are refused from
    /// now on, reads go on.
    pub fn shutdown(&mut self, now: Now, disk: &mut Vec<DiskRequest>) {
        if self.shutdown != Shutdown::Serving {
            return;
        }
        self.shutdown = Shutdown::Draining;
        self.full_disk.give_up();
        self.hurry_owed_files();
        self.removals.remove_all(&mut self.outbox);
        self.save_scrub();
        self.issue_writes(now);
        self.step_settling(now);
        self.enter_saving();
        self.outbox.hand_over_requests(disk);
    }

    /// Takes the next step of the clean stop when the last one is over.
    pub(crate) fn step_shutdown(&mut self) {
        match self.shutdown {
            Shutdown::Draining => self.enter_saving(),
            Shutdown::Saving if self.outbox.background_is_idle() => self.write_checkpoint(),
            Shutdown::Serving
            | Shutdown::Saving
            | Shutdown::Checkpointing
            | Shutdown::Marking(_)
            | Shutdown::Done
            | Shutdown::Failed => {}
        }
    }

    /// Whether every segment's file has its final name.
    #[must_use]
    pub fn are_segments_named(&self) -> bool {
        self.logs.iter().all(|(_, log)| log.are_segments_named())
    }

    fn is_drained(&self) -> bool {
        self.group_commit.is_idle()
            && self.creating.is_idle()
            && self.journal.is_idle()
            && self.awaited_marks.is_idle()
            && self.outbox.background_is_idle()
            && self.lookups.is_idle()
            && self.logs.iter().all(|(_, log)| log.is_drained())
    }

    fn enter_saving(&mut self) {
        self.finish_snapshots(|_| true);
        if !self.is_drained() {
            return;
        }
        self.shutdown = Shutdown::Saving;
        self.full_disk.give_up();
        for log in self.logs.ids() {
            if self
                .logs
                .live(log)
                .is_some_and(|it| it.is_quiet() && it.generation_of.is_none())
            {
                self.save_log(log);
            }
        }
        if self.outbox.background_is_idle() {
            self.write_checkpoint();
        }
    }

    fn save_log(&mut self, log: LogId) {
        if let Some(prepared) = self.logs[log].segments.prepared.take() {
            let path = self.files.detach(prepared.file, &mut self.outbox);
            self.outbox.remove(path);
        }
        let state = &self.logs[log];
        let directory = state.directory();
        let Some(last) = state.segments.last() else {
            self.snapshot_producers(log);
            return;
        };
        let (base, epoch) = (last.base_offset, last.epoch);
        if last.stage != Stage::Finalized {
            let path = LogFile::Index(base, epoch).path(&directory);
            let bytes = sidecar::encode_index(last);
            self.request_in_background(log, DiskOperation::WriteWhole { path, bytes });
        }
        // What is not committed may be cut, and a snapshot that knew it would be believed once the log
        // is as long again.
        let committed = self.logs[log].ends.committed().offset;
        if committed < base || self.logs[log].forbids_snapshots() {
            return;
        }
        let mut producers = self.logs[log].producers.as_deref().cloned();
        let producers = producers.get_or_insert_default();
        producers.cut(committed);
        let path = LogFile::Producers(base, epoch).path(&directory);
        let bytes = sidecar::encode_producers_beside(base, committed, producers);
        self.request_in_background(log, DiskOperation::WriteWhole { path, bytes });
    }

    fn write_checkpoint(&mut self) {
        self.shutdown = Shutdown::Checkpointing;
        let logs = self.logs.iter().map(|(_, log)| log);
        let images = logs.filter(|log| log.is_clean()).map(LogImage::of);
        self.outbox.request(
            token(TokenKind::Checkpoint, u32::MAX),
            DiskOperation::WriteWhole {
                path: checkpoint::path(self.config.core),
                bytes: checkpoint::encode(self.ledger.run(), images.collect()),
            },
        );
    }

    /// The checkpoint is there: CLEAN marks make it count.
    pub(crate) fn checkpoint_written(&mut self, result: Result<usize, DiskError>) {
        if result.is_ok() {
            let logs = self.logs.iter().map(|(_, log)| log);
            for log in logs.filter(|log| log.is_clean()) {
                self.ledger.record(Mark::Clean {
                    key: log.key,
                    position: log.clean_position(),
                });
            }
        }
        let flush = self.ledger.flush(true, &mut self.outbox.requests);
        self.shutdown = Shutdown::Marking(flush);
    }

    /// Marks up to this flush are on disk: when the CLEAN ones are among them, the stop is complete.
    pub(crate) fn clean_marks_flushed(&mut self, flush: LedgerFlush) {
        if let Shutdown::Marking(awaited) = self.shutdown
            && awaited <= flush
        {
            self.shutdown = Shutdown::Done;
            self.outbox.event(StoreEvent::ShutdownComplete);
        }
    }
}

impl Log {
    /// Whether nothing more happens to it. What a replica has found no room for is left out: this disk was
    /// never counted for it.
    fn is_drained(&self) -> bool {
        let rests = match self.is_quiet() {
            true => self.truncation.is_none() && self.ends.pending_start().is_none(),
            false => self.room.is_short(),
        };
        rests && self.operations == 0 && !self.is_leaving
    }

    fn are_segments_named(&self) -> bool {
        let is_named = |segment: &Segment| segment.file.naming == Naming::Final;
        self.segments.iter().all(is_named)
    }

    /// Whether the next start may take this log from the checkpoint.
    fn is_clean(&self) -> bool {
        // Recovery finds the ends of batches that are not committed by looking at the batches.
        self.is_quiet()
            && self.generation_of.is_none()
            && self.ends.committed().offset == self.ends.end()
            && self.holes.is_empty()
            && !self.forbids_snapshots()
            && self.are_segments_named()
    }

    fn clean_position(&self) -> Position {
        Position {
            epoch: self.epochs.current(),
            end: self.ends.end(),
        }
    }
}
