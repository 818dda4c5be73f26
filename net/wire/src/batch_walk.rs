//! Walks the records of a whole batch, packed or not, in as many steps as the host likes: each
//! unpacks a bounded number of bytes, so that no batch holds a core for long.

use highwater_base::BatchHeader;
use highwater_base::record_batch::HEADER_BYTES;

use crate::compression::{Codec, CompressionError};
use crate::record_walk::{RecordFlaw, RecordWalk, Walked};
use crate::unpack::Unpacker;

/// What a batch may unpack to, whatever its size.
pub const UNPACKED_BYTES_MAX: usize = 1 << 30;

/// Records that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BatchFlaw {
    #[error(transparent)]
    Record(#[from] RecordFlaw),
    #[error(transparent)]
    Packed(#[from] CompressionError),
}

/// A walk over one batch.
#[derive(Clone, Debug)]
pub struct BatchWalk {
    codec: Codec,
    records: RecordWalk,
}

impl BatchWalk {
    /// At the first record; the unpacker is this walk's until its end.
    #[must_use]
    #[inline]
    pub fn new(header: &BatchHeader, codec: Codec, unpacker: &mut Unpacker) -> BatchWalk {
        unpacker.begin(codec, UNPACKED_BYTES_MAX);
        BatchWalk {
            codec,
            records: RecordWalk::new(header),
        }
    }

    /// Walks on, and stops when so many more bytes were unpacked, weighted by [`Unpacker::cost`].
    /// `batch` is the whole batch, the same in each call; `visit` is given each record.
    /// Whether that was the last one.
    ///
    /// # Errors
    /// What a consumer could not read.
    #[inline]
    pub fn walk_on(
        &mut self,
        batch: &[u8],
        unpacker: &mut Unpacker,
        bytes_max: usize,
        mut visit: impl FnMut(Walked),
    ) -> Result<bool, BatchFlaw> {
        let body = batch.get(HEADER_BYTES..).unwrap_or_default();
        if self.codec != Codec::None {
            return self.unpack_on(body, unpacker, bytes_max, visit);
        }
        self.records.feed(body, &mut visit)?;
        self.records.finish()?;
        Ok(true)
    }

    fn unpack_on(
        &mut self,
        body: &[u8],
        unpacker: &mut Unpacker,
        bytes_max: usize,
        mut visit: impl FnMut(Walked),
    ) -> Result<bool, BatchFlaw> {
        let bytes_max = bytes_max.div_ceil(unpacker.cost());
        let until = unpacker.unpacked_bytes().saturating_add(bytes_max as u64);
        while unpacker.unpacked_bytes() < until {
            let piece = unpacker.next(body)?;
            if piece.is_empty() {
                self.records.finish()?;
                return Ok(true);
            }
            self.records.feed(piece, &mut visit)?;
        }
        Ok(false)
    }
}
