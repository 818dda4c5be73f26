//! Sorts the metadata records of a catalog into those that a restore sends, and those that it only names.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::BatchHeader;
use highwater_meta::catalog::Catalog;
use highwater_meta::config::shared::former::FormerSettings;
use highwater_meta::image::archive::ArchiveRecord;
use highwater_meta::image::mirrors::MirrorRecord;
use highwater_meta::image::tiers::{Retired, TierRecord};
use highwater_meta::mirror::{Checkpoint, Phase, State};
use highwater_meta::record::{MetadataRecord, decode_batch};

use crate::partition::Partition;

#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    /// Users, ACLs, quotas, the settings of groups, and retired topics.
    pub records: Vec<MetadataRecord>,
    mirrors: Vec<MirrorRecord>,
    /// The ids of the attached topics.
    pub attached: BTreeSet<[u8; 16]>,
    /// Descriptions of the settings of single nodes, whose ids mean nothing in another cluster.
    pub node_settings: Vec<String>,
    /// What the nodes' files closed and kept. Catalogs lack this up to release 0.4.0.
    pub recorded_settings: Option<FormerSettings>,
    /// The catalog is of cluster version 6 or later. Earlier ones have only `records`.
    pub is_complete: bool,
    /// Descriptions of the batches that cannot be decoded.
    pub unreadable: Vec<String>,
}

impl Metadata {
    pub fn of(catalog: &Catalog) -> Metadata {
        let mut metadata = Metadata::default();
        for (at, batch) in catalog.batches.iter().enumerate() {
            match BatchHeader::parse(batch).map(|header| decode_batch(&header, batch)) {
                Ok(Ok(records)) => records.into_iter().for_each(|it| metadata.add(it)),
                _ => metadata.unreadable.push(format!(
                    "the users, ACLs, quotas or mirrors in batch {at} of the catalog: this release cannot \
                     decode them"
                )),
            }
        }
        metadata
    }

    fn add(&mut self, record: MetadataRecord) {
        if let MetadataRecord::Tier(tier) = &record
            && let TierRecord::Archive(archive) = &**tier
            && let ArchiveRecord::Attached { topic_id, .. } = **archive
        {
            self.attached.insert(topic_id);
            return;
        }

        match record {
            MetadataRecord::VersionFinalized { .. } => self.is_complete = true,
            MetadataRecord::Mirror(record) => self.mirrors.push(*record),
            MetadataRecord::BrokerConfig {
                node_id: Some(node),
                config,
            } => {
                for (key, value) in config {
                    self.node_settings
                        .push(format!("the setting {key}={value} of node {node}"));
                }
            }
            MetadataRecord::BrokerConfig {
                node_id: None,
                config,
            } => self.recorded_settings = Some(config.into()),
            other => self.records.push(other),
        }
    }

    /// The recorded settings. Without them, users and ACLs are the only traces of a secured cluster, and an
    /// unreadable batch may have had those.
    pub fn former_settings(&self) -> Option<FormerSettings> {
        let is_trace = |record: &MetadataRecord| {
            matches!(
                record,
                MetadataRecord::Credential { .. } | MetadataRecord::Acl { .. }
            )
        };
        let may_be_secured = self.records.iter().any(is_trace) || !self.unreadable.is_empty();
        let assumed = || may_be_secured.then(FormerSettings::assumed_secured);
        self.recorded_settings.clone().or_else(assumed)
    }

    /// The topics that were deleted or are no longer tiered, and whose objects stay for a while.
    pub fn retired(&self) -> impl Iterator<Item = Retired> {
        self.records.iter().filter_map(|record| match record {
            MetadataRecord::Tier(record) => match **record {
                TierRecord::Retired(retired) => Some(retired),
                _ => None,
            },
            _ => None,
        })
    }

    /// The mirrors that have not finished.
    pub fn mirror_names(&self) -> impl Iterator<Item = &String> {
        self.mirrors.iter().filter_map(|record| match record {
            MirrorRecord::Defined(it) if it.state != State::Finished => Some(&it.name),
            _ => None,
        })
    }

    /// The mirror of each read-only copy, by the topic's id.
    pub fn copies(&self) -> BTreeMap<[u8; 16], &String> {
        BTreeMap::from_iter(self.mirrors.iter().filter_map(|record| match record {
            MirrorRecord::Linked(it) if it.phase != Phase::Released => Some((it.id, &it.mirror)),
            _ => None,
        }))
    }

    /// The records that bring the mirrors back, claiming no more than the restored partitions have.
    pub fn mirror_records<'a>(
        &self,
        restored: impl Iterator<Item = &'a Partition>,
    ) -> Vec<MetadataRecord> {
        let key = |it: &Partition| (it.prefix.topic.0, it.prefix.partition as i32);
        let restored = BTreeMap::from_iter(restored.map(|it| (key(it), it)));

        let limited = self.mirrors.iter().cloned().filter_map(|record| {
            let MirrorRecord::Checkpoint(key, known) = record else {
                return Some(record);
            };
            // A copy that was not tiered is empty, and begins anew.
            let partition = restored.get(&key)?;
            let checkpoint = Checkpoint {
                agreed_end: known.agreed_end.min(partition.offsets().end),
                current_ms: known.current_ms.min(partition.head.author.at_ms),
                ..known
            };
            Some(MirrorRecord::Checkpoint(key, checkpoint))
        });
        limited.map(Into::into).collect()
    }
}
