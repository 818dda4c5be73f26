//! The timestamp of the record at an offset. Kafka has no request for it, so its batch is fetched.

use highwater_base::{ErrorCode, Timestamp};
use highwater_wire::{ApiKey, EncodeError};

use super::{AnswerError, Call};
use crate::consumer::FETCH_VERSION_MAX;

/// Fetches one batch; for the leader of its partition.
#[derive(Clone, Debug)]
pub struct FetchRecordTime {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// What stands at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordTime {
    /// The first record at it or behind it has this timestamp, in milliseconds since 1970.
    At(Timestamp),
    /// Its batch has no such record, as after compaction: the next batch begins at this offset.
    Behind(i64),
    /// The record is not there, cannot be read, or has no timestamp.
    Unknown,
}

impl Call for FetchRecordTime {
    const API: ApiKey = ApiKey::Fetch;
    const VERSION_MAX: i16 = FETCH_VERSION_MAX;
    type Answer = RecordTime;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.fetch().encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<RecordTime, AnswerError> {
        let bytes = match self.fetch().decode(version, body) {
            Err(AnswerError::Refused(error))
                if matches!(
                    error.code(),
                    Some(ErrorCode::OffsetOutOfRange | ErrorCode::KafkaStorageError)
                ) =>
            {
                return Ok(RecordTime::Unknown);
            }
            bytes => bytes?,
        };
        let mut first = None;
        let next = self.fetch().read_next(&mut &bytes[..], &mut |record| {
            first = first.or(Some(record.timestamp))
        });
        Ok(match (first, next) {
            (Some(timestamp @ 0..), _) => RecordTime::At(timestamp),
            (None, Ok(Some(next))) if next > self.offset => RecordTime::Behind(next),
            _ => RecordTime::Unknown,
        })
    }
}

impl FetchRecordTime {
    fn fetch(&self) -> super::FetchBatches<'_> {
        super::FetchBatches {
            topic: &self.topic,
            partition: self.partition,
            offset: self.offset,
            bytes_max: 1,
        }
    }
}
