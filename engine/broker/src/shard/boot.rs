//! From what lies on a disk to a shard: [`recover_shard`]. Whoever calls it has locked the directory,
//! read its superblock and the marks ledgers, replayed the journals, and knows the time and the run.
//!
//! Core 0 recovers the metadata log, passes its records on to the other cores and puts aside what no
//! topic has; every core recovers its own partitions.

mod advice;
mod doubts;
mod format;
mod metadata_copy;
mod metadata_log;
pub(crate) mod partitions;
pub(crate) mod rebuild;
pub mod recovery;
pub mod restored;
pub mod set_aside;
mod store;
#[cfg(test)]
mod tests;

use highwater_base::mutants::mutant;
use highwater_meta::internal_topics;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::disk::BootDisk;
use highwater_base::{CoreId, Now, Offset, Timestamp, TopicId};
use highwater_meta::controller::ControllerConfig;
use highwater_meta::record::MetadataRecord;
use highwater_meta::{Controller, Image, METADATA_TOPIC_ID};
use highwater_replication::Replicator;
use highwater_store::{Barrier, LedgerImage, LogId, PartitionKey, Quorum, Store};
pub use metadata_log::metadata_spec;
pub(crate) use metadata_log::{Unusable, read_metadata};
use set_aside::{Tombstones, report_moved};

use crate::base::identity::NodeIdentity;
use crate::base::quarantine::{DeleteRetention, Entry, Removals};
use crate::owners::cluster::Member;
use crate::owners::cluster::start::{ClusterStart, MetadataStart};
use crate::owners::metadata::controller::NodeMetadata;
use crate::owners::metadata::log::MetadataLog;
use crate::owners::replicas::{follow_expirations, lead};
use crate::owners::scrubbing;
use crate::parts::coordinators::groups::saved_offsets;
use crate::policies::guards::restored_ends;
use crate::shard::{Shard, ShardParts};

/// The metadata log, and all of its records.
struct Replayed {
    start: MetadataStart,
    records: Vec<MetadataRecord>,
    /// See [`LoggedMetadata::deleted_ms`].
    deleted_ms: BTreeMap<TopicId, Timestamp>,
}

/// What a start has found out before its cores recover their shares.
#[derive(Clone, Debug)]
pub struct BootFacts<'a> {
    pub identity: NodeIdentity,
    pub ledgers: &'a LedgerImage,
    /// A run of the node has served before.
    pub has_served: bool,
    pub barrier: Barrier,
    /// Set if the journal is on another device.
    pub journal_barrier: Option<Barrier>,
    /// The journal's device has no cache to flush, even if its filesystem needs a barrier for each write.
    pub is_journal_uncached: bool,
    pub now: Now,
    /// Fresh randomness: for the ids of topics, for those of group members, and for compaction.
    pub seeds: [u64; 3],
    /// The number of records between two snapshots of the metadata log.
    pub metadata_records_max: u64,
    /// Only in a cluster of several nodes.
    pub cluster: Option<ClusterStart>,
}

/// The metadata log as a start finds it.
#[derive(Clone, Debug, Default)]
pub struct LoggedMetadata {
    /// The offset of the first record.
    pub first: u64,
    pub records: Arc<Vec<MetadataRecord>>,
    /// How many of them are known to be committed: all, where the log has no other replica.
    pub committed: usize,
    /// The topics that this startup restores from quarantine.
    pub restored: Vec<TopicId>,
    /// When the log got the deletion of each topic.
    pub deleted_ms: Arc<BTreeMap<TopicId, Timestamp>>,
    /// The fold of the committed records, for the other cores. They share its immutable parts.
    pub image: Option<Arc<Image>>,
}

/// Where a core has the metadata from.
pub enum Metadata<'a> {
    /// Core 0 reads its log, and passes the records on before it recovers anything else.
    Log { pass_on: &'a dyn Fn(LoggedMetadata) },
    /// The others get them.
    Records(LoggedMetadata),
}

/// What core 0 has found of the metadata.
struct RecoveredMetadata {
    node: NodeMetadata,
    start: MetadataStart,
    metadata: LoggedMetadata,
    unknown_topics: Vec<(String, TopicId)>,
}

impl LoggedMetadata {
    /// The records with their offsets.
    fn numbered(&self) -> impl Iterator<Item = (u64, &MetadataRecord)> {
        (self.first..).zip(self.records.iter())
    }

    fn committed(&self) -> impl Iterator<Item = (u64, &MetadataRecord)> {
        self.numbered().take(self.committed)
    }

    /// The oldest metadata that can be in effect, given the `image` of the committed records. The first
    /// snapshot of a shortened log is committed, even if this node has ended before it learned so.
    fn certain_image<'a>(&self, image: &'a Image) -> Cow<'a, Image> {
        let is_end = |it: &MetadataRecord| *it == MetadataRecord::SnapshotEnd;
        let is_behind = self.first > 0 && image.version() == 0 && !mutant("B85");
        let Some(end) = is_behind
            .then(|| self.records.iter().position(is_end))
            .flatten()
        else {
            return Cow::Borrowed(image);
        };

        let mut certain = image.clone();
        for (offset, record) in self.numbered().take(end + 1) {
            certain.apply_at(offset, record);
        }
        Cow::Owned(certain)
    }

    /// A copy with the image of core 0, if the node has other cores.
    fn for_other_cores(&self, image: &Image, cores: usize) -> LoggedMetadata {
        LoggedMetadata {
            image: (cores > 1).then(|| Arc::new(image.for_other_core())),
            ..self.clone()
        }
    }
}

/// Recovers one core's share of a node from `boot`.
///
/// # Errors
/// What recovery cannot decide, in a sentence.
pub fn recover_shard(
    core: CoreId,
    boot: &mut dyn BootDisk,
    facts: &BootFacts<'_>,
    metadata: Metadata<'_>,
) -> Result<Shard, String> {
    let (config, cores) = (&facts.identity.config, facts.identity.cores);
    let defaults = config.topic_defaults().map_err(|error| error.to_string())?;
    let mut image = Image::new(config.node_id, defaults);
    let mut store = facts.empty_store(core);
    let mut unknown_topics = Vec::new();
    let (metadata, mut node, start) = match metadata {
        Metadata::Records(metadata) => {
            image = Image::clone(metadata.image.as_ref().expect("core 0 passes it on"));
            (metadata, None, None)
        }
        Metadata::Log { pass_on } => {
            let recovered = facts.recover_metadata(&mut image, &mut store, boot)?;
            pass_on(recovered.metadata.for_other_cores(&image, cores));
            unknown_topics = recovered.unknown_topics;
            let (node, start) = (Some(recovered.node), Some(recovered.start));
            (recovered.metadata, node, start)
        }
    };
    let known = facts.known_topics(&image, &metadata);
    follow_expirations(&mut store, image.shared());
    let images = (&image, &*metadata.certain_image(&image), &known);
    let mut recovered = facts.recover_partitions(core, images, &mut store, boot)?;
    recovered.replicas.unknown_topics = unknown_topics;
    recovered.replicas.removals = start.map(|_| facts.plan_removals(boot, &image));
    if let Some(cluster) = &facts.cluster {
        let (may_lack_metadata, unlisted) = facts.record_doubts(
            (core, boot),
            &mut store,
            (&known, &metadata),
            &recovered.logs,
        );
        recovered.replicas.may_lack_metadata = may_lack_metadata;
        if let Some(node) = &mut node {
            (node.log.unlisted, node.takeover) = (unlisted, cluster.takeover(facts, &known));
        }
    }
    // Each core's ledger holds what is its own. Core 0 has what no topic has.
    let owned = |key: &PartitionKey| {
        let topic = known.topic(key.topic_id);
        let owner = topic.and_then(|it| known.core_of(it, key.partition.0 as u32, cores));
        owner.unwrap_or(CoreId(0)) == core
    };
    store.open_journal(boot).map_err(|it| it.to_string())?;
    let begun = store.begin_ledger(boot, owned);
    begun.map_err(|error| error.to_string())?;
    scrubbing::begin(&mut store, boot, config, &image);
    let mut shard = Shard::new(ShardParts {
        core,
        node: facts.identity.clone(),
        cluster: facts.member(core, (&store, &image), boot, start),
        image,
        store,
        table: recovered.table,
        replicas: recovered.replicas,
        metadata: node,
        founders: Vec::from_iter(facts.cluster.iter().flat_map(|it| it.founders.clone())),
        group_id_seed: facts.seeds[1],
        compaction_seed: facts.seeds[2] ^ u64::from(core.0),
    });
    format::admit_last_release(&mut shard, &known);
    facts.note_last_run(shard, boot, &metadata)
}

/// The records of the metadata log. In a cluster, those after its committed end may be truncated later.
fn logged_metadata(store: &Store, log: LogId, records: Vec<MetadataRecord>) -> LoggedMetadata {
    let first = store.log_start(log);
    let committed = match mutant("B18") {
        true => store.log_end(log),
        false => store.committed_durable_end(log),
    };
    LoggedMetadata {
        first: first.0 as u64,
        committed: (committed.0 - first.0).max(0) as usize,
        records: Arc::new(records),
        ..LoggedMetadata::default()
    }
}

impl BootFacts<'_> {
    /// Tells a new shard what it cannot trust after the last run, or in the restored topics.
    fn note_last_run(
        &self,
        mut shard: Shard,
        boot: &mut dyn BootDisk,
        metadata: &LoggedMetadata,
    ) -> Result<Shard, String> {
        crate::owners::tiering::defer_writes(&mut shard.core, self.now, self.ledgers);
        crate::owners::erasure::resume_wipe(&mut shard.core, boot);
        restored_ends::recover(
            &shard.core,
            &mut shard.policies.guards,
            boot,
            &metadata.restored,
        )?;
        if self.cluster.is_none() && self.ledgers.stopped_uncleanly() {
            let groups = shard.coordinators.groups.coordinator();
            saved_offsets::interrupted::complete(&shard.core, boot, &metadata.deleted_ms, groups);
        }
        saved_offsets::revive(&shard.core, &mut shard.coordinators.groups, boot)?;
        Ok(shard)
    }

    /// Core 0's part: the metadata log, folded into the image, and what follows from it for data that no
    /// topic has.
    fn recover_metadata(
        &self,
        image: &mut Image,
        store: &mut Store,
        boot: &mut dyn BootDisk,
    ) -> Result<RecoveredMetadata, String> {
        let replayed = match &self.cluster {
            Some(cluster) => self.replay_or_copy(cluster, store, boot),
            None => self.replay_metadata(store, boot),
        };
        let Replayed {
            start,
            records,
            deleted_ms,
        } = replayed.map_err(|why| why.explain(self.cluster.is_some()))?;
        let mut metadata = logged_metadata(store, start.log, records);
        metadata.deleted_ms = Arc::new(deleted_ms);
        let mut tombstones = Tombstones::default();
        for (offset, record) in metadata.committed() {
            tombstones.note(record, image);
            image.apply_at(offset, record);
        }
        image.configure_shared_settings(&self.identity.config);
        let applied = Offset((metadata.first + metadata.committed as u64) as i64);
        let mut log = MetadataLog::new(start.log, applied, self.identity.cores);
        if start.is_copying {
            log.halt();
        }
        let run = self.cluster.as_ref().map_or(0, |it| it.starts);
        let mut node = NodeMetadata::new(self.controller(), log, run, self.metadata_records_max);
        let mut unknown_topics = Vec::new();
        if self.cluster.is_some() {
            // Data that no topic has may belong to one whose record is still to come.
            let certain = metadata.certain_image(image);
            let images = [&*certain, &self.known_topics(image, &metadata)];
            let moved = set_aside::set_moved_aside(
                boot,
                images,
                DeleteRetention::of(image),
                self.now.wall_ms,
            );
            let moved =
                moved.map_err(|error| format!("partitions that have left this node: {error}"))?;
            moved.iter().for_each(report_moved);
            self.set_aside(
                (images[1], &tombstones),
                store,
                boot,
                Some(&mut unknown_topics),
            );
        } else {
            self.restore(&mut node, (image, &mut metadata), boot)?;
            self.set_aside((image, &tombstones), store, boot, None);
            set_aside::note_lost_topics(image, boot, &mut node.controller);
        }
        node.log.has_older_format = format::raise(boot, self.cluster.is_some(), image)?;
        Ok(RecoveredMetadata {
            node,
            start,
            metadata,
            unknown_topics,
        })
    }

    /// Checks the metadata log of a standalone node, and adds the topics restored from quarantine.
    fn restore(
        &self,
        node: &mut NodeMetadata,
        (image, metadata): (&mut Image, &mut LoggedMetadata),
        boot: &mut dyn BootDisk,
    ) -> Result<(), String> {
        let records = Arc::make_mut(&mut metadata.records);
        if records.iter().any(|record| record.of_cluster().is_some()) {
            return Err(
                "the metadata log belongs to a cluster, but cluster.toml is missing from the data \
                 directory; copy it from another node of the cluster"
                    .to_owned(),
            );
        }
        if metadata.first > 0 && image.version() == 0 {
            let why = format!(
                "the metadata log begins at offset {} without a snapshot",
                metadata.first
            );
            return Err(Unusable::Damaged(why).explain(false));
        }
        let restored = restore_topics(image, boot)?;
        records.extend(restored.iter().map(|(record, _)| record.clone()));
        metadata.committed = records.len();
        metadata.restored = Vec::from_iter(restored.iter().map(|(_, entry)| entry.topic_id));
        node.restore(restored);
        Ok(())
    }

    /// The image with all topics that may have data here: what is not committed of the metadata log may be
    /// so in truth, and what it deletes may stay.
    fn known_topics(&self, image: &Image, metadata: &LoggedMetadata) -> Image {
        let mut known = image.clone();
        for (offset, record) in metadata.numbered().skip(metadata.committed) {
            if !matches!(record, MetadataRecord::TopicDeleted { .. }) {
                known.apply_at(offset, record);
            }
        }
        known
    }

    /// This core as a member of its cluster, if it has one. `start` is core 0's.
    fn member(
        &self,
        core: CoreId,
        recovered: (&Store, &Image),
        boot: &dyn BootDisk,
        start: Option<MetadataStart>,
    ) -> Option<(Replicator, Member)> {
        let cluster = self.cluster.as_ref()?;
        let cluster = match start.is_some_and(|start| start.is_copying) {
            true => &self.with_followed_term(cluster, boot),
            false => cluster,
        };
        let me = (core, &self.identity);
        let seed = self.seeds[0] ^ u64::from(core.0);
        let replicator = cluster.replicator(self.now, me, recovered, start, seed);
        let member = start.map(|start| Member::first(cluster, start.is_copying));
        Some((replicator, member.unwrap_or_default()))
    }

    fn controller(&self) -> Controller {
        let config = &self.identity.config;
        let controller = ControllerConfig {
            broker_ids: self.identity.brokers().iter().map(|b| b.id).collect(),
            num_partitions: config.num_partitions,
            internal_partitions: internal_topics::ALL.map(|it| (it.partitions)(config)),
            cores: self.identity.cores,
            is_cluster: self.cluster.is_some(),
            metadata_nodes: self.cluster.as_ref().map_or_else(Vec::new, |cluster| {
                cluster.state.voters.nodes().iter().map(|it| it.0).collect()
            }),
            topics_max: config.topics_max,
            partitions_max: config.partitions_max,
            // It is still 0 if the node does not know its memory, which it has logged.
            partition_memory_bytes: match config.partition_memory_bytes {
                0 => usize::MAX,
                bytes => bytes,
            },
        };
        Controller::new(controller, self.seeds[0])
    }

    fn replay_metadata(
        &self,
        store: &mut Store,
        boot: &mut dyn BootDisk,
    ) -> Result<Replayed, Unusable> {
        let spec = metadata_spec(self.quorum());
        let (log, report) = store
            .recover(boot, spec, self.ledgers, self.now)
            .map_err(|error| Unusable::of("recovered", &error))?;
        if !report.holes.is_empty() && !mutant("B10") {
            return Err(Unusable::Damaged(format!(
                "the metadata log is corrupt at offsets {}",
                partitions::ranges(&report.holes)
            )));
        }
        if self.cluster.is_none() {
            lead(store, log);
        }
        let mut deleted_ms = BTreeMap::new();
        let records = read_metadata(store, boot, log, &mut deleted_ms)?;
        // No checksum covers the offset of a batch.
        if report.holes.is_empty() && report.log_start.plus(records.len() as i64) != report.end {
            return Err(Unusable::Damaged(
                "the metadata log has corrupt offsets".to_owned(),
            ));
        }
        if self.cluster.is_none() && !report.vouch && records.is_empty() && self.has_served {
            return Err(Unusable::Otherwise(
                "the metadata log and its marks are empty, but this node has served before; \
                        restore the directories topics and marks from a backup, or move the data \
                        directory away to start empty"
                    .to_string(),
            ));
        }
        let start = MetadataStart {
            log,
            vouches: report.vouch,
            is_copying: false,
        };
        Ok(Replayed {
            start,
            records,
            deleted_ms,
        })
    }

    fn quorum(&self) -> Quorum {
        match self.cluster {
            Some(_) => Quorum::OfSeveral,
            None => Quorum::OfOne,
        }
    }

    /// Moves to quarantine what the metadata does not have. Where that fails, it stays where it is
    /// until the next start.
    fn set_aside(
        &self,
        (image, tombstones): (&Image, &Tombstones),
        store: &mut Store,
        boot: &mut dyn BootDisk,
        postponed: Option<&mut Vec<(String, TopicId)>>,
    ) {
        let gone = self.ledgers.keys().filter(|key| {
            let id = key.topic_id;
            id != METADATA_TOPIC_ID && image.topic(id).is_none() && tombstones.has(id)
        });
        store.forget_marks(self.now, gone.copied());
        match set_aside::set_aside(
            boot,
            image,
            tombstones,
            (DeleteRetention::of(image), self.now.wall_ms),
            postponed,
        ) {
            Ok(moved) => moved.iter().for_each(report_moved),
            Err(error) => {
                tracing::error!(%error, "cannot list topics/; data of unknown topics stays in \
                place")
            }
        }
    }

    /// Core 0 removes deleted data when its time has come.
    fn plan_removals(&self, boot: &dyn BootDisk, image: &Image) -> Removals {
        let mut removals = Removals::new(DeleteRetention::of(image));
        match set_aside::entries(boot) {
            Ok(entries) => entries
                .into_iter()
                .for_each(|entry| removals.add(self.now, entry)),
            Err(error) => {
                tracing::error!(%error, "cannot list quarantine/; nothing in it is removed")
            }
        }
        removals
    }
}

/// Registers the topics that an operator has put back.
fn restore_topics(
    image: &mut Image,
    boot: &mut dyn BootDisk,
) -> Result<Vec<(MetadataRecord, Entry)>, String> {
    let unreadable = |error| format!("quarantine: {error}");
    let found = restored::restored(boot, image).map_err(unreadable)?;
    for (entry, why) in &found.refused {
        tracing::error!(%entry, why, "cannot restore a topic from quarantine; its data returns \
            there");
    }
    for (record, _) in &found.records {
        if let MetadataRecord::Topic {
            name, partitions, ..
        } = record
        {
            tracing::warn!(topic = %name, partitions, "restored a topic from quarantine");
        }
    }
    let done = found.done.iter();
    for entry in done.chain(found.refused.iter().map(|(entry, _)| entry)) {
        let path = entry.path();
        boot.remove(&path)
            .map_err(|error| format!("{path}: {error}"))?;
    }
    Ok(found.records)
}
