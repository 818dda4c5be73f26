//! Counts what a change would delete of one partition, at its leader.
//!
//! A limit by age counts every record that is past it, although retention waits until a whole segment or
//! object is. Otherwise a mistyped retention would look harmless on a log with one busy segment.

use highwater_base::{ErrorCode, Now, Offset, Timestamp};
use highwater_meta::config::topic::Tightening;
use highwater_port::Outbox;
use highwater_store::{LogId, Retention};

use super::Queries;
use super::ages::AgeSearch;
use super::deletions::{first_kept, floor_of, objection};
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::preview::{Forecast, Proposal};
use crate::core::{Core, reader};

/// Records that expire this soon count too. A retention of a few seconds deletes the newest records before
/// anybody could correct it.
const HORIZON_MS: i64 = 60_000;

impl Queries {
    pub(super) fn preview(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        log: LogId,
        proposal: Proposal,
        now: Now,
        out: &mut Outbox<Message>,
    ) -> Option<QueryResult> {
        let cut = match cut_at_any_age(core, log, proposal, now) {
            Ok(cut) => cut,
            Err(code) => return Some(QueryResult::Error(code)),
        };
        let Some(since_ms) = age_limit(core, log, proposal, now) else {
            return Some(QueryResult::Forecast(forecast(core, log, proposal, cut)));
        };

        let then = Box::new(move |_: &mut Queries, core: &mut Core, young: Offset| {
            Some(QueryResult::Forecast(match proposal {
                Proposal::Settings(_) => forecast(core, log, proposal, cut.max(young)),
                Proposal::DeleteRecords { .. } | Proposal::DeleteTopic => Forecast {
                    rejection: objection(core, log, cut, young),
                    ..forecast(core, log, proposal, cut)
                },
            }))
        });
        self.search_age(
            core,
            AgeSearch {
                reply_to,
                log,
                since_ms,
                then,
            },
            out,
        );
        None
    }
}

/// The time from which on the new settings keep records, or the floor protects them from DeleteRecords.
fn age_limit(core: &Core, log: LogId, proposal: Proposal, now: Now) -> Option<Timestamp> {
    let ago = |ms| now.wall_ms.saturating_sub(ms);
    match proposal {
        Proposal::Settings(Tightening {
            retention,
            compaction_lag_ms,
            ..
        }) => {
            let by_retention = (retention.ms >= 0).then(|| retention.oldest_ms(now) + HORIZON_MS);
            by_retention.max(compaction_lag_ms.map(ago))
        }
        Proposal::DeleteRecords { .. } => Some(floor_of(core, log)).filter(|ms| *ms > 0).map(ago),
        Proposal::DeleteTopic => None,
    }
}

/// Where the log would start, as far as that takes no lookup by time.
fn cut_at_any_age(
    core: &mut Core,
    log: LogId,
    proposal: Proposal,
    now: Now,
) -> Result<Offset, ErrorCode> {
    // Without the head, nobody knows where the log starts or what the bucket could give back.
    if core.tiers.serves(log) && core.tiers.span(log).is_none() {
        return Err(ErrorCode::OffsetNotAvailable);
    }
    let tightening = match proposal {
        Proposal::DeleteTopic
        | Proposal::Settings(Tightening {
            compaction_lag_ms: Some(0),
            ..
        }) => {
            return Ok(core.store.committed_end(log));
        }
        Proposal::DeleteRecords { before } => return first_kept(core, log, before),
        Proposal::Settings(tightening) => tightening,
    };

    let by_size = Retention {
        ms: -1,
        ..tightening.retention
    };
    if tightening.leaves_bucket {
        let local = core.store.expired_end(now, log, by_size);
        return Ok(local.unwrap_or(core.store.log_start(log)));
    }
    reader::start_under(core, log, by_size, now)
}

fn forecast(core: &Core, log: LogId, proposal: Proposal, cut: Offset) -> Forecast {
    let start = core.log_start(log);
    let new_start = cut.max(start);

    let is_kept = core.image.shared().bucket_undo_hours() > 0
        && (matches!(proposal, Proposal::DeleteTopic) || core.tiers.settings(log).is_some());
    let uploaded_end = core
        .tiers
        .span(log)
        .filter(|_| is_kept)
        .map_or(0, |span| span.end);

    let compacts = matches!(
        proposal,
        Proposal::Settings(Tightening {
            compaction_lag_ms: Some(_),
            ..
        })
    );
    Forecast {
        start,
        new_start,
        restorable_end: Offset(uploaded_end).clamp(start, new_start),
        is_upper_bound: compacts || core.store.generation_id(log).is_some(),
        rejection: None,
    }
}
