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

/// One core, and the partitions that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CoreTier {
    pub bucket_bytes: u64,
    pub lag_bytes: u64,
    pub lag_ms: u64,
    pub failing_partitions: u64,
    pub catalog_fails: bool,
    pub errors: u64,
    /// While uploads fail: how long the free space lasts at the rate since they began to.
    pub disk_seconds_left: Option<u64>,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    pub served_bytes: u64,
    pub cache_bytes: u64,
    pub upload_memory_bytes: u64,
    /// Of all cores, by operation.
    pub node_requests: BTreeMap<&'static str, u64>,
}
