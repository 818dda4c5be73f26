//! The metadata log's way through a shard: core 0 writes changes and, once they are durable, every
//! core applies them; all cores turn what changed into partitions opened, dropped, reconfigured.

pub mod changes;
pub mod leader;
mod shared_settings;

use highwater_base::mutants::mutant;
use std::sync::Arc;

use highwater_base::disk::DiskError;
use highwater_base::{CoreId, ErrorCode, NodeId, Now, Offset, PartitionIndex, Timestamp};
use highwater_meta::change::{Change, ChangeOutcome, Changed, Deletion, Origin};
use highwater_meta::controller::Step;
use highwater_meta::image::{Effect, is_internal};
use highwater_meta::record::{self, MetadataRecord};
use highwater_meta::{METADATA_LEADER, Topic};
use highwater_port::Outbox;
use highwater_store::segment::partition_directory;
use highwater_store::{AppendError, Appended, LogId, PartitionKey, PartitionSpec, Quorum, Store};

use crate::cluster::start::METADATA_RECORDS_MAX;
use crate::message::Message;
use crate::metadata_log::changes::PendingChange;
use crate::metadata_log::leader::{MetadataLeader, MetadataWrite};
use crate::partition_table::{Owner, TopicEntry};
use crate::quarantine::{DeleteRetention, Entry, Note, Reason};
use crate::request::Arrived;
use crate::shard::Shard;
use crate::shard::core::{Encoder, INITIAL_EPOCH, Tenant};
use crate::slab::Key;

impl Shard {
    /// Core 0's part. Only what comes from the controller or its log needs it.
    pub(crate) fn leader(&mut self) -> &mut MetadataLeader {
        let leader = self.leader.as_mut();
        leader.expect("only core 0 leads the metadata")
    }

    /// Requests what a client wants changed; `encode` writes the response from the outcome.
    pub(crate) fn request_client_change(
        &mut self,
        now: Now,
        arrived: &Arrived<'_>,
        encode: Encoder<ChangeOutcome>,
        change: Change,
        out: &mut Outbox<Message>,
    ) {
        let pending = PendingChange::Client(arrived.hold(), encode);
        self.request_change(now, pending, change, out);
    }

    /// Requests a change; the outcome comes back through [`Shard::change_done`].
    pub(crate) fn request_change(
        &mut self,
        now: Now,
        pending: PendingChange,
        change: Change,
        out: &mut Outbox<Message>,
    ) {
        let ticket = self.changes.pending.insert(pending).to_ticket();
        if self.core.id == METADATA_LEADER {
            let (node, core) = (None, self.core.id);
            self.change_for(now, Origin { node, core, ticket }, change, out);
        } else {
            out.mail(METADATA_LEADER, Message::Change { ticket, change });
        }
    }

    /// A change arrives at core 0.
    pub(crate) fn change_for(
        &mut self,
        now: Now,
        origin: Origin,
        change: Change,
        out: &mut Outbox<Message>,
    ) {
        if let Change::Finalize { version, .. } = change
            && let Err(refused) = self.check_version(version)
        {
            return self.deliver_change(now, origin, vec![Err(refused)], out);
        }
        if !self.decides() {
            return self.pass_on_change(now, origin, change, out);
        }
        if change == Change::DescribeQuorum {
            let quorum = Changed::Quorum(self.metadata_quorum(now));
            return self.deliver_change(now, origin, vec![Ok(quorum)], out);
        }
        if let Change::ElectUncleanLeaders { partitions } = change {
            let outcome = partitions
                .into_iter()
                .map(|it| self.elect_uncleanly(now, it, out))
                .collect();
            return self.deliver_change(now, origin, outcome, out);
        }
        self.note_unfit_nodes(now);
        if let Change::Unregister { broker } = change {
            self.release_metadata_voter(NodeId(broker));
        }
        if let Some((origin, outcome)) = self.leader().controller.submit(origin, change) {
            self.deliver_change(now, origin, outcome, out);
        }
        self.drive_controller(now, out);
    }

    /// Decides on what waits for that, unless this node has still to learn what was decided before.
    pub(crate) fn drive_controller(&mut self, now: Now, out: &mut Outbox<Message>) {
        while self.knows_all_metadata() {
            let leader = self.leader.as_mut();
            let leader = leader.expect("only core 0 leads the metadata");
            match leader.controller.step(&self.core.image) {
                Step::Idle => return,
                Step::Answer(origin, outcome) => self.deliver_change(now, origin, outcome, out),
                Step::Log(records) => self.log_metadata(now, records, out),
            }
        }
    }

    /// Appends to the metadata log.
    fn append_metadata(
        &mut self,
        now: Now,
        records: &[MetadataRecord],
        write: MetadataWrite,
    ) -> Result<Appended, AppendError> {
        let batch = record::encode_batch(records, now.wall_ms);
        let leader = self.leader.as_mut();
        let leader = leader.expect("only core 0 leads the metadata");
        leader.log.append(&mut self.core.store, now, &batch, write)
    }

    fn log_metadata(&mut self, now: Now, records: Vec<MetadataRecord>, out: &mut Outbox<Message>) {
        if self.member.is_some() {
            return self.log_replicated_change(now, &records, out);
        }
        let records = Arc::new(records);
        let write = MetadataWrite::Change(Arc::clone(&records));
        match self.append_metadata(now, &records, write) {
            Ok(appended) => {
                if mutant("B08") {
                    self.metadata_durable(now, appended.next_offset, out);
                }
            }
            Err(error) => {
                let message = format!("the metadata log rejected the change: {error}");
                self.change_failed(now, &message, out);
            }
        }
    }

    /// The change in flight is not in the log.
    pub(crate) fn change_failed(&mut self, now: Now, message: &str, out: &mut Outbox<Message>) {
        let code = ErrorCode::KafkaStorageError;
        if let Some((origin, outcome)) = self.leader().controller.failed(code, message) {
            self.deliver_change(now, origin, outcome, out);
        }
    }

    /// The metadata log is durable up to `offset`.
    pub(crate) fn metadata_durable(&mut self, now: Now, offset: Offset, out: &mut Outbox<Message>) {
        while let Some((write, base_offset)) = self.leader().log.pop_durable(offset) {
            match write {
                MetadataWrite::Change(records) => {
                    self.commit_metadata(now, (base_offset, records), out);
                }
                MetadataWrite::Snapshot => {
                    let log = self.leader().log_id();
                    if let Err(error) = self.core.store.delete_records(log, base_offset) {
                        tracing::warn!(%error, "cannot delete the metadata log before its \
                            snapshot");
                    }
                }
                MetadataWrite::Restored(entries) => {
                    for entry in entries {
                        self.core.store.discard(entry.path(), out.disk());
                    }
                }
            }
        }
    }

    /// Records are durable: every core applies them.
    fn commit_metadata(
        &mut self,
        now: Now,
        (base_offset, records): (Offset, Arc<Vec<MetadataRecord>>),
        out: &mut Outbox<Message>,
    ) {
        self.apply_on_all_cores(now, (base_offset.0 as u64, records), out);
        self.metadata_applied(now, out);
    }

    /// Every core, this one included, applies committed records; `first` is the offset of the first one.
    pub(crate) fn apply_on_all_cores(
        &mut self,
        now: Now,
        (first, records): (u64, Arc<Vec<MetadataRecord>>),
        out: &mut Outbox<Message>,
    ) {
        let decided_ms = now.wall_ms;
        for core in (0..self.core.cores as u16).map(CoreId) {
            if core != self.core.id {
                let records = Arc::clone(&records);
                let message = Message::Metadata {
                    first,
                    records,
                    decided_ms,
                };
                out.mail(core, message);
            }
        }
        self.apply_metadata(now, decided_ms, (first, &records), out);
    }

    /// Appends to the metadata log from `from` on were dropped before they were durable. Snapshots and
    /// topics put back from quarantine are logged by the next start.
    pub(crate) fn metadata_discarded(
        &mut self,
        now: Now,
        (from, error): (Offset, DiskError),
        out: &mut Outbox<Message>,
    ) {
        tracing::error!(%error, "a metadata change was aborted");
        let mut discarded = self.leader().log.discard_from(from);
        if discarded.any(|write| matches!(write, MetadataWrite::Change(_))) {
            self.change_failed(now, "the disk is full; free some space and retry", out);
        }
        self.drive_controller(now, out);
    }

    /// One core has applied the change in flight.
    pub(crate) fn metadata_applied(&mut self, now: Now, out: &mut Outbox<Message>) {
        if let Some((origin, outcome)) = self.leader().controller.applied() {
            self.deliver_change(now, origin, outcome, out);
            self.drive_controller(now, out);
        }
    }

    pub(crate) fn deliver_change(
        &mut self,
        now: Now,
        origin: Origin,
        outcome: ChangeOutcome,
        out: &mut Outbox<Message>,
    ) {
        let ticket = origin.ticket;
        if let Some(node) = origin.node {
            return self.deliver_to_node(node, ticket, outcome);
        }
        if origin.core == self.core.id {
            self.change_done(now, ticket, outcome, out);
        } else {
            out.mail(origin.core, Message::ChangeDone { ticket, outcome });
        }
    }

    /// A change that this core has requested has come to its end.
    pub(crate) fn change_done(
        &mut self,
        now: Now,
        ticket: u64,
        outcome: ChangeOutcome,
        out: &mut Outbox<Message>,
    ) {
        let pending = self.changes.pending.remove(Key::from_ticket(ticket));
        match pending.expect("a change waits for its outcome") {
            PendingChange::Client(held, encode) => {
                self.core.respond(&held.request, out, |core, bytes| {
                    encode(core, &held, &outcome, bytes)
                });
            }
            PendingChange::Deletions(deletions) => {
                for (deletion, result) in deletions.into_iter().zip(outcome) {
                    let failed = result.err().map(|error| error.code);
                    let Deletion {
                        topic_id,
                        partition,
                        before,
                    } = deletion;
                    // Whoever waited for a log that is gone was told so.
                    if let Some(Owner::Here(log)) = self.core.owner_of(topic_id, partition) {
                        let offset = Offset(before);
                        self.queries
                            .deleted(&mut self.core, (log, offset), failed, out);
                    }
                }
            }
            PendingChange::Publication => self.publication_done(now, &outcome, out),
            PendingChange::ProducerIds => {
                let supply = outcome.into_iter().next();
                if let Some(Ok(Changed::ProducerIds { first, count })) = supply {
                    self.changes.producer_ids.refill(first, count);
                } else {
                    self.changes.producer_ids.refill_failed();
                }
                self.serve_producer_ids(now, out);
            }
        }
    }

    /// Applies records, the first of which has offset `first` in the metadata log, to the image, and does
    /// what follows on this core. `decided_ms` is the same on all cores.
    pub(crate) fn apply_metadata(
        &mut self,
        now: Now,
        decided_ms: Timestamp,
        (first, records): (u64, &[MetadataRecord]),
        out: &mut Outbox<Message>,
    ) {
        for (offset, record) in (first..).zip(records) {
            let settings_version = self.core.image.settings_version();
            match self.core.image.apply_at(offset, record) {
                Effect::None => {}
                Effect::Cluster(record, change) => {
                    self.follow_decision(now, decided_ms, (&record, change), out);
                    if self.core.image.settings_version() != settings_version {
                        self.reconfigure_broker(now, out);
                    }
                }
                Effect::Open { topic, from, to } => {
                    let topic = self.core.image.topic(topic).cloned();
                    let topic = topic.expect("the image has what it opens");
                    if from == 0 {
                        // What was committed for a former topic of its name is not about this one.
                        let groups = &mut self.groups;
                        groups.topic_deleted(&mut self.core, now, &topic.name, out);
                    }
                    self.open_partitions(now, &topic, from, to, out);
                }
                Effect::Drop { topic } => {
                    self.core.offline.forget(topic.id);
                    let aside = self.aside_of(now, decided_ms, &topic);
                    if let Some(entry) = self.core.table.remove(topic.id) {
                        let keeps = self.drop_partitions(now, &entry, aside, out);
                        if let Some(aside) = aside.filter(|_| keeps) {
                            let note = Note::of(&topic).encode();
                            self.core
                                .store
                                .write_note(aside.note_path(), note, out.disk());
                        }
                    }
                    let groups = &mut self.groups;
                    groups.topic_deleted(&mut self.core, now, &topic.name, out);
                }
                Effect::Reconfigure { topic } => {
                    let topic = self.core.image.topic(topic).cloned();
                    let topic = topic.expect("the image has what it configures");
                    self.core.table.put(&self.core.image, &topic, &[]);
                    self.reconfigure_partitions(now, &topic, out);
                }
                Effect::ReconfigureBroker => self.reconfigure_broker(now, out),
                Effect::DeleteRecords { partition, before } => {
                    let owner = self.core.owner_of(partition.0, partition.1.0);
                    if let Some(Owner::Here(log)) = owner {
                        self.core.keep_from(log, before);
                        self.fetches.wake_waiters(log, out);
                    }
                }
            }
        }
        self.limit_replication();
        self.share_settings(now, out);
    }

    fn open_partitions(
        &mut self,
        now: Now,
        topic: &Topic,
        from: u32,
        to: u32,
        out: &mut Outbox<Message>,
    ) {
        let mut opened = Vec::new();
        for partition in from..to {
            let core = self.core.image.core_of(topic, partition, self.core.cores);
            if core != Some(self.core.id) {
                continue;
            }
            if self.member.is_some() {
                opened.push((partition, self.log_of_new(topic, partition)));
            } else {
                let spec = partition_spec(topic, partition, Quorum::OfOne);
                let log = self.core.store.create(spec);
                lead(&mut self.core.store, log);
                opened.push((partition, (log, true)));
            }
        }
        for (_, (log, _)) in &opened {
            self.open_log(*log, Tenant::Clients);
            // A log that startup recovered has the configuration of records that were not committed then.
            self.core.store.set_config(*log, topic.config.log_config());
        }
        let logs: Vec<(u32, LogId)> = opened.iter().map(|it| (it.0, it.1.0)).collect();
        self.core.table.put(&self.core.image, topic, &logs);
        if self.member.is_some() {
            return self.open_replicas(now, topic, (from, to), opened, out);
        }
        if is_internal(&topic.name) {
            let groups = &mut self.groups;
            groups.open_logs(&mut self.core, now, topic.partitions, &logs, out);
        }
    }

    /// The same in a cluster: clients use the logs once they are led here.
    fn open_replicas(
        &mut self,
        now: Now,
        topic: &Topic,
        (from, to): (u32, u32),
        opened: Vec<(u32, (LogId, bool))>,
        out: &mut Outbox<Message>,
    ) {
        if is_internal(&topic.name) {
            let logs: Vec<(u32, LogId)> = opened.iter().map(|it| (it.0, it.1.0)).collect();
            self.groups.host(&mut self.core, topic.partitions, &logs);
        }
        for (partition, log) in opened {
            self.become_replica(now, topic.partition(partition), log, out);
        }
        for partition in from..to {
            let partition = topic.partition(partition);
            self.replicate(now, out, |replicator, step| {
                replicator.created(step, partition)
            });
        }
    }

    /// Where the data of a deleted topic goes; nowhere when it is not kept.
    fn aside_of(&mut self, now: Now, decided_ms: Timestamp, topic: &Topic) -> Option<Entry> {
        let retention = DeleteRetention::hours(self.core.node.config.delete_retention_hours);
        let entry = Entry {
            since_ms: decided_ms,
            reason: Reason::Deleted,
            topic_id: topic.id,
        };
        let aside = retention.keeps().then_some(entry)?;
        if let Some(leader) = &mut self.leader {
            leader.removals.add(now, aside);
        }
        Some(aside)
    }

    /// Removes deleted data whose time has come.
    pub(crate) fn remove_expired(&mut self, now: Now, out: &mut Outbox<Message>) {
        // Core 0 removes for all.
        let Some(leader) = &mut self.leader else {
            return;
        };
        if leader
            .removals
            .next_deadline_ns()
            .is_none_or(|at| !now.reached(at))
        {
            return;
        }
        while let Some(entry) = leader.removals.pop_due(now) {
            tracing::info!(%entry, "removing data of a deleted topic from quarantine");
            self.core.store.discard(entry.path(), out.disk());
        }
    }

    /// Drops a topic's partitions of this core; true when data of one goes to `aside`.
    fn drop_partitions(
        &mut self,
        now: Now,
        entry: &TopicEntry,
        aside: Option<Entry>,
        out: &mut Outbox<Message>,
    ) -> bool {
        let mut keeps = false;
        for (partition, log) in entry.local_logs() {
            self.close_partition(now, log, out);
            match aside {
                None => self.core.store.drop_partition(log, out.disk()),
                Some(aside) => {
                    let to = format!("{}/{partition}", aside.topic_path(&entry.name));
                    keeps |= self.core.store.drop_partition_to(log, to, out.disk());
                }
            }
        }
        keeps | self.drop_offline(now, entry, aside, out)
    }

    /// A log is about to be dropped: who waits for it gets an error, and who polls finds it gone.
    pub(crate) fn close_partition(&mut self, now: Now, log: LogId, out: &mut Outbox<Message>) {
        self.replicate(now, out, |replicator, _| replicator.close(log));
        let core = &mut self.core;
        self.produces.close_log(core, log, out);
        self.queries.close_log(core, log, out);
        self.fetches.wake_waiters(log, out);
        core.counters.partitions -= 1;
    }

    /// Offline partitions of a deleted topic go the same way as others; true when there are some.
    fn drop_offline(
        &mut self,
        now: Now,
        entry: &TopicEntry,
        aside: Option<Entry>,
        out: &mut Outbox<Message>,
    ) -> bool {
        let mut any = false;
        for (partition, _) in entry.local_offline() {
            any = true;
            let index = PartitionIndex(partition as i32);
            let from = partition_directory(&entry.name, entry.id, index);
            match aside {
                None => self.core.store.discard(from, out.disk()),
                Some(aside) => {
                    let to = format!("{}/{partition}", aside.topic_path(&entry.name));
                    self.core.store.move_aside(from, to, out.disk());
                }
            }
            let key = PartitionKey {
                topic_id: entry.id,
                partition: index,
            };
            self.core.store.forget_marks(now, std::iter::once(key));
        }
        any
    }

    fn reconfigure_partitions(&mut self, now: Now, topic: &Topic, out: &mut Outbox<Message>) {
        let entry = self.core.table.by_id(topic.id).cloned();
        let entry = entry.expect("the table has the topics of the image");
        for (partition, log) in entry.local_logs() {
            self.core.store.set_config(log, topic.config.log_config());
            self.replicate(now, out, |replicator, step| {
                replicator.reconfigured(step, topic.partition(partition))
            });
        }
    }

    /// At the start of core 0: topics put back from quarantine are logged.
    pub(crate) fn log_restored(&mut self, now: Now) {
        let restored = std::mem::take(&mut self.leader().restored);
        if restored.is_empty() {
            return;
        }
        let (records, entries): (Vec<_>, Vec<_>) = restored.into_iter().unzip();
        let write = MetadataWrite::Restored(entries);
        if let Err(error) = self.append_metadata(now, &records, write) {
            tracing::error!(%error, "cannot record restored topics in the metadata log; the next \
                startup retries");
        }
    }

    /// At the start of core 0: a long metadata log gets a snapshot and loses what is before it.
    pub(crate) fn snapshot_metadata_if_long(&mut self, now: Now, records_replayed: usize) {
        if (records_replayed as u64) < METADATA_RECORDS_MAX
            || records_replayed < 4 * (self.core.image.topic_count() + 3)
        {
            return;
        }
        let snapshot = self.core.image.snapshot();
        if let Err(error) = self.append_metadata(now, &snapshot, MetadataWrite::Snapshot) {
            tracing::warn!(%error, "cannot shorten the metadata log");
        }
    }
}

/// This node leads the log: it has no other. Its epoch begins unless the log is in it already.
pub fn lead(store: &mut Store, log: LogId) {
    if store.last_epoch(log) < Some(INITIAL_EPOCH) {
        store.begin_epoch(log, INITIAL_EPOCH);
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

#[cfg(test)]
mod tests;
