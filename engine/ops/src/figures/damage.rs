//! What is wrong with partitions: corruption, full disks and missing replicas.

use serde::Serialize;

/// A partition with something wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamagedPartition {
    pub topic: String,
    pub partition: u32,
    pub core: u16,
    /// Ranges of offsets that are lost or damaged, the second offset not included.
    pub holes: Vec<(i64, i64)>,
    /// Why it cannot be served at all.
    pub offline: Option<String>,
}

/// A partition whose oldest segment does not expire, because it has a timestamp in the future.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptPartition {
    pub topic: String,
    pub partition: u32,
    /// The offset after that segment.
    pub end: i64,
}

/// Partitions by what they have of their replicas, as metadata show it to clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaFigures {
    /// Led by this core; the next two are among them.
    pub led: u64,
    /// Not all of their replicas are in sync.
    pub under_replicated: u64,
    /// Fewer replicas are in sync than have to have a record before it is acknowledged.
    pub under_min_isr: u64,
    /// Led by nobody, wherever their replicas are. Core 0 counts them.
    pub without_leader: u64,
}

impl ReplicaFigures {
    /// Adds the figures of another core, or of another page.
    pub fn add(&mut self, other: &ReplicaFigures) {
        self.led += other.led;
        self.under_replicated += other.under_replicated;
        self.under_min_isr += other.under_min_isr;
        self.without_leader += other.without_leader;
    }
}

/// What is wrong with partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DamageFigures {
    pub offline: u64,
    pub with_holes: u64,
    pub hole_offsets: u64,
    /// Partitions whose marks are lost: how far they were durable is not known.
    pub unvouched: u64,
    /// Partitions that take no records because the disk is full: no damage, and it passes.
    #[serde(skip)]
    pub disk_full: u64,
    /// Since when the first of them does.
    #[serde(skip)]
    pub disk_full_since_ms: Option<i64>,
    /// What they lack while nodes are gone: no damage either.
    #[serde(skip)]
    pub replicas: ReplicaFigures,
    /// A bounded number of the topics that reject `acks=all`.
    #[serde(skip)]
    pub under_min_isr_topics: Vec<String>,
    /// A bounded number of the partitions that a timestamp in the future keeps from expiring.
    #[serde(skip)]
    pub kept_by_future: Vec<KeptPartition>,
    /// A bounded number of those that are offline or have holes.
    pub partitions: Vec<DamagedPartition>,
}

impl DamageFigures {
    /// Whether anything is wrong.
    #[must_use]
    pub fn any(&self) -> bool {
        self.offline + self.with_holes + self.unvouched > 0
    }

    /// Adds partitions that have no room.
    pub fn add_full(&mut self, partitions: u64, since_ms: Option<i64>) {
        self.disk_full += partitions;
        let both = self.disk_full_since_ms.into_iter().chain(since_ms);
        self.disk_full_since_ms = both.min();
    }

    /// Adds the figures of another core, or of another page.
    pub fn add(&mut self, other: DamageFigures, listed_max: usize) {
        self.offline += other.offline;
        self.with_holes += other.with_holes;
        self.hole_offsets += other.hole_offsets;
        self.unvouched += other.unvouched;
        self.add_full(other.disk_full, other.disk_full_since_ms);
        self.replicas.add(&other.replicas);
        self.under_min_isr_topics.extend(other.under_min_isr_topics);
        self.under_min_isr_topics.dedup();
        self.under_min_isr_topics.truncate(listed_max);
        self.kept_by_future.extend(other.kept_by_future);
        self.kept_by_future.truncate(listed_max);

        let room = listed_max.saturating_sub(self.partitions.len());
        self.partitions
            .extend(other.partitions.into_iter().take(room));
    }
}
