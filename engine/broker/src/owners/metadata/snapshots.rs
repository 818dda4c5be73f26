//! Keeps the metadata log short. The controller appends a snapshot of its image, and deletes the records
//! before it once every voter has it, or the log has grown by as many records again.
//!
//! A large snapshot is encoded in slices, and any append discards the draft. If that keeps happening,
//! clients' changes wait for the next draft. A failover never waits.
//!
//! A large snapshot also waits for space on the disks: see `snapshot_space`.
//!
//! Only an empty node can load a snapshot from another node. One that was away for too long restarts to
//! load it.

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset, Timestamp};
use highwater_meta::image::SnapshotPart;
use highwater_meta::record::BatchEncoder;
use highwater_meta::{Image, MetadataRecord};

use super::backlog::slice_records;
use super::log::MetadataLog;
use super::snapshot_space::awaited_nodes;
use crate::owners::balancing::Balancing;
use crate::parts::context::Context;

/// The default number of records between two snapshots: a few megabytes.
pub const METADATA_RECORDS_MAX: u64 = 10_000;
/// The delay before the next attempt, if the log does not accept a snapshot.
const RETRY_MS: u64 = 10_000;
/// A snapshot is overdue when it would replace this many times the usual number of records.
const OVERDUE_FACTOR: u64 = 4;
/// The pause between two slices of a draft, and after a discarded one.
const SLICE_MS: u64 = 1;
const DISCARDED_MS: u64 = 1_000;
/// After this many discarded drafts, clients' changes wait for the next ones.
const DISCARDED_UNTIL_URGENT: u32 = 4;
/// The slices of such a draft are this many times as large, which shortens the wait.
const URGENT_SLICE_FACTOR: usize = 4;
/// After this many, the next one is encoded at once, so that the log stays short under endless elections.
const DISCARDED_MAX: u32 = 32;
/// Encoding the replicas of this many partitions takes about as long as a small record.
const PLACEMENTS_PER_RECORD: usize = 2;

/// A snapshot that is being encoded.
#[derive(Debug)]
struct Draft {
    /// The end of the log whose image it repeats. All of that is committed.
    at: Offset,
    /// The rest of the current part, and the part after it.
    left: std::vec::IntoIter<MetadataRecord>,
    next: Option<SnapshotPart>,
    encoder: BatchEncoder,
}

impl Draft {
    /// Encodes `count` small records or fewer large ones, and returns whether the snapshot is complete.
    fn encode(&mut self, image: &Image, count: usize, now_ms: Timestamp) -> bool {
        let mut cost = 0;
        while cost < count {
            if let Some(record) = self.left.next() {
                self.encoder.push(&record, now_ms);
                cost += 1;
                if let MetadataRecord::Replicas { partitions, .. } = &record {
                    cost += partitions.len() / PLACEMENTS_PER_RECORD;
                }
            } else if let Some(part) = self.next.take() {
                let mut records = Vec::new();
                self.next = image.snapshot_part(part, &mut records);
                self.left = records.into_iter();
            } else {
                return true;
            }
        }
        false
    }
}

/// A draft for which a disk lacked space.
#[derive(Clone, Copy, Debug)]
struct Postponed {
    at: Offset,
    bytes: u64,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Snapshots {
    records_max: u64,
    /// The first offset and the end of a snapshot whose predecessors are not deleted yet.
    pub pending: Option<(Offset, Offset)>,
    draft: Option<Box<Draft>>,
    /// The drafts that were discarded since the last snapshot.
    discarded: u32,
    postponed: Option<Postponed>,
    not_before_ns: u64,
}

impl Snapshots {
    pub fn new(records_max: u64) -> Snapshots {
        Snapshots {
            records_max,
            pending: None,
            draft: None,
            discarded: 0,
            postponed: None,
            not_before_ns: 0,
        }
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.draft.as_ref().map(|_| self.not_before_ns)
    }

    /// Whether clients' changes wait for the draft.
    pub fn is_urgent(&self) -> bool {
        self.draft.is_some() && self.discarded >= DISCARDED_UNTIL_URGENT
    }

    /// The store has dropped the appends from `from` on.
    pub fn note_dropped(&mut self, now: Now, from: Offset) {
        if self.pending.take_if(|(_, end)| *end > from).is_some() {
            // Another attempt at once would go ahead of every change, also of one that frees space.
            self.not_before_ns = now.plus_ms(RETRY_MS);
        }
    }

    /// This node may no longer append.
    pub fn abort_draft(&mut self) {
        self.draft = None;
        self.discarded = 0;
        self.postponed = None;
    }

    /// On the active controller: appends a snapshot if one is due, or deletes what the last one replaces.
    pub fn end_turn(
        &mut self,
        cx: &mut Context<'_>,
        log: &MetadataLog,
        balancing: Option<&Balancing>,
    ) {
        if let Some((begin, end)) = self.pending {
            return self.delete_before(cx, log, begin, end);
        }
        if self.draft.is_some() {
            return self.continue_draft(cx, log, balancing);
        }

        let (image, end) = (&cx.core.image, cx.core.store.log_end(log.id));
        let replaced = (end.0 as u64).saturating_sub(image.snapshot_end());
        if replaced <= self.records_max || cx.core.metadata_applied != end {
            return;
        }
        // A snapshot must be smaller than what it replaces.
        let least = image.partition_count()
            + image.topic_count()
            + image.cluster.nodes().count()
            + image.security.acls.count();
        if replaced < least as u64 || !cx.now.reached(self.not_before_ns) {
            return;
        }
        if self.still_lacks_space(cx, balancing, end) {
            self.not_before_ns = cx.now.plus_ms(RETRY_MS);
            return;
        }

        self.draft = Some(Box::new(Draft {
            at: end,
            left: Default::default(),
            next: Some(SnapshotPart::Head),
            encoder: BatchEncoder::default(),
        }));
        self.continue_draft(cx, log, balancing);
    }

    fn is_overdue(&self, cx: &Context<'_>, end: Offset) -> bool {
        let replaced = (end.0 as u64).saturating_sub(cx.core.image.snapshot_end());
        replaced > OVERDUE_FACTOR * self.records_max
    }

    /// Whether a new draft would be postponed like the last one. Clients might wait for it in vain.
    fn still_lacks_space(
        &self,
        cx: &Context<'_>,
        balancing: Option<&Balancing>,
        end: Offset,
    ) -> bool {
        // After many changes the image may be much smaller.
        let recent = self
            .postponed
            .filter(|it| end < it.at.plus(self.records_max as i64));
        recent.is_some_and(|it| {
            !awaited_nodes(cx, balancing, it.bytes, self.is_overdue(cx, end)).is_empty()
        })
    }

    fn continue_draft(
        &mut self,
        cx: &mut Context<'_>,
        log: &MetadataLog,
        balancing: Option<&Balancing>,
    ) {
        let Some(mut draft) = self.draft.take_if(|_| cx.now.reached(self.not_before_ns)) else {
            return;
        };
        if draft.at != cx.core.store.log_end(log.id) {
            self.discarded += 1;
            self.not_before_ns = cx.now.plus_ms(DISCARDED_MS);
            return;
        }

        let count = match self.discarded {
            ..DISCARDED_UNTIL_URGENT => slice_records(cx.core),
            DISCARDED_UNTIL_URGENT..DISCARDED_MAX => URGENT_SLICE_FACTOR * slice_records(cx.core),
            DISCARDED_MAX.. => usize::MAX,
        };
        if !draft.encode(&cx.core.image, count, cx.now.wall_ms) {
            self.not_before_ns = cx.now.plus_ms(SLICE_MS);
            self.draft = Some(draft);
            return;
        }

        let batches = draft.encoder.finish();
        let (at, bytes) = (draft.at, batches.len() as u64);
        let awaited = awaited_nodes(cx, balancing, bytes, self.is_overdue(cx, at));
        self.postponed = (!awaited.is_empty()).then_some(Postponed { at, bytes });
        if self.postponed.is_some() {
            tracing::warn!(
                nodes = ?Vec::from_iter(awaited.iter().map(|it| it.0)),
                bytes,
                "postponing the snapshot of the metadata until these nodes report twice its size as free"
            );
            self.discarded = 0;
            self.not_before_ns = cx.now.plus_ms(RETRY_MS);
            return;
        }

        match cx.core.append(cx.now, log.id, &batches) {
            Ok(appended) => {
                tracing::info!(
                    replaced = (draft.at.0 as u64).saturating_sub(cx.core.image.snapshot_end()),
                    records = appended.next_offset.0 - draft.at.0,
                    "snapshot of the metadata"
                );
                self.pending = Some((draft.at, appended.next_offset));
                self.discarded = 0;
            }
            Err(error) => {
                tracing::debug!(%error, "no snapshot of the metadata yet");
                self.not_before_ns = cx.now.plus_ms(RETRY_MS);
            }
        }
    }

    fn delete_before(
        &mut self,
        cx: &mut Context<'_>,
        log: &MetadataLog,
        begin: Offset,
        end: Offset,
    ) {
        let is_on_voters = cx
            .core
            .control()
            .is_none_or(|it| it.is_known_to_voters(end));
        // The other voters may commit the snapshot before this disk has it.
        let is_here = cx.core.store.durable_end(log.id) >= end || mutant("B55");
        // A voter that is away must not let the log grow without limit.
        let is_overdue = cx.core.metadata_applied >= end.plus(self.records_max as i64);
        if (is_on_voters || is_overdue) && is_here {
            self.pending = None;
            if let Err(error) = cx.core.store.delete_records(log.id, begin) {
                tracing::warn!(%error, "cannot delete the metadata log before its snapshot");
            }
        }
    }
}
