//! One fetch whose batches are read one at a time, each with the state of its transaction.

use highwater_wire::{ApiKey, EncodeError};

use super::FetchBatches;
use crate::Isolation;
use crate::calls::{AnswerError, Call};
use crate::consumer::Record;
use crate::consumer::aborted::Aborted;
use crate::consumer::batches::Unpacked;

/// [`FetchBatches`] at an isolation level.
#[derive(Clone, Debug)]
pub struct FetchIsolated<'a>(pub FetchBatches<'a>, pub Isolation);

impl Call for FetchIsolated<'_> {
    const API: ApiKey = ApiKey::Fetch;
    const VERSION_MAX: i16 = FetchBatches::VERSION_MAX;

    type Answer = BatchReader;

    fn held_ms(&self) -> i32 {
        self.0.held_ms()
    }

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.0.request(self.1, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<BatchReader, AnswerError> {
        let data = self.0.response(version, body)?;
        Ok(BatchReader {
            from: self.0.offset,
            aborted: Aborted::of(&data),
            last_stable_offset: data.last_stable_offset,
            ..data.records.unwrap_or_default().to_vec().into()
        })
    }
}

/// Consecutive batches. A truncated one at the end is ignored.
#[derive(Debug, Default)]
pub struct BatchReader {
    bytes: Vec<u8>,
    position: usize,
    from: i64,
    aborted: Aborted,
    /// Where the oldest open transaction of the partition begins, or else the high-water mark.
    pub last_stable_offset: i64,
}

impl From<Vec<u8>> for BatchReader {
    fn from(bytes: Vec<u8>) -> BatchReader {
        BatchReader {
            bytes,
            ..BatchReader::default()
        }
    }
}

impl BatchReader {
    /// Verifies and decompresses the next batch.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub fn read(&mut self) -> Result<Option<ReadBatch>, String> {
        let mut rest = &self.bytes[self.position..];
        let Some(unpacked) = Unpacked::split_off(&mut rest, self.from)? else {
            return Ok(None);
        };
        let header = unpacked.header;
        self.position += header.total_bytes();
        Ok(Some(ReadBatch {
            unpacked,
            next_offset: header.next_offset().0,
            transactional_producer: header.is_transactional().then_some(header.producer_id),
            is_aborted: self.aborted.hides(&header),
        }))
    }
}

/// One batch of a [`BatchReader`].
#[derive(Debug)]
pub struct ReadBatch {
    unpacked: Unpacked,
    pub next_offset: i64,
    /// The producer id, if the batch is part of a transaction.
    pub transactional_producer: Option<i64>,
    /// Only a fetch with `read_committed` learns this.
    pub is_aborted: bool,
}

impl ReadBatch {
    /// The records from the fetched offset on. A transaction marker has none.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        self.unpacked.records()
    }
}
