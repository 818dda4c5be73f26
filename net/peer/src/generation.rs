//! The entries with which replicas of a compacted partition announce and copy generations.

use highwater_base::{Epoch, GenerationId, Offset};
use highwater_consensus::Partition;

use crate::fields::{Fields, put, put_partition};
use crate::{Entries, Entry, Frame, FrameError};

pub(crate) const STATUS: u8 = 31;
const PRODUCERS_AT_BASE: u8 = 32;
const PIECE_REQUEST: u8 = 33;
pub(crate) const PIECE: u8 = 34;

/// What a replica says of its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GenerationStatus {
    pub id: GenerationId,
    /// In which the replica leads or follows.
    pub epoch: Epoch,
    pub log_start: Offset,
    /// The greatest base that it has had for `delete.retention.ms`.
    pub aged_base: Offset,
    /// The next pass replaces it at once, so it is not worth a copy.
    pub is_interim: bool,
}

/// A part of a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceName {
    pub id: GenerationId,
    /// The base offset of a file, a position and a length; `None` for the manifest.
    pub range: Option<(Offset, u32, u32)>,
}

/// Why a piece is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Busy = 1,
    Absent = 2,
    Corrupt = 3,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GenerationEntry<'a> {
    Status(GenerationStatus),
    /// The response to a request for producer state after the log start: records below are not deleted.
    ProducersAtBase(GenerationStatus, &'a [u8]),
    PieceRequest(PieceName),
    /// Nobody has verified the bytes yet.
    Piece(PieceName, Result<&'a [u8], Refusal>),
}

impl Frame {
    fn generation_entry(
        &mut self,
        kind: u8,
        partition: Partition,
        id: GenerationId,
    ) -> &mut Vec<u8> {
        let out = &mut self.entries;
        out.push(kind);
        put_partition(out, partition);
        put(out, id.base.0.to_le_bytes());
        put(out, id.counter.to_le_bytes());
        put(out, id.nonce.to_le_bytes());
        out
    }

    /// This replica's generation, with the producer state before its base if that was requested.
    pub fn generation(
        &mut self,
        partition: Partition,
        status: GenerationStatus,
        producers: Option<&[u8]>,
    ) {
        let out = self.generation_entry(
            producers.map_or(STATUS, |_| PRODUCERS_AT_BASE),
            partition,
            status.id,
        );
        put(out, status.epoch.0.to_le_bytes());
        put(out, status.log_start.0.to_le_bytes());
        put(out, status.aged_base.0.to_le_bytes());
        out.push(u8::from(status.is_interim));
        if let Some(state) = producers {
            put(out, (state.len() as u32).to_le_bytes());
            out.extend_from_slice(state);
        }
    }

    fn piece_entry(&mut self, kind: u8, partition: Partition, name: PieceName) -> &mut Vec<u8> {
        let out = self.generation_entry(kind, partition, name.id);
        let (file, position, len) = name.range.unwrap_or((Offset(-1), 0, 0));
        put(out, file.0.to_le_bytes());
        put(out, position.to_le_bytes());
        put(out, len.to_le_bytes());
        out
    }

    /// Asks for a piece.
    pub fn request_piece(&mut self, partition: Partition, name: PieceName) {
        self.piece_entry(PIECE_REQUEST, partition, name);
    }

    /// The response: so many bytes, which the sender puts behind the frame.
    pub fn piece(&mut self, partition: Partition, name: PieceName, bytes: Result<usize, Refusal>) {
        self.batch_bytes += bytes.unwrap_or(0);
        let out = self.piece_entry(PIECE, partition, name);
        out.push(bytes.map_or_else(|refusal| refusal as u8, |_| 0));
        put(out, (bytes.unwrap_or(0) as u32).to_le_bytes());
    }
}

impl<'a> Entries<'a> {
    pub(crate) fn of_generation(
        &mut self,
        kind: u8,
        fields: &mut Fields<'a>,
    ) -> Result<Entry<'a>, FrameError> {
        let partition = fields.partition()?;
        let id = GenerationId {
            base: fields.offset()?,
            counter: fields.u32()?,
            nonce: fields.u32()?,
        };
        let entry = if let STATUS | PRODUCERS_AT_BASE = kind {
            let status = GenerationStatus {
                id,
                epoch: fields.epoch()?,
                log_start: fields.offset()?,
                aged_base: fields.offset()?,
                is_interim: fields.take::<1>()?[0] & 1 != 0,
            };
            match kind {
                STATUS => GenerationEntry::Status(status),
                _ => GenerationEntry::ProducersAtBase(status, fields.bytes()?),
            }
        } else {
            let range = (fields.offset()?, fields.u32()?, fields.u32()?);
            let name = PieceName {
                id,
                range: (range.0 >= Offset::ZERO).then_some(range),
            };
            match kind {
                PIECE_REQUEST => GenerationEntry::PieceRequest(name),
                _ => GenerationEntry::Piece(name, self.take_piece(fields)?),
            }
        };
        Ok(Entry::Generation(partition, entry))
    }

    fn take_piece(
        &mut self,
        fields: &mut Fields<'a>,
    ) -> Result<Result<&'a [u8], Refusal>, FrameError> {
        let [outcome] = fields.take()?;
        let bytes = self.take_batches(fields.u32()? as usize)?;
        Ok(match outcome {
            0 => Ok(bytes),
            1 => Err(Refusal::Busy),
            3 => Err(Refusal::Corrupt),
            _ => Err(Refusal::Absent),
        })
    }
}
