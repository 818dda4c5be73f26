//! Asks a Highwater broker for a pass of compaction, and how far it is. Both use tagged fields of our own.

use std::collections::BTreeMap;

use highwater_wire::delete_records::DeleteRecordsPartition;
use highwater_wire::{ApiKey, EncodeError};

use super::{AnswerError, Call, DeleteRecords, DescribeLogDirs};

/// Requests a pass over everything that is committed in one partition; for its leader.
#[derive(Clone, Debug)]
pub struct Compact {
    pub topic: String,
    pub partition: i32,
    /// The pass drops records that are corrupt on all replicas, instead of failing.
    pub accepts_loss: bool,
}

impl Call for Compact {
    const API: ApiKey = ApiKey::DeleteRecords;
    /// The offset up to which the pass will go. The response does not wait for it.
    type Answer = i64;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let tags = DeleteRecordsPartition {
            compact: 1 + i8::from(self.accepts_loss),
            ..DeleteRecordsPartition::default()
        };
        DeleteRecords::for_tags(&self.topic, self.partition).encode_with(tags, version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<i64, AnswerError> {
        DeleteRecords::for_tags(&self.topic, self.partition).decode(version, body)
    }
}

/// Requests how far some partitions of a topic are compacted on one broker.
#[derive(Clone, Debug)]
pub struct DescribeCompaction(pub DescribeLogDirs);

/// One replica of a compacted partition. Only the leader knows of passes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompactionState {
    /// Records below this offset are compacted; `None` before the first pass.
    pub compacted_below: Option<i64>,
    pub compacted_bytes: u64,
    /// Bytes after that offset.
    pub dirty_bytes: u64,
    /// When the replica reached that offset, in milliseconds since 1970.
    pub last_pass_ms: Option<i64>,
    /// How far the current pass is.
    pub percent: Option<u8>,
    /// A requested pass has not ended yet.
    pub is_requested: bool,
    /// Why the last pass failed.
    pub blocked: Option<String>,
    /// The node that delays the purge of expired tombstones.
    pub purge_waits_for: Option<i32>,
}

impl Call for DescribeCompaction {
    const API: ApiKey = ApiKey::DescribeLogDirs;
    /// By partition; empty if the topic is not compacted.
    type Answer = BTreeMap<i32, CompactionState>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.0.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let states = self.0.rows(version, body)?.filter_map(|row| {
            let it = row.compaction.iter().next()?;
            let state = CompactionState {
                compacted_below: (it.compacted_below >= 0).then_some(it.compacted_below),
                compacted_bytes: it.compacted_bytes.max(0) as u64,
                dirty_bytes: it.dirty_bytes.max(0) as u64,
                last_pass_ms: (it.last_pass_ms >= 0).then_some(it.last_pass_ms),
                percent: u8::try_from(it.percent).ok(),
                is_requested: it.requested,
                blocked: it.blocked.map(str::to_owned),
                purge_waits_for: (it.purge_waits_for >= 0).then_some(it.purge_waits_for),
            };
            Some((row.partition_index, state))
        });
        Ok(states.collect())
    }
}
