//! The partitions of this core: opens, configures and removes their logs as the metadata says.
//!
//! Every log opens as a follower. A standalone node then leads it at once; in a cluster the replicator
//! decides (`leadership`). `reassignment` follows partitions that move between nodes.

pub(crate) mod leadership;
mod reassignment;
pub(crate) mod reports;
mod sliced;
pub(crate) mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Offset, PartitionIndex, Timestamp, TopicId};
use highwater_consensus::Partition;
use highwater_meta::Topic;
use highwater_meta::config::shared::SharedSettings;
use highwater_meta::image::Effect;
use highwater_store::segment::partition_directory;
use highwater_store::{LogId, PartitionKey, PartitionSpec, Quorum, Store};

use crate::base::log_facts::Tenant;
use crate::base::partition_table::{Owner, PartitionTable};
use crate::base::quarantine::{DeleteRetention, Entry, MS_PER_HOUR, Note, Reason, Removals};
use crate::core::INITIAL_EPOCH;
use crate::owners::balancing::loads::own_disk;
use crate::owners::metadata::Applied;
use crate::owners::scrubbing::request_scrub;
use crate::owners::tiering;
use crate::parts::context::Context;
use crate::parts::host::{Event, MetadataEvent};

/// See the module.
#[derive(Debug, Default)]
pub struct Replicas {
    /// Recovered logs whose marks were lost.
    pub(crate) unverified: BTreeSet<LogId>,
    /// Recovered logs of partitions whose metadata is not known to be committed.
    pub(crate) uncommitted: BTreeMap<Partition, LogId>,
    /// The tail of the metadata log was in doubt at startup.
    pub(crate) may_lack_metadata: bool,
    /// Only on core 0, which empties the quarantine for the node.
    pub(crate) removals: Option<Removals>,
    /// Only on core 0: topics with data here that the metadata did not have at startup.
    pub(crate) unknown_topics: Vec<(String, TopicId)>,
    /// Reassignments that have to wait: when to retry, and when the metadata decided them.
    postponed: BTreeMap<Partition, (u64, Timestamp)>,
}

impl Replicas {
    /// Opens the recovered logs.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        self.apply_expirations(cx);
        for topic in topics(cx) {
            let entry = cx.core.table.by_id(topic.id);
            let entry = entry.expect("the table has the topics of the image");
            let logs: Vec<(u32, LogId)> = entry.local_logs().collect();
            for (_, log) in &logs {
                cx.core.tiers.note_recovered(&cx.core.store, *log);
            }
            self.open(cx, &topic, &logs);
            for (partition, _) in logs {
                self.follow_assignment(cx, topic.partition(partition), cx.now.wall_ms);
            }
        }
    }

    /// Follows one record of the metadata.
    pub(crate) fn apply(&mut self, cx: &mut Context<'_>, applied: Applied) {
        match applied.effect {
            Effect::None => {}
            Effect::ReconfigureBroker => cx.notify(Event::Metadata(MetadataEvent::Settings)),
            Effect::Cluster(record, change) => {
                self.follow_decision(cx, &record, change, applied.decided_ms);
            }
            Effect::Open { topic, from, to } => self.create(cx, &known_topic(cx, topic), from, to),
            Effect::Arrive { partition } => {
                self.follow_assignment(cx, partition, applied.decided_ms)
            }
            Effect::Drop { topic } => self.delete(cx, &topic, applied.decided_ms),
            Effect::Reconfigure { topic } => {
                reports::ineffective_settings(cx.core, &known_topic(cx, topic));
                reconfigure(cx, &known_topic(cx, topic));
            }
            Effect::Resume { partition } => {
                if let Some(Owner::Here(log)) = cx.core.owner_of(partition.0, partition.1.0) {
                    tiering::follow(cx.core, log);
                    cx.fetches.touch(log);
                }
            }
            Effect::DeleteRecords { partition, before } => {
                if let Some(Owner::Here(log)) = cx.core.owner_of(partition.0, partition.1.0) {
                    cx.core.keep_from(log, before);
                    tiering::follow(cx.core, log);
                    cx.fetches.touch(log);
                }
            }
        }
        cx.fetches.follow_access(cx.core);
        if applied.changes_settings {
            topics(cx).iter().for_each(|topic| reconfigure(cx, topic));
            self.apply_expirations(cx);
            request_scrub(cx.core);
        }
    }

    fn apply_expirations(&mut self, cx: &mut Context<'_>) {
        cx.notify(Event::Metadata(MetadataEvent::Settings));
        let shared = cx.core.image.shared();
        follow_expirations(&mut cx.core.store, shared);
        cx.core
            .tiers
            .set_quarantine_ms(shared.bucket_undo_hours() * MS_PER_HOUR.unsigned_abs());
        if let Some(removals) = &mut self.removals {
            removals.set_retention(cx.now, DeleteRetention::of(&cx.core.image));
        }
    }

    /// Partitions `from..to` of a topic are new.
    fn create(&mut self, cx: &mut Context<'_>, topic: &Topic, from: u32, to: u32) {
        if from == 0 {
            reports::ineffective_settings(cx.core, topic);
            // Offsets that were committed for an earlier topic of this name do not apply.
            cx.notify(Event::Metadata(MetadataEvent::TopicEnded(&topic.name)));
        }
        self.create_logs(cx, topic, from..to);
    }

    fn create_logs(&mut self, cx: &mut Context<'_>, topic: &Topic, partitions: Range<u32>) {
        let mut logs = Vec::new();
        for partition in partitions.clone() {
            // A later record of the batch, such as an election, may have opened it before its slice.
            if cx.core.image.core_of(topic, partition, cx.core.cores) == Some(cx.core.id)
                && !matches!(
                    cx.core.owner_of(topic.id, partition as i32),
                    Some(Owner::Here(_))
                )
            {
                logs.push((partition, self.create_log(cx, topic, partition)));
            }
        }
        cx.core.table.put(&cx.core.image, topic, &logs);
        self.open(cx, topic, &logs);
        for partition in partitions {
            cx.replicate(|replicator, step| replicator.created(step, topic.partition(partition)));
        }
    }

    /// The log of a partition that the metadata has just put on this core.
    fn create_log(&mut self, cx: &mut Context<'_>, topic: &Topic, partition: u32) -> LogId {
        if let Some(log) = self.uncommitted.remove(&topic.partition(partition)) {
            return log;
        }
        let quorum = cx
            .core
            .replicator
            .as_ref()
            .map_or(Quorum::OfOne, |_| Quorum::OfSeveral);
        let log = cx
            .core
            .store
            .create(partition_spec(topic, partition, quorum));
        // An earlier process may have applied the same record, and acknowledged records in this partition.
        if self.may_lack_metadata && cx.core.is_joining() {
            let key = cx.core.store.key(log).expect("it was just created");
            cx.core.store.doubt_tail(key);
        }
        log
    }

    /// Starts the replicas of logs that the partition table already has.
    fn open(&mut self, cx: &mut Context<'_>, topic: &Topic, logs: &[(u32, LogId)]) {
        logs.iter()
            .for_each(|(_, log)| cx.open_log(*log, Tenant::Clients));
        cx.notify(Event::Metadata(MetadataEvent::TopicOpened(topic, logs)));
        for &(number, log) in logs {
            let (partition, is_complete) = (topic.partition(number), !self.unverified.remove(&log));
            cx.core.logs[log].is_unverified = !is_complete;
            // Recovery configured the log from records that may never be committed.
            if !mutant("B48") {
                cx.core.store.set_config(log, topic.config.log_config());
            }
            cx.policies
                .compaction
                .configure(cx.core, log, &topic.config);
            // The ledger is the only authority on the start of a log without other replicas.
            if cx.core.cluster.is_some() && !mutant("B20") {
                cx.core.keep_from(log, cx.core.image.first_kept(partition));
            }
            if let Some(start) = cx
                .core
                .image
                .tiers
                .restored
                .get(&topic.id)
                .and_then(|it| it.starts.get(number as usize))
            {
                cx.core.store.begin_at(log, Offset(*start));
            }
            tiering::follow(cx.core, log);
            if cx.core.replicator.is_some() {
                cx.replicate(|replicator, step| replicator.open(step, partition, log, is_complete));
            } else {
                lead_in(
                    &mut cx.core.store,
                    log,
                    cx.core.image.standalone_epoch(topic.id),
                );
                leadership::begin(cx, log);
            }
        }
    }

    fn delete(&mut self, cx: &mut Context<'_>, topic: &Topic, decided_ms: Timestamp) {
        cx.core.offline.forget(topic.id);
        let quarantine = self.quarantine(cx, Reason::Deleted, topic.id, decided_ms);
        let mut has_data = false;
        let entry = cx.core.table.by_id(topic.id).cloned();
        let logs = entry.iter().flat_map(|it| it.local_logs()).map(|it| it.0);
        let offline = entry
            .iter()
            .flat_map(|it| it.local_offline())
            .map(|it| it.0);
        for partition in logs.chain(offline) {
            has_data |= remove(cx, topic, partition, quarantine);
            if cx.core.owner_of(topic.id, partition as i32) == Some(Owner::Offline) {
                let (topic_id, partition) = topic.partition(partition);
                let key = PartitionKey {
                    topic_id,
                    partition,
                };
                cx.core.store.forget_marks(cx.now, std::iter::once(key));
            }
        }
        cx.core.table.remove(topic.id);
        if let Some(entry) = quarantine.filter(|_| has_data) {
            write_note(cx, topic, entry);
        }
        if let Some(entry) = quarantine {
            crate::parts::coordinators::groups::saved_offsets::save(cx, &topic.name, entry);
        }
        cx.notify(Event::Metadata(MetadataEvent::TopicEnded(&topic.name)));
    }

    /// Returns the [`quarantine_entry`], and schedules its removal.
    fn quarantine(
        &mut self,
        cx: &Context<'_>,
        reason: Reason,
        topic_id: TopicId,
        since_ms: Timestamp,
    ) -> Option<Entry> {
        let entry = quarantine_entry(cx, reason, topic_id, since_ms)?;
        if let Some(removals) = &mut self.removals {
            removals.add(cx.now, entry);
        }
        Some(entry)
    }

    /// This member has the current metadata now. A topic that it still lacks was deleted while the node was
    /// away, unless the cluster has lost metadata.
    fn quarantine_unknown_topics(&mut self, cx: &mut Context<'_>) {
        let is_gone = |(_, id): &(String, TopicId)| cx.core.image.topic(*id).is_none();
        if self.unknown_topics.iter().any(is_gone) {
            crate::owners::erasure::wipe_journals(cx);
        }
        for (name, topic_id) in self.unknown_topics.drain(..) {
            if cx.core.image.topic(topic_id).is_none() {
                let entry = Entry {
                    since_ms: cx.now.wall_ms,
                    reason: Reason::Unknown,
                    topic_id,
                };
                tracing::warn!(topic = %name, %entry, "moving data of a topic that the cluster no longer \
                    has to quarantine; `highwater log quarantine purge` removes it");
                cx.core.store.move_aside(
                    format!("topics/{name}/{topic_id}"),
                    entry.topic_path(&name),
                    cx.out.disk(),
                );
            }
        }
    }

    pub(crate) fn deadline_ns(&self) -> Option<u64> {
        let removal_ns = self.removals.as_ref().and_then(Removals::next_deadline_ns);
        self.postponed
            .values()
            .map(|it| it.0)
            .chain(removal_ns)
            .chain(
                self.removals
                    .as_ref()
                    .and_then(|it| it.eviction.deadline_ns()),
            )
            .min()
    }

    /// On core 0: deletes entries from quarantine while disk space is short.
    fn evict(&mut self, cx: &mut Context<'_>) {
        let eviction = self.removals.as_mut().map(|it| &mut it.eviction);
        let Some(eviction) =
            eviction.filter(|it| it.deadline_ns().is_some_and(|ns| cx.now.reached(ns)))
        else {
            return;
        };
        // Until this process has joined, its metadata may lack an unclean election.
        let Some(disk) = own_disk(cx.core).filter(|it| it.is_full() || !cx.core.is_joining())
        else {
            return eviction.postpone(cx.now);
        };

        let cluster = &cx.core.image.cluster;
        for entry in eviction.evict(cx.now, disk, |topic| cluster.had_unclean_election_in(topic)) {
            let free_bytes = disk.free_bytes;
            if entry.reason == Reason::Deleted {
                tracing::warn!(%entry, free_bytes,
                    "the disk is full; removing a deleted topic from quarantine, which ends its undo");
            } else {
                tracing::info!(%entry, free_bytes,
                    "disk space is short; deleting the copy of a moved replica from quarantine");
            }
            cx.core.store.discard(entry.path(), cx.out.disk());
        }
    }

    /// Removes expired data from quarantine, and retries postponed reassignments.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if let Some(removals) = &mut self.removals
            && removals
                .next_deadline_ns()
                .is_some_and(|at_ns| now.reached(at_ns))
        {
            // A member that copies its metadata log does not know the retention yet.
            if cx.core.is_joining() {
                removals.postpone(now);
            } else {
                while let Some(entry) = removals.pop_due(now) {
                    tracing::info!(%entry, "removing data of a deleted topic from quarantine");
                    cx.core.store.discard(entry.path(), cx.out.disk());
                }
            }
        }
        self.evict(cx);
        if !self.unknown_topics.is_empty() && !cx.core.is_joining() {
            self.quarantine_unknown_topics(cx);
        }
        let due: Vec<_> = self
            .postponed
            .extract_if(.., |_, it| now.reached(it.0))
            .collect();
        for (partition, (_, decided_ms)) in due {
            self.follow_assignment(cx, partition, decided_ms);
        }
    }
}

/// The quarantine entry for removed data; `None` if the node keeps none.
fn quarantine_entry(
    cx: &Context<'_>,
    reason: Reason,
    topic_id: TopicId,
    since_ms: Timestamp,
) -> Option<Entry> {
    let retention = DeleteRetention::of(&cx.core.image);
    retention.keeps().then_some(Entry {
        since_ms,
        reason,
        topic_id,
    })
}

fn write_note(cx: &mut Context<'_>, topic: &Topic, entry: Entry) {
    let note = Note::of(topic).encode();
    cx.core
        .store
        .write_note(entry.note_path(), note, cx.out.disk());
}

/// Removes this core's data of a partition, if it has any. Returns whether data goes to `quarantine`.
fn remove(cx: &mut Context<'_>, topic: &Topic, partition: u32, quarantine: Option<Entry>) -> bool {
    let target =
        || quarantine.map(|entry| format!("{}/{partition}", entry.topic_path(&topic.name)));
    match cx.core.owner_of(topic.id, partition as i32) {
        Some(Owner::Here(log)) => {
            crate::owners::transactions::forget_log(cx, log);
            cx.close_log(log);
            match target() {
                Some(to) => return cx.core.store.drop_partition_to(log, to, cx.out.disk()),
                None => cx.core.store.drop_partition(log, cx.out.disk()),
            }
            false
        }
        Some(Owner::Offline) => {
            let from = partition_directory(&topic.name, topic.id, topic.partition(partition).1);
            match target() {
                Some(to) => cx.core.store.move_aside(from, to, cx.out.disk()),
                None => cx.core.store.discard(from, cx.out.disk()),
            }
            quarantine.is_some()
        }
        Some(Owner::Elsewhere(_) | Owner::OtherNode) | None => false,
    }
}

fn reconfigure(cx: &mut Context<'_>, topic: &Topic) {
    cx.core.table.put(&cx.core.image, topic, &[]);
    for (partition, log) in local_logs([topic].into_iter(), &cx.core.table) {
        configure_log(cx, topic, partition, log);
    }
}

fn configure_log(cx: &mut Context<'_>, topic: &Topic, partition: Partition, log: LogId) {
    cx.core.store.set_config(log, topic.config.log_config());
    cx.policies
        .compaction
        .configure(cx.core, log, &topic.config);
    tiering::follow(cx.core, log);
    leadership::serve(cx, log);
    cx.replicate(|replicator, step| replicator.reconfigured(step, partition));
}

/// Gives the store the times after which it forgets producers and removes truncated bytes.
pub(crate) fn follow_expirations(store: &mut Store, shared: &SharedSettings) {
    store.set_producer_id_expiration_ms(shared.producer_id_expiration_ms());
    store.set_quarantine_ms(shared.quarantine_hours() * MS_PER_HOUR.unsigned_abs());
}

fn topics(cx: &Context<'_>) -> Vec<Topic> {
    cx.core.image.topics_by_name().cloned().collect()
}

fn known_topic(cx: &Context<'_>, id: TopicId) -> Topic {
    let topic = cx.core.image.topic(id);
    topic
        .expect("the image has the topic that it reports")
        .clone()
}

/// The partitions of these topics that have a log on this core.
pub(crate) fn local_logs<'a>(
    topics: impl Iterator<Item = &'a Topic>,
    table: &PartitionTable,
) -> Vec<(Partition, LogId)> {
    let logs = topics.flat_map(|topic| {
        let here = table
            .by_id(topic.id)
            .into_iter()
            .flat_map(|entry| entry.local_logs());
        here.map(|(partition, log)| (topic.partition(partition), log))
    });
    logs.collect()
}

/// Begins the only epoch of a standalone node's log, unless the log is in it already.
pub fn lead(store: &mut Store, log: LogId) {
    lead_in(store, log, INITIAL_EPOCH);
}

fn lead_in(store: &mut Store, log: LogId, epoch: Epoch) {
    if store.last_epoch(log) < Some(epoch) {
        store.begin_epoch(log, epoch);
    }
}

/// How the store opens a partition.
#[must_use]
pub fn partition_spec(topic: &Topic, partition: u32, quorum: Quorum) -> PartitionSpec {
    PartitionSpec {
        topic_id: topic.id,
        topic: topic.name.to_string(),
        partition: PartitionIndex(partition as i32),
        quorum,
        has_peers: false,
        config: topic.config.log_config(),
    }
}
