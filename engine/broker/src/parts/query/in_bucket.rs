//! The part of a lookup by time that searches the bucket.

use std::ops::Range;

use highwater_base::{ErrorCode, Now, Offset};
use highwater_port::Outbox;
use highwater_store::LogId;
use highwater_tiering::host::Miss;

use super::look_up::{Visited, look_up, visit};
use super::timestamps::OPERATIONS_THREAD;
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::reads::PendingLookup;
use crate::base::timestamp_lookup::TimeSearch;
use crate::core::Core;
use crate::parts::query::Queries;

/// Later responses on its connection wait behind a lookup, so the client gets a retriable error after this.
const WAIT_NS: u64 = 5_000_000_000;
const WAITING_MAX: usize = 4096;

/// Advances a search through `offsets`, or queues it until the bucket has responded.
pub(super) fn search_bucket(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    search: &mut TimeSearch,
    offsets: Range<i64>,
) -> Result<Visited, ErrorCode> {
    // A scrape of the metrics neither waits for the bucket nor causes requests to it.
    if reply_to.core == OPERATIONS_THREAD || core.bucket_lookups.len() >= WAITING_MAX {
        return Err(ErrorCode::OffsetNotAvailable);
    }
    core.check_leads(log)?;
    match core
        .tiers
        .find_timestamp(log, offsets.clone(), search.timestamp())
    {
        Ok(Some(records)) => visit(core, reply_to, log, search, records.bytes.bytes()),
        Ok(None) => {
            search.from = Offset(offsets.end);
            Ok(Visited::All)
        }
        Err(Miss::Lost) => Err(ErrorCode::KafkaStorageError),
        Err(Miss::Pending) => {
            search
                .deadline_ns
                .get_or_insert(core.meters.now_ns + WAIT_NS);
            core.bucket_lookups.push(PendingLookup {
                reply_to,
                log,
                key: core.store.key(log),
                search: *search,
            });
            Ok(Visited::GoesOnLater)
        }
    }
}

impl Queries {
    pub fn resume_bucket_lookups(
        &mut self,
        core: &mut Core,
        log: LogId,
        out: &mut Outbox<Message>,
    ) {
        for it in Vec::from_iter(core.bucket_lookups.extract_if(.., |it| it.log == log)) {
            let reply = if core.store.key(log) == it.key {
                look_up(core, it.reply_to, log, it.search, out)
            } else {
                Some(QueryResult::Error(ErrorCode::NotLeaderOrFollower))
            };
            if let Some(reply) = reply {
                self.reply(core, it.reply_to, reply, out);
            }
        }
    }

    pub fn expire_bucket_lookups(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        for it in Vec::from_iter(
            core.bucket_lookups
                .extract_if(.., |it| it.search.deadline_ns <= Some(now.monotonic_ns)),
        ) {
            self.reply(
                core,
                it.reply_to,
                QueryResult::Error(ErrorCode::OffsetNotAvailable),
                out,
            );
        }
    }
}
