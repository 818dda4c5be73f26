//! The figures of log compaction.

use serde::Serialize;

/// One replica of a compacted partition. Only the leader knows of passes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct CompactionFigures {
    /// Records below this offset are compacted; `None` before the first pass.
    pub compacted_below: Option<i64>,
    pub compacted_bytes: u64,
    /// Bytes after that offset.
    pub dirty_bytes: u64,
    /// When this replica reached that offset.
    pub last_pass_ms: Option<i64>,
    /// How far the current pass is.
    pub percent: Option<u8>,
    /// A requested pass has not ended yet.
    pub requested: bool,
    /// Why the last pass failed.
    pub blocked: Option<String>,
    /// The node that delays the purge of expired tombstones.
    pub purge_waits_for: Option<i32>,
}

/// The replicas of a compacted topic on one core or node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct TopicCompaction {
    pub dirty_bytes: u64,
    /// Of the partition that was compacted last; 0 if none was.
    pub last_pass_ms: i64,
    /// Partitions whose last pass failed.
    pub blocked: u64,
    /// For each node that delays a purge, in how many partitions.
    pub purge_waits_for: std::collections::BTreeMap<i32, u64>,
}

/// What a core has done since the process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CleanerFigures {
    pub passes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Received from other replicas.
    pub copied_bytes: u64,
}

impl From<CompactionFigures> for TopicCompaction {
    fn from(partition: CompactionFigures) -> TopicCompaction {
        TopicCompaction {
            dirty_bytes: partition.dirty_bytes,
            last_pass_ms: partition.last_pass_ms.unwrap_or(0),
            blocked: u64::from(partition.blocked.is_some()),
            purge_waits_for: partition
                .purge_waits_for
                .map(|node| (node, 1))
                .into_iter()
                .collect(),
        }
    }
}

impl TopicCompaction {
    /// Adds further partitions of the topic.
    pub fn add(&mut self, other: &TopicCompaction) {
        self.dirty_bytes += other.dirty_bytes;
        self.last_pass_ms = self.last_pass_ms.max(other.last_pass_ms);
        self.blocked += other.blocked;
        for (node, partitions) in &other.purge_waits_for {
            *self.purge_waits_for.entry(*node).or_default() += partitions;
        }
    }
}
