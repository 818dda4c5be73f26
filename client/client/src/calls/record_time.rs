//! The timestamp of the record at an offset. Kafka has no request for it, so its batch is fetched.

use highwater_base::{ErrorCode, Timestamp};
use highwater_wire::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call};
use crate::consumer::batches::Unpacked;
use crate::consumer::{ConsumerSettings, FETCH_VERSION_MAX};
use crate::error::ClientError;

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
        // The first batch comes whole whatever the limit is (KIP-74).
        let partitions = [FetchPartition {
            partition: self.partition,
            fetch_offset: self.offset,
            partition_max_bytes: 1,
            ..Default::default()
        }];
        let topics = [FetchTopic {
            topic: &self.topic,
            partitions: Array::from(&partitions),
            ..Default::default()
        }];
        FetchRequest {
            max_wait_ms: ConsumerSettings::default().max_wait_ms,
            min_bytes: 1,
            max_bytes: 1,
            topics: Array::from(&topics),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<RecordTime, AnswerError> {
        let response = FetchResponse::parse(version, body)?;
        let subject = format!("{}-{}", self.topic, self.partition);
        ClientError::check(&subject, response.error_code, None)?;
        let topic = response.responses.iter().next();
        let data = topic.and_then(|topic| topic.partitions.iter().next());
        let data = data.ok_or_else(|| AnswerError::Missing(subject.clone()))?;
        let gone = [ErrorCode::OffsetOutOfRange, ErrorCode::KafkaStorageError];
        if gone.iter().any(|code| code.code() == data.error_code) {
            return Ok(RecordTime::Unknown);
        }
        ClientError::check(&subject, data.error_code, None)?;
        let bytes_max = ConsumerSettings::default().unpacked_bytes_max;
        let bytes = data.records.unwrap_or_default();
        let Ok(batch) = Unpacked::new(bytes.to_vec().into(), self.offset, bytes_max) else {
            return Ok(RecordTime::Unknown);
        };
        let next = batch.header.next_offset().0;
        Ok(match batch.records().next() {
            Some(record) if record.timestamp >= 0 => RecordTime::At(record.timestamp),
            None if next > self.offset => RecordTime::Behind(next),
            Some(_) | None => RecordTime::Unknown,
        })
    }
}
