//! The slowest produce requests of this core.

use highwater_base::{ErrorCode, Now};
use highwater_ops::figures::slow::{LongestTurn, SlowRequest};

use crate::core::Core;

/// Requests to deleted topics are left out: without a name, nothing says who may see them.
pub(super) fn requests(core: &Core, now: Now) -> Vec<SlowRequest> {
    let sizes = core.meters.slow_produces.iter();
    let recent = sizes.flat_map(|it| it.recent(now.monotonic_ns));
    let named = recent.filter_map(|slow| {
        Some(SlowRequest {
            timestamp: slow.answered_ms,
            core: core.id.0,
            topic: core.image.topic(slow.topic_id)?.name.to_string(),
            partition: slow.partition,
            error: (slow.error != ErrorCode::None).then(|| slow.error.kafka_name().to_owned()),
            partitions: slow.partitions,
            bytes: slow.trace.bytes,
            total_ns: slow.total_ns,
            unread_ns: slow.unread_ns,
            stages: slow.stages,
            longest_turn: slow.trace.longest_turn.map(|(core, turn)| LongestTurn {
                core: core.0,
                took_ns: turn.took_ns,
                work: turn.work.to_string(),
            }),
            write_bytes_ahead: slow.trace.write_bytes_ahead,
        })
    });
    named.collect()
}
