//! The offline partitions of all cores, as one core knows them.

use std::collections::BTreeSet;

use highwater_base::TopicId;

/// What clients get as the leader of a partition without one.
pub const NO_LEADER: i32 = -1;

/// The offline partitions of all cores.
#[derive(Debug, Default)]
pub struct OfflinePartitions {
    known: BTreeSet<(TopicId, u32)>,
}

impl OfflinePartitions {
    /// Whether a partition is offline.
    #[must_use]
    pub fn has(&self, topic: TopicId, partition: u32) -> bool {
        !self.known.is_empty() && self.known.contains(&(topic, partition))
    }

    /// A topic is gone.
    pub fn forget(&mut self, topic: TopicId) {
        self.known.retain(|(known, _)| *known != topic);
    }

    /// A core reports what it could not recover.
    pub fn learn(&mut self, partitions: &[(TopicId, u32)]) {
        self.known.extend(partitions);
    }
}
