//! Requests to one replica of a partition, for tools that compare logs with a bucket.

use std::collections::BTreeMap;

use highwater_wire::describe_log_dirs::{DescribeLogDirsPartition, DescribeLogDirsResponse};
use highwater_wire::fetch::FetchRequest;
use highwater_wire::{ApiKey, EncodeError};

use super::{AnswerError, Call, DescribeDisks, FetchBatches};
use crate::group::TopicPartition;
use crate::{ClientError, Isolation};

/// Followers serve only consumers that name a rack. No node is in this one, so no leader redirects it.
const NO_RACK: &str = "(any replica)";

/// Requests the state of every log that one broker has online.
#[derive(Clone, Copy, Debug)]
pub struct DescribeReplicaLogs;

/// One replica of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaLog {
    /// The first offset that is not deleted, in either tier. It may be too low on a follower.
    pub start: i64,
    /// The high-water mark.
    pub end: i64,
    /// Compaction has rewritten the offsets before this one.
    pub compacted_below: i64,
    /// The time of that pass, in milliseconds since 1970.
    pub compacted_ms: Option<i64>,
    /// The first offset on disk. Only the leader of a partition that uploads to a bucket reports it.
    pub local_start: Option<i64>,
    /// As in [`super::TierState`].
    pub conflicting_records: Option<u64>,
    /// The partition serves no client, because it waits for the bucket.
    pub is_held: bool,
}

impl ReplicaLog {
    fn of(row: &DescribeLogDirsPartition<'_>) -> ReplicaLog {
        let compaction = row.compaction.iter().next();
        let tier = row.tier.iter().next().filter(|tier| !tier.is_attached);
        ReplicaLog {
            start: row.log_start_offset,
            end: row.high_watermark,
            compacted_below: compaction
                .as_ref()
                .map_or(0, |it| it.compacted_below.max(0)),
            compacted_ms: compaction.map(|it| it.last_pass_ms).filter(|ms| *ms >= 0),
            local_start: tier.as_ref().map(|it| it.local_start),
            conflicting_records: tier
                .as_ref()
                .and_then(|it| it.conflicting_records.try_into().ok()),
            is_held: tier.is_some_and(|it| it.is_held),
        }
    }
}

impl Call for DescribeReplicaLogs {
    const API: ApiKey = ApiKey::DescribeLogDirs;
    type Answer = BTreeMap<TopicPartition, ReplicaLog>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeDisks.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeLogDirsResponse::parse(version, body)?;
        ClientError::check("log directories", response.error_code, None)?;

        let mut logs = BTreeMap::new();
        for directory in response.results.iter() {
            ClientError::check(directory.log_dir, directory.error_code, None)?;
            for topic in directory.topics.iter() {
                for row in topic.partitions.iter().filter(|it| it.high_watermark >= 0) {
                    let partition = TopicPartition::new(topic.name, row.partition_index);
                    logs.insert(partition, ReplicaLog::of(&row));
                }
            }
        }
        Ok(logs)
    }
}

/// Reads the batches that the leader or an in-sync follower has now, without waiting for more.
#[derive(Clone, Debug)]
pub struct FetchReplica<'a>(pub FetchBatches<'a>, pub Isolation);

/// The response to [`FetchReplica`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReplicaBatches {
    /// The last batch may be truncated.
    pub bytes: Vec<u8>,
    /// The producer id and the first offset of each aborted transaction, under `read_committed`.
    pub aborted: Vec<(i64, i64)>,
    pub high_watermark: i64,
}

impl Call for FetchReplica<'_> {
    const API: ApiKey = ApiKey::Fetch;
    const VERSION_MAX: i16 = FetchBatches::VERSION_MAX;

    /// The partition's error is part of the answer, because repeating the same offset may never succeed.
    type Answer = Result<ReplicaBatches, ClientError>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let FetchReplica(wanted, isolation) = self;
        let base = FetchRequest {
            isolation_level: *isolation as i8,
            rack_id: NO_RACK,
            ..Default::default()
        };
        wanted.encode_into(base, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let data = match self.0.response(version, body) {
            Err(AnswerError::Refused(error)) => return Ok(Err(error)),
            other => other?,
        };
        let aborted = data.aborted_transactions.iter().flat_map(|all| all.iter());
        Ok(Ok(ReplicaBatches {
            bytes: data.records.unwrap_or_default().to_vec(),
            aborted: aborted
                .map(|it| (it.producer_id, it.first_offset))
                .collect(),
            high_watermark: data.high_watermark,
        }))
    }
}
