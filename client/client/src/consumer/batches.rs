//! Record batches as a broker sends them: cutting them apart and unpacking one.

use std::rc::Rc;

use highwater_base::BatchHeader;
use highwater_base::record_batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_LOG_APPEND_TIME, BatchHeaderError, HEADER_BYTES,
};
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::records::{Record, RecordIterator};

use super::bodies::Piece;
use super::{Fetched, Position};
use crate::record::FetchedRecord;

/// Bytes and the offset behind the whole batches at the front of `bytes`; what follows is cut off.
pub(crate) fn whole_batches(bytes: &[u8]) -> Result<(usize, Option<i64>), String> {
    let (mut end, mut next_offset) = (0, None);
    while let Some(rest) = bytes.get(end..) {
        let header = match BatchHeader::parse(rest) {
            Ok(header) if header.total_bytes() <= rest.len() => header,
            Ok(_) | Err(BatchHeaderError::Truncated { .. }) => break,
            Err(error) => return Err(error.to_string()),
        };
        end += header.total_bytes();
        next_offset = Some(header.next_offset().0);
    }
    Ok((end, next_offset))
}

/// A verified batch, without its records before an offset.
#[derive(Clone, Debug)]
pub(crate) struct Unpacked {
    pub header: BatchHeader,
    batch: Piece,
    decompressed: Option<Vec<u8>>,
    from: i64,
    pub count: usize,
}

impl Unpacked {
    /// Copies the first batch out of `bytes`; `None` unless all of it is there.
    pub fn split_off(bytes: &mut &[u8], from: i64) -> Result<Option<Unpacked>, String> {
        let header = match BatchHeader::parse(bytes) {
            Err(BatchHeaderError::Truncated { .. }) => return Ok(None),
            header => header.map_err(|error| error.to_string())?,
        };
        let bytes_max = super::ConsumerSettings::default().unpacked_bytes_max;
        bytes
            .split_off(..header.total_bytes())
            .map(|batch| Unpacked::new(batch.to_vec().into(), from, bytes_max))
            .transpose()
    }

    /// Of the batch at the front of `batch`.
    pub fn new(mut batch: Piece, from: i64, bytes_max: usize) -> Result<Unpacked, String> {
        let header = BatchHeader::parse(batch.bytes()).map_err(|error| error.to_string())?;
        header
            .verify_crc(batch.bytes())
            .map_err(|error| error.to_string())?;
        batch.range.end = batch
            .range
            .end
            .min(batch.range.start + header.total_bytes());
        let mut unpacked = Unpacked {
            header,
            batch,
            decompressed: None,
            from,
            count: 0,
        };
        if header.attributes & ATTRIBUTE_CONTROL != 0 || header.last_offset().0 < from {
            return Ok(unpacked);
        }
        let codec = Codec::from_attributes(header.attributes)
            .ok_or_else(|| format!("codec {} is unknown", header.codec()))?;
        if codec != Codec::None {
            unpacked.decompressed = Some(
                decompress(codec, unpacked.body(), bytes_max).map_err(|error| error.to_string())?,
            );
        }
        unpacked.count = RecordIterator::new(&header, unpacked.body())
            .try_fold(0, |count, record| {
                record.map(|it| count + usize::from(it.offset >= from))
            })
            .map_err(|error| error.to_string())?;
        Ok(unpacked)
    }

    fn body(&self) -> &[u8] {
        self.decompressed
            .as_deref()
            .or(self.batch.bytes().get(HEADER_BYTES..))
            .unwrap_or_default()
    }

    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let appended = (self.header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0)
            .then_some(self.header.max_timestamp);
        RecordIterator::new(&self.header, self.body())
            .map_while(Result::ok)
            .filter(|it| it.offset >= self.from)
            .take(self.count)
            .map(move |mut record| {
                record.timestamp = appended.unwrap_or(record.timestamp);
                record
            })
    }
}

/// Records of one partition that are not copied. It keeps their whole response in memory.
#[derive(Clone, Debug)]
pub struct FetchedBatch {
    pub topic: Rc<str>,
    pub partition: i32,
    /// The position after its records.
    pub end: Position,
    pub(super) unpacked: Unpacked,
    pub(super) keeps_batch: bool,
}

impl FetchedBatch {
    /// The records in order; there is at least one.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        self.unpacked.records()
    }

    /// The number of its records, and an upper bound of their uncompressed bytes.
    #[cfg(feature = "tokio")]
    pub(crate) fn records_and_bytes(&self) -> (usize, usize) {
        (self.unpacked.count, self.unpacked.body().len())
    }
}

impl From<FetchedBatch> for Fetched {
    fn from(fetched: FetchedBatch) -> Fetched {
        let mut records = Vec::with_capacity(fetched.unpacked.count);
        records.extend(fetched.records().map(owned_record));
        let batch = if fetched.keeps_batch {
            fetched.unpacked.batch.bytes()
        } else {
            &[]
        };
        Fetched {
            topic: fetched.topic,
            partition: fetched.partition,
            records,
            batch: batch.to_vec(),
        }
    }
}

pub(crate) fn owned_record(record: Record<'_>) -> FetchedRecord {
    FetchedRecord {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
        headers: record
            .headers()
            .map(|header| (header.key.to_string(), header.value.map(<[u8]>::to_vec)))
            .collect(),
    }
}

impl From<Record<'_>> for FetchedRecord {
    fn from(record: Record<'_>) -> FetchedRecord {
        owned_record(record)
    }
}
