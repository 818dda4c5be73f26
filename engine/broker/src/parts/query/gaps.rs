//! `highwater partition accept-loss` on one replica, which need not be the leader.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Offset};
use highwater_store::{GapError, Hole, LogId};

use crate::base::message::{GapRequest, QueryResult};
use crate::core::Core;

/// Responds at once, with the offset at which the hole will begin. The command repeats a request that gets
/// NOT_ENOUGH_REPLICAS.
pub(super) fn make(core: &mut Core, log: LogId, request: GapRequest) -> QueryResult {
    let (loss, unchanged) = (request.loss, Offset(request.loss.hole.from));
    let key = core.store.key(log);
    let Some(topic) = key.and_then(|key| core.table.by_id(key.topic_id)) else {
        return QueryResult::Error(ErrorCode::UnknownTopicOrPartition);
    };
    let config = &topic.config;
    let elsewhere = if config.imports {
        Some(
            "the topic is a mirror's copy, and its source may have the records; copy it again, or \
              promote it first",
        )
    } else if config.is_tiered && may_be_uploaded(core, log, loss.hole) {
        Some("the bucket may have the records; see `highwater tier accept-loss`")
    } else {
        None
    };
    if let Some(why) = elsewhere.filter(|_| !mutant("J26")) {
        return QueryResult::Protected(why.into());
    }

    let result = if request.validate_only {
        core.store.check_gap(log, loss).map(|()| unchanged)
    } else if request.needs_size && !core.store.knows_size_of_hole(log) {
        Ok(unchanged)
    } else {
        begin(core, log, request)
    };
    match result {
        Ok(end) => QueryResult::LogStart(end),
        Err(error) if error.is_final() => QueryResult::Protected(error.to_string().into()),
        Err(_) => QueryResult::Error(ErrorCode::NotEnoughReplicas),
    }
}

/// The command asks the leader first. A follower does not know what the bucket has.
fn may_be_uploaded(core: &Core, log: LogId, hole: Hole) -> bool {
    let status = core.tiers.status(&core.store, log);
    core.check_leads(log).is_ok()
        && status
            .and_then(|it| it.uploaded_end)
            .is_none_or(|end| end > hole.from)
}

fn begin(core: &mut Core, log: LogId, request: GapRequest) -> Result<Offset, GapError> {
    let end = core.store.make_gap(log, request.loss)?;
    let (topic, partition) = core.name_of(log);
    let (from, to) = (request.loss.hole.from, end.0);
    tracing::warn!(
        topic,
        partition,
        from,
        to,
        "giving up lost records, as an operator has asked"
    );
    Ok(end)
}
