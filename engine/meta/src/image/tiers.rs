//! What the metadata knows of the bucket: who owns it, and which of its directories belong to which topics.
//!
//! A topic gets a new *number* whenever tiered storage is enabled for it, so it never meets objects of an
//! earlier time. A number that has ended is *retired* until the controller has deleted its objects.

use std::collections::BTreeMap;

use highwater_base::{Epoch, TopicId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::config::TopicConfig;
use crate::image::archive::{Archival, ArchiveRecord, Attachment};
use crate::image::{Effect, Image, Topic, is_internal};
use crate::internal_topics::OFFSETS;
use crate::record::MetadataRecord;

pub const ENABLE: &str = "remote.storage.enable";
pub const CLEANUP_POLICY: &str = "cleanup.policy";

/// How far the cluster owns its bucket. It only advances.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Archive, Serialize, Deserialize,
)]
pub enum Phase {
    #[default]
    Unclaimed,
    Restoring,
    Active,
}

/// The objects of a topic that is deleted, or no longer tiered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Retired {
    pub topic_id: [u8; 16],
    pub number: u32,
    pub partitions: u32,
    /// A deletion has ended this number. [`Image::retired_of_deleted`] also finds those that ended earlier.
    pub is_deleted: bool,
    /// When they are deleted. The controller sets it.
    pub due_ms: Option<i64>,
}

impl Retired {
    /// Whether the controller may delete the objects at this time.
    #[must_use]
    pub fn is_due(&self, now_ms: i64) -> bool {
        self.due_ms.is_some_and(|ms| ms <= now_ms)
    }
}

/// A topic that a restore has created.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Restored {
    /// Names the source, so that only the same restore can continue with it.
    pub source: String,
    /// The first local offset of each partition.
    pub starts: Vec<i64>,
    /// The restore is still copying records into it.
    pub imports: bool,
}

/// One change of [`Tiers`].
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum TierRecord {
    /// It has no effect if there is another owner.
    Owner {
        owner: [u8; 16],
        phase: Phase,
    },
    /// Neither ever falls.
    Counters {
        last_number: u32,
        first_epoch: u32,
    },
    /// It precedes the topic, in a snapshot or a restore.
    Live {
        topic_id: [u8; 16],
        number: u32,
    },
    Retired(Retired),
    Purged {
        topic_id: [u8; 16],
        number: u32,
    },
    Restored([u8; 16], Restored),
    /// Since version 6. The box keeps the archived size of the other variants.
    Archive(Box<ArchiveRecord>),
}

impl From<TierRecord> for MetadataRecord {
    fn from(record: TierRecord) -> MetadataRecord {
        MetadataRecord::Tier(Box::new(record))
    }
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tiers {
    /// This node has a `tier_url`.
    pub has_bucket: bool,
    pub owner: Option<[u8; 16]>,
    pub phase: Phase,
    pub last_number: u32,
    pub live: BTreeMap<TopicId, u32>,
    pub retired: BTreeMap<(TopicId, u32), Retired>,
    pub restored: BTreeMap<TopicId, Restored>,
    pub attached: BTreeMap<TopicId, Attachment>,
    pub archive: Archival,
}

/// Whether a topic with these overrides is tiered. A default counts only when the topic is created.
#[must_use]
pub fn is_enabled(overrides: &[(String, String)]) -> bool {
    overrides
        .iter()
        .any(|(key, value)| key == ENABLE && value == "true")
}

/// Looks up ascending ids by one walk through the map, which is much faster than a search for each.
pub(super) fn ascending_lookup(map: &BTreeMap<TopicId, u32>) -> impl FnMut(TopicId) -> Option<u32> {
    let mut entries = map.iter().peekable();
    move |wanted| {
        while entries.next_if(|(id, _)| **id < wanted).is_some() {}
        entries
            .next_if(|(id, _)| **id == wanted)
            .map(|(_, value)| *value)
    }
}

impl Tiers {
    /// Whether a topic has ever been tiered, or the cluster restored.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.last_number > 0
    }

    /// The id under which the cluster may write to its bucket now.
    #[must_use]
    pub fn writer(&self) -> Option<[u8; 16]> {
        self.owner
            .filter(|_| self.phase != Phase::Unclaimed && self.archive.standing.read_only.is_none())
    }

    /// A topic was created or configured.
    pub(super) fn follow(&mut self, topic: &Topic) {
        if !topic.config.is_tiered {
            return self.retire(topic, false);
        }
        self.live.entry(topic.id).or_insert_with(|| {
            // A topic that returns from quarantine gets its objects back.
            let mut deleted = self
                .retired
                .extract_if((topic.id, 0)..=(topic.id, u32::MAX), |_, it| it.is_deleted);
            deleted.next().map_or_else(
                || {
                    self.last_number += 1;
                    self.last_number
                },
                |(_, it)| it.number,
            )
        });
    }

    pub(super) fn retire(&mut self, topic: &Topic, is_deleted: bool) {
        if let Some(number) = self.live.remove(&topic.id) {
            self.archive.forget(topic.id);
            self.retired.insert(
                (topic.id, number),
                Retired {
                    topic_id: topic.id.0,
                    number,
                    partitions: topic.partitions,
                    is_deleted,
                    due_ms: None,
                },
            );
        }
        if is_deleted {
            self.restored.remove(&topic.id);
            self.attached.remove(&topic.id);
        }
    }

    /// The part of a snapshot that precedes a topic.
    pub(super) fn records_of(&self, id: TopicId) -> impl Iterator<Item = MetadataRecord> {
        let live = self.live.get(&id).map(|&number| TierRecord::Live {
            topic_id: id.0,
            number,
        });
        let restored = self
            .restored
            .get(&id)
            .map(|it| TierRecord::Restored(id.0, it.clone()));
        let attached = self.attached.get(&id).cloned().map(|attachment| {
            ArchiveRecord::Attached {
                topic_id: id.0,
                attachment,
            }
            .into()
        });
        live.into_iter()
            .chain(restored)
            .chain(attached)
            .map(Into::into)
    }

    /// Completes a topic's configuration before its overrides are applied.
    pub(super) fn adjust_defaults(config: &mut TopicConfig, overrides: &[(String, String)]) {
        if config.is_tiered {
            config.set(ENABLE, "false").expect("it is a boolean");
        }
        // A new default must not turn the history in a bucket into a backup of the local log.
        if config.compacts && is_enabled(overrides) {
            let policy = if config.deletes { "delete" } else { "" };
            config
                .set(CLEANUP_POLICY, policy)
                .expect("both are policies");
        }
    }
}

impl Image {
    pub(super) fn apply_to_tiers(&mut self, record: &TierRecord) -> Effect {
        let tiers = &mut self.tiers;
        match *record {
            TierRecord::Owner { owner, phase } => {
                if *tiers.owner.get_or_insert(owner) == owner {
                    tiers.phase = tiers.phase.max(phase);
                    self.settings_version += 1;
                }
            }
            TierRecord::Counters {
                last_number,
                first_epoch,
            } => {
                tiers.last_number = tiers.last_number.max(last_number);
                self.cluster.first_epoch = self.cluster.first_epoch.max(Epoch(first_epoch));
            }
            TierRecord::Live { topic_id, number } => {
                _ = tiers.live.insert(TopicId(topic_id), number)
            }
            TierRecord::Retired(it) => {
                if tiers.live.get(&TopicId(it.topic_id)) != Some(&it.number) {
                    tiers.retired.insert((TopicId(it.topic_id), it.number), it);
                }
            }
            TierRecord::Purged { topic_id, number } => {
                _ = tiers.retired.remove(&(TopicId(topic_id), number))
            }
            TierRecord::Archive(ref record) => return self.apply_to_archive(record),
            TierRecord::Restored(id, ref it) => {
                tiers.restored.insert(TopicId(id), it.clone());
                if let Some(topic) = self.topic(TopicId(id)) {
                    return self.configure_topic(
                        topic.id,
                        &topic.overrides.clone(),
                        &super::Derived::default(),
                    );
                }
            }
        }
        Effect::None
    }

    /// The part of a snapshot that follows the topics, whose epochs may be below the first one.
    pub(super) fn tier_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let Tiers {
            owner,
            phase,
            last_number,
            ..
        } = self.tiers;
        let counters = self.tiers.is_used().then_some(TierRecord::Counters {
            last_number,
            first_epoch: self.cluster.first_epoch.0,
        });
        let retired = self
            .tiers
            .retired
            .values()
            .copied()
            .map(TierRecord::Retired);
        retired
            .chain(counters)
            .chain(owner.map(|owner| TierRecord::Owner { owner, phase }))
            .chain(
                self.tiers
                    .archive
                    .records(&self.tiers)
                    .map(TierRecord::from),
            )
            .map(Into::into)
    }

    /// The objects of topics that no longer exist, whether or not they were tiered until their deletion.
    pub fn retired_of_deleted(&self) -> impl Iterator<Item = &Retired> {
        let retired = self.tiers.retired.values();
        retired.filter(|it| self.topic(TopicId(it.topic_id)).is_none())
    }

    /// The number of a topic that is uploaded. Group offsets are, as soon as the cluster has a bucket.
    #[must_use]
    pub fn tier_number(&self, topic: &Topic) -> Option<u32> {
        self.usable_number(topic, self.tiers.live.get(&topic.id).copied())
    }

    /// The topics of [`Image::topics_by_name`] sorted by id, with their [`Image::tier_number`].
    pub fn numbered_topics(&self) -> impl Iterator<Item = (&Topic, Option<u32>)> {
        let has_name = move |topic: &&Topic| {
            self.by_name.len() == self.topics.len()
                || self.by_name.get(&topic.name) == Some(&topic.id)
        };
        let mut live = ascending_lookup(&self.tiers.live);
        let topics = self.topics.values().filter(has_name);
        topics.map(move |topic| (topic, self.usable_number(topic, live(topic.id))))
    }

    fn usable_number(&self, topic: &Topic, live: Option<u32>) -> Option<u32> {
        if *topic.name == *OFFSETS.name {
            return (self.tiers.phase == Phase::Active).then_some(0);
        }
        live.filter(|_| !topic.config.is_being_restored())
    }

    /// The only leader epoch of a topic on a standalone node. Internal topics may precede a restore.
    #[must_use]
    pub fn standalone_epoch(&self, topic: TopicId) -> Epoch {
        Some(self.cluster.first_epoch)
            .filter(|it| it.0 > 0 && self.topic(topic).is_some_and(|it| !is_internal(&it.name)))
            .unwrap_or_default()
    }
}
