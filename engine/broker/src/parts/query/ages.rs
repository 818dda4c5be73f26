//! Finds how far the old records of a log reach, in both tiers: up to the first one that is young.

use highwater_base::{CoreId, Offset, Timestamp};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::Queries;
use super::look_up::look_up;
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::slab::Key;
use crate::base::timestamp_lookup::{TimeSearch, Wanted};
use crate::core::Core;

/// Stands for an [`AgeSearch`] where a reply names the core that it goes to.
pub(super) const AGE_SEARCH: CoreId = CoreId(u16::MAX - 2);

/// Takes the first young offset, or the log's end. Returns the reply, unless the query goes on waiting.
type Continuation = Box<dyn FnOnce(&mut Queries, &mut Core, Offset) -> Option<QueryResult>>;

/// A query that waits for a lookup by time.
pub(super) struct AgeSearch {
    pub reply_to: ReplyTo,
    pub log: LogId,
    /// Records from this time on are young.
    pub since_ms: Timestamp,
    pub then: Continuation,
}

impl Queries {
    /// Starts a search, which replies to its query now or later.
    pub(super) fn search_age(
        &mut self,
        core: &mut Core,
        search: AgeSearch,
        out: &mut Outbox<Message>,
    ) {
        let log = search.log;
        let lookup = TimeSearch::new(Wanted::AtOrAfter(search.since_ms.max(0)));
        let reply_to = ReplyTo {
            core: AGE_SEARCH,
            ticket: self.age_searches.insert(search).to_ticket(),
            index: 0,
        };
        if let Some(found) = look_up(core, reply_to, log, lookup, out) {
            self.reply(core, reply_to, found, out);
        }
    }

    /// The lookup of a search has ended.
    pub(super) fn age_found(
        &mut self,
        core: &mut Core,
        ticket: u64,
        found: QueryResult,
        out: &mut Outbox<Message>,
    ) {
        let search = self.age_searches.remove(Key::from_ticket(ticket));
        let AgeSearch {
            reply_to,
            log,
            since_ms,
            then,
        } = search.expect("a search waits for its lookup");

        // Ages that cannot be read are unknown, so the query fails as the lookup did.
        let QueryResult::Offset { offset, .. } = found else {
            return self.reply(core, reply_to, found, out);
        };
        if let Err(code) = core.check_knows_end(log) {
            return self.reply(core, reply_to, QueryResult::Error(code), out);
        }

        let candidates = [
            (offset >= 0).then_some(Offset(offset)),
            core.store.first_untimed(log, since_ms),
            first_untimed_in_bucket(core, log, since_ms),
        ];
        let young = candidates
            .into_iter()
            .flatten()
            .fold(core.store.committed_end(log), Offset::min);
        if let Some(reply) = then(self, core, young.max(core.log_start(log))) {
            self.reply(core, reply_to, reply, out);
        }
    }
}

/// Records without timestamps are as old as their upload, which only the summary of their extent shows.
fn first_untimed_in_bucket(core: &Core, log: LogId, since_ms: Timestamp) -> Option<Offset> {
    let span = core.tiers.span(log).filter(|_| core.tiers.serves(log))?;
    span.extents
        .iter()
        .filter(|extent| extent.to > core.log_start(log).0)
        .find(|extent| extent.youngest_ms >= since_ms && extent.youngest_ms > extent.max_timestamp)
        .map(|extent| Offset(extent.from))
}
