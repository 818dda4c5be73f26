//! Every core measures the partitions that it leads, a slice at a time, and reports to the controller.

use highwater_membership::version::BALANCER;
use highwater_meta::change::{Change, Load};
use highwater_store::LogId;

use crate::shard::context::Context;
use crate::shard::core::Tenant;

const SLICE_LOGS: usize = 128;
const SLICE_MS: u64 = 10;
/// A new controller must have all loads within `balancer_delay_ms`.
const SWEEPS_PER_DELAY: u64 = 3;
const SWEEP_MS_MIN: u64 = 500;

/// A log's counters at the last sweep.
#[derive(Debug, Default)]
pub struct Reading {
    at_ns: u64,
    bytes: [u64; 2],
    had_data: bool,
    /// Bytes per second from producers.
    pub rate_in: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct LoadReports {
    next: usize,
    at_ns: u64,
    pub is_in_flight: bool,
}

impl LoadReports {
    /// Only within a sweep. The replicator's timer, which fires ten times a second, begins the next one.
    pub fn deadline_ns(&self) -> Option<u64> {
        (self.next > 0 && !self.is_in_flight).then_some(self.at_ns)
    }

    /// The next report, if one is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) -> Option<Change> {
        let (core, now) = (&mut *cx.core, cx.now);
        if self.is_in_flight || !now.reached(self.at_ns) || core.image.cluster.version() < BALANCER
        {
            return None;
        }
        let (end, mut loads) = (core.logs.id_count().min(self.next + SLICE_LOGS), Vec::new());
        for log in (self.next..end).map(|it| LogId(it as u32)) {
            let Some(key) = core.store.key(log) else {
                continue;
            };
            let is_led = core.check_leads(log).is_ok() && core.logs[log].tenant != Tenant::Metadata;
            let size = if is_led {
                core.store.size_bytes(log)
            } else {
                0
            };
            let facts = &mut core.logs[log];
            let (bytes, last) = (
                [facts.meter.bytes_in, facts.meter.bytes_out],
                &facts.reading,
            );
            let elapsed_ms = ((now.monotonic_ns - last.at_ns) / 1_000_000).max(1);
            let [rate_in, rate_out] =
                [0, 1].map(|at| (bytes[at] - last.bytes[at]) * 1_000 / elapsed_ms);
            if is_led && (size > 0 || last.had_data) {
                loads.push((
                    (key.topic_id.0, key.partition.0),
                    Load(size, rate_in + rate_out),
                ));
            }
            facts.reading = Reading {
                at_ns: now.monotonic_ns,
                bytes,
                had_data: size > 0,
                rate_in,
            };
        }
        (self.next, self.at_ns) = (end, now.plus_ms(SLICE_MS));
        if end == core.logs.id_count() {
            let pause_ms = core.node.config.balancer_delay_ms / SWEEPS_PER_DELAY;
            (self.next, self.at_ns) = (0, now.plus_ms(pause_ms.max(SWEEP_MS_MIN)));
            if core.image.cluster.automatic_moves().len() > 0 {
                core.limit_replication();
            }
        }
        self.is_in_flight = !loads.is_empty() && core.stop.is_active();
        self.is_in_flight.then_some(Change::ReportLoads { loads })
    }
}
