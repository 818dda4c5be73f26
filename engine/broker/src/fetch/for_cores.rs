//! Reads for fetches of other cores: what is in memory is copied, up to a bound, files are named.

use std::sync::Arc;

use highwater_base::transaction::Isolation;
use highwater_base::{CoreId, ErrorCode};
use highwater_port::{Outbox, SendPiece};
use highwater_wire::fetch_response::NO_REPLICA;

use super::bounds::ReadBounds;
use super::partition::list_aborted;
use super::pending::PartitionRead;
use super::session::FetchTarget;
use super::table::Fetches;
use crate::message::{FetchPart, FetchResult, ForeignPiece, ForeignRead, Message};
use crate::partition_table::Owner;
use crate::shard::core::Core;

impl Fetches {
    /// Another core reads partitions of this one.
    pub fn read_for(
        &mut self,
        core: &mut Core,
        (from, ticket): (CoreId, u64),
        read: &ForeignRead,
        out: &mut Outbox<Message>,
    ) {
        let parts = &read.parts[..];
        let mut results = Vec::with_capacity(parts.len());
        let mut reads = Vec::with_capacity(parts.len());
        let (mut total, mut counted) = (0usize, 0usize);
        let (mut urgent, mut locating) = (false, false);
        for part in parts {
            let budget = read.bytes_max.saturating_sub(total);
            let (found, result) = self.read_part(core, (part, read.isolation), budget, total == 0);
            total += found.bytes;
            counted = counted.saturating_add(found.counted_bytes(part.bytes_max));
            urgent |= found.is_urgent();
            locating |= found.locating;
            results.push(result);
            reads.push((found.next_offset, found.bytes));
        }
        core.counters.forwarded_bytes += total as u64;
        // Else the answer leaves after this round, whatever the other cores have.
        let waits = counted < read.watch_below || (locating && total == 0);
        if waits && !urgent {
            self.watch_for(core, (from, ticket), parts);
        } else {
            count_foreign_reads(core, parts, &reads);
        }
        out.mail(from, Message::FetchData { ticket, results });
    }

    fn read_part(
        &mut self,
        core: &mut Core,
        (part, isolation): (&FetchPart, Isolation),
        bytes_max: usize,
        at_least_one: bool,
    ) -> (PartitionRead, FetchResult) {
        let entry = core.table.by_id(part.topic_id);
        let owner = entry.map(|entry| {
            let owner = entry.owner(part.partition, core.cores);
            (Arc::clone(&entry.name), owner)
        });
        let mut result = FetchResult {
            index: part.index,
            error: ErrorCode::NotLeaderOrFollower,
            high_watermark: -1,
            last_stable: -1,
            aborted: Vec::new(),
            log_start: -1,
            diverging: None,
            preferred_read_replica: NO_REPLICA,
            more: false,
            locating: false,
            pieces: Vec::new(),
        };
        if let Some((_, Some(Owner::Offline))) = owner {
            result.error = ErrorCode::KafkaStorageError;
        }
        let Some((topic, Some(Owner::Here(log)))) = owner else {
            return (PartitionRead::failed(result.error), result);
        };
        let target = FetchTarget {
            topic_id: part.topic_id,
            topic,
            partition: part.partition,
            offset: part.offset,
            leader_epoch: part.leader_epoch,
            last_fetched_epoch: part.last_fetched_epoch,
            bytes_max: i32::try_from(part.bytes_max).unwrap_or(i32::MAX),
            session_place: 0,
            source: part.source,
            stays: part.stays,
        };
        let mut pieces = Vec::new();
        let bounds = ReadBounds {
            bytes_max,
            at_least_one,
            memory: true,
            isolation,
        };
        let mut read = self.read(core, log, &target, bounds, &mut pieces);
        if isolation == Isolation::ReadCommitted {
            list_aborted(core, log, part.offset, &mut read, &mut result.aborted);
        }
        (result.error, result.diverging) = (read.error, read.diverging);
        result.preferred_read_replica = read.preferred_read_replica;
        (result.more, result.last_stable) = (read.more, read.last_stable);
        (result.high_watermark, result.log_start) = (read.high_watermark, read.log_start);
        result.locating = read.locating;
        result.pieces.extend(
            pieces
                .into_iter()
                .filter_map(|piece| self.for_other_core(core, piece)),
        );
        (read, result)
    }

    /// A piece as another core can send it; `None` where that is not possible any more.
    fn for_other_core(&mut self, core: &Core, piece: SendPiece) -> Option<ForeignPiece> {
        match piece {
            SendPiece::Memory(slice) => {
                let copy = slice.lend();
                Some(ForeignPiece::Memory(copy))
            }
            SendPiece::File {
                file,
                offset,
                len,
                readable_end,
                head,
            } => Some(ForeignPiece::File {
                name: Arc::new(core.store.file_name(file)?.clone()),
                offset,
                len,
                readable_end,
                expected: head?,
            }),
            SendPiece::Bytes(_) | SendPiece::Shared(_) => {
                unreachable!("the store gives memory slices and file ranges only")
            }
        }
    }
}

/// What was read for another core leaves with its answer. With fewer bytes than that one wants it reads
/// again, and that is not counted.
fn count_foreign_reads(core: &mut Core, parts: &[FetchPart], reads: &[(i64, usize)]) {
    for (part, (next_offset, bytes)) in parts.iter().zip(reads) {
        let owner = core.owner_of(part.topic_id, part.partition);
        if let Some(Owner::Here(log)) = owner
            && *bytes > 0
        {
            let records = next_offset - part.offset;
            core.count_out(log, records, *bytes);
        }
    }
}
