//! The figures of tiered storage.

use std::collections::BTreeMap;

use serde::Serialize;

/// One partition, on its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct PartitionTier {
    pub local_start: i64,
    /// `None` until the leader has read the bucket.
    pub uploaded_end: Option<i64>,
    pub bucket_bytes: u64,
    pub lag_bytes: u64,
    pub problem: Option<String>,
}

/// What the bucket has of the partitions of one topic that are led here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct TopicTier {
    pub bucket_bytes: u64,
    /// The partitions in that sum. A leader that has not read the bucket yet does not know its size.
    pub known_partitions: u64,
    /// Those of the whole topic.
    pub topic_partitions: u64,
}

impl TopicTier {
    pub(crate) fn add(&mut self, other: &TopicTier) {
        self.bucket_bytes += other.bucket_bytes;
        self.known_partitions += other.known_partitions;
        self.topic_partitions = self.topic_partitions.max(other.topic_partitions);
    }
}

/// The checkpoints of the cluster, on its active controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckpointFigures {
    /// The last checkpoint has everything that is older. `None` if no checkpoint is known.
    pub age_ms: Option<u64>,
    pub is_overdue: bool,
    pub left_out_partitions: u64,
    pub void_rounds: u64,
}

impl CheckpointFigures {
    pub(crate) fn age_seconds(&self) -> f64 {
        self.age_ms.map_or(f64::INFINITY, |ms| ms as f64 / 1e3)
    }
}

/// One core, and the partitions that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CoreTier {
    pub bucket_bytes: u64,
    pub lag_bytes: u64,
    pub lag_ms: u64,
    pub failing_partitions: u64,
    /// The failing ones that take no records.
    pub blocked_partitions: u64,
    pub catalog_fails: bool,
    /// The cluster has tiered topics, but may not write to its bucket.
    pub is_read_only: bool,
    /// While the catalog fails or the bucket is read-only: some tiered topics, whichever nodes lead them.
    #[serde(skip)]
    pub cut_off_topics: Vec<String>,
    pub errors: u64,
    /// While uploads fail: how long the free space lasts at the rate since they began to.
    pub disk_seconds_left: Option<u64>,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    pub served_bytes: u64,
    pub cache_bytes: u64,
    pub upload_memory_bytes: u64,
    pub checkpoint: Option<CheckpointFigures>,
    /// How often, and for how long in all, checkpoints have held the commits of transactions.
    pub holds: u64,
    pub held_ns: u64,
    /// Of all cores, by operation.
    pub node_requests: BTreeMap<&'static str, u64>,
    /// Those of them that have failed.
    pub node_failed_requests: u64,
}
