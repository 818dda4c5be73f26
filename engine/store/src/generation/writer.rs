//! Turns the batches of a pass into the files and the manifest of a draft.

use std::rc::Rc;

use highwater_base::crc::crc32c;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, BatchHeader, Epoch, GenerationId, Offset, Timestamp};

use super::draft::Step;
use super::manifest::{ManifestFile, PIECE_BYTES_MAX};
use super::{DraftError, Manifest};
use crate::index::SparseIndex;
use crate::segment::{
    HEADER_BLOCK_BYTES, NO_PREVIOUS_EPOCH, SEGMENT_BYTES_LIMIT, SegmentHeader, block_ceil,
};
use crate::{LogId, Store};

/// With so many files, `segment.ms` begins no further one.
const FILES_BY_TIME_MAX: usize = 1024;

#[derive(Debug)]
struct OpenFile {
    file: ManifestFile,
    index: SparseIndex,
    size_bytes: u64,
    first_timestamp: Timestamp,
    /// The piece that is being filled.
    piece: Rc<AlignedBuffer>,
}

/// See the module. Call it only while [`Store::draft_state`] is open or busy.
#[derive(Debug)]
pub struct GenerationWriter {
    log: LogId,
    manifest: Manifest,
    open: Option<OpenFile>,
    /// About how many bytes are still to come, at most.
    bytes_left: u64,
}

impl GenerationWriter {
    /// Begins a draft for batches of `epoch` that have about `bytes` at most.
    ///
    /// # Errors
    /// As [`Store::begin_draft`].
    pub fn begin(
        store: &mut Store,
        log: LogId,
        (id, epoch): (GenerationId, Epoch),
        bytes: u64,
    ) -> Result<GenerationWriter, DraftError> {
        store.begin_draft(log, id, bytes)?;
        let manifest = Manifest {
            base: id.base.0,
            counter: id.counter,
            nonce: id.nonce,
            start: 0,
            epoch: epoch.0,
            piece_bytes: block_ceil(store.check_bytes()).min(PIECE_BYTES_MAX.into()) as u32,
            has_tombstones: false,
            files: Vec::new(),
        };
        Ok(GenerationWriter {
            log,
            manifest,
            open: None,
            bytes_left: bytes,
        })
    }

    /// Appends the batch that continues the generation.
    pub fn append(&mut self, store: &mut Store, header: &BatchHeader, batch: &[u8]) {
        assert_eq!(
            header.partition_leader_epoch as u32, self.manifest.epoch,
            "a generation has one epoch"
        );
        let config = &store.logs[self.log].config;
        let interval_bytes = config.index_interval_bytes;
        // Retention removes whole files, so their records should be of a similar age.
        let rolls = config.retention_ms >= 0 && self.manifest.files.len() < FILES_BY_TIME_MAX;
        let span_ms = if rolls { config.segment_ms } else { i64::MAX };
        let fits = self.open.as_ref().is_some_and(|open| {
            assert_eq!(
                open.file.next_offset, header.base_offset,
                "a generation has no gaps"
            );
            open.file.end_position + batch.len() as u64 <= open.size_bytes
                && header.next_offset().0 - open.file.base_offset <= i64::from(i32::MAX)
                && header.max_timestamp.saturating_sub(open.first_timestamp) <= span_ms
        });
        if !fits {
            self.close_file(store);
            self.open_file(store, header);
        }
        let open = self.open.as_mut().expect("it was opened");
        open.file.note(header, &mut open.index, interval_bytes);
        self.bytes_left = self.bytes_left.saturating_sub(batch.len() as u64);
        self.write(store, batch);
    }

    /// Ends the draft. Its last batch must end at the base, which must lie after the log start.
    pub fn finish(mut self, store: &mut Store, has_tombstones: bool) {
        self.close_file(store);
        self.manifest.has_tombstones = has_tombstones;
        self.manifest.start = store.log_start(self.log).0;
        assert!(
            self.manifest.is_valid(),
            "the batches cover the log up to the base"
        );
        store.finish_draft(self.log, Rc::new(self.manifest));
    }

    fn open_file(&mut self, store: &mut Store, first: &BatchHeader) {
        let (base_offset, epoch) = (Offset(first.base_offset), Epoch(self.manifest.epoch));
        let state = &store.logs[self.log];
        let wanted = HEADER_BLOCK_BYTES + self.bytes_left.max(store.config.first_segment_bytes);
        let largest = state.config.segment_bytes.min(SEGMENT_BYTES_LIMIT);
        let size_bytes = block_ceil(
            wanted
                .min(largest)
                .max(HEADER_BLOCK_BYTES + first.total_bytes() as u64),
        );
        let header = SegmentHeader {
            cluster_id: store.cluster_id,
            topic_id: state.key.topic_id,
            partition: state.key.partition,
            epoch,
            base_offset,
            prev_epoch: NO_PREVIOUS_EPOCH,
            prev_end: base_offset,
        };
        let draft = store.draft(self.log);
        draft
            .steps
            .push_back(Step::Create(base_offset, epoch, size_bytes));
        let piece = draft.take_buffer(self.manifest.piece_bytes as usize);
        piece.append_with(BLOCK_BYTES, |block| header.encode(block));
        let (file, index) = ManifestFile::empty(base_offset);
        self.open = Some(OpenFile {
            file,
            index,
            size_bytes,
            first_timestamp: first.max_timestamp,
            piece,
        });
    }

    fn write(&mut self, store: &mut Store, mut bytes: &[u8]) {
        let piece_bytes = self.manifest.piece_bytes as usize;
        let open = self.open.as_mut().expect("a file is open");
        while !bytes.is_empty() {
            if open.piece.filled() == piece_bytes {
                let next = store.draft(self.log).take_buffer(piece_bytes);
                let step = open.take_piece(self.manifest.piece_bytes, next);
                store.draft(self.log).steps.push_back(step);
            }
            let (taken, rest) = bytes.split_at(bytes.len().min(piece_bytes - open.piece.filled()));
            open.piece.append(taken);
            bytes = rest;
        }
    }

    fn close_file(&mut self, store: &mut Store) {
        let Some(mut open) = self.open.take() else {
            return;
        };
        let padding = open.file.size_bytes() - open.file.end_position;
        open.piece
            .append_with(padding as usize, |bytes| bytes.fill(0));
        let last = open.take_piece(self.manifest.piece_bytes, Rc::clone(&open.piece));
        store
            .draft(self.log)
            .steps
            .extend([last, Step::Sync(open.file.size_bytes())]);
        open.file.seal(open.index);
        self.manifest.files.push(open.file);
    }
}

impl OpenFile {
    /// The write of the current piece.
    fn take_piece(&mut self, piece_bytes: u32, next: Rc<AlignedBuffer>) -> Step {
        let piece = std::mem::replace(&mut self.piece, next);
        let position = self.file.checksums.len() as u32 * piece_bytes;
        self.file
            .checksums
            .push(crc32c(piece.slice(0, piece.filled())));
        Step::Write(position, piece)
    }
}
