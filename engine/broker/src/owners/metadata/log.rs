//! The metadata log on core 0: appends records, and reads committed ones back for all cores.
//!
//! No record is applied before it is durable on this node. The metadata log on a disk therefore knows every
//! partition on that disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{BatchHeader, BufferSlice, CoreId, Now, Offset, TopicId};
use highwater_membership::version::OLDEST;
use highwater_meta::image::Derived;
use highwater_meta::record::{
    BatchDecoder, MetadataRecord, MetadataRecordError, decode_batch, encode_batch,
};
use highwater_store::superblock::FORMAT_VERSION;
use highwater_store::{AppendError, LogId, Lookup};

use super::backlog::{may_lag, slice_records};
use crate::base::message::{CommittedBatch, Message};
use crate::base::reads::PendingRead;
use crate::base::shutdown::Stop;
use crate::parts::context::Context;

/// The delay before a read or an append is retried.
pub(super) const RETRY_MS: u64 = 20;
/// After this many records the reader pauses, so that a failover of many partitions stalls no core.
const RECORDS_PER_TURN: usize = 1024;
/// A batch counts as at least one record for so many bytes.
const RECORD_BYTES: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    Idle,
    /// More may be committed.
    Due,
    Reading,
    RetryAt(u64),
    /// This process applies nothing more: it copies the log, restarts or exits.
    Halted,
}

/// Partitions on this disk whose records the metadata log may have lost in an unclean stop.
#[derive(Debug, Default)]
pub struct Unlisted {
    /// By topic, the lowest such partition.
    pub lowest: BTreeMap<TopicId, u32>,
    /// The end of the metadata log at startup.
    pub log_end: Offset,
}

impl Unlisted {
    /// Whether a record creates one of them.
    fn is_created_by(&self, record: &MetadataRecord) -> bool {
        let (MetadataRecord::Topic {
            topic_id,
            partitions: total,
            ..
        }
        | MetadataRecord::Partitions { topic_id, total }) = record
        else {
            return false;
        };
        let lowest = self.lowest.get(&TopicId(*topic_id));
        lowest.is_some_and(|lowest| lowest < total)
    }
}

/// Whether a record gives the cluster a version at which this release serves.
fn needs_present_format(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::VersionFinalized { version } if *version >= OLDEST)
}

/// A committed batch that is decoded in slices, such as a snapshot.
#[derive(Debug)]
struct LongBatch {
    header: BatchHeader,
    /// The store's buffer is kept, because copying megabytes into new pages would be a long turn.
    read: BufferSlice,
    /// The batch within `read`.
    range: Range<usize>,
    decoder: BatchDecoder,
}

/// See the module.
#[derive(Debug)]
pub struct MetadataLog {
    pub(super) id: LogId,
    /// By core, the offset up to which it has applied the log.
    applied: Vec<Offset>,
    reader: Reader,
    /// It follows the batches that were returned last.
    long: Option<Box<LongBatch>>,
    read_in_turn: usize,
    pub(crate) unlisted: Unlisted,
    /// The directory's format is below [`FORMAT_VERSION`], which it may be until the cluster is upgraded.
    pub(crate) has_older_format: bool,
}

impl MetadataLog {
    /// A log that startup has applied up to `applied` on all cores.
    #[must_use]
    pub fn new(id: LogId, applied: Offset, cores: usize) -> MetadataLog {
        MetadataLog {
            id,
            applied: vec![applied; cores],
            reader: Reader::Due,
            long: None,
            read_in_turn: 0,
            unlisted: Unlisted::default(),
            has_older_format: false,
        }
    }

    /// Applies nothing from now on.
    pub(crate) fn halt(&mut self) {
        self.reader = Reader::Halted;
        self.long = None;
    }

    /// The offset up to which core 0 has applied the log.
    pub(super) fn applied_here(&self) -> Offset {
        self.applied[0]
    }

    /// Whether this core has applied every record of the log, including the last one appended.
    pub(crate) fn is_applied(&self, cx: &Context<'_>) -> bool {
        self.applied_here() == cx.core.store.log_end(self.id)
    }

    pub(super) fn applied_by(&mut self, cx: &mut Context<'_>, core: CoreId, upto: Offset) {
        let applied = &mut self.applied[usize::from(core.0)];
        // A core may report an earlier batch after the log was reset to a snapshot.
        *applied = upto.max(*applied);
        cx.core.metadata_applied = self
            .applied
            .iter()
            .copied()
            .min()
            .expect("a node has a core");
    }

    /// Appends one batch and returns its end. This node must lead the log.
    pub(super) fn append(
        &self,
        cx: &mut Context<'_>,
        records: &[MetadataRecord],
    ) -> Result<Offset, AppendError> {
        let batch = encode_batch(records, cx.now.wall_ms);
        Ok(cx.core.append(cx.now, self.id, &batch)?.next_offset)
    }

    /// This node has won an election. If a hole reaches past the committed end, it cannot send its log, and
    /// no peer can repair it before a commit. Yet its log wins every further election. So it restarts,
    /// which makes it abstain and copy the log, provided that the other voters are a majority.
    pub(crate) fn restart_if_stuck(&self, cx: &mut Context<'_>) {
        let committed = cx.core.store.committed_end(self.id);
        let is_stuck = cx
            .core
            .store
            .holes(self.id)
            .iter()
            .any(|it| it.to > committed.0);
        let is_dispensable = cx
            .core
            .control()
            .is_some_and(|it| it.voters().nodes().len() > 2);
        if is_stuck && is_dispensable && cx.core.stop == Stop::Serving {
            tracing::error!(
                "the end of the metadata log is corrupt; this node restarts to copy the log"
            );
            cx.out.start_again();
        }
    }

    /// More of the log is committed or durable.
    pub(crate) fn advanced(&mut self) {
        if let Reader::Idle | Reader::RetryAt(_) = self.reader {
            self.reader = Reader::Due;
        }
    }

    /// The store has tried to raise the format of the directory.
    pub(crate) fn format_raised(&mut self, result: Result<u32, DiskError>) {
        match result {
            Ok(format) => {
                tracing::info!(format, "raised the format of the data directory");
                self.has_older_format = false;
                self.advanced();
            }
            Err(error) => tracing::error!(%error, "cannot update the superblock; retrying"),
        }
    }

    pub(super) fn deadline_ns(&self) -> Option<u64> {
        let Reader::RetryAt(at_ns) = self.reader else {
            return None;
        };
        Some(at_ns)
    }

    pub(super) fn tick(&mut self, now: Now) {
        if self.deadline_ns().is_some_and(|at_ns| now.reached(at_ns)) {
            self.advanced();
        }
    }

    pub(super) fn end_turn(&mut self) {
        self.read_in_turn = 0;
    }

    #[inline]
    pub(super) fn has_unread(&self) -> bool {
        self.reader == Reader::Due
    }

    /// Whether the next [`MetadataLog::read`] decodes a slice of a long batch.
    pub(super) fn is_decoding(&self) -> bool {
        self.long.is_some()
    }

    /// Returns the next committed batches if they are in memory. Core 0 must have applied the earlier ones.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> Vec<CommittedBatch> {
        assert_eq!(self.reader, Reader::Due);
        if self.read_in_turn >= RECORDS_PER_TURN {
            self.reader = Reader::RetryAt(cx.now.monotonic_ns + 1);
            return Vec::new();
        }
        let start = cx.core.store.log_start(self.id);
        if start > self.applied_here() {
            // The log begins with a snapshot, which only an empty image can load.
            if cx.core.image.version() > 0 {
                tracing::warn!(
                    "the local metadata log ends before the controller's log start offset; restarting \
                     to load a snapshot"
                );
                self.restart(cx);
                return Vec::new();
            }
            self.long = None;
            self.applied.fill(start);
            cx.core.metadata_applied = start;
        }
        if let Some(long) = &mut self.long {
            assert_eq!(long.header.base_offset, self.applied[0].0);
            let batch = &long.read.bytes()[long.range.clone()];
            let step = long
                .decoder
                .step(&long.header, batch, slice_records(cx.core));
            let Some(decoded) = step.transpose() else {
                return Vec::new();
            };
            self.long = None;
            return Vec::from_iter(self.distribute(cx, self.applied_here(), decoded));
        }

        let key = cx.core.reads.insert(PendingRead::Metadata);
        let (store, from) = (&mut cx.core.store, self.applied_here());
        let lookup = store.read_batches(self.id, from, key.to_ticket(), cx.out.disk());
        if !matches!(lookup, Lookup::Pending) {
            cx.core.reads.remove(key);
        }
        self.reader = match lookup {
            Lookup::Ready(slice) => return self.read_done(cx, Ok(slice)),
            Lookup::Pending => Reader::Reading,
            Lookup::Busy => Reader::RetryAt(cx.now.plus_ms(RETRY_MS)),
            Lookup::Empty => Reader::Idle,
        };
        Vec::new()
    }

    /// Decodes the batches that come next, and sends them to the other cores.
    pub(crate) fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        read: Result<BufferSlice, DiskError>,
    ) -> Vec<CommittedBatch> {
        // A read skips a hole, and nothing after a hole can be applied until it is repaired.
        self.reader = Reader::RetryAt(cx.now.plus_ms(RETRY_MS));
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                tracing::error!(%error, "cannot read the metadata log; retrying");
                return Vec::new();
            }
        };

        let end = match mutant("B16") {
            true => cx.core.store.log_end(self.id),
            false => cx.core.store.committed_durable_end(self.id),
        };
        let (mut batches, mut next) = (Vec::new(), self.applied_here());
        for (header, range) in batches_in(read.bytes()) {
            let batch = &read.bytes()[range.clone()];
            if header.base_offset != next.0 || header.next_offset() > end {
                continue;
            }
            self.reader = Reader::Due;
            let records = (header.record_count as usize).max(batch.len() / RECORD_BYTES);
            if records > slice_records(cx.core) && may_lag(cx.core) {
                self.long = Some(Box::new(LongBatch {
                    header,
                    read: read.clone(),
                    range,
                    decoder: BatchDecoder::default(),
                }));
                break;
            }

            let Some(batch) = self.distribute(cx, next, decode_batch(&header, batch)) else {
                break;
            };
            batches.push(batch);
            next = header.next_offset();
            if self.read_in_turn >= RECORDS_PER_TURN {
                break;
            }
        }
        batches
    }

    /// Sends a batch to the other cores and returns it, unless the reader has to wait or halt.
    fn distribute(
        &mut self,
        cx: &mut Context<'_>,
        first: Offset,
        decoded: Result<Vec<MetadataRecord>, MetadataRecordError>,
    ) -> Option<CommittedBatch> {
        let records = match decoded {
            Ok(records) => Arc::new(records),
            Err(error) => {
                cx.out.fatal(format!(
                    "highwater: {error}; was it written by a newer version? Update this node"
                ));
                self.halt();
                return None;
            }
        };

        if self.has_older_format && records.iter().any(needs_present_format) && !mutant("K09") {
            // Releases that do not know this cluster version must reject the directory first.
            cx.core.store.raise_format(FORMAT_VERSION);
            self.reader = Reader::RetryAt(cx.now.plus_ms(RETRY_MS));
            return None;
        }

        // Only a startup can recover a partition. The next process finds these records on disk.
        let creates_stored = records.iter().any(|it| self.unlisted.is_created_by(it));
        if first >= self.unlisted.log_end && creates_stored && !mutant("B51") {
            tracing::warn!(
                "the local metadata log had lost the record of a partition that is on this disk; \
                 restarting to recover the partition"
            );
            self.restart(cx);
            return None;
        }

        let shared = if cx.core.cores > 1 { records.len() } else { 0 };
        let batch = CommittedBatch {
            first: first.0 as u64,
            derived: (0..shared).map(|_| Derived::default()).collect(),
            records,
            decided_ms: cx.now.wall_ms,
        };
        for core in (1..cx.core.cores as u16).map(CoreId) {
            cx.out.mail(core, Message::Metadata(batch.clone()));
        }
        self.read_in_turn += batch.records.len();
        Some(batch)
    }

    fn restart(&mut self, cx: &mut Context<'_>) {
        self.halt();
        cx.out.start_again();
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use highwater_base::record_batch::patch_offset_and_epoch;
    use highwater_base::{AlignedBuffer, Epoch};
    use highwater_port::MemoryHost;

    use super::*;
    use crate::testing::{TestNode, batch};

    /// A read skips a hole. To repeat it at once would keep core 0 from repairing the hole.
    #[test]
    fn the_reader_pauses_after_a_read_that_has_skipped_the_next_batch() {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let (_, log) = node.log_of("orders", 0);
        let MemoryHost { service, out, .. } = &mut node.cores[0].host;
        let cx = &mut service.split(node.now, out).1;

        let mut bytes = batch(10);
        patch_offset_and_epoch(&mut bytes, Offset(1), Epoch(0));
        let buffer = Rc::new(AlignedBuffer::with_capacity(4096));
        let later = BufferSlice::new(Rc::clone(&buffer), buffer.append(&bytes), bytes.len());

        let mut reader = MetadataLog::new(log, Offset::ZERO, 1);
        assert!(reader.read_done(cx, Ok(later)).is_empty());
        assert_eq!(reader.reader, Reader::RetryAt(node.now.plus_ms(RETRY_MS)));
    }
}
