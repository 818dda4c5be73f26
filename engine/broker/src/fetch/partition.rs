//! The read of one partition of this core.

use highwater_base::mutants::mutant;
use highwater_base::transaction::Isolation;
use highwater_base::{Epoch, ErrorCode, Offset};
use highwater_port::SendPiece;
use highwater_store::{LogId, ReadError, ReadPiece};
use highwater_wire::fetch::AbortedTransaction;

use super::bounds::ReadBounds;
use super::nearest::Source;
use super::pending::PartitionRead;
use super::session::FetchTarget;
use super::table::Fetches;
use crate::shard::core::Core;

/// The largest epoch both sides have, if the consumer's position contradicts this log (KIP-595).
fn divergence(core: &Core, log: LogId, target: &FetchTarget) -> Option<(i32, i64)> {
    let epoch = u32::try_from(target.last_fetched_epoch).ok()?;
    let (common, end) = core.store.epoch_end(log, Epoch(epoch))?;
    let diverges = common.0 < epoch || end.0 < target.offset;
    diverges.then(|| (common.as_leader_epoch(), end.0))
}

/// Whether a log of several replicas goes on up to an offset that is not known to be committed here.
fn is_ahead(core: &Core, log: LogId, offset: Offset) -> bool {
    let range = core.store.committed_end(log)..=core.store.log_end(log);
    core.cluster.is_some() && range.contains(&offset)
}

impl Fetches {
    /// Reads one partition of this core into `pieces`.
    pub(super) fn read(
        &mut self,
        core: &mut Core,
        log: LogId,
        target: &FetchTarget,
        bounds: ReadBounds,
        pieces: &mut Vec<SendPiece>,
    ) -> PartitionRead {
        let read = self.read_log(core, log, target, bounds, pieces);
        match target.source {
            Source::Follower => read.of_follower(),
            Source::Leader | Source::Nearer(_) => read,
        }
    }

    fn read_log(
        &mut self,
        core: &mut Core,
        log: LogId,
        target: &FetchTarget,
        bounds: ReadBounds,
        pieces: &mut Vec<SendPiece>,
    ) -> PartitionRead {
        let serves = core.check_serves(log, target.source);
        if let Err(code) = serves.and_then(|()| core.check_leader_epoch(log, target.leader_epoch)) {
            return PartitionRead::failed(code);
        }
        let mut read = PartitionRead::failed(ErrorCode::None);
        read.log_start = core.log_start(log).0;
        read.high_watermark = core.store.committed_end(log).0;
        read.pieces_start = pieces.len();
        read.last_stable = core.store.stable_end(log).0;
        let end = match bounds.isolation {
            Isolation::ReadUncommitted => read.high_watermark,
            Isolation::ReadCommitted => read.last_stable,
        };
        read.diverging = divergence(core, log, target);
        if read.diverging.is_some() {
            return read;
        }
        if target.offset < read.log_start {
            read.error = ErrorCode::OffsetOutOfRange;
            return read;
        }
        if let Source::Nearer(node) = target.source {
            read.preferred_read_replica = node.0;
            return read;
        }
        let budget = bounds.bytes_max.min(target.bytes_max());
        let found = &mut self.read_pieces;
        let offset = Offset(target.offset);
        let store = &mut core.store;
        let outcome = if end < read.high_watermark {
            store.read_stable(
                log,
                offset,
                (budget, bounds.at_least_one, bounds.memory),
                found,
            )
        } else if bounds.memory {
            store.read(log, offset, budget, bounds.at_least_one, found)
        } else {
            store.read_files(log, offset, budget, bounds.at_least_one, found)
        };
        match outcome {
            Ok(outcome) => {
                read.bytes = outcome.bytes;
                read.next_offset = outcome.next_offset.0;
                read.more = read.next_offset < end;
                pieces.extend(found.drain(..).map(sent));
                read.pieces_count = pieces.len() - read.pieces_start;
            }
            Err(error) => note_error(core, log, offset, error, &mut read),
        }
        found.clear();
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

/// Lists the aborted transactions among the records of a read that began at `from`.
pub(super) fn list_aborted(
    core: &Core,
    log: LogId,
    from: i64,
    read: &mut PartitionRead,
    list: &mut Vec<AbortedTransaction>,
) {
    if read.bytes > 0 {
        let (start, ranges) = (
            list.len(),
            core.store
                .aborted_in(log, Offset(from), Offset(read.next_offset)),
        );
        list.extend(ranges.map(|it| AbortedTransaction {
            producer_id: it.producer_id,
            first_offset: it.first_offset,
        }));
        read.aborted = (start as u32, list.len() as u32);
    }
}

/// What the store read, as it is sent.
fn sent(piece: ReadPiece) -> SendPiece {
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
            head: Some(expected).filter(|_| !mutant("B35")),
        },
    }
}
