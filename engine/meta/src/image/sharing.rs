//! Lets the cores of a node keep one instance of each assignment, topic name and topic configuration.
//!
//! Every core folds the same records into its own image, and derives equal values from them. Each record
//! travels with a [`Derived`]. The first core to apply the record leaves its values there, and the others
//! use those instead of their own. No core waits for another: of two that derive a value at the same time,
//! one drops its result. Only the indexes remain per core.

use std::sync::Arc;

use highwater_consensus::Assignment;
use once_cell::race::OnceBox;

use super::{Effect, Image, Topic};
use crate::record::MetadataRecord;

/// The bytes that a node has once, and that each of its cores adds.
const TOPIC_BYTES: (usize, usize) = (500, 800);
const PARTITION_BYTES: (usize, usize) = (300, 40);
/// A local replica with a segment, at the peak of a start. An empty one takes about half.
pub const REPLICA_BYTES: usize = 7 << 10;

/// The immutable values that one record has added to an image.
#[derive(Debug, Default)]
pub struct Derived {
    topic: OnceBox<Topic>,
    assignments: OnceBox<Vec<Arc<Assignment>>>,
}

impl Derived {
    pub(super) fn topic(&self, derive: impl FnOnce() -> Topic) -> Topic {
        self.topic.get_or_init(|| Box::new(derive())).clone()
    }
}

impl Image {
    /// As [`Image::apply_at`], for an image that has applied the same records as the others that get
    /// `derived`.
    pub fn apply_shared(
        &mut self,
        offset: u64,
        record: &MetadataRecord,
        derived: &Derived,
    ) -> Effect {
        self.cluster.note_changes();
        let effect = self.fold(offset, record, derived);
        self.cluster
            .share_changes(|own| derived.assignments.get_or_init(|| Box::new(own)));
        effect
    }

    /// A copy that shares the immutable parts, for a core that does not run the controller.
    #[must_use]
    pub fn for_other_core(&self) -> Image {
        Image {
            by_unified: None,
            ..self.clone()
        }
    }

    /// An estimate of the memory that topics and partitions take on a node without any replica of them.
    #[must_use]
    pub fn memory_bytes(&self, cores: usize) -> usize {
        metadata_bytes(self.topic_count(), self.partition_count(), cores)
    }
}

/// [`Image::memory_bytes`] of so many topics and partitions.
pub(crate) fn metadata_bytes(topics: usize, partitions: usize, cores: usize) -> usize {
    let each = |(once, per_core): (usize, usize)| once + cores * per_core;
    topics * each(TOPIC_BYTES) + partitions * each(PARTITION_BYTES)
}

#[cfg(test)]
mod tests {
    use highwater_base::{PartitionIndex, TopicId};

    use super::*;
    use crate::config::TopicConfig;
    use crate::record::PlacedPartition;

    #[test]
    fn images_share_what_a_record_adds_and_stay_equal() {
        let (topic_id, partition) = ([1; 16], (TopicId([1; 16]), PartitionIndex(1)));
        let placed = PlacedPartition {
            nodes: [1, 2, 3].into_iter().collect(),
            core_slot: 0,
        };
        let records = [
            MetadataRecord::Replicas {
                topic_id,
                first: 0,
                min_insync: 1,
                partitions: vec![placed; 2],
            },
            MetadataRecord::Topic {
                topic_id,
                name: "a.b".to_owned(),
                partitions: 2,
                core_slot_base: 0,
                config: Vec::new(),
            },
            MetadataRecord::Reassigned {
                topic_id,
                partition: 1,
                nodes: vec![3, 2, 1],
            },
            MetadataRecord::TopicConfig {
                topic_id,
                config: vec![("min.insync.replicas".to_owned(), "3".to_owned())],
            },
        ];
        let mut first = Image::new(1, TopicConfig::default());
        let (mut second, mut alone) = (first.for_other_core(), first.clone());

        for (offset, record) in (0..).zip(&records) {
            let derived = Derived::default();
            first.apply_shared(offset, record, &derived);
            second.apply_shared(offset, record, &derived);
            alone.apply_at(offset, record);

            let [a, b, c] =
                [&first, &second, &alone].map(|it| it.cluster.partition(partition).unwrap());
            assert!(std::ptr::eq(a, b) && a == c, "after {record:?}");
        }
        let [a, b] = [&first, &second].map(|it| it.topic(partition.0).unwrap());
        assert!(Arc::ptr_eq(&a.name, &b.name) && Arc::ptr_eq(&a.config, &b.config));
    }
}
