//! Chooses the partition of a record without a key.

use highwater_base::Now;

use super::Producer;
use super::queue::Queue;
use crate::error::ClientError;
use crate::metadata::{MetadataCache, PartitionMetadata};
use crate::partitioner::StickyPartition;

/// While a partition is passed over for lack of a leader, metadata is requested this often.
const REFRESH_MS: u64 = 1_000;

/// The choice for one topic.
#[derive(Debug)]
pub(super) struct Keyless {
    sticky: StickyPartition,
    /// What the current partition has received. Zero until it has been chosen.
    bytes: usize,
    refresh_at_ns: u64,
}

impl Keyless {
    pub fn starting_at(turn: u32) -> Keyless {
        Keyless {
            sticky: StickyPartition::starting_at(turn),
            bytes: 0,
            refresh_at_ns: 0,
        }
    }

    /// A partition's batch was closed, so the next record may go elsewhere.
    pub fn batch_left(&mut self, partition: i32, partitions: i32) {
        if partitions > 0 && self.sticky.current(partitions) == partition {
            self.sticky.batch_left(partition, partitions);
            self.bytes = 0;
        }
    }
}

impl Producer {
    /// Chooses the partition for a record without a key, of at most `bytes`, as [`Producer::send`] would.
    ///
    /// # Errors
    /// The topic is unknown to `metadata`.
    pub fn choose_partition(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        topic: &str,
        bytes: usize,
    ) -> Result<i32, ClientError> {
        let (count, at) = (metadata.partition_count(topic)?, self.topic_at(topic));
        Ok(self.keyless_partition(now, metadata, (at, count), bytes))
    }

    /// The partition for a record of so many bytes, in a topic of `count` partitions.
    pub(super) fn keyless_partition(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        (at, count): (usize, i32),
        bytes: usize,
    ) -> i32 {
        let batch_bytes_max = self.batch_bytes_max(at);
        let topic = &mut self.topics[at];
        let (keyless, queues) = (&mut topic.keyless, &topic.queues);
        let current = keyless.sticky.current(count);
        let backs_off = |it: &Queue| !now.reached(it.retry_at_ns);
        let is_full = keyless.bytes + bytes > batch_bytes_max;
        if keyless.bytes > 0 && (is_full || queues.get(current as usize).is_some_and(backs_off)) {
            keyless.batch_left(current, count);
        }
        if keyless.bytes == 0 {
            let known: &[PartitionMetadata] =
                metadata.topic(&topic.name).map_or(&[], |it| &it.partitions);
            let (first, mut best) = (keyless.sticky.current(count), None);
            for partition in (first..count).chain(0..first) {
                let queue = queues.get(partition as usize);
                let lacks_leader = known
                    .get(partition as usize)
                    .is_none_or(|it| it.leader.is_none());
                if lacks_leader && now.reached(keyless.refresh_at_ns) {
                    keyless.refresh_at_ns = now.plus_ms(REFRESH_MS);
                    self.metadata_wanted.insert(topic.name.clone());
                }
                let backlog = queue.map_or(0, |it| it.batches.len().saturating_sub(it.in_flight));
                let trouble = (lacks_leader, queue.is_some_and(backs_off), backlog);
                if best.is_none_or(|(least, _)| trouble < least) {
                    best = Some((trouble, partition));
                }
                if trouble == (false, false, 0) {
                    break;
                }
            }
            keyless.sticky = StickyPartition::starting_at(best.map_or(first, |it| it.1) as u32);
        }
        keyless.bytes += bytes;
        keyless.sticky.current(count)
    }
}
