//! Gives groups their offsets back when a deleted topic returns.
//!
//! The host saves the offsets before it reports the deletion. At a later startup it hands them over before
//! any partition is loaded, so no consumer finds the topic without them.

use std::sync::Arc;

use highwater_base::Now;
use highwater_base::partitioning::partition_of_key;

use crate::coordinator::Coordinator;
use crate::log_records::StoredOffset;
use crate::offsets::TOMBSTONES_BYTES_MAX;
use crate::partition::Records;
use crate::port::Outbox;
use crate::turn::Gate;

/// One group's offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedOffset {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
    pub metadata: Arc<str>,
}

impl Coordinator {
    /// The latest offsets that the groups of this coordinator have in a topic.
    #[must_use]
    pub fn offsets_in(&self, topic: &Arc<str>) -> Vec<SavedOffset> {
        let mut saved = Vec::new();
        for here in self.partitions.values() {
            for id in here.groups_with_topic(topic) {
                let slots = here
                    .groups
                    .get(&id)
                    .and_then(|group| group.offsets.get(topic));
                saved.extend(slots.into_iter().flatten().filter_map(|(partition, slot)| {
                    let stored = slot.latest()?;
                    Some(SavedOffset {
                        group: Arc::clone(&id),
                        topic: Arc::clone(topic),
                        partition: *partition,
                        offset: stored.offset,
                        metadata: Arc::clone(&stored.metadata),
                    })
                }));
            }
        }
        saved
    }

    /// Commits each of these offsets as soon as its group's partition is loaded here.
    pub fn revive(&mut self, offsets: impl IntoIterator<Item = SavedOffset>) {
        self.revived.extend(offsets);
    }

    /// Commits the revived offsets of a partition that has just been loaded. Offsets in its log are newer.
    pub(crate) fn commit_revived(&mut self, now: Now, index: u32, out: &mut Outbox) {
        let Some(here) = self.partitions.get_mut(&index) else {
            return;
        };
        let count = self.config.offsets_partitions;
        let is_here = |saved: &mut SavedOffset| partition_of_key(&saved.group, count) == index;

        let (mut batches, mut batch) = (Vec::new(), Records::at(now.wall_ms));
        for saved in self.revived.extract_if(.., is_here) {
            let group = here.groups.get(&saved.group);
            let slot =
                group.and_then(|group| group.offsets.get(&saved.topic)?.get(&saved.partition));
            if slot.is_some_and(|slot| slot.latest().is_some()) {
                continue;
            }

            if batch.bytes() > TOMBSTONES_BYTES_MAX {
                batches.push(std::mem::replace(&mut batch, Records::at(now.wall_ms)));
            }
            let stored = StoredOffset {
                offset: saved.offset,
                leader_epoch: -1,
                metadata: saved.metadata,
                commit_timestamp: now.wall_ms,
                expire_timestamp: -1,
                is_local: false,
            };
            batch.offset(&saved.group, &saved.topic, saved.partition, Some(stored));
        }
        batches.push(batch);
        here.append_all(batches, Gate::None, out);
    }
}
