//! The part of the metadata that the controller keeps in the bucket. Its encoding is a stored format.

use highwater_base::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_membership::version::ARCHIVE;
use serde::{Deserialize, Serialize};

use crate::config::broker::Layer;
use crate::config::shared::PUBLISHED;
use crate::config::topic;
use crate::image::Image;
use crate::image::archive::ArchiveRecord;
use crate::image::nodes::REMOVED_DISKS;
use crate::image::tiers::TierRecord;
use crate::record::{MetadataRecord, encode_batch};

/// A restored cluster skips at least this many producer ids, which the lost one may have issued.
pub const PRODUCER_ID_JUMP: i64 = 1 << 32;
const BATCH_RECORDS: usize = 100;
/// A mirror's progress is rounded down to this, so that it does not cause a new catalog every minute.
const MIRROR_PROGRESS_MS: i64 = 3_600_000;
/// A restored topic keeps the values of these keys, whatever the new cluster's defaults are.
const KEPT_DEFAULTS: [&str; 7] = [
    "cleanup.policy",
    "local.retention.bytes",
    "local.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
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

/// The records that a catalog has from cluster version 6 on.
fn archive_records(image: &Image) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::VersionFinalized { version: ARCHIVE }];

    let mut mirrors = image.mirrors.clone();
    for checkpoint in mirrors.checkpoints.values_mut() {
        checkpoint.current_ms -= checkpoint.current_ms % MIRROR_PROGRESS_MS;
    }
    records.extend(image.delegations.records());
    records.extend(mirrors.records());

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

impl Catalog {
    /// Whether a cluster can have written it.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let fits = |topic: &CatalogTopic| {
            (1..=PARTITIONS_PER_TOPIC_MAX).contains(&(topic.partitions as usize))
        };
        self.topics.iter().all(fits)
    }

    /// Copies what it needs of the image. The result does the costly rest, on any thread.
    pub fn of(image: &Image) -> impl FnOnce() -> Catalog + Send + use<> {
        let topics = image.topics_by_name().map(|it| CatalogTopic {
            id: it.id.0,
            name: it.name.to_string(),
            partitions: it.partitions,
            replication_factor: image
                .cluster
                .partition(it.partition(0))
                .map_or(-1, |it| it.target.nodes.len() as i32),
            number: image.tier_number(it),
            is_compacted: it.config.compacts,
            overrides: it.overrides.clone(),
        });
        let is_standalone = image.cluster.nodes().next().is_none();
        let is_archive = is_standalone || image.cluster.version() >= ARCHIVE;

        let defaults = KEPT_DEFAULTS.into_iter().filter_map(topic::find);
        let catalog = Catalog {
            topics: topics.collect(),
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
        if is_archive {
            records.extend(archive_records(image));
        }

        let security = image.security.clone();
        move || {
            records.extend(security.records());
            Catalog {
                batches: batches_of(&records),
                ..catalog
            }
        }
    }
}
