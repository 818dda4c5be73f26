//! What the metadata has of the bucket since cluster version 6: whether this copy of the cluster may write
//! there, where short logs resume, and what operators have ordered.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{PartitionIndex, TopicId};
use highwater_consensus::Partition;
use rkyv::{Archive, Deserialize, Serialize};

use crate::image::tiers::{Phase, TierRecord, Tiers, ascending_lookup};
use crate::image::{Effect, Image};
use crate::record::MetadataRecord;

/// Why a cluster only reads its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum ReadOnly {
    /// It comes from `cluster recover`. Only a claim ends this.
    Recovered,
    /// The controller has yet to take the bucket from this owner, or else to claim an unused one.
    Claiming { replaces: Option<[u8; 16]> },
    /// The controller has found another owner there, or another renewal than the metadata's.
    Mismatch,
}

/// The cluster's relation to its bucket. `highwater_tiering::owner` explains renewals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Standing {
    pub renewals: u64,
    pub renewed_ms: i64,
    pub read_only: Option<ReadOnly>,
}

/// The times of an operator's last commands for a topic, or 0. They only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Orders {
    pub accepted_ms: i64,
    pub purged_ms: i64,
}

/// What a leader has concluded from the bucket, for all later leaders of its partition.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Resumption {
    /// Its leader epoch. The unclean elections up to this one are settled.
    pub epoch: u32,
    /// The bucket has the records before this offset, so the log accepts none until it has reached it.
    pub offset: i64,
}

/// A leader's request to record a [`Resumption`].
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Proposal {
    pub topic_id: [u8; 16],
    pub partition: i32,
    /// The topic's number in the bucket and its [`Orders::accepted_ms`], as the leader knew them.
    pub number: u32,
    pub accepted_ms: i64,
    pub resumption: Resumption,
}

/// Where an attached topic has its records.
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
pub struct Attachment {
    /// The name of a `[bucket.NAME]` in the nodes' files, or empty for the cluster's own bucket.
    pub bucket: String,
    /// The topic's id and number there.
    pub source_id: [u8; 16],
    pub number: u32,
    /// `None` follows the uploads of the bucket's owner.
    pub until_ms: Option<i64>,
}

/// One change of [`Archival`].
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum ArchiveRecord {
    /// It has no effect unless the owner and the former standing are still these.
    Standing {
        owner: [u8; 16],
        from: Standing,
        to: Standing,
    },
    /// `highwater tier claim` gives the cluster a new id, which none of its copies has.
    Claimed {
        owner: [u8; 16],
        replaces: Option<[u8; 16]>,
    },
    Proposed(Proposal),
    /// Only in a snapshot.
    Resumed {
        topic_id: [u8; 16],
        partition: i32,
        resumption: Resumption,
    },
    /// Only in a snapshot.
    Ordered {
        topic_id: [u8; 16],
        orders: Orders,
    },
    /// It precedes the topic.
    Attached {
        topic_id: [u8; 16],
        attachment: Attachment,
    },
    LossAccepted {
        topic_id: [u8; 16],
        at_ms: i64,
    },
    /// The dropped records of one topic, or else the objects of all deleted topics.
    Purged {
        topic_id: Option<[u8; 16]>,
        at_ms: i64,
    },
    /// A catalog of this owner lists so many partitions of the topic, so their uploads may begin.
    Listed {
        owner: [u8; 16],
        topic_id: [u8; 16],
        number: u32,
        partitions: u32,
    },
}

impl From<ArchiveRecord> for MetadataRecord {
    fn from(record: ArchiveRecord) -> MetadataRecord {
        TierRecord::from(record).into()
    }
}

impl From<ArchiveRecord> for TierRecord {
    fn from(record: ArchiveRecord) -> TierRecord {
        TierRecord::Archive(Box::new(record))
    }
}

/// The state that [`ArchiveRecord`]s change. It has at most one entry for each tiered topic and partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archival {
    pub standing: Standing,
    orders: BTreeMap<TopicId, Orders>,
    resumptions: BTreeMap<Partition, Resumption>,
    /// The partition counts that the bucket's catalog is known to have.
    listed: BTreeMap<TopicId, u32>,
}

impl Archival {
    #[must_use]
    pub fn orders(&self, topic: TopicId) -> Orders {
        self.orders.get(&topic).copied().unwrap_or_default()
    }

    #[must_use]
    pub fn resumption(&self, partition: Partition) -> Resumption {
        self.resumptions
            .get(&partition)
            .copied()
            .unwrap_or_default()
    }

    /// How many partitions of a topic a restore would find.
    #[must_use]
    pub fn listed_partitions(&self, topic: TopicId) -> u32 {
        self.listed.get(&topic).copied().unwrap_or(0)
    }

    /// A topic is deleted, or no longer tiered.
    pub(super) fn forget(&mut self, topic: TopicId) {
        let partitions = (topic, PartitionIndex(0))..=(topic, PartitionIndex(i32::MAX));
        self.resumptions
            .extract_if(partitions, |_, _| true)
            .for_each(drop);
        self.orders.remove(&topic);
        self.listed.remove(&topic);
    }

    /// The part of a snapshot that follows the topics and the owner.
    pub(super) fn records(&self, tiers: &Tiers) -> impl Iterator<Item = ArchiveRecord> {
        let (from, to) = (Standing::default(), self.standing);
        let standing = tiers
            .owner
            .filter(|_| from != to)
            .map(|owner| ArchiveRecord::Standing { owner, from, to });
        let orders = self
            .orders
            .iter()
            .map(|(id, &orders)| ArchiveRecord::Ordered {
                topic_id: id.0,
                orders,
            });
        let resumptions =
            self.resumptions
                .iter()
                .map(|((id, index), &resumption)| ArchiveRecord::Resumed {
                    topic_id: id.0,
                    partition: index.0,
                    resumption,
                });
        let listed = self
            .listed
            .iter()
            .filter_map(|(id, &partitions)| tiers.listing(*id, partitions));
        standing
            .into_iter()
            .chain(orders)
            .chain(resumptions)
            .chain(listed)
    }
}

impl Tiers {
    fn listing(&self, topic: TopicId, partitions: u32) -> Option<ArchiveRecord> {
        Some(ArchiveRecord::Listed {
            owner: self.owner?,
            topic_id: topic.0,
            number: *self.live.get(&topic)?,
            partitions,
        })
    }

    fn claim(&mut self, owner: [u8; 16], replaces: Option<[u8; 16]>) {
        self.owner = Some(owner);
        self.phase = Phase::Active;
        self.archive.standing = Standing {
            read_only: Some(ReadOnly::Claiming { replaces }),
            ..Standing::default()
        };

        // The bucket may be a new one, or have another cluster's catalog.
        self.archive.listed.clear();
        // The former owner may have brought a deleted topic back, so each one's time begins anew.
        for retired in self.retired.values_mut() {
            retired.due_ms = None;
        }
    }
}

impl Image {
    /// The records that may be logged once the catalog of this image is in the bucket.
    pub fn pending_listings(&self) -> impl Iterator<Item = ArchiveRecord> {
        let mut live = ascending_lookup(&self.tiers.live);
        let mut listed = ascending_lookup(&self.tiers.archive.listed);
        self.topics
            .values()
            .filter(move |topic| listed(topic.id).unwrap_or(0) < topic.partitions)
            .filter(move |topic| live(topic.id).is_some())
            .filter(|topic| self.tier_number(topic).is_some())
            .filter_map(|topic| self.tiers.listing(topic.id, topic.partitions))
    }

    pub(super) fn apply_to_archive(&mut self, record: &ArchiveRecord) -> Effect {
        let tiers = &mut self.tiers;
        match *record {
            ArchiveRecord::Attached {
                topic_id,
                ref attachment,
            } => {
                tiers.attached.insert(TopicId(topic_id), attachment.clone());
                Effect::None
            }
            ArchiveRecord::Standing { owner, from, to } => {
                if tiers.owner == Some(owner) && tiers.archive.standing == from {
                    tiers.archive.standing = to;
                    // The first renewal follows the upgrade, from which on leaders write format 2.
                    self.settings_version +=
                        u64::from(from.read_only != to.read_only || from.renewals == 0);
                }
                Effect::None
            }
            ArchiveRecord::Claimed { owner, replaces } => {
                tiers.claim(owner, replaces);
                self.settings_version += 1;
                Effect::None
            }
            ArchiveRecord::Listed {
                topic_id,
                partitions,
                ..
            } => self.note_listed(record, TopicId(topic_id), partitions),
            ArchiveRecord::Proposed(proposal) => match self.is_current(&proposal) {
                true => self.resume(proposal.topic_id, proposal.partition, proposal.resumption),
                false => Effect::None,
            },
            ArchiveRecord::Resumed {
                topic_id,
                partition,
                resumption,
            } => self.resume(topic_id, partition, resumption),
            ArchiveRecord::Ordered { topic_id, orders } => {
                self.order(TopicId(topic_id), |it| *it = orders)
            }
            ArchiveRecord::LossAccepted { topic_id, at_ms } => {
                self.accept_loss(TopicId(topic_id), at_ms)
            }
            ArchiveRecord::Purged { topic_id, at_ms } => {
                for retired in tiers.retired.values_mut() {
                    if topic_id.map_or(retired.is_deleted, |id| id == retired.topic_id) {
                        retired.due_ms = Some(at_ms);
                    }
                }
                topic_id.map_or(Effect::None, |id| {
                    self.order(TopicId(id), |it| it.purged_ms = at_ms.max(it.purged_ms + 1))
                })
            }
        }
    }

    /// Whether the log still waits for a proposal. Otherwise it may have taken records meanwhile, which the
    /// proposal would hide.
    pub(crate) fn is_current(&self, proposal: &Proposal) -> bool {
        let topic = TopicId(proposal.topic_id);
        let assignment = self
            .cluster
            .partition((topic, PartitionIndex(proposal.partition)));
        let is_of_leader = assignment.is_none_or(|it| it.epoch.0 == proposal.resumption.epoch);
        self.tiers.live.get(&topic) == Some(&proposal.number)
            && (is_of_leader
                && self.tiers.archive.orders(topic).accepted_ms == proposal.accepted_ms
                || mutant("O24"))
    }

    fn note_listed(&mut self, record: &ArchiveRecord, topic: TopicId, partitions: u32) -> Effect {
        // The cluster or the topic may have begun anew in the bucket while the catalog was written.
        if self.tiers.listing(topic, partitions).as_ref() != Some(record) {
            return Effect::None;
        }
        self.tiers.archive.listed.insert(topic, partitions);
        Effect::Reconfigure { topic }
    }

    fn resume(&mut self, topic_id: [u8; 16], partition: i32, resumption: Resumption) -> Effect {
        let partition = (TopicId(topic_id), PartitionIndex(partition));
        let known = self.tiers.archive.resumptions.entry(partition).or_default();
        known.epoch = resumption.epoch;
        known.offset = known.offset.max(resumption.offset);
        Effect::Resume { partition }
    }

    fn order(&mut self, topic: TopicId, change: impl FnOnce(&mut Orders)) -> Effect {
        if self.topic(topic).is_none() || !self.tiers.live.contains_key(&topic) {
            return Effect::None;
        }
        change(self.tiers.archive.orders.entry(topic).or_default());
        Effect::Reconfigure { topic }
    }

    /// No partition of the topic waits for the bucket any longer.
    fn accept_loss(&mut self, id: TopicId, at_ms: i64) -> Effect {
        let Some(topic) = self.topics.get(&id).filter(|it| it.config.is_tiered) else {
            return Effect::None;
        };

        let resumptions = &mut self.tiers.archive.resumptions;
        for partition in (0..topic.partitions).map(|index| topic.partition(index)) {
            if let Some(epoch) = self
                .cluster
                .partition(partition)
                .and_then(|it| it.unclean_epoch)
            {
                resumptions.entry(partition).or_default().epoch = epoch.0;
            }
            // Only a compacted log needs the bucket to reach its offset.
            if topic.config.compacts {
                resumptions.entry(partition).and_modify(|it| it.offset = 0);
            }
        }
        self.order(id, |it| it.accepted_ms = at_ms.max(it.accepted_ms + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TopicConfig;
    use crate::image::tiers::ENABLE;

    const TOPIC: [u8; 16] = [7; 16];
    const PARTITION: Partition = (TopicId(TOPIC), PartitionIndex(0));
    const PROPOSAL: Proposal = Proposal {
        topic_id: TOPIC,
        partition: 0,
        number: 1,
        accepted_ms: 0,
        resumption: Resumption {
            epoch: 0,
            offset: 300,
        },
    };

    fn image_of(records: impl IntoIterator<Item = MetadataRecord>) -> Image {
        let mut image = Image::new(1, TopicConfig::default());
        for record in records {
            image.apply(&record);
        }
        image
    }

    fn with_topic<const N: usize>(records: [ArchiveRecord; N]) -> Image {
        let topic = MetadataRecord::Topic {
            topic_id: TOPIC,
            name: "trades".into(),
            partitions: 1,
            core_slot_base: 0,
            config: vec![(ENABLE.into(), "true".into())],
        };
        image_of([topic].into_iter().chain(records.map(Into::into)))
    }

    #[test]
    fn a_proposal_is_void_once_the_log_has_taken_records_again() {
        let accepted = ArchiveRecord::LossAccepted {
            topic_id: TOPIC,
            at_ms: 5,
        };
        let image = with_topic([accepted, ArchiveRecord::Proposed(PROPOSAL)]);
        assert_eq!(image.tiers.archive.resumption(PARTITION).offset, 0);
    }

    #[test]
    fn a_listing_counts_only_for_the_owner_that_has_published_it() {
        let claim = |id| ArchiveRecord::Claimed {
            owner: [id; 16],
            replaces: None,
        };
        let listing = with_topic([claim(1)]).pending_listings().next().unwrap();

        let image = with_topic([claim(1), listing.clone()]);
        assert_eq!(image.pending_listings().count(), 0);
        assert_eq!(image_of(image.snapshot()).tiers, image.tiers);

        let image = with_topic([claim(1), listing.clone(), claim(2), listing]);
        assert_eq!(image.tiers.archive.listed_partitions(TopicId(TOPIC)), 0);
    }

    #[test]
    fn a_snapshot_keeps_the_standing_the_orders_and_the_resumptions() {
        let image = with_topic([
            ArchiveRecord::Claimed {
                owner: [1; 16],
                replaces: Some([2; 16]),
            },
            ArchiveRecord::Proposed(PROPOSAL),
            ArchiveRecord::Purged {
                topic_id: Some(TOPIC),
                at_ms: 9,
            },
        ]);
        assert_eq!(
            image.tiers.archive.resumption(PARTITION),
            PROPOSAL.resumption
        );
        assert_eq!(image_of(image.snapshot()).tiers, image.tiers);
    }
}
