//! Gives groups their offsets back when a deleted topic returns.
//!
//! The host saves the offsets before it reports the deletion. At a later startup it hands them over before
//! any partition is loaded, so no consumer finds the topic without them. It keeps its copy until the
//! coordinator reports [`Order::Revived`].

use std::sync::Arc;

use highwater_base::allowance::NodeLimit;
use highwater_base::{Now, TopicId};

use crate::coordinator::Coordinator;
use crate::log_records::StoredOffset;
use crate::memory::GroupLimits;
use crate::offsets::TOMBSTONES_BYTES_MAX;
use crate::partition::Records;
use crate::port::{GroupConfig, Order, Outbox, Output};
use crate::turn::Gate;

/// One group's offset in one partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedOffset {
    pub group: Arc<str>,
    pub partition: i32,
    pub offset: i64,
    pub metadata: Arc<str>,
}

/// The offsets that return to one partition of `__consumer_offsets` with one topic.
#[derive(Clone, Debug)]
pub struct Revival {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    /// The partition of `__consumer_offsets`.
    pub index: u32,
    pub offsets: Vec<SavedOffset>,
}

impl Coordinator {
    /// An empty coordinator for replaying a log. Its state does not count against the node's limits.
    #[must_use]
    pub fn scratch(&self) -> Coordinator {
        let unlimited = || NodeLimit::of_one_core(usize::MAX);
        let limits = GroupLimits {
            groups: unlimited(),
            bytes: unlimited(),
            partitions: unlimited(),
        };
        Coordinator::new(
            GroupConfig {
                limits,
                ..self.config.clone()
            },
            0,
        )
    }

    /// The latest offsets that groups have in a topic, for each partition of `__consumer_offsets` with any.
    pub fn offsets_in(&self, topic: &Arc<str>) -> impl Iterator<Item = (u32, Vec<SavedOffset>)> {
        self.partitions.iter().filter_map(|(index, here)| {
            let mut saved = Vec::new();
            for id in here.groups_with_topic(topic) {
                let slots = here
                    .groups
                    .get(&id)
                    .and_then(|group| group.offsets.get(topic));
                saved.extend(slots.into_iter().flatten().filter_map(|(partition, slot)| {
                    let stored = slot.latest()?;
                    Some(SavedOffset {
                        group: Arc::clone(&id),
                        partition: *partition,
                        offset: stored.offset,
                        metadata: Arc::clone(&stored.metadata),
                    })
                }));
            }
            (!saved.is_empty()).then_some((*index, saved))
        })
    }

    /// Commits the offsets as soon as their partition is loaded.
    pub fn revive(&mut self, revival: Revival) {
        self.revivals.push(revival);
    }

    /// Commits the revived offsets of a partition that has just been loaded. Offsets in its log are newer.
    pub(crate) fn commit_revived(&mut self, now: Now, index: u32, out: &mut Outbox) {
        let Some(here) = self.partitions.get_mut(&index) else {
            return;
        };

        for revival in self.revivals.extract_if(.., |it| it.index == index) {
            let Revival {
                topic, topic_id, ..
            } = &revival;
            let (mut batches, mut batch) = (Vec::new(), Records::at(now.wall_ms));
            for saved in &revival.offsets {
                let group = here.groups.get(&saved.group);
                let slot = group.and_then(|group| group.offsets.get(topic)?.get(&saved.partition));
                if slot.is_some_and(|slot| slot.latest().is_some()) {
                    continue;
                }

                if batch.bytes() > TOMBSTONES_BYTES_MAX {
                    batches.push(std::mem::replace(&mut batch, Records::at(now.wall_ms)));
                }
                let stored = StoredOffset {
                    offset: saved.offset,
                    leader_epoch: -1,
                    metadata: Arc::clone(&saved.metadata),
                    commit_timestamp: now.wall_ms,
                    expire_timestamp: -1,
                    is_local: false,
                };
                // The host's copy is durable, so consumers need not wait for this write.
                let key = (&*saved.group, &**topic, saved.partition);
                here.change_offset(key, |slot| slot.set_durable(stored.clone()));
                batch.offset(&saved.group, topic, saved.partition, Some(stored));
            }

            let topic_id = *topic_id;
            if batch.is_empty() {
                out.push(Output::Order(Order::Revived { topic_id, index }));
            } else {
                batches.push(batch);
                here.append_all(batches, Gate::Revived(topic_id), out);
            }
        }
    }
}
