//! Reads the records of a batch one at a time, for whoever rewrites them.
//!
//! A compressed batch is never in memory as a whole: only one decompressed piece and the record that
//! reaches into it. Offsets must ascend within the batch, and may have gaps.

use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Offset, Timestamp};

use crate::batch_walk::UNPACKED_BYTES_MAX;
use crate::compression::{Codec, CompressionError};
use crate::records::varlong_bytes;
use crate::unpack::Unpacker;
use crate::writer::put_varlong;
use crate::{DecodeError, Reader};

/// A buffer that a large record has grown beyond this is freed after its batch.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Records that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error(transparent)]
    Record(#[from] DecodeError),
    #[error(transparent)]
    Packed(#[from] CompressionError),
}

/// A record whose value and headers stay encoded.
#[derive(Clone, Copy, Debug)]
pub struct RawRecord<'a> {
    pub offset: Offset,
    /// As the producer set it, whatever the batch's timestamp type is.
    pub timestamp: Timestamp,
    pub key: Option<&'a [u8]>,
    /// Its value is null.
    pub is_tombstone: bool,
    /// The attributes and the timestamp delta.
    head: &'a [u8],
    /// The key, the value and the headers.
    pub tail: &'a [u8],
}

impl RawRecord<'_> {
    /// Writes the fields before [`RawRecord::tail`], for a batch with the same base timestamp.
    pub fn put_head(&self, base_offset: Offset, out: &mut Vec<u8>) {
        let delta = self.offset.0 - base_offset.0;
        put_varlong(
            out,
            (self.head.len() + varlong_bytes(delta) + self.tail.len()) as i64,
        );
        out.extend_from_slice(self.head);
        put_varlong(out, delta);
    }
}

/// One step through a batch.
#[derive(Debug)]
pub enum Streamed<'a> {
    Record(RawRecord<'a>),
    /// So many more bytes were decompressed.
    Unpacked(usize),
    End,
}

/// See the module.
#[derive(Debug, Default)]
pub struct RecordStream {
    unpacker: Unpacker,
    /// Decompressed bytes.
    pending: Vec<u8>,
    /// Where the next record begins: in `pending`, or in an uncompressed batch.
    at: usize,
    records_left: i32,
    /// The lowest offset delta that the next record may have.
    delta_min: i64,
}

impl RecordStream {
    /// Goes to the first record of a batch.
    pub fn begin(&mut self, header: &BatchHeader, codec: Codec) {
        self.unpacker.begin(codec, UNPACKED_BYTES_MAX);
        self.pending.clear();
        self.pending.shrink_to(KEPT_BYTES_MAX);
        (self.at, self.records_left, self.delta_min) = (0, header.record_count, 0);
    }

    /// The next step. `header` and `batch` are the same in each call since [`RecordStream::begin`].
    ///
    /// # Errors
    /// The batch has fewer records than its header counts, or one that cannot be read.
    #[inline]
    pub fn step<'a>(
        &'a mut self,
        header: &BatchHeader,
        batch: &'a [u8],
    ) -> Result<Streamed<'a>, StreamError> {
        let body = batch.get(HEADER_BYTES..).unwrap_or_default();
        if self.records_left <= 0 {
            return Ok(Streamed::End);
        }
        if header.codec() != 0 && take_record(&mut Reader::new(&self.pending[self.at..])).is_err() {
            let piece = self.unpacker.next(body)?;
            if !piece.is_empty() {
                self.pending.drain(..std::mem::take(&mut self.at));
                self.pending.extend_from_slice(piece);
                return Ok(Streamed::Unpacked(piece.len()));
            }
        }
        let bytes = if header.codec() == 0 {
            body
        } else {
            &self.pending
        };
        let mut reader = Reader::new(&bytes[self.at..]);
        let record = parse(header, take_record(&mut reader)?, self.delta_min)?;
        self.at = bytes.len() - reader.left();
        self.records_left -= 1;
        self.delta_min = record.offset.0 - header.base_offset + 1;
        Ok(Streamed::Record(record))
    }
}

/// A length and so many bytes; `None` for -1.
#[inline]
fn take_nullable<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<Option<&'a [u8]>, DecodeError> {
    match reader.varlong(field)? {
        -1 => Ok(None),
        length => reader
            .take(usize::try_from(length).unwrap_or(usize::MAX), field)
            .map(Some),
    }
}

#[inline]
fn take_record<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    take_nullable(reader, "record.length").map(Option::unwrap_or_default)
}

#[inline]
fn parse<'a>(
    header: &BatchHeader,
    bytes: &'a [u8],
    delta_min: i64,
) -> Result<RawRecord<'a>, DecodeError> {
    let mut reader = Reader::new(bytes);
    reader.take(1, "record.attributes")?;
    let timestamp_delta = reader.varlong("record.timestamp_delta")?;
    let head = &bytes[..bytes.len() - reader.left()];
    let delta = reader.varlong("record.offset_delta")?;
    if !(delta_min..=i64::from(header.last_offset_delta)).contains(&delta) {
        return Err(DecodeError::Invalid {
            field: "record.offset_delta",
            found: delta,
            allowed: "above the previous record's, up to the batch's last offset delta",
        });
    }
    let tail = reader.rest();
    Ok(RawRecord {
        offset: Offset(header.base_offset + delta),
        timestamp: header.base_timestamp.saturating_add(timestamp_delta),
        key: take_nullable(&mut reader, "record.key")?,
        is_tombstone: take_nullable(&mut reader, "record.value")?.is_none(),
        head,
        tail,
    })
}
