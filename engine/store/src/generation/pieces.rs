//! Reads the pieces of a generation for a copy, past the page cache, and verifies them against the
//! manifest.

use std::rc::Rc;

use highwater_base::crc::crc32c;
use highwater_base::disk::{DiskError, DiskOperation};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, BufferSlice, GenerationId, Offset};

use super::manifest::PIECE_BYTES_MAX;
use super::{Manifest, Piece};
use crate::damage::is_damage;
use crate::shutdown::Shutdown;
use crate::slots::Slots;
use crate::tokens::{TokenKind, token};
use crate::{LogId, Store, StoreEvent};

const READS_MAX: usize = 16;

pub(super) type Reads = Slots<PieceRead, READS_MAX>;

#[derive(Debug)]
pub(super) struct PieceRead {
    ticket: u64,
    log: LogId,
    id: GenerationId,
    piece: Piece,
    buffer: Rc<AlignedBuffer>,
}

/// Why a piece or a manifest is not supplied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceError {
    /// Ask again soon.
    Busy,
    /// The log has another generation, or has deleted the file.
    Absent,
    Corrupt,
}

impl Store {
    /// The manifest of the log's generation, if it is this one.
    ///
    /// # Errors
    /// [`PieceError`].
    pub fn manifest(&self, log: LogId, id: GenerationId) -> Result<&Rc<Manifest>, PieceError> {
        let compacted = self.logs[log].compacted.as_ref().filter(|it| it.id == id);
        compacted
            .ok_or(PieceError::Absent)?
            .manifest
            .as_ref()
            .ok_or(PieceError::Corrupt)
    }

    /// Whether a repair has to verify this file of the generation.
    #[must_use]
    pub fn needs_repair(&self, log: LogId, file: Offset) -> bool {
        let compacted = self.logs[log].compacted.as_ref();
        compacted.is_some_and(|it| it.manifest.is_none() || it.corrupt_files.contains(&file))
    }

    /// Begins to read a piece. [`StoreEvent::PieceRead`] follows with the ticket.
    ///
    /// # Errors
    /// [`PieceError`].
    pub fn read_piece(
        &mut self,
        log: LogId,
        id: GenerationId,
        piece: Piece,
        ticket: u64,
    ) -> Result<(), PieceError> {
        self.manifest(log, id)?;
        let sealed = self.sealed_log(log).expect("it has a manifest");
        let is_aligned = ((piece.position | piece.len) as usize).is_multiple_of(BLOCK_BYTES);
        let is_valid = is_aligned && (1..=PIECE_BYTES_MAX).contains(&piece.len);
        let segment = self.logs[sealed]
            .segments
            .at_base(piece.file)
            .filter(|_| is_valid);
        let file = segment.ok_or(PieceError::Absent)?.file.file;
        let slot = self
            .generations
            .reads
            .free()
            .filter(|_| self.shutdown == Shutdown::Serving);
        let slot = slot.ok_or(PieceError::Busy)?;
        let (offset, len) = (u64::from(piece.position), piece.len as usize);
        let buffer = Rc::new(AlignedBuffer::with_capacity(len));
        let read = PieceRead {
            ticket,
            log,
            id,
            piece,
            buffer: Rc::clone(&buffer),
        };
        self.generations.reads.put(slot, read);
        let read = DiskOperation::Read {
            file,
            offset,
            len,
            buffer,
            aside: true,
        };
        self.outbox
            .request_in_background(token(TokenKind::Piece, slot), read);
        Ok(())
    }

    pub(crate) fn piece_read(&mut self, slot: u32, result: Result<usize, DiskError>) {
        self.outbox.background_done();
        let PieceRead {
            ticket,
            log,
            id,
            piece,
            buffer,
        } = self.generations.reads.take(slot);
        let bytes = BufferSlice::new(Rc::clone(&buffer), 0, buffer.filled());
        let manifest = self.key(log).and_then(|_| self.manifest(log, id).ok());
        let expected = manifest.map(|it| it.piece(piece.file, piece.position));
        let bytes = match (expected, result) {
            (None, _) => Err(PieceError::Absent),
            (_, Err(error)) if !is_damage(error) => Err(PieceError::Busy),
            (Some(Some((own, checksum))), _)
                if own == piece && checksum != crc32c(bytes.bytes()) =>
            {
                Err(self.suspect_piece(log, piece))
            }
            // A rebuilt manifest may cut other pieces. The receiver verifies them in any case.
            _ if bytes.len() == piece.len as usize => Ok(bytes),
            _ => Err(PieceError::Corrupt),
        };
        self.outbox.event(StoreEvent::PieceRead { ticket, bytes });
    }

    fn suspect_piece(&mut self, log: LogId, piece: Piece) -> PieceError {
        let sealed = self.sealed_log(log).expect("it has a manifest");
        if self.logs[sealed].segments.at_base(piece.file).is_none() {
            return PieceError::Absent;
        }
        if !self.needs_repair(log, piece.file) {
            self.note_corrupt_file(log, piece.file);
        }
        self.suspect_in(sealed, piece.file, piece.position.into());
        PieceError::Corrupt
    }
}
