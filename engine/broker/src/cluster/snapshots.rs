//! The metadata log of a cluster stays short: every so many records the coordinator writes a snapshot of
//! what it has applied, and what is in front of that goes once every voter has the snapshot.
//!
//! So only a node that has never seen the log begins with one. Another that would lack something, because
//! it does not vote and was away, starts again and begins with the snapshot then.

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};
use highwater_port::Outbox;

use crate::message::Message;
use crate::shard::Shard;

/// See the module.
#[derive(Debug)]
pub(super) struct Snapshots {
    /// The log gets one behind so many records, and as many as there is to write.
    records_max: u64,
    /// Where the last one of this coordinator begins and ends.
    written: Option<(Offset, Offset)>,
    /// The process has missed one, and starts again.
    has_missed: bool,
}

impl Snapshots {
    pub fn new(records_max: u64) -> Snapshots {
        Snapshots {
            records_max,
            written: None,
            has_missed: false,
        }
    }
}

impl Shard {
    /// Where the metadata log begins, on core 0.
    #[must_use]
    pub fn metadata_log_start(&self) -> Option<Offset> {
        let metadata = self.member.as_ref()?.metadata.as_ref()?;
        Some(self.core.store.log_start(metadata.log()))
    }

    /// How far all cores have applied the metadata log, and how far it is on this disk; on core 0.
    #[must_use]
    pub fn metadata_applied_and_durable(&self) -> Option<(Offset, Offset)> {
        let metadata = self.member.as_ref()?.metadata.as_ref()?;
        Some((
            metadata.settled(),
            self.core.store.durable_end(metadata.log()),
        ))
    }

    /// The turn ends: writes a snapshot if it is time, or lets go of what one has made superfluous.
    pub(super) fn shorten_metadata(&mut self, now: Now) {
        let Some(metadata) = self.metadata_replica() else {
            return;
        };
        let (log, applied) = (metadata.log(), metadata.settled());
        let (records_max, written) = (metadata.snapshots.records_max, metadata.snapshots.written);
        let end = self.core.store.log_end(log);
        let records = (end.0 as u64).saturating_sub(self.core.image.snapshot_end());
        if records <= records_max && written.is_none() {
            return;
        }
        if !self.decides() {
            self.metadata_replica()
                .expect("it is there")
                .snapshots
                .written = None;
        } else if let Some((begin, end)) = written {
            self.drop_before_snapshot(begin, end);
        } else if applied == end {
            self.write_snapshot(now, records);
        }
    }

    /// The image has everything that is in the log.
    fn write_snapshot(&mut self, now: Now, replaced: u64) {
        let image = &self.core.image;
        let least = image.partition_count() + image.topic_count() + image.cluster.nodes().count();
        if replaced < least as u64 {
            return;
        }
        let records = image.snapshot();
        let log = self.metadata_replica().expect("it is there").log();
        let begin = self.core.store.log_end(log);
        match self.append_replicated_metadata(now, &records) {
            Ok(Some(end)) => {
                tracing::info!(
                    replaced,
                    records = records.len(),
                    "snapshot of the metadata"
                );
                let metadata = self.metadata_replica().expect("it is there");
                metadata.snapshots.written = Some((begin, end));
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "no snapshot of the metadata yet"),
        }
    }

    fn drop_before_snapshot(&mut self, begin: Offset, end: Offset) {
        let Some(member) = &mut self.member else {
            return;
        };
        let control = member.replicator.control();
        let is_everywhere = control.is_some_and(|control| control.is_known_to_voters(end));
        // The others may commit the snapshot before this disk has it.
        let is_here = |log| self.core.store.durable_end(log) >= end || mutant("B55");
        let metadata = member.metadata.as_mut();
        let Some(metadata) = metadata.filter(|it| is_everywhere && is_here(it.log())) else {
            return;
        };
        metadata.snapshots.written = None;
        if let Err(error) = self.core.store.delete_records(metadata.log(), begin) {
            tracing::warn!(%error, "cannot delete the metadata log before its snapshot");
        }
    }

    /// A log that begins behind what was applied begins with a snapshot. False when this process cannot go
    /// on from there.
    pub(super) fn begin_with_snapshot(&mut self, out: &mut Outbox<Message>) -> bool {
        let is_empty = self.core.image.version() == 0;
        let Some(metadata) = self.metadata_replica() else {
            return true;
        };
        let (log, applied) = (metadata.log(), metadata.applied_here());
        let start = self.core.store.log_start(log);
        if start <= applied {
            return true;
        }
        let metadata = self.metadata_replica().expect("it is there");
        if is_empty {
            metadata.skip_to(start);
        } else if !std::mem::replace(&mut metadata.snapshots.has_missed, true) {
            tracing::warn!(
                "the local metadata log ends before the controller's log start offset; restarting \
                 to load a snapshot"
            );
            out.start_again();
        }
        is_empty
    }
}
