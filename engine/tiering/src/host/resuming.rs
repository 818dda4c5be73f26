//! Brings a short log to the end of the bucket.
//!
//! The leader first has the offset recorded in the metadata, so that its successors finish the work. It
//! then appends batches like any others, so replication needs to know nothing of this. A log that the
//! bucket serves gets empty batches, and then starts after them. A compacted log gets its records back.

use std::ops::Range;

use highwater_base::record_batch::{
    ATTRIBUTE_TRANSACTIONAL, HEADER_BYTES, IMPORTED_EPOCH, batches_in,
};
use highwater_base::{BatchHeader, Offset};
use highwater_store::{LogId, Store};

use crate::host::cache::Miss;
use crate::host::leader::Coverage;
use crate::host::{Output, Records, Role, Tiering};

/// The base sequence of these batches. They have no producer, so nothing else reads that field.
const FROM_BUCKET: i32 = -2;
/// Of a compacted log, in one round of replication.
const COPIED_BYTES: usize = 256 << 10;
/// The problem of a compacted log whose copy waits for an operator.
const UNREADABLE_BACKUP: &str = "an object of the backup is archived, missing or corrupt; `highwater tier \
     verify` names it, and the copy goes on once it is back";

/// Whether a local batch stands for uploaded ones, although its checksum differs.
pub(super) fn is_from_bucket(header: &BatchHeader) -> bool {
    !header.is_idempotent() && header.base_sequence == FROM_BUCKET
}

/// A batch without records, for as many of the offsets as one batch can have.
fn empty_batch(offsets: Range<i64>) -> Vec<u8> {
    let mut batch = vec![0; HEADER_BYTES];
    let header = BatchHeader {
        base_offset: offsets.start,
        batch_length: 0,
        partition_leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: (offsets.end - offsets.start).min(i32::MAX.into()) as i32 - 1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: IMPORTED_EPOCH,
        base_sequence: FROM_BUCKET,
        record_count: 0,
    };
    header.seal(&mut batch);
    batch
}

/// The committed records without their producers, whose sequences have gaps after compaction.
fn copies(records: &Records, is_open: impl Fn(i64) -> bool) -> Vec<Vec<u8>> {
    let bytes = records.bytes.bytes();
    let copy = |(header, place): (BatchHeader, Range<usize>)| {
        let mut batch = bytes[place].to_vec();
        // The marker of a transaction that the short log has open decides that one too.
        if header.is_control() && is_open(header.producer_id) {
            return batch;
        }
        if header.is_control() || records.chunk.is_aborted(&header) {
            return empty_batch(header.base_offset..header.next_offset().0);
        }

        let plain = BatchHeader {
            attributes: header.attributes & !ATTRIBUTE_TRANSACTIONAL,
            producer_id: -1,
            producer_epoch: IMPORTED_EPOCH,
            base_sequence: FROM_BUCKET,
            ..header
        };
        plain.seal(&mut batch);
        batch
    };
    batches_in(bytes).map(copy).collect()
}

impl Tiering {
    /// Whether the local log has not yet reached the offset at which it resumes. Nobody may read it then.
    pub(super) fn is_resuming(&self, store: &Store, log: LogId) -> bool {
        self.settings(log)
            .is_some_and(|settings| match settings.role {
                Role::History { .. } => store.log_start(log).0 < settings.resumes_at,
                Role::Compacted => store.committed_end(log).0 < settings.resumes_at,
                Role::Attached { .. } => self
                    .span(log)
                    .is_none_or(|span| store.log_start(log).0 < span.end),
                Role::Rewritten => false,
            })
    }

    /// Takes the next step for a log that is led here, if it has to resume.
    pub(super) fn resume(&mut self, store: &mut Store, log: LogId) {
        let is_resuming = self.is_resuming(store, log);
        let Some(leader) = self.work.logs.leader_mut(log) else {
            return;
        };
        let settings = leader.settings;
        if settings.is_attached() {
            return match leader.span().map(|span| span.end).filter(|_| is_resuming) {
                Some(end) => self.skip_to(store, log, end),
                None => self.outputs.push(Output::Release(log)),
            };
        }

        match leader.coverage {
            Coverage::Short { bucket_end } if bucket_end > settings.resumes_at => {
                self.outputs.push(Output::Resume(log, bucket_end))
            }
            // The record settles the unclean election.
            Coverage::Short { .. } | Coverage::Complete if settings.is_unsettled => {
                self.outputs.push(Output::Resume(log, settings.resumes_at))
            }
            Coverage::Short { .. } if !is_resuming => {
                leader.compare_again();
                self.holds.end(log, &mut self.outputs);
            }
            Coverage::Short { .. } | Coverage::Complete | Coverage::Unknown => {}
        }

        if is_resuming && settings.role == Role::Compacted {
            self.copy_back(store, log, settings.resumes_at);
        } else if is_resuming {
            self.skip_to(store, log, settings.resumes_at);
        } else if settings.resumes_at > 0 {
            self.outputs.push(Output::Release(log));
        }
    }

    /// One step towards a local log that starts at `offset`.
    fn skip_to(&mut self, store: &mut Store, log: LogId, offset: i64) {
        let end = store.log_end(log).0;
        if end < offset {
            self.outputs
                .push(Output::Append(log, vec![empty_batch(end..offset)]));
        } else if store.committed_durable_end(log).0 >= offset {
            store.follow_log_start(log, Offset(offset));
        }
    }

    fn copy_back(&mut self, store: &mut Store, log: LogId, target: i64) {
        let end = store.log_end(log).0;
        // Waiting for the last round limits the memory that the copy takes.
        let is_due = end < target && store.committed_durable_end(log).0 == end;
        let Some(span) = self.span(log).filter(|_| is_due) else {
            return;
        };
        let (start, next) = (span.start, span.clipped(end..target).next());
        store.follow_log_start(log, Offset(start));

        let Some(next) = next else {
            // Retention has removed the rest. A span that ends earlier is of another bucket.
            if start >= target {
                self.skip_to(store, log, target);
            }
            return;
        };
        let read = self.read(log, next.from..target, COPIED_BYTES);
        if let Some(leader) = self.work.logs.leader_mut(log) {
            match read {
                Ok(_) => drop(
                    leader
                        .problem
                        .take_if(|problem| problem == UNREADABLE_BACKUP),
                ),
                Err(Miss::Lost) => leader.problem = Some(UNREADABLE_BACKUP.to_owned()),
                Err(Miss::Pending) => {}
            }
        }
        // The read has logged a failure, and the next check tries again.
        let Ok(records) = read else {
            return;
        };
        let first = batches_in(records.bytes.bytes())
            .next()
            .map_or(end, |(it, _)| it.base_offset);
        let batches = match first > end {
            true => vec![empty_batch(end..first)],
            false => copies(&records, |id| {
                store.producer_status(log, id).open_epoch.is_some()
            }),
        };
        self.outputs.push(Output::Append(log, batches));
    }
}
