//! The files of a repair: segments that are made for missing batches, those that are given up because they
//! are something else, and what is left to do when one is whole again.

use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation, FileId, WriteClass};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::{AlignedBuffer, Epoch, Offset};

use super::{Phase, Repair, Step};
use crate::index::SparseIndex;
use crate::log::{Hole, LogId};
use crate::log_file::{LogFile, superseded_path};
use crate::segment::{
    FileState, NO_PREVIOUS_EPOCH, Naming, SEGMENT_BYTES_LIMIT, Segment, SegmentFile, SegmentHeader,
    Stage, block_ceil,
};
use crate::sidecar;
use crate::store::{Store, StoreEvent};
use crate::tokens::TokenKind;

impl Store {
    /// The header block of a segment.
    pub(super) fn header_for(
        &self,
        log: LogId,
        base_offset: Offset,
        epoch: Epoch,
    ) -> [u8; BLOCK_BYTES] {
        let state = &self.logs[log];
        let segments = state.segments.iter();
        let before = segments.take_while(|it| it.base_offset < base_offset);
        let header = SegmentHeader {
            cluster_id: self.cluster_id,
            topic_id: state.key.topic_id,
            partition: state.key.partition,
            epoch,
            base_offset,
            prev_epoch: before.last().map_or(NO_PREVIOUS_EPOCH, |it| it.epoch),
            prev_end: base_offset,
        };
        let mut block = [0; BLOCK_BYTES];
        header.encode(&mut block);
        block
    }

    /// Whether a header block says that its file is another segment. One that cannot be read says nothing,
    /// and is written anew.
    pub(super) fn is_foreign(&self, repair: &Repair, block: &[u8]) -> bool {
        let (key, place) = (self.logs[repair.log].key, &repair.place);
        let header = SegmentHeader::decode(block);
        let is_foreign = header.is_ok_and(|header| {
            (header.cluster_id, header.topic_id) != (self.cluster_id, key.topic_id)
                || header.partition != key.partition
                || (header.epoch, header.base_offset) != (place.epoch, place.at.1)
        });
        is_foreign && !mutant("S66")
    }

    /// All of a segment is missing, for its file is gone or is another one.
    pub(super) fn give_up_segment(&mut self, repair: &mut Repair) -> Result<(), DiskError> {
        let log = repair.log;
        let state = &mut self.logs[log];
        let segment = state.segments.remove_at(repair.place.segment_base);
        // Retention may have taken it.
        let segment = segment.ok_or(DiskError::NotFound)?;
        let (from, to) = (segment.base_offset, segment.next_offset);
        if from < to && state.holes.declare(from, to) {
            state.holes.forget_below(state.ends.start());
            let (from, to) = (from.0, to.0);
            let hole = Hole { from, to };
            self.outbox.event(StoreEvent::Damaged { log, hole });
        }
        self.detach_segment(segment.file.file);
        repair.place = repair.place.of_its_own(repair.place.epoch);
        Ok(())
    }

    /// Makes a segment that begins with the batches, with room for what else is missing.
    pub(super) fn create_missing(&mut self, repair: &mut Repair) -> Result<Step, DiskError> {
        let state = &mut self.logs[repair.log];
        if let Some(empty) = state.segments.remove_at(repair.place.at.1) {
            // Nothing was left of it, and its file has no room.
            self.detach_segment(empty.file.file);
        }
        let state = &self.logs[repair.log];
        let (from, end) = (repair.place.at.1, repair.end().1);
        let last = Offset(end.0 - 1);
        let hole = state.holes.at(last).map_or(end.0, |hole| hole.to);
        let offsets = (end.0 - from.0).max(1) as u128;
        let bytes = repair.bytes.len() as u128 * (hole - from.0).max(1) as u128 / offsets;
        let wanted = u64::try_from(bytes + bytes / 4).unwrap_or(u64::MAX);
        let most = state.config.segment_bytes.min(SEGMENT_BYTES_LIMIT);
        let size_bytes = block_ceil(wanted.min(most)).max(block_ceil(repair.end().0));
        let directory = state.directory();
        // That of a file that is gone.
        let path = LogFile::Index(from, repair.place.epoch).path(&directory);
        self.request_in_background(repair.log, DiskOperation::Remove { path });
        let path = LogFile::Segment(from, repair.place.epoch).path(&directory);
        let is_given_up = self.removals.take(&path);
        let file = self.files.attach(path.clone(), &mut self.outbox);
        let header = self.header_for(repair.log, from, repair.place.epoch);
        repair.fill_blocks(&header);
        repair.blocks.zero_block_rest();
        if is_given_up {
            repair.phase = Phase::MovingAside {
                file,
                size_bytes,
                taken: 0,
            };
            self.request(
                TokenKind::Repair,
                repair.log,
                DiskOperation::Remove { path },
            );
            return Ok(Step::GoesOn);
        }
        self.create_file(repair, file, size_bytes)
    }

    /// A file that is no part of the log has the name. It gets another one.
    pub(super) fn move_aside_for(
        &mut self,
        repair: &mut Repair,
        file: FileId,
        size_bytes: u64,
        taken: u32,
    ) -> Result<Step, DiskError> {
        let name = self.file_name(file).map(|name| name.path.clone());
        let from = name.ok_or(DiskError::NotFound)?;
        let to = superseded_path(&from, taken);
        repair.phase = Phase::MovingAside {
            file,
            size_bytes,
            taken,
        };
        let rename = DiskOperation::Rename { from, to };
        self.request(TokenKind::Repair, repair.log, rename);
        Ok(Step::GoesOn)
    }

    pub(super) fn create_file(
        &mut self,
        repair: &mut Repair,
        file: FileId,
        size_bytes: u64,
    ) -> Result<Step, DiskError> {
        repair.phase = Phase::Creating { file, size_bytes };
        let create = DiskOperation::Create {
            is_essential: false,
            file,
            size_bytes,
            first_block: Rc::clone(&repair.blocks),
            first_len: repair.blocks.filled(),
        };
        self.request(TokenKind::Repair, repair.log, create);
        Ok(Step::GoesOn)
    }

    /// A segment that was made for missing batches belongs to the log.
    pub(super) fn insert_segment(&mut self, repair: &Repair, file: FileId, size_bytes: u64) {
        let state = &mut self.logs[repair.log];
        let (base_offset, epoch) = (repair.place.at.1, repair.place.epoch);
        if let Some(before) = state.segments.holding(base_offset) {
            let base = before.base_offset;
            let before = state.segments.at_base(base).expect("found just now");
            before.hole_positions.retain(|at| at.1 != base_offset);
        }
        let mut file = SegmentFile::absent(file, size_bytes);
        (file.state, file.naming) = (FileState::Ready, Naming::Final);
        let place = (base_offset, epoch);
        state.segments.insert(Segment::empty(
            place,
            file,
            SparseIndex::default(),
            Stage::Finalized,
        ));
    }

    /// What is left to do when all of a segment is there again: its header block is written, as nobody
    /// writes it to a file with holes, and what lies behind its end goes. One that takes appends has time.
    pub(super) fn finalize_repaired(&mut self, repair: &mut Repair) -> Step {
        let (log, base) = (repair.log, repair.place.segment_base);
        let before = self.logs[log].segments.holding(base.plus(-1));
        if let Some(before) = before.map(|it| it.base_offset)
            && repair.place.file.is_none()
            && let Some(cut) = self.cut_behind(log, before)
        {
            // What that file had there is in the new one. A start finds the rest by itself.
            self.request_in_background(log, cut);
        }
        let Some(cut) = self.cut_behind(log, base) else {
            // What a start has saved of it lacks the batches. Without an index the next one reads it.
            if let Some(segment) = self.logs[log].segments.at_base(base) {
                let epoch = segment.epoch;
                let path = LogFile::Index(base, epoch).path(&self.logs[log].directory());
                self.request_in_background(log, DiskOperation::Remove { path });
            }
            return Step::Done;
        };
        self.request(TokenKind::Repair, log, cut);
        repair.phase = Phase::Cutting;
        Step::GoesOn
    }

    /// If all of a segment is there and it takes no more, writes its header block, and says how its file is
    /// to be cut behind the last batch.
    fn cut_behind(&mut self, log: LogId, base: Offset) -> Option<DiskOperation> {
        let state = &mut self.logs[log];
        let holes = &state.holes;
        let segment = state.segments.at_base(base)?;
        let is_whole = segment.hole_positions.is_empty() && holes.at(segment.next_offset).is_none();
        if !is_whole || !segment.is_sealed() {
            return None;
        }
        let (file, epoch, size_bytes) = (segment.file.file, segment.epoch, segment.end_position);
        segment.file.size_bytes = block_ceil(size_bytes);
        let header = AlignedBuffer::with_capacity(BLOCK_BYTES);
        header.append(&self.header_for(log, base, epoch));
        let header = DiskOperation::Write {
            file,
            offset: 0,
            buffer: Rc::new(header),
            start: 0,
            len: BLOCK_BYTES,
            durable: true,
            class: WriteClass::Bulk,
        };
        self.request_in_background(log, header);
        Some(DiskOperation::Truncate { file, size_bytes })
    }

    /// The next start may take the segment without reading it.
    pub(crate) fn save_repaired_index(&mut self, log: LogId, base: Offset) {
        let state = &mut self.logs[log];
        let directory = state.directory();
        if let Some(segment) = state.segments.at_base(base) {
            segment.index.seal(&[]);
            let path = LogFile::Index(base, segment.epoch).path(&directory);
            let bytes = sidecar::encode_index(segment);
            self.request_in_background(log, DiskOperation::WriteWhole { path, bytes });
        }
    }
}
