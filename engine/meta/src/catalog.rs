//! The part of the metadata that the controller keeps in the bucket. Its encoding is a stored format.

use highwater_base::BatchHeader;
use highwater_base::limits::PARTITIONS_PER_TOPIC_MAX;
use serde::{Deserialize, Serialize};

use crate::config::broker::Layer;
use crate::config::shared::PUBLISHED;
use crate::config::shared::former::FormerSettings;
use crate::config::topic;
use crate::image::Image;
use crate::image::archive::ArchiveRecord;
use crate::image::nodes::REMOVED_DISKS;
use crate::image::tiers::TierRecord;
use crate::record::{MetadataRecord, decode_batch, encode_batch};

/// A restored cluster skips at least this many producer ids, which the lost one may have issued.
pub const PRODUCER_ID_JUMP: i64 = 1 << 32;
const BATCH_RECORDS: usize = 100;
/// A mirror's progress is rounded down to this, so that it does not cause a new catalog every minute.
const MIRROR_PROGRESS_MS: i64 = 3_600_000;
/// A restored topic keeps the values of these keys, whatever the new cluster's defaults are.
const KEPT_DEFAULTS: [&str; 9] = [
    "cleanup.policy",
    "delete.retention.ms",
    "local.retention.bytes",
    "local.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// One topic, tiered or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogTopic {
    pub id: [u8; 16],
    pub name: String,
    pub partitions: u32,
    /// -1 on a standalone node.
    pub replication_factor: i32,
    /// `None` if the bucket has no records of it.
    pub number: Option<u32>,
    pub is_compacted: bool,
    pub overrides: Vec<(String, String)>,
}

/// See the module. It has nothing that changes with elections, moves or new producers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub topics: Vec<CatalogTopic>,
    pub topic_defaults: Vec<(String, String)>,
    /// What was set for all brokers at run time.
    pub settings: Vec<(String, String)>,
    /// The first producer id of a restored cluster.
    pub next_producer_id: i64,
    pub last_number: u32,
    pub first_epoch: u32,
    /// Batches of metadata records: users, ACLs, quotas, the settings of groups, and retired topics. From
    /// cluster version 6 on also that version, mirrors, attached topics, and the settings of single nodes.
    /// Releases after 0.4.0 add the [`FormerSettings`].
    pub batches: Vec<Vec<u8>>,
}

/// Encodes records for a catalog, or for the steps of a restore.
#[must_use]
pub fn batches_of(records: &[MetadataRecord]) -> Vec<Vec<u8>> {
    records
        .chunks(BATCH_RECORDS)
        .map(|it| encode_batch(it, 0))
        .collect()
}

/// The records that catalogs lacked before cluster version 6. A restore recognizes them by the first one.
fn archive_records(image: &Image) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::VersionFinalized { version: 6 }];

    let mut mirrors = image.mirrors.clone();
    for checkpoint in mirrors.checkpoints.values_mut() {
        checkpoint.current_ms -= checkpoint.current_ms % MIRROR_PROGRESS_MS;
    }
    records.extend(image.delegations.records());
    records.extend(mirrors.restorable_records());

    for (id, attachment) in &image.tiers.attached {
        let attached = ArchiveRecord::Attached {
            topic_id: id.0,
            attachment: attachment.clone(),
        };
        records.push(TierRecord::from(attached).into());
    }

    for (layer, config) in image.dynamic().layers() {
        let mut config = config.to_vec();
        // The cluster maintains these keys itself.
        config.retain(|(key, _)| key != PUBLISHED && key != REMOVED_DISKS);
        if let (Layer::Node(id), false) = (layer, config.is_empty()) {
            records.push(MetadataRecord::BrokerConfig {
                node_id: Some(id),
                config,
            });
        }
    }
    records
}

/// The topics of an image, with all their texts in one buffer. Allocating each would take a core too long.
#[derive(Default)]
struct PackedTopics {
    /// Each topic without its texts, and the number of its overrides.
    topics: Vec<(CatalogTopic, usize)>,
    /// Of each topic the name, and then the key and value of each override.
    texts: String,
    lengths: Vec<usize>,
}

impl PackedTopics {
    fn of(image: &Image) -> PackedTopics {
        let mut packed = PackedTopics::default();
        packed.topics.reserve(image.topic_count());
        for (topic, number) in image.numbered_topics() {
            let assignment = image.cluster.partition(topic.partition(0));
            let bare = CatalogTopic {
                id: topic.id.0,
                partitions: topic.partitions,
                replication_factor: assignment.map_or(-1, |it| it.target.nodes.len() as i32),
                number,
                is_compacted: topic.config.compacts,
                ..CatalogTopic::default()
            };
            packed.topics.push((bare, topic.overrides.len()));

            packed.push_text(&topic.name);
            for (key, value) in &topic.overrides {
                packed.push_text(key);
                packed.push_text(value);
            }
        }
        packed
    }

    fn push_text(&mut self, text: &str) {
        self.texts.push_str(text);
        self.lengths.push(text.len());
    }

    /// The topics in the order of their names.
    fn unpack(self) -> Vec<CatalogTopic> {
        let (mut rest, mut lengths) = (self.texts.as_str(), self.lengths.into_iter());
        let mut next_text = || {
            let (text, after) = rest.split_at(lengths.next().expect("each text has a length"));
            rest = after;
            text.to_owned()
        };

        let mut topics = Vec::with_capacity(self.topics.len());
        for (mut topic, overrides) in self.topics {
            topic.name = next_text();
            topic.overrides = (0..overrides).map(|_| (next_text(), next_text())).collect();
            topics.push(topic);
        }
        topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        topics
    }
}

impl Catalog {
    /// Whether a cluster can have written it.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let fits = |topic: &CatalogTopic| {
            (1..=PARTITIONS_PER_TOPIC_MAX).contains(&(topic.partitions as usize))
        };
        self.topics.iter().all(fits)
    }

    /// The `delete_retention_hours` of the cluster that has written it.
    #[must_use]
    pub fn undo_hours(&self) -> u64 {
        let last_record = self.batches.last().and_then(|batch| {
            let header = BatchHeader::parse(batch).ok()?;
            decode_batch(&header, batch).ok()?.pop()
        });
        let settings = match last_record {
            Some(MetadataRecord::BrokerConfig {
                node_id: None,
                config,
            }) => config.into(),
            _ => FormerSettings::default(),
        };
        settings.undo_hours()
    }

    /// Copies what it needs of the image. The result does the costly rest, on any thread.
    pub fn of(image: &Image) -> impl FnOnce() -> Catalog + Send + use<> {
        let topics = PackedTopics::of(image);

        let defaults = KEPT_DEFAULTS.into_iter().filter_map(topic::find);
        let catalog = Catalog {
            topics: Vec::new(),
            topic_defaults: defaults
                .map(|key| (key.name.to_owned(), image.defaults().value(key)))
                .collect(),
            settings: image.dynamic().layer(Layer::Cluster).to_vec(),
            next_producer_id: (image.next_producer_id() / PRODUCER_ID_JUMP + 2) * PRODUCER_ID_JUMP,
            last_number: image.tiers.last_number,
            first_epoch: image.cluster.first_epoch.0,
            batches: Vec::new(),
        };
        let retired = image
            .tiers
            .retired
            .values()
            .map(|it| TierRecord::Retired(*it).into());
        let mut records = Vec::from_iter(image.group_settings.records().chain(retired));

        records.extend(archive_records(image));

        // The settings of all brokers have their own field, so this record is free for another use. No
        // controller applies it, and so the restore of an earlier release ignores it.
        let settings = FormerSettings::pairs_of(image).map(|config| MetadataRecord::BrokerConfig {
            node_id: None,
            config,
        });

        let security = image.security.clone();
        move || {
            // The settings come last, so that `undo_hours` decodes only one batch.
            records.extend(security.records().chain(settings));
            Catalog {
                topics: topics.unpack(),
                batches: batches_of(&records),
                ..catalog
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TopicConfig;
    use crate::image::tiers::ENABLE;

    #[test]
    fn a_catalog_has_the_topics_of_one_moment_in_the_order_of_their_names() {
        let settings = [("retention.ms", "5"), (ENABLE, "true")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let mut image = Image::new(1, TopicConfig::default());
        let mut expected = Vec::new();
        for (id, name, overrides, number) in [
            (4, "a", 2, Some(1)),
            (1, "bb", 0, None),
            (3, "c", 1, None),
            (2, "d", 2, Some(2)),
        ] {
            let overrides = settings[..overrides].to_vec();
            image.apply(&MetadataRecord::Topic {
                topic_id: [id; 16],
                name: name.into(),
                partitions: 3,
                core_slot_base: 0,
                config: overrides.clone(),
            });
            expected.push(CatalogTopic {
                id: [id; 16],
                name: name.into(),
                partitions: 3,
                replication_factor: -1,
                number,
                is_compacted: false,
                overrides,
            });
        }

        let build = Catalog::of(&image);
        image.apply(&MetadataRecord::TopicDeleted { topic_id: [2; 16] });
        assert_eq!(build().topics, expected);
    }
}
