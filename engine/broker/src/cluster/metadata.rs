//! Core 0's replica of the metadata log: what is committed is read and applied in order, on every core of
//! the node; where the node is the coordinator, it takes records.
//!
//! Nothing is applied before it is durable here. So whatever a partition has on this disk, the metadata log
//! on it knows the partition.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, CoreId, NodeId, Now, Offset, Timestamp};
use highwater_consensus::{QuorumState, VoterSet};
use highwater_membership::{Change, Record};
use highwater_meta::record::{self, MetadataRecord, decode_batch};
use highwater_port::Outbox;
use highwater_store::{AppendError, LogId, Lookup, Store};

use super::calls::Calls;
use super::copying::{COPY_TICKET, Copying};
use super::snapshots::Snapshots;
use super::start::{ClusterStart, MetadataStart};
use super::vote_file;
use crate::message::Message;
use crate::query::pending::PendingRead;
use crate::shard::Shard;

/// Records of the coordinator in one batch at most.
const BATCH_RECORDS_MAX: usize = 256;
/// A change is answered when every node that can be reached knows of it, but not later than this.
const KNOWN_EVERYWHERE_MS: u64 = 250;
/// What found no memory or no room is tried again after this time.
const RETRY_MS: u64 = 20;
/// Of the writes of a vote.
const VOTE_TICKET: u32 = 0;

/// See the module.
#[derive(Debug)]
pub struct MetadataReplica {
    log: LogId,
    /// Up to where the log was applied by each core.
    applied: Vec<Offset>,
    is_reading: bool,
    /// Somebody applies what was read; what is committed meanwhile is for him.
    is_applying: bool,
    retry_at_ns: Option<u64>,
    /// What the coordinator on this node has decided.
    pub(super) to_write: VecDeque<MetadataRecord>,
    pub(super) states: States,
    /// Where the change of the controller ends that is in the log.
    pub(super) change_end: Option<Offset>,
    /// When it is answered though another node may not know of it.
    pub(super) answer_at_ns: Option<u64>,
    pub(super) calls: Calls,
    pub(super) snapshots: Snapshots,
    pub(super) copying: Option<Copying>,
}

/// What the elector keeps, on its way to the disk, one after the other: a former one must not replace a
/// later one.
#[derive(Debug, Default)]
pub(super) struct States {
    run: u64,
    under_way: Option<QuorumState>,
    /// What came of the first of its two files.
    first: Option<Result<(), DiskError>>,
    next: Option<QuorumState>,
}

impl States {
    pub fn write(&mut self, store: &mut Store, state: QuorumState) {
        if self.under_way.is_some() {
            self.next = Some(state);
            return;
        }
        for (path, bytes) in vote_file::files(&state, self.run) {
            store.write_file(path, bytes, VOTE_TICKET);
        }
        self.under_way = Some(state);
    }
}

impl MetadataReplica {
    /// The log was recovered and applied up to `applied`.
    #[must_use]
    pub fn new(
        start: MetadataStart,
        applied: Offset,
        cores: usize,
        cluster: &ClusterStart,
    ) -> MetadataReplica {
        MetadataReplica {
            log: start.log,
            applied: vec![applied; cores],
            is_reading: false,
            is_applying: false,
            retry_at_ns: None,
            to_write: VecDeque::new(),
            states: States {
                run: cluster.starts,
                ..States::default()
            },
            change_end: None,
            answer_at_ns: None,
            calls: Calls::of_run(cluster.starts),
            snapshots: Snapshots::new(cluster.metadata_records_max),
            copying: start.is_copying.then(Copying::default),
        }
    }

    /// The metadata log.
    pub(super) fn log(&self) -> LogId {
        self.log
    }

    /// Up to where every core has applied it.
    pub(crate) fn settled(&self) -> Offset {
        self.applied.iter().copied().min().unwrap_or_default()
    }

    /// Nothing was applied, and there is nothing in front of `start`.
    pub(super) fn skip_to(&mut self, start: Offset) {
        self.applied.fill(start);
    }

    /// Up to where this core has.
    pub(super) fn applied_here(&self) -> Offset {
        self.applied[0]
    }

    pub(super) fn deadline_ns(&self) -> Option<u64> {
        let deadlines = [
            self.retry_at_ns,
            self.answer_at_ns,
            self.calls.deadline_ns(),
        ];
        deadlines.into_iter().flatten().min()
    }
}

impl Shard {
    pub(super) fn metadata_replica(&mut self) -> Option<&mut MetadataReplica> {
        self.member.as_mut()?.metadata.as_mut()
    }

    /// Whether it has applied all of its metadata log. The others may have a record of the coordinator, and
    /// act on it, before its own disk does.
    pub(crate) fn knows_all_metadata(&self) -> bool {
        let metadata = self.member.as_ref().and_then(|it| it.metadata.as_ref());
        metadata.is_none_or(|it| it.applied_here() == self.core.store.log_end(it.log))
    }

    /// Applies what is committed, as far as it can be read without waiting.
    pub(crate) fn follow_metadata(&mut self, now: Now, out: &mut Outbox<Message>) {
        let is_copying = self
            .metadata_replica()
            .is_some_and(|it| it.copying.is_some());
        if is_copying || !self.begin_with_snapshot(out) {
            return;
        }
        while let Some(metadata) = self.metadata_replica()
            && !metadata.is_reading
            && !metadata.is_applying
        {
            let (log, from) = (metadata.log, metadata.applied_here());
            let key = self.core.reads.insert(PendingRead::Metadata);
            let store = &mut self.core.store;
            let lookup = store.read_batches(log, from, key.to_ticket(), out.disk());
            if matches!(lookup, Lookup::Pending) {
                self.metadata_replica().expect("it was there").is_reading = true;
                return;
            }
            self.core.reads.remove(key);
            match lookup {
                Lookup::Ready(slice) => self.apply_committed(now, slice.bytes(), out),
                Lookup::Busy | Lookup::Pending => {}
                Lookup::Empty => return,
            }
            // A read skips a hole, and nothing after one can be applied until it is repaired.
            let metadata = self.metadata_replica().expect("it was there");
            if metadata.applied_here() == from {
                metadata.retry_at_ns = Some(now.plus_ms(RETRY_MS));
                return;
            }
        }
    }

    /// A read of the metadata log has ended.
    pub(crate) fn metadata_read(
        &mut self,
        now: Now,
        bytes: Result<&[u8], DiskError>,
        out: &mut Outbox<Message>,
    ) {
        let metadata = self.metadata_replica().expect("only core 0 reads it");
        metadata.is_reading = false;
        match bytes {
            Ok(bytes) => {
                self.apply_committed(now, bytes, out);
                self.follow_metadata(now, out);
            }
            Err(error) => {
                metadata.retry_at_ns = Some(now.plus_ms(RETRY_MS));
                tracing::error!(%error, "cannot read the metadata log; retrying");
            }
        }
    }

    /// Applies those of some batches that come next.
    fn apply_committed(&mut self, now: Now, mut bytes: &[u8], out: &mut Outbox<Message>) {
        self.metadata_replica().expect("it was read").is_applying = true;
        while let Ok(header) = BatchHeader::parse(bytes)
            && let Some((batch, rest)) = bytes.split_at_checked(header.total_bytes())
        {
            bytes = rest;
            let metadata = self.metadata_replica().expect("it was read");
            let (log, next) = (metadata.log, metadata.applied_here());
            let store = &self.core.store;
            let end = match mutant("B16") {
                true => store.log_end(log),
                false => store.committed_durable_end(log),
            };
            if header.base_offset != next.0 || header.next_offset() > end {
                continue;
            }
            match decode_batch(&header, batch) {
                // `is_applying` stays set, so nothing more is applied.
                Ok(records) if self.restarts_to_recover((next, &records), out) => return,
                Ok(records) => self.apply_batch(now, &header, records, out),
                Err(error) => {
                    return out.fatal(format!(
                        "highwater: {error}; was it written by a newer version? Update this node"
                    ));
                }
            }
        }
        self.metadata_replica().expect("it was read").is_applying = false;
        self.metadata_settled(now, out);
    }

    fn apply_batch(
        &mut self,
        now: Now,
        header: &BatchHeader,
        records: Vec<MetadataRecord>,
        out: &mut Outbox<Message>,
    ) {
        let metadata = self.metadata_replica().expect("it was read");
        metadata.applied[0] = header.next_offset();
        let first = header.base_offset as u64;
        self.apply_on_all_cores(now, (first, Arc::new(records)), out);
    }

    /// On every core: a record about nodes or leaders was applied, and has changed this.
    pub(crate) fn follow_decision(
        &mut self,
        now: Now,
        decided_ms: Timestamp,
        (record, change): (&Record, Option<Change>),
        out: &mut Outbox<Message>,
    ) {
        if let (
            &Record::ElectUncleanly {
                partition,
                epoch,
                end,
                ..
            },
            Some(_),
        ) = (record, change)
        {
            self.elected_uncleanly(partition, epoch, end);
        }
        self.replicate(now, out, |replicator, step| {
            replicator.applied(step, record, change)
        });
        match change {
            Some(Change::Elected(at) | Change::Reassigned(at)) => {
                self.follow_move(now, decided_ms, at, out)
            }
            // What its former process led is about to be led again.
            Some(Change::Registered(_)) => self.awaited.expect(now),
            Some(
                Change::Controller(_)
                | Change::Removed(_)
                | Change::TransferRequested(_)
                | Change::Finalized,
            )
            | None => {}
        }
    }

    /// Another core has applied the log up to `upto`.
    pub(crate) fn metadata_applied_by(
        &mut self,
        now: Now,
        core: CoreId,
        upto: u64,
        out: &mut Outbox<Message>,
    ) {
        let Some(metadata) = self.metadata_replica() else {
            // A node alone has one change under way at a time, and counts.
            return self.metadata_applied(now, out);
        };
        metadata.applied[core.0 as usize] = Offset(upto as i64);
        self.metadata_settled(now, out);
    }

    /// Every core may have applied more: who waits for that is answered. A change that was decided here is
    /// looked at when the turn ends.
    fn metadata_settled(&mut self, now: Now, out: &mut Outbox<Message>) {
        let metadata = self.metadata_replica().expect("core 0 has it");
        let settled = metadata.settled();
        self.deliver_known(now, settled, out);
    }

    /// Answers the change that was decided here once this node has applied it and the others know of it: a
    /// client may ask any of them next.
    pub(super) fn answer_change(&mut self, now: Now, out: &mut Outbox<Message>) {
        let Some(member) = &mut self.member else {
            return;
        };
        let Some(metadata) = &mut member.metadata else {
            return;
        };
        let settled = metadata.settled();
        let Some(end) = metadata.change_end.filter(|end| *end <= settled) else {
            return;
        };
        let patience_ns = now.plus_ms(KNOWN_EVERYWHERE_MS);
        let answer_at_ns = *metadata.answer_at_ns.get_or_insert(patience_ns);
        let control = member.replicator.control();
        let is_known = control.is_some_and(|control| control.is_known_everywhere(end));
        if is_known || now.reached(answer_at_ns) {
            (metadata.change_end, metadata.answer_at_ns) = (None, None);
            self.metadata_applied(now, out);
        }
    }

    /// Writes what the coordinator has decided, behind what it decided before.
    pub(super) fn write_metadata_records(&mut self, now: Now) {
        while let Some(metadata) = self.metadata_replica()
            && !metadata.to_write.is_empty()
        {
            let count = metadata.to_write.len().min(BATCH_RECORDS_MAX);
            let records: Vec<MetadataRecord> =
                metadata.to_write.iter().take(count).cloned().collect();
            match self.append_replicated_metadata(now, &records) {
                Ok(Some(_)) => {
                    let metadata = self.metadata_replica().expect("it was there");
                    metadata.to_write.drain(..count);
                }
                // Somebody else leads the log, and decides anew.
                Ok(None) => self
                    .metadata_replica()
                    .expect("it was there")
                    .to_write
                    .clear(),
                Err(_) => {
                    let metadata = self.metadata_replica().expect("it was there");
                    metadata.retry_at_ns = Some(now.plus_ms(RETRY_MS));
                    return;
                }
            }
        }
    }

    /// Appends records where this node leads the metadata log: where they end. `None` where it does not.
    pub(super) fn append_replicated_metadata(
        &mut self,
        now: Now,
        records: &[MetadataRecord],
    ) -> Result<Option<Offset>, AppendError> {
        let Shard { member, core, .. } = self;
        let member = member.as_mut().expect("the log has replicas");
        let metadata = member.metadata.as_ref().expect("core 0 has it");
        let log = metadata.log;
        if !member.replicator.leads(log) {
            return Ok(None);
        }
        let batch = record::encode_batch(records, now.wall_ms);
        let header = BatchHeader::parse(&batch).expect("a batch just built is valid");
        let appended = core.store.append(log, now, &header, &batch, None)?;
        member.replicator.appended(log);
        Ok(Some(appended.next_offset))
    }

    /// Appends what the controller has decided. Its outcome leaves when every core has applied it.
    pub(crate) fn log_replicated_change(
        &mut self,
        now: Now,
        records: &[MetadataRecord],
        out: &mut Outbox<Message>,
    ) {
        // Decisions about nodes and leaders that came before go first.
        self.write_metadata_records(now);
        match self.append_replicated_metadata(now, records) {
            Ok(Some(end)) => {
                let metadata = self.metadata_replica().expect("core 0 decides");
                metadata.change_end = Some(end);
            }
            Ok(None) => self.change_failed(now, "another node is the controller now", out),
            Err(error) => {
                let message = format!("the metadata log rejected the change: {error}");
                self.change_failed(now, &message, out);
            }
        }
    }

    /// A node is about to leave for good: others are to keep the metadata.
    pub(crate) fn release_metadata_voter(&mut self, node: NodeId) {
        let has_replicas = self.core.image.cluster.has_replicas(node);
        if let Some(member) = self.member.as_mut().filter(|_| !has_replicas) {
            member.replicator.release(node);
        }
    }

    /// These nodes keep the metadata from now on.
    pub(super) fn note_metadata_voters(&mut self, voters: &VoterSet) {
        let nodes: Vec<i32> = voters.nodes().iter().map(|node| node.0).collect();
        let former = self.leader().controller.know_metadata_nodes(nodes.clone());
        if former != nodes {
            tracing::info!(?nodes, "this node is no longer a metadata voter");
        }
    }

    /// A file of core 0 is on disk, or could not be written.
    pub(crate) fn file_written(
        &mut self,
        now: Now,
        ticket: u32,
        result: Result<(), DiskError>,
        out: &mut Outbox<Message>,
    ) {
        match ticket {
            COPY_TICKET => self.copy_noted(now, result, out),
            _ => self.quorum_state_written(now, result, out),
        }
    }

    /// One of the two files with what the elector keeps.
    fn quorum_state_written(
        &mut self,
        now: Now,
        result: Result<(), DiskError>,
        out: &mut Outbox<Message>,
    ) {
        let Shard { member, core, .. } = self;
        let metadata = member.as_mut().and_then(|it| it.metadata.as_mut());
        let states = &mut metadata.expect("core 0 votes").states;
        let Some(first) = states.first.take() else {
            states.first = Some(result);
            return;
        };
        let result = first.and(result);
        let state = states.under_way.take().expect("one was written");
        if let Err(error) = result {
            tracing::error!(%error, "cannot write a vote or the voter set; this node takes no \
                part in elections until the write succeeds");
        }
        if let Some(next) = states.next.take() {
            states.write(&mut core.store, next);
        }
        self.replicate(now, out, |replicator, step| {
            replicator.persisted(step, &state, result.is_ok());
        });
    }

    /// Time has passed.
    pub(super) fn tick_metadata(&mut self, now: Now, out: &mut Outbox<Message>) {
        let Some(metadata) = self.metadata_replica() else {
            return;
        };
        let retry_at_ns = &mut metadata.retry_at_ns;
        if retry_at_ns.take_if(|at_ns| now.reached(*at_ns)).is_some() {
            self.follow_metadata(now, out);
        }
        self.retry_calls(now, out);
    }
}
