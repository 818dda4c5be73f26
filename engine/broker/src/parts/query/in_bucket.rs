//! The lookups by time that wait for the bucket.

use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::look_up::pending;
use super::timestamps::OPERATIONS_THREAD;
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::timestamp_lookup::TimeSearch;
use crate::core::Core;
use crate::parts::query::Queries;

/// Later responses on its connection wait behind a lookup, so the client gets a retriable error after this.
const WAIT_NS: u64 = 5_000_000_000;
const WAITING_MAX: usize = 4096;

/// A scrape of the metrics neither waits for the bucket nor causes requests to it.
pub(super) fn may_wait(core: &Core, reply_to: ReplyTo) -> bool {
    reply_to.core != OPERATIONS_THREAD && core.bucket_lookups.len() < WAITING_MAX
}

/// Queues a search until the bucket has responded. Returns the reply if it cannot wait.
pub(super) fn wait(
    core: &mut Core,
    reply_to: ReplyTo,
    log: LogId,
    mut search: TimeSearch,
) -> Option<QueryResult> {
    if !may_wait(core, reply_to) {
        return Some(QueryResult::Error(ErrorCode::OffsetNotAvailable));
    }

    search
        .deadline_ns
        .get_or_insert(core.meters.now_ns + WAIT_NS);
    let lookup = pending(core, reply_to, log, search);
    core.bucket_lookups.push(lookup);
    None
}

impl Queries {
    pub fn resume_bucket_lookups(
        &mut self,
        core: &mut Core,
        log: LogId,
        out: &mut Outbox<Message>,
    ) {
        for it in Vec::from_iter(core.bucket_lookups.extract_if(.., |it| it.log == log)) {
            self.resume_lookup(core, it, out);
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
