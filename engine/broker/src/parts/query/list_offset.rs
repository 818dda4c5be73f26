//! ListOffsets for one partition.

use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, Offset};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::look_up::look_up;
use super::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::timestamp_lookup::{TimeSearch, Wanted};
use crate::core::Core;

pub(super) fn list_offset(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    (timestamp, isolation): (i64, Isolation),
    out: &mut Outbox<Message>,
) -> Option<QueryResult> {
    let leader_epoch = core.store.epoch(log).as_leader_epoch();
    let at = |offset: Offset| QueryResult::Offset {
        offset: offset.0,
        timestamp: -1,
        leader_epoch,
    };
    let span = core.tiers.span(log);
    let wanted = match timestamp {
        LATEST if isolation == Isolation::ReadCommitted => {
            return Some(at(core.store.stable_end(log)));
        }
        LATEST => return Some(at(core.store.committed_end(log))),
        EARLIEST | EARLIEST_LOCAL => return Some(earliest(core, log, timestamp == EARLIEST_LOCAL)),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD if span.is_none() && core.tiers.serves(log) => {
            return Some(HEAD_UNKNOWN);
        }
        LATEST_TIERED => return Some(without_epoch(span.map_or(-1, |it| it.end - 1))),
        EARLIEST_PENDING_UPLOAD => {
            return Some(without_epoch(
                span.map_or(-1, |it| it.end.max(core.log_start(log).0)),
            ));
        }
        MAX_TIMESTAMP => {
            let uploaded = span
                .iter()
                .filter(|_| core.tiers.serves(log))
                .flat_map(|it| &it.extents);
            Wanted::Largest(
                uploaded
                    .map(|it| it.max_timestamp)
                    .fold(core.store.largest_timestamp(log).max(0), i64::max),
            )
        }
        timestamp if timestamp >= 0 => Wanted::AtOrAfter(timestamp),
        _ => return Some(QueryResult::Error(ErrorCode::UnsupportedVersion)),
    };
    let mut search = TimeSearch::new(wanted);
    search.isolation = isolation;
    look_up(core, reply_to, log, search, out)
}

/// The first offset in either tier, or the first local one.
fn earliest(core: &Core, log: LogId, is_local: bool) -> QueryResult {
    let start = core.log_start(log);
    if !is_local && core.in_bucket(log, start).is_some() {
        return core
            .tiers
            .span(log)
            .map_or(HEAD_UNKNOWN, |_| without_epoch(start.0));
    }
    let start = start.max(core.store.log_start(log));
    let epochs = core.store.epochs(log);
    let first = epochs
        .iter()
        .rfind(|(_, from)| *from <= start)
        .or(epochs.first());
    QueryResult::Offset {
        offset: start.0,
        timestamp: -1,
        leader_epoch: first
            .map_or(core.store.epoch(log), |(epoch, _)| *epoch)
            .as_leader_epoch(),
    }
}

/// Clients retry.
const HEAD_UNKNOWN: QueryResult = QueryResult::Error(ErrorCode::OffsetNotAvailable);

fn without_epoch(offset: i64) -> QueryResult {
    QueryResult::Offset {
        offset,
        timestamp: -1,
        leader_epoch: -1,
    }
}
