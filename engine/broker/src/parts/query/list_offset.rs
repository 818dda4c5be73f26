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
use crate::core::{Core, reader};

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
    let wanted = match timestamp {
        LATEST if isolation == Isolation::ReadCommitted => {
            return Some(at(core.store.stable_end(log)));
        }
        LATEST => return Some(at(core.store.committed_end(log))),
        EARLIEST | EARLIEST_LOCAL => return Some(earliest(core, log, timestamp == EARLIEST_LOCAL)),
        LATEST_TIERED => return Some(of_upload(core, log, |end| end.0 - 1)),
        EARLIEST_PENDING_UPLOAD => {
            return Some(of_upload(core, log, |end| end.max(core.log_start(log)).0));
        }
        MAX_TIMESTAMP => Wanted::Largest(reader::largest_timestamp(core, log)),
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
    if !is_local && !reader::is_local(core, log, start) {
        return of_upload(core, log, |_| start.0);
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

/// An offset that is known only with the uploaded end.
fn of_upload(core: &Core, log: LogId, offset_of: impl FnOnce(Offset) -> i64) -> QueryResult {
    match reader::uploaded_end(core, log) {
        Ok(end) => QueryResult::Offset {
            offset: end.map_or(-1, offset_of),
            timestamp: -1,
            leader_epoch: -1,
        },
        Err(code) => QueryResult::Error(code),
    }
}
