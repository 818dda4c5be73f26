//! The scrubber's look at the small files beside a sealed segment, which otherwise only a start after a
//! crash would read.
//!
//! A damaged index is written anew from memory. A damaged snapshot of producers is removed: nothing says
//! any more what it held, and a start takes the one before it either way. Only frames are checked.

use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation, FileId};
use highwater_base::{AlignedBuffer, Epoch, Offset};

use crate::PartitionKey;
use crate::log::LogId;
use crate::log_file::LogFile;
use crate::segment::Stage;
use crate::shutdown::Shutdown;
use crate::sidecar::FrameCheck;
use crate::store::{Store, StoreEvent};
use crate::stretch::Stretch;
use crate::tokens::{TokenKind, token};

/// Most files end within the first read. The others take as many further ones as they need.
const FIRST_READ_BYTES: usize = 16 << 10;
const NEXT_READ_BYTES: usize = 128 << 10;
/// A larger file is left to `highwater log verify`.
const FILE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, Debug)]
struct Sidecar {
    log: LogId,
    key: PartitionKey,
    segment: (Offset, Epoch),
    file: LogFile,
}

/// The one read that is under way.
#[derive(Debug)]
pub(crate) struct SidecarRead {
    sidecar: Sidecar,
    file: FileId,
    buffer: Rc<AlignedBuffer>,
    check: FrameCheck,
}

impl Store {
    /// Begins with the files of a segment, if this stretch was its last one.
    pub(crate) fn scrub_sidecars(&mut self, stretch: &Stretch) {
        let Some(state) = self
            .logs
            .live(stretch.log)
            .filter(|it| it.generation_of.is_none())
        else {
            return;
        };
        let sidecar = Sidecar {
            log: stretch.log,
            key: state.key,
            segment: (stretch.segment_base, stretch.epoch),
            file: LogFile::Index(stretch.segment_base, stretch.epoch),
        };
        let segment = state.segments.at_base(stretch.segment_base);
        if segment.is_some_and(|segment| segment.next_offset == stretch.to.1) {
            self.read_sidecar(sidecar);
        }
    }

    /// Where it is, as long as nobody else writes or removes it.
    fn finalized_path(&mut self, sidecar: Sidecar) -> Option<String> {
        let (base, epoch) = sidecar.segment;
        let state = self.logs.live(sidecar.log)?;
        let is_last = state.segments.last()?.base_offset == base;
        let segment = state.segments.at_base(base)?;
        let is_finalized = segment.stage == Stage::Finalized && segment.epoch == epoch && !is_last;
        let is_whole = state.key == sidecar.key && state.holes.is_empty();
        (is_finalized && is_whole && self.shutdown == Shutdown::Serving)
            .then(|| sidecar.file.path(&state.directory()))
    }

    fn read_sidecar(&mut self, sidecar: Sidecar) {
        let Some(path) = self.finalized_path(sidecar) else {
            return;
        };
        let file = self.files.attach(path, &mut self.outbox);
        self.read_sidecar_piece(sidecar, file, FrameCheck::default());
    }

    fn read_sidecar_piece(&mut self, sidecar: Sidecar, file: FileId, check: FrameCheck) {
        let len = match check.len {
            0 => FIRST_READ_BYTES,
            _ => NEXT_READ_BYTES,
        };
        let buffer = Rc::new(AlignedBuffer::with_capacity(len));
        let read = DiskOperation::Read {
            file,
            offset: check.len as u64,
            len,
            buffer: Rc::clone(&buffer),
            aside: true,
        };
        self.outbox.request(token(TokenKind::Sidecar, 0), read);
        self.scrub.sidecar = Some(SidecarRead {
            sidecar,
            file,
            buffer,
            check,
        });
    }

    pub(crate) fn sidecar_read(&mut self, result: Result<usize, DiskError>) {
        let read = self.scrub.sidecar.take().expect("it waits for its read");
        let SidecarRead {
            sidecar,
            file,
            buffer,
            mut check,
        } = read;
        if let Ok(len) = result {
            check.update(buffer.slice(0, len));
        }

        let has_more = result == Ok(buffer.capacity());
        if has_more && check.len < FILE_BYTES_MAX && self.finalized_path(sidecar).is_some() {
            return self.read_sidecar_piece(sidecar, file, check);
        }

        self.files.detach(file, &mut self.outbox);
        // Not every segment has both files.
        if result.is_ok() && !has_more && !check.is_whole() {
            self.replace_sidecar(sidecar);
        }
        if let LogFile::Index(base, epoch) = sidecar.file {
            let file = LogFile::Producers(base, epoch);
            self.read_sidecar(Sidecar { file, ..sidecar });
        }
    }

    fn replace_sidecar(&mut self, sidecar: Sidecar) {
        let Some(path) = self.finalized_path(sidecar) else {
            return;
        };
        let event = StoreEvent::DamagedSidecar { path: path.clone() };
        self.outbox.event(event);
        match sidecar.file {
            LogFile::Index(..) => self.save_repaired_index(sidecar.log, sidecar.segment.0),
            _ => {
                if let Some(producers) = &mut self.logs[sidecar.log].producers {
                    producers.saved.forget_anchors();
                }
                self.request_in_background(sidecar.log, DiskOperation::Remove { path });
            }
        }
    }
}
