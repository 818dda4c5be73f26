//! Single requests for the batches of one partition, for tools that keep no producer or consumer. Both go
//! to the partition's leader.

use highwater_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use highwater_wire::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use highwater_wire::records::Record;
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call};
use crate::Isolation;
use crate::consumer::batches::Unpacked;
use crate::consumer::{ConsumerSettings, FETCH_VERSION_MAX};
use crate::error::ClientError;

/// The first batch comes whole whatever `bytes_max` is (KIP-74). Aborted transactions are included.
#[derive(Clone, Debug)]
pub struct FetchBatches<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub bytes_max: i32,
}

impl FetchBatches<'_> {
    /// Encodes a request that waits for records, as a consumer's does.
    pub(super) fn request(
        &self,
        isolation: Isolation,
        version: i16,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let base = FetchRequest {
            max_wait_ms: ConsumerSettings::default().max_wait_ms,
            min_bytes: 1,
            isolation_level: isolation as i8,
            ..Default::default()
        };
        self.encode_into(base, version, out)
    }

    /// Encodes `base` with this partition and limit.
    pub(super) fn encode_into(
        &self,
        base: FetchRequest<'_>,
        version: i16,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let partitions = [FetchPartition {
            partition: self.partition,
            fetch_offset: self.offset,
            partition_max_bytes: self.bytes_max,
            ..Default::default()
        }];
        let topics = [FetchTopic {
            topic: self.topic,
            partitions: Array::from(&partitions),
            ..Default::default()
        }];
        FetchRequest {
            max_bytes: self.bytes_max,
            topics: Array::from(&topics),
            ..base
        }
        .encode(version, out)
    }

    pub(super) fn response<'a>(
        &self,
        version: i16,
        body: &'a [u8],
    ) -> Result<PartitionData<'a>, AnswerError> {
        let (response, subject) = (
            FetchResponse::parse(version, body)?,
            format!("{}-{}", self.topic, self.partition),
        );
        ClientError::check(&subject, response.error_code, None)?;
        let data = response
            .responses
            .iter()
            .find_map(|topic| topic.partitions.iter().next())
            .ok_or_else(|| AnswerError::Missing(subject.clone()))?;
        ClientError::check(&subject, data.error_code, None)?;
        Ok(data)
    }

    /// Takes one batch from the front of an answer, and shows its records from the requested offset on.
    /// Returns the offset after it; `None` if no whole batch is left.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub fn read_next(
        &self,
        bytes: &mut &[u8],
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<Option<i64>, String> {
        Ok(Unpacked::split_off(bytes, self.offset)?.map(|batch| {
            batch.records().for_each(visit);
            batch.header.next_offset().0
        }))
    }
}

impl Call for FetchBatches<'_> {
    const API: ApiKey = ApiKey::Fetch;
    const VERSION_MAX: i16 = FETCH_VERSION_MAX;
    type Answer = Vec<u8>;

    fn held_ms(&self) -> i32 {
        ConsumerSettings::default().max_wait_ms
    }

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.request(Isolation::ReadUncommitted, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<u8>, AnswerError> {
        Ok(self
            .response(version, body)?
            .records
            .unwrap_or_default()
            .to_vec())
    }
}

/// Writes with `acks=all`, and answers with the first offset. A retry may store the batch twice.
#[derive(Clone, Debug)]
pub struct ProduceBatch<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub batch: &'a [u8],
}

impl Call for ProduceBatch<'_> {
    const API: ApiKey = ApiKey::Produce;
    /// The last version that names its topics.
    const VERSION_MAX: i16 = 12;
    type Answer = i64;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let data = [PartitionProduceData {
            index: self.partition,
            records: Some(self.batch),
            ..Default::default()
        }];
        let topics = [TopicProduceData {
            name: self.topic,
            partition_data: Array::from(&data),
            ..Default::default()
        }];
        ProduceRequest {
            acks: -1,
            timeout_ms: super::CHANGE_TIMEOUT_MS,
            topic_data: Array::from(&topics),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<i64, AnswerError> {
        let (response, subject) = (
            ProduceResponse::parse(version, body)?,
            format!("{}-{}", self.topic, self.partition),
        );
        let result = response
            .responses
            .iter()
            .find_map(|topic| topic.partition_responses.iter().next())
            .ok_or_else(|| AnswerError::Missing(subject.clone()))?;
        ClientError::check(&subject, result.error_code, result.error_message)?;
        Ok(result.base_offset)
    }
}
