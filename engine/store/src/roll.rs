//! Rolling: sealing the active segment, beginning the next one, and its file: made ready ahead,
//! renamed when it holds something, dropped again when the disk has no room.
//!
//! ```text
//! absent ──first write: Create with the bytes──────────────────────> ready, final name
//! absent ─over half full: Create prepared-n─> ready ──first durable write──> Rename to final name
//! ```
//! Small appends wait for none of this: the journal takes them meanwhile (`owed_files`).

use highwater_base::mutants::mutant;
use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{Now, Offset};

use crate::index::SparseIndex;
use crate::journal::SMALL_BATCH_BYTES_MAX;
use crate::log::LogId;
use crate::log_file::LogFile;
use crate::segment::{
    FileState, HEADER_BLOCK_BYTES, NO_PREVIOUS_EPOCH, Naming, SEGMENT_BYTES_LIMIT, Segment,
    SegmentFile, SegmentHeader, Stage, blank_block, block_ceil,
};
use crate::sidecar;
use crate::store::{AppendError, Store};
use crate::tokens::TokenKind;

/// Each segment reserves so many times what the one before it did...
const SIZE_GROWTH: u64 = 4;
/// ...and at most so many times what the log holds: a log that rolls with nearly every record, because its
/// leader changes or `segment.ms` is short, stays small.
const SIZE_TO_DATA_MAX: u64 = 16;
/// A log with large batches skips the sizes below so many first segments. It would fill them faster than
/// they can be created, and each costs several commits of the filesystem.
const LARGE_BATCH_GROWTH: u64 = 64;
/// With less room than this left, the next segment's file is made ready even when the active one is
/// not half full...
const PREPARE_ROOM_BYTES: u64 = 4 << 20;
/// ...provided so much was appended: a partition with a few records reserves no second file.
const PREPARE_DATA_BYTES_MIN: u64 = 16 << 10;

impl Store {
    /// Size of the next segment of a log, with room for a batch of `bytes`.
    fn next_segment_bytes(&self, log: LogId, bytes: usize) -> u64 {
        let state = &self.logs[log];
        let block = BLOCK_BYTES as u64;
        let largest = state.config.segment_bytes.min(SEGMENT_BYTES_LIMIT);
        let largest = (largest - largest % block).max(2 * block);
        let held = state.segments.data_bytes() + bytes as u64;
        let share = self.config.preallocation_bytes / self.logs.id_count() as u64;
        let has_large_batches = bytes > SMALL_BATCH_BYTES_MAX
            || state
                .segments
                .last()
                .is_some_and(|it| it.base_offset < state.tail.large_batch_end);
        // A finalized segment is as small as its data; growth continues from what it had reserved.
        let wanted = match state.segments.last() {
            Some(last) => last
                .data_bytes()
                .max(last.file.size_bytes)
                .saturating_mul(SIZE_GROWTH)
                .min(held.saturating_mul(SIZE_TO_DATA_MAX))
                // Beyond its share of the core's allowance, a log reserves no more than it holds.
                .min(held.max(share))
                .max(self.config.first_segment_bytes),
            None => self.config.first_segment_bytes,
        };
        let wanted = match has_large_batches {
            true => wanted.max(
                share.min(
                    self.config
                        .first_segment_bytes
                        .saturating_mul(LARGE_BATCH_GROWTH),
                ),
            ),
            false => wanted,
        };
        let wanted = wanted.max(self.bytes_for_rate(log, held));

        // What a nearly full disk still has room for is found by trying smaller files.
        let fitting = state
            .room
            .size_to_try(wanted.min(largest).min(self.reservable_bytes()));
        let fitting = fitting.max(self.config.first_segment_bytes.min(largest));
        let needed = block_ceil(HEADER_BLOCK_BYTES + bytes as u64);
        block_ceil(fitting).max(needed)
    }

    /// Seals the active segment, if there is one, and begins the next with room for `bytes`.
    pub(crate) fn roll(&mut self, log: LogId, bytes: usize) -> Result<(), AppendError> {
        assert!(
            self.logs[log].epochs.last().is_some(),
            "a log takes appends once an epoch has begun"
        );
        let needed = BLOCK_BYTES + bytes;
        let grown = self.logs[log].next_window_bytes();
        let buffer = self.take_window(grown, needed)?;
        let file = self.next_file(log, bytes);
        let cluster_id = self.cluster_id;
        let state = &mut self.logs[log];
        let (base_offset, epoch) = (state.ends.end(), state.epochs.current());
        let last = state.segments.last();
        let header = SegmentHeader {
            cluster_id,
            topic_id: state.key.topic_id,
            partition: state.key.partition,
            epoch,
            base_offset,
            prev_epoch: last.map_or(NO_PREVIOUS_EPOCH, |segment| segment.epoch),
            prev_end: base_offset,
        };
        buffer.append_with(BLOCK_BYTES, |block| header.encode(block));
        let index = SparseIndex::with_room_for(file.size_bytes, state.config.index_interval_bytes);
        self.seal_active(log);
        let state = &mut self.logs[log];
        let (file_id, naming) = (file.file, file.naming);
        let place = (base_offset, epoch);
        state
            .segments
            .push(Segment::empty(place, file, index, Stage::Active));
        let had_window = !state.tail.buffers.is_empty();
        let first = (HEADER_BLOCK_BYTES, base_offset);
        state.tail.push(buffer, base_offset, 0, first);
        if had_window {
            self.buffers.note_cached(log);
        }
        self.buffers.note_window(log);
        self.snapshot_producers(log);
        if let Naming::Prepared(number) = naming {
            let directory = self.logs[log].directory();
            let path = LogFile::Segment(base_offset, epoch).path(&directory);
            let former = Some(LogFile::Prepared(number).path(&directory));
            self.files.rename(file_id, path, former, &mut self.outbox);
        }
        Ok(())
    }

    /// The active segment takes no more appends.
    pub(crate) fn seal_active(&mut self, log: LogId) {
        if let Some(active) = self.logs[log].segments.active_mut() {
            active.stage = Stage::Sealed;
            self.finalize_sealed(log);
        }
    }

    /// The file made ready ahead, or a name for one that its first write creates.
    fn next_file(&mut self, log: LogId, bytes: usize) -> SegmentFile {
        let needed = HEADER_BLOCK_BYTES + bytes as u64;
        if let Some(prepared) = self.logs[log].segments.take_prepared(needed) {
            return prepared;
        }
        let size_bytes = self.next_segment_bytes(log, bytes);
        let state = &self.logs[log];
        let (end, epoch) = (state.ends.end(), state.epochs.current());
        let path = LogFile::Segment(end, epoch).path(&state.directory());
        let file = self.files.attach(path, &mut self.outbox);
        SegmentFile::absent(file, size_bytes)
    }

    /// Producer state as of the log's end, where a segment begins: recovery replays no older one,
    /// and finds what producers did in those that retention removed.
    pub(crate) fn snapshot_producers(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        if state.forbids_snapshots() {
            return;
        }
        let (end, epoch) = (state.ends.end(), state.epochs.current());
        let path = LogFile::Producers(end, epoch).path(&state.directory());
        match &mut state.producers {
            Some(producers) if !producers.is_empty() => {
                if producers.saved.begin(end, epoch) {
                    let encoder = sidecar::ProducersEncoder::new(end, end, producers);
                    self.write_snapshot(log, path, encoder);
                }
            }
            Some(_) | None if state.segments.len() < 2 => {}
            Some(_) | None => {
                let bytes = sidecar::encode_producers(end, &Default::default());
                self.request_in_background(log, DiskOperation::WriteWhole { path, bytes });
            }
        }
    }

    /// Makes the next segment's file ready when the active one fills up.
    pub(crate) fn prepare_ahead(&mut self, now: Now, log: LogId) {
        let state = &self.logs[log];
        let Some(active) = state.segments.active() else {
            return;
        };
        let room = active.file.size_bytes - active.end_position;
        let filling = active.end_position > active.file.size_bytes / 2
            || (room < PREPARE_ROOM_BYTES && active.data_bytes() >= PREPARE_DATA_BYTES_MIN);
        let idle = state.segments.prepared.is_none() && active.file.state == FileState::Ready;
        if filling && idle && self.creating.may_prepare() && self.full_disk.may_try(now) {
            self.create_prepared(log);
        }
    }

    pub(crate) fn create_prepared(&mut self, log: LogId) {
        let size_bytes = self.next_segment_bytes(log, 0);
        let state = &mut self.logs[log];
        let number = state.segments.next_prepared_number;
        state.segments.next_prepared_number += 1;
        let path = LogFile::Prepared(number).path(&state.directory());
        let file = self.files.attach(path, &mut self.outbox);
        let mut prepared = SegmentFile::absent(file, size_bytes);
        prepared.state = FileState::Creating;
        prepared.naming = Naming::Prepared(number);
        self.logs[log].segments.prepared = Some(Box::new(prepared));
        let create = DiskOperation::Create {
            file,
            size_bytes,
            first_block: Rc::new(blank_block()),
            first_len: BLOCK_BYTES,
            is_essential: self.logs[log].is_essential && self.logs[log].room.is_short(),
        };
        self.creating.begin();
        self.request(TokenKind::CreatePrepared, log, create);
    }

    /// The file made ready ahead is there, or could not be made.
    pub(crate) fn prepared_done(&mut self, now: Now, log: LogId, result: Result<usize, DiskError>) {
        self.creating.end();
        if !self.operation_done(log) {
            return;
        }
        match result {
            Ok(_) => self.file_is_prepared(now, log),
            Err(DiskError::Full) => self.file_has_no_room(now, log),
            Err(error) => {
                let path = self.logs[log].directory();
                self.fail(path, error);
            }
        }
    }

    fn file_is_prepared(&mut self, now: Now, log: LogId) {
        let segments = &mut self.logs[log].segments;
        if let Some(ahead) = &mut segments.prepared {
            assert_eq!(ahead.state, FileState::Creating, "one at a time");
            ahead.state = FileState::Ready;
            self.room_ahead(now, log);
        } else if let Some(segment) = segments.being_prepared() {
            segment.file.state = FileState::Ready;
            let base = segment.base_offset;
            self.release_owed_file(log, base);
            self.resume_writes(log);
        }
        // Or the segment that took it was taken back, and the file is being removed.
    }

    fn file_has_no_room(&mut self, now: Now, log: LogId) {
        let segments = &mut self.logs[log].segments;
        if let Some(ahead) = segments.prepared.take() {
            assert_eq!(ahead.state, FileState::Creating, "one at a time");
            let path = self.files.detach(ahead.file, &mut self.outbox);
            self.outbox.remove(path);
            self.no_room_ahead(now, log);
        } else if let Some(segment) = segments.being_prepared() {
            let base = segment.base_offset;
            self.segment_has_no_room(now, log, base);
        }
        // Or the segment that took it was taken back already.
    }

    /// Removes segments that begin at or behind `from` and hold nothing that is kept. The snapshot of
    /// producers at the beginning of a log stays: nothing else has what it tells.
    pub(crate) fn drop_segments_from(&mut self, log: LogId, from: Offset) {
        // The write of a snapshot has to precede its removal.
        self.finish_snapshots(|it| it == log);

        let mut saved_upto = None;
        while let Some(segment) = self.logs[log].segments.pop_from(from) {
            let base = segment.base_offset;
            while let Some(buffer) = self.logs[log].tail.pop_newest_of(base) {
                self.buffers.release(buffer);
            }
            // The leftover must be gone before its name is used again: retries wait until nothing
            // is under way for the log.
            let path = self.detach_segment(segment.file.file);
            self.request_in_background(log, DiskOperation::Remove { path });
            let state = &self.logs[log];
            let [index, producers] =
                LogFile::sidecar_paths(&state.directory(), base, segment.epoch);
            let last = state.segments.last().map(|last| last.base_offset);
            saved_upto = Some(last.unwrap_or(base));
            self.request_in_background(log, DiskOperation::Remove { path: index });
            if last.is_some() {
                self.remove_snapshot(log, producers);
            }
        }
        if let (Some(upto), Some(producers)) = (saved_upto, &mut self.logs[log].producers) {
            producers.saved.cut(upto);
        }
    }

    /// The segment before may need a snapshot of the same name, which has to wait for this removal.
    fn remove_snapshot(&mut self, log: LogId, path: String) {
        let remove = DiskOperation::Remove { path };
        match self.logs[log].producers.as_mut().filter(|_| !mutant("K22")) {
            Some(producers) => {
                producers.saved.begin_removal();
                self.request_beside(TokenKind::Producers, log, remove);
            }
            None => self.request_in_background(log, remove),
        }
    }

    /// After its first durable batch a file made ready ahead gets its final name.
    pub(crate) fn name_for_good(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        let settled = state.ends.settled().offset;
        let Some(segment) = state.segments.first_unnamed() else {
            return;
        };
        let Naming::Prepared(number) = segment.file.naming else {
            // One rename at a time: when it ends, the next one begins.
            return;
        };
        if settled <= segment.base_offset && !mutant("S27") {
            return;
        }
        segment.file.naming = Naming::Renaming(number);
        let (base, epoch) = (segment.base_offset, segment.epoch);
        let directory = state.directory();
        let to = LogFile::Segment(base, epoch).path(&directory);
        let from = LogFile::Prepared(number).path(&directory);
        self.request(TokenKind::Rename, log, DiskOperation::Rename { from, to });
    }

    /// The file has its final name: later opens use it.
    pub(crate) fn rename_done(&mut self, log: LogId, result: Result<usize, DiskError>) {
        if !self.operation_done(log) {
            return;
        }
        let state = &mut self.logs[log];
        let directory = state.directory();
        if result == Err(DiskError::Exists) {
            // Somebody else's file has the name. What is acknowledged is in ours, under its former
            // name, and only recovery can tell which of them is the segment.
            return self.fail(directory, DiskError::Exists);
        }
        let segment = state.segments.first_unnamed();
        let segment = segment.expect("a segment stays until its file has its name");
        let Naming::Renaming(number) = segment.file.naming else {
            unreachable!("the oldest unnamed file is renamed first");
        };
        if result.is_err() {
            // Recovery finds it under the old name as well; the next durable write tries again.
            segment.file.naming = Naming::Prepared(number);
            return;
        }
        segment.file.naming = Naming::Final;
        let path = LogFile::Segment(segment.base_offset, segment.epoch).path(&directory);
        let file = segment.file.file;
        self.files.rename(file, path, None, &mut self.outbox);
        self.name_for_good(log);
    }

    /// Saves the index of sealed segments whose every byte is durable and gives back the space they
    /// did not need. A log with a hole keeps every byte: what lies behind the end of a segment may be
    /// what is missing.
    pub(crate) fn finalize_sealed(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        let settled = state.ends.settled().offset;
        let may_finalize =
            |segment: &Segment| segment.stage == Stage::Sealed && segment.next_offset <= settled;
        if !state.segments.unfinished().iter().any(may_finalize) {
            return;
        }
        let directory = state.directory();
        let is_whole = state.holes.is_empty();
        let mut requests = Vec::new();
        let unfinished = state.segments.unfinished().iter_mut();
        for segment in unfinished.filter(|segment| may_finalize(segment)) {
            segment.stage = Stage::Finalized;
            segment.index.seal(&[]);
            let (base, epoch) = (segment.base_offset, segment.epoch);
            requests.push(DiskOperation::WriteWhole {
                path: LogFile::Index(base, epoch).path(&directory),
                bytes: sidecar::encode_index(segment),
            });
            let size_bytes = block_ceil(segment.end_position);
            if is_whole && size_bytes < segment.file.size_bytes {
                segment.file.size_bytes = size_bytes;
                let file = segment.file.file;
                requests.push(DiskOperation::Truncate { file, size_bytes });
            }
        }
        for operation in requests {
            self.request_in_background(log, operation);
        }
    }
}
