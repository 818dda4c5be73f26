//! Keeps the metadata log short. The controller appends a snapshot of its image, and deletes the records
//! before it once every voter has it, or the log has grown by as many records again.
//!
//! Only an empty node can load a snapshot from another node. One that was away for too long restarts to
//! load it.

use highwater_base::Offset;
use highwater_base::mutants::mutant;

use super::log::MetadataLog;
use crate::parts::context::Context;

/// The default number of records between two snapshots: a few megabytes.
pub const METADATA_RECORDS_MAX: u64 = 10_000;
/// The delay before the next attempt, if the log does not accept a snapshot.
const RETRY_MS: u64 = 10_000;

/// See the module.
#[derive(Debug)]
pub(super) struct Snapshots {
    records_max: u64,
    /// The first offset and the end of a snapshot whose predecessors are not deleted yet.
    pub pending: Option<(Offset, Offset)>,
    not_before_ns: u64,
}

impl Snapshots {
    pub fn new(records_max: u64) -> Snapshots {
        Snapshots {
            records_max,
            pending: None,
            not_before_ns: 0,
        }
    }

    /// On the active controller: appends a snapshot if one is due, or deletes what the last one replaces.
    pub fn end_turn(&mut self, cx: &mut Context<'_>, log: &MetadataLog) {
        if let Some((begin, end)) = self.pending {
            return self.delete_before(cx, log, begin, end);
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
        let records = image.snapshot();
        match log.append(cx, &records) {
            Ok(snapshot_end) => {
                tracing::info!(
                    replaced,
                    records = records.len(),
                    "snapshot of the metadata"
                );
                self.pending = Some((end, snapshot_end));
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
