//! The read of one partition of this core.

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::transaction::Isolation;
use highwater_base::{Epoch, ErrorCode, Offset, SharedSlice};
use highwater_port::SendPiece;
use highwater_store::{LogId, ReadError, ReadPiece};
use highwater_wire::fetch::AbortedTransaction;

use super::bounds::ReadBounds;
use super::nearest::{Source, source_of};
use super::watches::Watches;
use crate::base::fetch::mail::{Interest, Subscriber};
use crate::base::fetch::pending::{Ends, PartitionRead};
use crate::base::fetch::session::Position;
use crate::core::Core;
use crate::core::reader::{self, Batches, Read, Seek};
use crate::parts::fetch::nearest::check_serves;

/// The largest epoch both sides have, if the consumer's position contradicts this log (KIP-595).
fn divergence(core: &Core, log: LogId, position: Position) -> Option<(i32, i64)> {
    let epoch = u32::try_from(position.last_fetched_epoch).ok()?;
    let (common, end) = reader::epoch_end(core, log, Epoch(epoch))?;
    let diverges = common.0 < epoch || end.0 < position.offset;
    diverges.then(|| (common.as_leader_epoch(), end.0))
}

/// Whether a log of several replicas goes on up to an offset that is not known to be committed here.
fn is_ahead(core: &Core, log: LogId, offset: Offset) -> bool {
    let range = core.store.committed_end(log)..=core.store.log_end(log);
    core.cluster.is_some() && range.contains(&offset)
}

pub(super) fn ends_of(core: &Core, log: LogId) -> Ends {
    Ends {
        high_watermark: core.store.committed_end(log).0,
        last_stable: core.store.stable_end(log).0,
        log_start: core.log_start(log).0,
    }
}

/// A read without its records. Unless it is urgent, the consumer may have them.
#[inline]
pub(super) fn read_ends(
    core: &Core,
    log: LogId,
    source: Source,
    position: Position,
) -> PartitionRead {
    let serves = check_serves(core, log, source);
    if let Err(code) = serves.and_then(|()| core.check_leader_epoch(log, position.leader_epoch)) {
        return PartitionRead::failed(code);
    }
    let mut read = PartitionRead::failed(ErrorCode::None);
    read.ends = ends_of(core, log);
    read.diverging = divergence(core, log, position);
    if read.diverging.is_some() {
        return read;
    }
    if position.offset < read.ends.log_start {
        read.error = ErrorCode::OffsetOutOfRange;
    } else if let Source::Nearer(node) = source {
        read.preferred_read_replica = node.0;
    }
    read
}

/// Reads the logs of this core for subscribers on any core.
#[derive(Debug, Default)]
pub(super) struct Reader {
    pub watches: Watches,
    /// The pieces of the last read, which its caller takes.
    pub found: Vec<ReadPiece>,
    /// Its records instead, if they are not in the store.
    pub shared: Option<SharedSlice>,
    /// The same before they are lent.
    batches: Option<Batches>,
}

impl Reader {
    /// Reads a log and watches it. What it returns is deducted from `bounds`.
    pub fn read(
        &mut self,
        core: &mut Core,
        log: LogId,
        subscriber: &Arc<Subscriber>,
        interest: Interest,
        bounds: &mut ReadBounds,
        aborted: &mut Vec<AbortedTransaction>,
    ) -> PartitionRead {
        let position = interest.position;
        let source = match &subscriber.rack {
            Some(rack) => source_of(core, log, (rack, position.offset, interest.stays)),
            None => Source::Leader,
        };
        let mut read = self.read_from(core, log, source, position, subscriber, *bounds);
        bounds.spend(read.bytes);
        if subscriber.isolation == Isolation::ReadCommitted && read.bytes > 0 {
            let start = aborted.len();
            let offsets = Offset(position.offset)..Offset(read.next_offset);
            reader::visit_aborted(core, log, self.batches.as_ref(), offsets, |it| {
                aborted.push(it)
            });
            if aborted.len() > start {
                read.aborted = (start as u32, aborted.len() as u32);
            }
        }
        if let Some(batches) = &self.batches {
            self.shared = Some(batches.lend(core, log, 0..read.bytes, &subscriber.account));
            self.batches = None;
        }
        if !read.is_urgent() {
            self.watches.add(core, log, subscriber, interest, &read);
        }
        read
    }

    #[inline]
    pub fn read_from(
        &mut self,
        core: &mut Core,
        log: LogId,
        source: Source,
        position: Position,
        subscriber: &Subscriber,
        bounds: ReadBounds,
    ) -> PartitionRead {
        let mut read = read_ends(core, log, source, position);
        if !read.is_urgent() {
            let end = read.ends.for_reader(subscriber.isolation);
            let budget = bounds.bytes_max.min(position.bytes_max());
            let offset = Offset(position.offset);
            if !reader::is_local(core, log, offset) {
                if source == Source::Follower {
                    return PartitionRead::failed(ErrorCode::OffsetNotAvailable);
                }
                let bounds = ReadBounds {
                    bytes_max: budget,
                    ..bounds
                };
                // Neither a full response nor a party without room causes a request to the bucket.
                let has_room =
                    (budget > 0 || bounds.at_least_one) && subscriber.account.may_borrow_records();
                let seek = if has_room {
                    Seek::Bytes(budget)
                } else {
                    Seek::Local
                };
                return self.take_shared(
                    reader::read(core, log, offset, seek),
                    offset,
                    bounds,
                    read,
                );
            }

            let outcome = if end < read.ends.high_watermark {
                core.store
                    .read_stable(log, offset, budget, bounds.at_least_one, &mut self.found)
            } else {
                core.store
                    .read(log, offset, budget, bounds.at_least_one, &mut self.found)
            };
            match outcome {
                Ok(outcome) => {
                    let next = Position {
                        offset: outcome.next_offset.0,
                        ..position
                    };
                    read.bytes = outcome.bytes;
                    read.pieces_count = self.found.len();
                    read.next_offset = next.offset;
                    read.more = next.offset < end;
                    read.is_at_end = !read.more && divergence(core, log, next).is_none();
                }
                Err(error) => note_error(core, log, offset, error, &mut read),
            }
        }
        match source {
            Source::Follower => read.of_follower(),
            Source::Leader | Source::Nearer(_) => read,
        }
    }

    #[cold]
    fn take_shared(
        &mut self,
        result: Result<Read, ErrorCode>,
        offset: Offset,
        bounds: ReadBounds,
        mut read: PartitionRead,
    ) -> PartitionRead {
        read.next_offset = offset.0;
        let fits = |bytes| bounds.at_least_one || bytes <= bounds.bytes_max;
        match result {
            Ok(Read::Ready(batches, next)) if fits(batches.bytes().len()) => {
                read.bytes = batches.bytes().len();
                read.pieces_count = 1;
                read.next_offset = next.0;
                read.more = true;
                self.batches = Some(batches);
            }
            Ok(Read::Pending) if fits(1) => {
                read.locating = true;
                read.in_bucket = true;
            }
            Ok(_) => {}
            Err(code) => read.error = code,
        }
        read
    }
}

fn note_error(core: &Core, log: LogId, offset: Offset, error: ReadError, read: &mut PartitionRead) {
    match error {
        // A former leader may have told more of what is committed than this one knows of.
        ReadError::OutOfRange { .. } if is_ahead(core, log, offset) => {}
        ReadError::OutOfRange { .. } => read.error = ErrorCode::OffsetOutOfRange,
        // Another replica may have them: then they are there in a moment.
        ReadError::Hole { .. } if core.store.awaits_repair(log) => read.locating = true,
        ReadError::Hole { from, to } => {
            tracing::error!(%from, %to, "a fetch found corrupt records");
            read.error = ErrorCode::KafkaStorageError;
        }
        // Woken like a fetch that waits for records, once the position is known.
        ReadError::Locating => read.locating = true,
        ReadError::Unreadable { .. } => {
            tracing::error!(%error, "fetch could not read its segment");
            read.error = ErrorCode::KafkaStorageError;
        }
    }
}

/// What the store read, as it is sent.
pub(super) fn sent(piece: ReadPiece) -> SendPiece {
    match piece {
        ReadPiece::Memory(slice) => SendPiece::Memory(slice),
        ReadPiece::File {
            file,
            offset,
            len,
            readable_end,
            expected,
        } => SendPiece::File {
            file,
            offset,
            len,
            readable_end,
            head: (!mutant("B35")).then_some(expected),
        },
    }
}
