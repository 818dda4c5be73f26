//! The metadata image: a pure fold of the metadata records, held by every core for itself.
//!
//! `apply` is the only way to change it. It also returns what the core that holds the image has to
//! do about the change: open partitions, drop them, hand a new configuration to the store. The images of
//! a node's cores share their large immutable parts (`sharing`).

pub mod archive;
pub mod delegations;
mod exposure;
pub mod mirrors;
mod mode;
mod names;
pub(crate) mod nodes;
mod paging;
mod replicas;
pub mod security;
mod settings;
mod sharing;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod tiers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use highwater_base::LookupMap;
use highwater_base::{CoreId, NodeId, Offset, PartitionIndex, TopicId};
use highwater_consensus::Partition;
use highwater_membership::{Change, Cluster, Record, core_of_slot};

pub use self::names::{is_internal, is_topic_name, unified};
pub(crate) use self::sharing::metadata_bytes;
pub use self::sharing::{Derived, REPLICA_BYTES};
pub use self::snapshot::SnapshotPart;
use super::record::MetadataRecord;
use crate::config::broker::{DynamicConfig, Layer};
use crate::config::group::GroupSettings;
use crate::config::shared::SharedSettings;
use crate::config::{ReplicaSelector, TopicConfig};

/// One topic.
#[derive(Clone, Debug)]
pub struct Topic {
    pub id: TopicId,
    pub name: Arc<str>,
    pub partitions: u32,
    pub core_slot_base: u32,
    pub config: Arc<TopicConfig>,
    pub overrides: Vec<(String, String)>,
}

impl Topic {
    /// One of its partitions as replicas name it.
    #[must_use]
    pub fn partition(&self, partition: u32) -> Partition {
        (self.id, PartitionIndex(partition as i32))
    }
}

/// What a core has to do after a record was applied.
#[derive(Debug)]
pub enum Effect {
    /// Partitions `from..to` of a topic exist now.
    Open { topic: TopicId, from: u32, to: u32 },
    /// The topic is gone; this is what it was.
    Drop { topic: Topic },
    /// The topic's configuration changed.
    Reconfigure { topic: TopicId },
    /// The broker's configuration changed, and with it perhaps that of every topic.
    ReconfigureBroker,
    /// What is in front of an offset of a partition was deleted.
    DeleteRecords {
        partition: Partition,
        before: Offset,
    },
    /// A tiered partition has a new [`archive::Resumption`].
    Resume { partition: Partition },
    /// A snapshot says that this node is getting a replica which does not vote yet.
    Arrive { partition: Partition },
    /// Something about nodes or leaders, and what it has changed.
    Cluster(Record, Option<Change>),
    /// Nothing.
    None,
}

/// Names of deleted topics that are remembered. Offsets committed for a topic beyond them go when
/// a topic of its name is created.
const DELETED_NAMES_MAX: usize = 100_000;

/// All topics and counters.
#[derive(Clone, Debug)]
pub struct Image {
    node_id: i32,
    file_defaults: TopicConfig,
    dynamic: DynamicConfig,
    shared: SharedSettings,
    /// Grows whenever the defaults are computed again.
    settings_version: u64,
    /// The file's defaults, with run-time changes and the cluster's shared settings over them.
    defaults: TopicConfig,
    topics: BTreeMap<TopicId, Topic>,
    by_name: BTreeMap<Arc<str>, TopicId>,
    lookup: LookupMap<Arc<str>, TopicId>,
    /// Topics with `.` or `_` in their names, by [`unified`] name. Only the controller's core has it.
    by_unified: Option<BTreeSet<(Box<str>, TopicId)>>,
    /// Names of topics whose deletion was read and that were not created again.
    deleted: BTreeSet<Arc<str>>,
    partitions: usize,
    next_core_slot: u32,
    next_producer_id: i64,
    placement_version: u64,
    version: u64,
    /// A snapshot that repeats what is known is being read.
    is_in_snapshot: bool,
    /// Where the last one ends in the metadata log.
    snapshot_end: u64,
    /// The next record of a snapshot counts as the one with this offset.
    written_at: Option<u64>,
    /// The offset after the last record that was applied.
    pub applied_end: u64,
    pub group_settings: GroupSettings,
    pub security: security::Security,
    pub tiers: tiers::Tiers,
    pub mirrors: mirrors::Mirrors,
    pub delegations: delegations::Delegations,
    /// By partition, the first offset that clients have left when they deleted records.
    first_kept: BTreeMap<Partition, Offset>,
    /// The disk and address for which a node id is reserved, until that node is removed.
    admitted: BTreeMap<i32, ([u8; 16], String)>,
    /// Nodes, and who leads which partition. A node alone has none of that in its log.
    pub cluster: Cluster,
}

impl Image {
    /// The empty image of a node; `defaults` is where every topic's configuration starts from
    /// unless that is changed at run time.
    #[must_use]
    pub fn new(node_id: i32, defaults: TopicConfig) -> Image {
        Image {
            node_id,
            file_defaults: defaults.clone(),
            dynamic: DynamicConfig::default(),
            shared: SharedSettings::new(NodeId(node_id), &defaults),
            settings_version: 0,
            defaults,
            topics: BTreeMap::new(),
            by_name: BTreeMap::new(),
            lookup: LookupMap::default(),
            by_unified: Some(BTreeSet::new()),
            deleted: BTreeSet::new(),
            partitions: 0,
            next_core_slot: 0,
            next_producer_id: 1,
            placement_version: 0,
            version: 0,
            is_in_snapshot: false,
            snapshot_end: 0,
            written_at: None,
            applied_end: 0,
            group_settings: GroupSettings::default(),
            security: security::Security::default(),
            tiers: tiers::Tiers::default(),
            mirrors: mirrors::Mirrors::default(),
            delegations: delegations::Delegations::default(),
            first_kept: BTreeMap::new(),
            admitted: BTreeMap::new(),
            cluster: Cluster::default(),
        }
    }

    /// Folds one record of a node alone in.
    pub fn apply(&mut self, record: &MetadataRecord) -> Effect {
        self.apply_at(0, record)
    }

    /// Folds in the record that has this offset in the metadata log.
    pub fn apply_at(&mut self, offset: u64, record: &MetadataRecord) -> Effect {
        self.fold(offset, record, &Derived::default())
    }

    fn fold(&mut self, offset: u64, record: &MetadataRecord, derived: &Derived) -> Effect {
        self.applied_end = offset.saturating_add(1);
        if self.passes_over(offset, record) {
            return Effect::None;
        }
        let offset = self.written_at.take().unwrap_or(offset);
        match record {
            MetadataRecord::Topic {
                topic_id,
                name,
                partitions,
                core_slot_base,
                config,
            } => {
                let id = TopicId(*topic_id);
                let topic = derived.topic(|| Topic {
                    id,
                    name: name.as_str().into(),
                    partitions: *partitions,
                    core_slot_base: *core_slot_base,
                    config: Arc::new(self.parse_config(id, name, config)),
                    overrides: config.to_vec(),
                });
                self.add_topic(topic)
            }
            MetadataRecord::Partitions { topic_id, total } => {
                self.grow_topic(TopicId(*topic_id), *total)
            }
            MetadataRecord::TopicDeleted { topic_id } => self.drop_topic(TopicId(*topic_id)),
            MetadataRecord::TopicConfig { topic_id, config } => {
                self.configure_topic(TopicId(*topic_id), config, derived)
            }
            MetadataRecord::ProducerIds { next } => {
                self.next_producer_id = self.next_producer_id.max(*next);
                Effect::None
            }
            MetadataRecord::SnapshotBegin | MetadataRecord::SnapshotEnd => {
                self.security.is_in_snapshot = *record == MetadataRecord::SnapshotBegin;
                Effect::None
            }
            MetadataRecord::WrittenAt { offset } => {
                self.written_at = Some(*offset);
                Effect::None
            }
            MetadataRecord::GroupConfig { group, config } => self.group_settings.put(group, config),
            MetadataRecord::BrokerConfig { node_id, config } => {
                self.configure_broker(*node_id, config)
            }
            MetadataRecord::RecordsDeleted {
                topic_id,
                partition,
                before,
            } => {
                let partition = (TopicId(*topic_id), PartitionIndex(*partition));
                self.delete_records(partition, Offset(*before))
            }
            MetadataRecord::Mirror(record) => self.apply_to_mirrors(record),
            MetadataRecord::Tier(record) => self.apply_to_tiers(record),
            MetadataRecord::Delegation(record) => self.delegate(record),
            MetadataRecord::Credential { user, .. } => {
                self.recheck_mirrors_of(user);
                self.security.apply(record)
            }
            _ if record.is_of_security() => self.security.apply(record),
            _ => self.apply_to_cluster(offset, record),
        }
    }

    fn apply_to_cluster(&mut self, offset: u64, record: &MetadataRecord) -> Effect {
        self.placement_version += 1;
        match record {
            MetadataRecord::Replicas { .. }
            | MetadataRecord::VotersAre(_)
            | MetadataRecord::PlacementNoted { .. }
            | MetadataRecord::UncleanEpoch { .. } => self.place_all(record),
            MetadataRecord::NodeAdmitted {
                node_id,
                disk_id,
                address,
            } => self.admit(*node_id, *disk_id, address),
            _ => self.apply_of_cluster(offset, record),
        }
    }

    fn configure_broker(&mut self, node_id: Option<i32>, config: &[(String, String)]) -> Effect {
        let layer = node_id.map_or(Layer::Cluster, Layer::Node);
        self.dynamic.put(layer, config);
        if let Some(node) = node_id {
            self.load_node_settings(node);
        }
        self.resolve_mode();
        self.shared.resolve(&self.dynamic, &self.cluster);
        self.apply_defaults();
        Effect::ReconfigureBroker
    }

    fn delete_records(&mut self, partition: Partition, before: Offset) -> Effect {
        if !self.topics.contains_key(&partition.0) {
            return Effect::None;
        }
        let first_kept = self.first_kept.entry(partition).or_default();
        *first_kept = before.max(*first_kept);
        Effect::DeleteRecords { partition, before }
    }

    /// The first offset of a partition that no client has deleted.
    #[must_use]
    pub fn first_kept(&self, partition: Partition) -> Offset {
        self.first_kept.get(&partition).copied().unwrap_or_default()
    }

    fn grow_topic(&mut self, id: TopicId, total: u32) -> Effect {
        let Some(topic) = self.topics.get_mut(&id) else {
            return Effect::None;
        };
        let from = topic.partitions;
        topic.partitions = from.max(total);
        let partitions = topic.partitions;
        self.partitions += (topic.partitions - from) as usize;
        self.next_core_slot = self
            .next_core_slot
            .max(topic.core_slot_base.saturating_add(partitions));
        self.configure_quorums(id);
        Effect::Open {
            topic: id,
            from,
            to: partitions,
        }
    }

    fn configure_topic(
        &mut self,
        id: TopicId,
        config: &[(String, String)],
        derived: &Derived,
    ) -> Effect {
        let Some(former) = self.topics.remove(&id) else {
            return Effect::None;
        };
        let topic = derived.topic(|| Topic {
            name: Arc::clone(&former.name),
            config: Arc::new(self.parse_config(id, &former.name, config)),
            overrides: config.to_vec(),
            ..former
        });

        self.placement_version +=
            u64::from(topic.config.leader_racks != former.config.leader_racks);
        self.tiers.follow(&topic);
        self.topics.insert(id, topic);
        self.configure_quorums(id);
        Effect::Reconfigure { topic: id }
    }

    /// The slot that selects a partition's core on this node. `None` when other nodes have it.
    #[must_use]
    pub fn core_slot(&self, topic: &Topic, partition: u32) -> Option<u32> {
        self.core_slots(topic)(partition)
    }

    /// The core that has a partition, on this node with `cores` cores. `None` when other nodes have it.
    #[must_use]
    pub fn core_of(&self, topic: &Topic, partition: u32, cores: usize) -> Option<CoreId> {
        let slot = self.core_slot(topic, partition)?;
        Some(core_of_slot(slot, cores))
    }

    fn drop_topic(&mut self, topic_id: TopicId) -> Effect {
        let Some(topic) = self.topics.remove(&topic_id) else {
            return Effect::None;
        };
        self.placement_version += 1;
        self.tiers.retire(&topic, true);
        self.mirrors.forget(&topic);
        self.by_name.remove(&topic.name);
        self.lookup.remove(&topic.name);
        if let Some(by_unified) = &mut self.by_unified
            && let Some(name) = unified(&topic.name)
        {
            by_unified.remove(&(name.into(), topic.id));
        }
        self.partitions -= topic.partitions as usize;
        self.cluster.remove_topic(topic.id);
        let partitions = topic.partition(0)..(topic.id, PartitionIndex(i32::MAX));
        self.first_kept
            .extract_if(partitions, |_, _| true)
            .for_each(drop);
        if self.deleted.len() < DELETED_NAMES_MAX {
            self.deleted.insert(Arc::clone(&topic.name));
        }
        Effect::Drop { topic }
    }

    fn add_topic(&mut self, topic: Topic) -> Effect {
        let (id, name, partitions) = (topic.id, Arc::clone(&topic.name), topic.partitions);
        if self.topics.contains_key(&id) {
            return Effect::None;
        }
        self.partitions += partitions as usize;
        self.next_core_slot = self
            .next_core_slot
            .max(topic.core_slot_base.saturating_add(partitions));
        self.tiers.follow(&topic);
        self.topics.insert(id, topic);
        self.deleted.remove(&name);
        self.by_name.insert(Arc::clone(&name), id);
        if let Some(by_unified) = &mut self.by_unified
            && let Some(name) = unified(&name)
        {
            by_unified.insert((name.into(), id));
        }
        self.lookup.insert(name, id);
        self.configure_quorums(id);
        Effect::Open {
            topic: id,
            from: 0,
            to: partitions,
        }
    }

    /// Overrides were checked before they were logged; a key that a later version no longer knows
    /// falls back to its default rather than keeping the node down.
    fn parse_config(
        &self,
        id: TopicId,
        topic: &str,
        overrides: &[(String, String)],
    ) -> TopicConfig {
        // `has_own_rules` lists the cases that depend on more than the overrides.
        let mut config = self.defaults.clone();
        if is_internal(topic) {
            config.set_offsets_topic();
            return config;
        }
        tiers::Tiers::adjust_defaults(&mut config, overrides);
        for (key, value) in overrides {
            if let Err(error) = config.set(key, value) {
                tracing::warn!(%error, "topic configuration override ignored");
            }
        }
        if self.tiers.attached.contains_key(&id) {
            config.attach();
        } else if self.tiers.restored.get(&id).is_some_and(|it| it.imports) {
            config.begin_import(None);
        } else if let Some(link) = self.mirrors.active(topic) {
            config.begin_import(Some(&link.mirror));
        }
        config
    }

    /// Whether a topic's configuration may differ from that of others with the same overrides.
    fn has_own_rules(&self, topic: &Topic) -> bool {
        is_internal(&topic.name)
            || self.tiers.attached.contains_key(&topic.id)
            || self
                .tiers
                .restored
                .get(&topic.id)
                .is_some_and(|it| it.imports)
            || self.mirrors.active(&topic.name).is_some()
    }

    /// Whether a topic was here and its deletion was read. One that is only not known may have been
    /// lost with metadata, and come back.
    #[must_use]
    pub fn was_deleted(&self, name: &str) -> bool {
        self.deleted.contains(name)
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id)
    }

    /// The topic with this name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.lookup.get(name).and_then(|id| self.topics.get(id))
    }

    /// A topic whose name differs from this one only in `.` and `_`, or not at all.
    #[must_use]
    pub fn colliding_topic(&self, name: &str) -> Option<&Topic> {
        let wanted: Box<str> = unified(name)?.into();
        let by_unified = self.by_unified.as_ref();
        let by_unified = by_unified.expect("only the controller's core creates topics");
        let mut found = by_unified.range((wanted.clone(), TopicId::ZERO)..);
        let (_, id) = found.next().filter(|(name, _)| *name == wanted)?;
        self.topics.get(id)
    }

    /// All topics in name order.
    pub fn topics_by_name(&self) -> impl Iterator<Item = &Topic> {
        self.by_name.values().filter_map(|id| self.topics.get(id))
    }

    /// All topics in the order of their ids, including one whose name a later topic has taken. That happens
    /// only in an image to which a deletion was not applied.
    #[must_use]
    pub fn topics_by_id(&self) -> Vec<&Topic> {
        self.topics.values().collect()
    }

    /// Topics in name order from `name` on, for paged listings.
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Topic> {
        self.by_name
            .range::<str, _>((std::ops::Bound::Included(name), std::ops::Bound::Unbounded))
            .filter_map(|(_, id)| self.topics.get(id))
    }

    /// Number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Number of partitions of all topics.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions
    }

    /// Number of topics and partitions together: the rows of a response that lists them all.
    #[must_use]
    pub fn entry_count(&self) -> usize {
        self.topic_count() + self.partition_count()
    }

    /// Where the next topic's partitions start in the round over cores.
    #[must_use]
    pub fn next_core_slot(&self) -> u32 {
        self.next_core_slot
    }

    /// The first producer id not handed out.
    #[must_use]
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// Grows with every record; caches of encoded answers are keyed by it.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Grows whenever nodes, replicas or leaders may have changed.
    #[must_use]
    pub fn placement_version(&self) -> u64 {
        self.placement_version
    }

    /// Whether records are skipped now, because they belong to a snapshot of what is known.
    #[must_use]
    pub fn is_in_snapshot(&self) -> bool {
        self.is_in_snapshot
    }

    /// Where the last snapshot ends in the metadata log; 0 when there is none.
    #[must_use]
    pub fn snapshot_end(&self) -> u64 {
        self.snapshot_end
    }

    /// What a topic's configuration starts from.
    #[must_use]
    pub fn defaults(&self) -> &TopicConfig {
        &self.defaults
    }

    /// The same without what was changed at run time.
    #[must_use]
    pub fn file_defaults(&self) -> &TopicConfig {
        &self.file_defaults
    }

    /// What was changed at run time.
    #[must_use]
    pub fn dynamic(&self) -> &DynamicConfig {
        &self.dynamic
    }

    /// The layer of changes that is this node's own.
    #[must_use]
    pub fn own_layer(&self) -> Layer {
        Layer::Node(self.node_id)
    }

    /// `replica.selector.class`, where it was changed at run time.
    #[must_use]
    pub fn replica_selector(&self) -> Option<ReplicaSelector> {
        self.dynamic.replica_selector(self.node_id)
    }

    /// When a scrub of everything was last requested; 0 when none was.
    #[must_use]
    pub fn scrub_requested_ms(&self) -> i64 {
        self.dynamic.scrub_requested_ms(self.node_id)
    }
}
