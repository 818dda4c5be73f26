//! Look-ups by time: from an entry of the index to the record, batch by batch, as far as that goes without
//! waiting for the disk or for an unpacker.

use highwater_base::ErrorCode;
use highwater_base::transaction::Isolation;
use highwater_port::Outbox;
use highwater_store::{LOOKUPS_IN_FLIGHT_MAX, LogId, Lookup};

use super::Queries;
use super::in_bucket::{may_wait, wait};
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::reads::{PendingLookup, PendingRead};
use crate::base::timestamp_lookup::{SearchError, TimeSearch};
use crate::base::unpacking::{Waiting, WaitingSearch};
use crate::core::Core;
use crate::core::reader::{self, Read, Seek};

/// The line leaves a quarter of the store's places to coordinators, queues and compaction.
const LINE_READS_MAX: usize = LOOKUPS_IN_FLIGHT_MAX / 4 * 3;

/// Searches on until the record is found, there is none, or the disk has to be waited for.
pub(super) fn look_up(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    mut search: TimeSearch,
    out: &mut Outbox<Message>,
) -> Option<QueryResult> {
    while !search.is_found() {
        let from = search.from.max(core.log_start(log));
        let seek = match may_wait(core, reply_to) {
            true => Seek::Time(search.timestamp()),
            false => Seek::Local,
        };
        match reader::read(core, log, from, seek) {
            Ok(Read::Local(start)) if start > from => search.from = start,
            Ok(Read::Local(_)) => {}
            Ok(Read::Ready(batches, _)) => {
                match visit(core, reply_to, log, &mut search, batches.bytes()) {
                    Ok(Visited::All) => continue,
                    Ok(Visited::GoesOnLater) => return None,
                    Err(code) => return Some(QueryResult::Error(code)),
                }
            }
            Ok(Read::Pending) => return wait(core, reply_to, log, search),
            Err(code) => return Some(QueryResult::Error(code)),
        }

        match read_on(core, reply_to, log, search, out) {
            Lookup::Pending => return None,
            Lookup::Busy => return wait_in_line(core, reply_to, log, search),
            Lookup::Empty if search.begin_again() => {}
            Lookup::Empty => break,
            Lookup::Ready(slice) => match visit(core, reply_to, log, &mut search, slice.bytes()) {
                Ok(Visited::All) => {}
                Ok(Visited::GoesOnLater) => return None,
                Err(code) => return Some(QueryResult::Error(code)),
            },
        }
    }
    let (start, end) = (core.log_start(log), core.store.committed_end(log));
    let lost = search.lost_in_front(&core.store.all_holes(log), start, end);
    let found = lost.or(search.found()).filter(|it| {
        search.isolation == Isolation::ReadUncommitted || it.offset < core.store.stable_end(log).0
    });
    Some(QueryResult::Offset {
        offset: found.map_or(-1, |found| found.offset),
        timestamp: found.map_or(-1, |found| found.timestamp),
        leader_epoch: found.map_or(-1, |found| found.leader_epoch),
    })
}

/// A search that goes on later, if the log is still of the same partition then.
pub(super) fn pending(
    core: &Core,
    reply_to: ReplyTo,
    log: LogId,
    search: TimeSearch,
) -> PendingLookup {
    PendingLookup {
        reply_to,
        log,
        key: core.store.key(log),
        search,
    }
}

/// Queues a search for which the store has no place or no memory. Returns the reply if the line is full.
fn wait_in_line(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    search: TimeSearch,
) -> Option<QueryResult> {
    let lookup = pending(core, reply_to, log, search);
    let is_queued = core.lookup_line.push(core.meters.now_ns(), lookup);
    (!is_queued).then_some(QueryResult::Error(ErrorCode::LeaderNotAvailable))
}

impl Queries {
    /// Goes on with the first searches in the line, as far as there is room for their reads.
    pub fn resume_line(&mut self, core: &mut Core, out: &mut Outbox<Message>) {
        core.lookup_line.retry_later(core.meters.now_ns());

        // A search that still finds no memory goes to the end of the line, so each gets one try.
        for _ in 0..core.lookup_line.count().min(LINE_READS_MAX) {
            if core.reads.len() >= LINE_READS_MAX {
                return;
            }
            let lookup = core.lookup_line.pop().expect("it was counted");
            self.resume_lookup(core, lookup, out);
        }
    }

    pub(super) fn resume_lookup(
        &mut self,
        core: &mut Core,
        it: PendingLookup,
        out: &mut Outbox<Message>,
    ) {
        let reply = if core.store.key(it.log) == it.key && core.stop.is_active() {
            look_up(core, it.reply_to, it.log, it.search, out)
        } else {
            Some(QueryResult::Error(ErrorCode::NotLeaderOrFollower))
        };
        if let Some(reply) = reply {
            self.reply(core, it.reply_to, reply, out);
        }
    }
}

/// The batches in which a search goes on.
fn read_on(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    search: TimeSearch,
    out: &mut Outbox<Message>,
) -> Lookup {
    if search.from >= core.store.committed_end(log) {
        return Lookup::Empty;
    }
    let lookup = pending(core, reply_to, log, search);
    let key = core.reads.insert(PendingRead::Time(lookup));
    let (timestamp, from, ticket) = (search.timestamp(), search.from, key.to_ticket());
    let (store, disk) = (&mut core.store, out.disk());
    let lookup = match search.is_by_offset() {
        true => store.find_offset(log, from, ticket, disk),
        false => store.find_timestamp(log, timestamp, from, ticket, disk),
    };
    if !matches!(lookup, Lookup::Pending) {
        core.reads.remove(key);
    }
    lookup
}

/// How far a search has gone through what was read.
pub(super) enum Visited {
    All,
    /// It waits for a decompressor.
    GoesOnLater,
}

/// Searches in what was read.
pub(super) fn visit(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    search: &mut TimeSearch,
    bytes: &[u8],
) -> Result<Visited, ErrorCode> {
    let log_start = core.log_start(log);
    let high_watermark = core.store.committed_end(log);
    let work_max = core.unpacking.work_at_once();
    let unpacker = &mut core.unpacking.unpacker;
    let long = search.visit(bytes, log_start, high_watermark, unpacker, work_max);
    let Some(batch) = long.map_err(|error| lookup_failed(core, log, &error))? else {
        return Ok(Visited::All);
    };
    let lookup = pending(core, reply_to, log, *search);
    core.unpacking.push(Waiting::Search(Box::new(WaitingSearch {
        lookup,
        batch,
        search: None,
    })));
    Ok(Visited::GoesOnLater)
}

/// Logs why a look-up by time cannot go on; the error for the client.
pub(super) fn lookup_failed(core: &Core, log: LogId, error: &SearchError) -> ErrorCode {
    let partition = core.store.key(log);
    tracing::error!(%error, ?partition, "a timestamp lookup failed");
    match error {
        SearchError::Damaged => ErrorCode::KafkaStorageError,
        SearchError::Unreadable { .. } => ErrorCode::UnknownServerError,
    }
}
