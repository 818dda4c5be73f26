//! Looking up offsets and deleting records before one.

use highwater_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use highwater_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, CHANGE_TIMEOUT_MS, Call};
use crate::Isolation;
use crate::error::ClientError;

/// Which offset of a partition is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first record that is still there.
    Beginning,
    /// Behind the last committed record: the high-water mark.
    End,
    /// The first record with this timestamp (ms since the Unix epoch) or a later one.
    Timestamp(i64),
}

impl OffsetSpec {
    fn as_timestamp(self) -> i64 {
        match self {
            OffsetSpec::Beginning => -2,
            OffsetSpec::End => -1,
            OffsetSpec::Timestamp(timestamp) => timestamp.max(0),
        }
    }
}

/// Looks up one offset per partition of one topic; for the leader of them all.
#[derive(Clone, Debug)]
pub struct ListOffsets {
    pub topic: String,
    pub partitions: Vec<i32>,
    pub spec: OffsetSpec,
}

/// Where an offset was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetAt {
    pub partition: i32,
    /// `Ok(None)` when no record is that late.
    pub offset: Result<Option<i64>, ClientError>,
    /// Of the record that was found; -1 for beginning and end.
    pub timestamp: i64,
    /// The leader epoch at that offset, or -1 if the broker does not say.
    pub leader_epoch: i32,
}

impl ListOffsets {
    fn encode_with(
        &self,
        isolation: Isolation,
        version: i16,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let partitions: Vec<ListOffsetsPartition> = self
            .partitions
            .iter()
            .map(|partition| ListOffsetsPartition {
                partition_index: *partition,
                timestamp: self.spec.as_timestamp(),
                ..Default::default()
            })
            .collect();
        let topics = [ListOffsetsTopic {
            name: &self.topic,
            partitions: Array::from(&partitions),
        }];
        ListOffsetsRequest {
            topics: Array::from(&topics),
            isolation_level: isolation as i8,
            timeout_ms: CHANGE_TIMEOUT_MS,
            ..Default::default()
        }
        .encode(version, out)
    }
}

/// [`ListOffsets`] for `read_committed`: a partition ends at its last stable offset.
#[derive(Clone, Debug)]
pub struct ListStableOffsets(pub ListOffsets);

impl Call for ListStableOffsets {
    const API: ApiKey = ApiKey::ListOffsets;
    type Answer = Vec<OffsetAt>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.0.encode_with(Isolation::ReadCommitted, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<OffsetAt>, AnswerError> {
        self.0.decode(version, body)
    }
}

impl Call for ListOffsets {
    const API: ApiKey = ApiKey::ListOffsets;
    type Answer = Vec<OffsetAt>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.encode_with(Isolation::ReadUncommitted, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Vec<OffsetAt>, AnswerError> {
        let response = ListOffsetsResponse::parse(version, body)?;
        let found = response
            .topics
            .iter()
            .filter(|topic| topic.name == self.topic);
        let found = found
            .flat_map(|topic| topic.partitions.iter())
            .map(|partition| {
                let subject = format!("{}-{}", self.topic, partition.partition_index);
                let offset = Some(partition.offset).filter(|offset| *offset >= 0);
                OffsetAt {
                    partition: partition.partition_index,
                    offset: ClientError::check(&subject, partition.error_code, None)
                        .map(|()| offset),
                    timestamp: partition.timestamp,
                    leader_epoch: partition.leader_epoch,
                }
            });
        Ok(found.collect())
    }
}

/// Deletes the records of one partition before an offset; for its leader.
#[derive(Clone, Debug)]
pub struct DeleteRecords {
    pub topic: String,
    pub partition: i32,
    /// First offset that stays; -1 deletes all that are committed.
    pub before: i64,
}

impl DeleteRecords {
    /// The request that carries our own tags. A broker that does not know them rejects its offset, and
    /// deletes nothing.
    pub(super) fn for_tags(topic: &str, partition: i32) -> DeleteRecords {
        DeleteRecords {
            topic: topic.to_owned(),
            partition,
            before: -2,
        }
    }

    /// Encodes the request with the tagged fields of `tags`.
    pub(super) fn encode_with(
        &self,
        tags: DeleteRecordsPartition,
        version: i16,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let partitions = [DeleteRecordsPartition {
            partition_index: self.partition,
            offset: self.before,
            ..tags
        }];
        let topics = [DeleteRecordsTopic {
            name: &self.topic,
            partitions: Array::from(&partitions),
        }];
        let request = DeleteRecordsRequest {
            topics: Array::from(&topics),
            timeout_ms: CHANGE_TIMEOUT_MS,
        };
        request.encode(version, out)
    }
}

impl Call for DeleteRecords {
    const API: ApiKey = ApiKey::DeleteRecords;
    /// The partition's log start afterwards.
    type Answer = i64;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.encode_with(DeleteRecordsPartition::default(), version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<i64, AnswerError> {
        let response = DeleteRecordsResponse::parse(version, body)?;
        let subject = format!("{}-{}", self.topic, self.partition);
        let topic = response
            .topics
            .iter()
            .find(|topic| topic.name == self.topic);
        let result = topic.and_then(|topic| {
            topic
                .partitions
                .iter()
                .find(|one| one.partition_index == self.partition)
        });
        let result = result.ok_or_else(|| AnswerError::Missing(subject.clone()))?;
        ClientError::check(&subject, result.error_code, result.error_message)?;
        Ok(result.low_watermark)
    }
}
