//! Keeps the slowest produce requests, with their stages and with what ran ahead of them.

use highwater_base::ErrorCode;
use highwater_ops::figures::slow::Stages;
use highwater_store::journal::URGENT_BYTES_MAX;

use super::answer::LEADERSHIP_LOST;
use super::pending::PendingProduce;
use crate::base::message::ProduceResult;
use crate::base::meters::trace::{SlowProduce, Trace};
use crate::core::Core;

/// Keeps a request that is being answered, if it is among the slowest of this minute.
#[inline]
pub(super) fn consider(core: &mut Core, pending: &PendingProduce) {
    // A request that sat in its socket during a long turn looks fast, so that turn counts too.
    let delay_ns = core.meters.since(pending.busy_since_ns);
    let now_ns = core.meters.now_ns;
    let size = usize::from(pending.trace.bytes > URGENT_BYTES_MAX as u64);
    if core.meters.slow_produces[size].may_take(delay_ns, now_ns)
        && let Some(slow) = explain(core, pending)
    {
        core.meters.slow_produces[size].record(slow, delay_ns, now_ns);
    }
}

/// Disk and replication are those of the slowest partition. All other time in the broker counts as queue.
pub(super) fn stages(pending: &PendingProduce, took_ns: u64) -> Stages {
    let times = pending.results.iter().map(|it| it.storing_ns);
    let (storing_ns, replication_ns) = times.max().unwrap_or_default();
    Stages {
        queue_ns: took_ns.saturating_sub(storing_ns),
        disk_ns: storing_ns - replication_ns,
        replication_ns,
    }
}

/// The trace of a request, including the turns of this core.
pub(super) fn trace(core: &Core, pending: &PendingProduce) -> Trace {
    let meters = &core.meters;
    let mut trace = pending.trace;
    if let Some(turn) = meters
        .turns
        .longest_since(pending.busy_since_ns, meters.now_ns)
    {
        trace.add_turn(core.id, turn);
    }
    trace
}

/// Such a result has no times, although its batch may have waited longest.
fn is_abandoned(result: &ProduceResult) -> bool {
    [
        ErrorCode::RequestTimedOut,
        ErrorCode::KafkaStorageError,
        LEADERSHIP_LOST,
    ]
    .contains(&result.error)
}

/// `None` if the slowest partition is of no existing topic.
#[cold]
fn explain(core: &Core, pending: &PendingProduce) -> Option<SlowProduce> {
    let results = pending.results.iter().enumerate();
    let (at, slowest) = results.max_by_key(|(_, it)| (is_abandoned(it), it.storing_ns))?;
    let span = pending.topics.iter().find(|it| at < it.first + it.count)?;
    let topic = match pending.name_of(span) {
        "" => core.table.by_id(span.topic_id)?,
        name => core.table.by_name(name)?,
    };

    let total_ns = core.meters.since(pending.arrived_ns);
    Some(SlowProduce {
        answered_ms: core.meters.wall_ms,
        topic_id: topic.id,
        partition: slowest.partition,
        partitions: pending.results.len(),
        error: match slowest.error == LEADERSHIP_LOST {
            true => ErrorCode::NotLeaderOrFollower,
            false => slowest.error,
        },
        total_ns,
        unread_ns: pending.arrived_ns - pending.busy_since_ns,
        stages: (!is_abandoned(slowest)).then(|| stages(pending, total_ns)),
        trace: trace(core, pending),
    })
}
