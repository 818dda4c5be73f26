//! Reads that end at the last stable offset, whose position in its file is looked up like any other.

use highwater_base::Offset;

use super::{Cursor, Missing, ReadError, ReadOutcome, ReadPiece, position_in};
use crate::log::{LogEnd, LogId};
use crate::segment::HEADER_BLOCK_BYTES;
use crate::store::Store;

impl Store {
    /// [`Store::read`] up to [`Store::stable_end`].
    ///
    /// # Errors
    /// [`ReadError`]; no piece was added then.
    pub fn read_stable(
        &mut self,
        log: LogId,
        offset: Offset,
        max_bytes: usize,
        at_least_one: bool,
        pieces: &mut Vec<ReadPiece>,
    ) -> Result<ReadOutcome, ReadError> {
        let (state, stable) = (&self.logs[log], self.stable_end(log));
        let mut cursor = Cursor::new(offset, max_bytes, at_least_one);
        let mut holes = state.holes.as_slice().iter();
        let ends_earlier =
            offset < state.ends.start() || holes.any(|it| it.from <= stable.0 && offset.0 < it.to);
        if offset >= stable {
            cursor = Cursor::new(offset, 0, false);
        } else if stable < state.ends.committed().offset && !ends_earlier {
            let end = self.boundary_upto(log, offset, stable);
            cursor.end = Some(end.map_err(|missing| self.look_for(log, stable, &missing))?);
        }
        self.read_committed(log, cursor, true, pieces)
    }

    /// The start of the batch at `stable`, or of an earlier one after `from` that needs no lookup.
    fn boundary_upto(&self, log: LogId, from: Offset, stable: Offset) -> Result<LogEnd, Missing> {
        let state = &self.logs[log];
        let segment = state.segment_with(stable);
        let entry = segment.index.floor_offset(segment.base_offset, stable);
        let indexed = entry.map_or((HEADER_BLOCK_BYTES, segment.base_offset), |at| {
            segment.boundary(at)
        });
        let in_memory = state
            .tail
            .find(stable)
            .or_else(|| self.buffers.chunks.find(segment.file.file, stable));
        let (position, offset) = match (in_memory, state.known_position(segment, stable)) {
            (Some(buffer), _) => (position_in(buffer, segment, stable), stable),
            (None, Some(Ok(position))) => (position, stable),
            _ if indexed.1 > from => indexed,
            (None, Some(Err(error))) => return Err(Missing::Failed(error)),
            (None, None) if state.is_unchecked(segment, stable) => return Err(Missing::Unchecked),
            (None, None) => return Err(Missing::NotLooked),
        };
        Ok(LogEnd {
            offset,
            segment_base: segment.base_offset,
            position,
        })
    }
}
