//! Every core measures the partitions that it leads, a slice at a time, and reports to the controller.
//! Core 0 adds the free space of the node.
//!
//! Every replica and the controller keep the peak size of a partition, so the peak survives a move, a
//! restart or a new controller.

use highwater_balancer::{Disk, Peak};
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Now};
use highwater_meta::change::{Change, Load, LoadReport};
use highwater_replication::HealthCondition;
use highwater_store::LogId;

use crate::base::log_facts::{Reading, Tenant};
use crate::core::Core;
use crate::owners::replicas::throttles::limit_replication;
use crate::parts::context::Context;

const SLICE_LOGS: usize = 128;
const SLICE_MS: u64 = 10;
/// A new controller must have all loads within `balancer_delay_ms`.
const SWEEPS_PER_DELAY: u64 = 3;
const SWEEP_MS_MIN: u64 = 500;
/// The step in which peak sizes fade, in multiples of `balancer_delay_ms`.
const FADE_DELAYS: u64 = 360;

fn fade_step_ns(core: &Core) -> u64 {
    core.node
        .config
        .balancer_delay_ms
        .saturating_mul(FADE_DELAYS * 1_000_000)
}

/// The disk of this node, if its filesystem reports a size. Only core 0 sees failed writes on other cores.
pub(crate) fn own_disk(core: &Core) -> Option<Disk> {
    let space = core.node.volume.read().filter(|it| it.total_bytes > 0)?;
    let condition = core.replicator.as_ref().and_then(|it| it.condition());
    Some(Disk {
        total_bytes: space.total_bytes,
        free_bytes: space.usable_bytes,
        rejects_writes: core.store.lacks_room() || condition == Some(HealthCondition::DiskFull),
    })
}

/// What the controller keeps of the reports about a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KnownLoad {
    pub bytes: u64,
    pub peak: Peak,
    /// A moving average, in bytes per second; `None` before the first report.
    pub traffic: Option<u64>,
}

impl KnownLoad {
    /// The size that a new replica has to allow for.
    pub fn weight_bytes(&self) -> u64 {
        self.bytes.max(self.peak.bytes())
    }

    pub fn note(&mut self, core: &Core, now: Now, Load(bytes, traffic): Load, peak_bytes: u64) {
        self.bytes = bytes;
        self.traffic = Some(self.traffic.unwrap_or(traffic) / 4 * 3 + traffic / 4);
        if !mutant("B72") {
            self.peak
                .note(now.monotonic_ns, fade_step_ns(core), bytes.max(peak_bytes));
        }
    }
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
        if self.is_in_flight || !now.reached(self.at_ns) {
            return None;
        }
        let end = core.logs.id_count().min(self.next + SLICE_LOGS);
        let mut report = LoadReport::default();
        for log in (self.next..end).map(|it| LogId(it as u32)) {
            let Some(key) = core.store.key(log) else {
                continue;
            };
            let is_led = core.check_leads(log).is_ok() && core.logs[log].tenant != Tenant::Metadata;
            let size = core.store.size_bytes(log);
            let mut peak = core.logs[log].reading.peak;
            peak.note(now.monotonic_ns, fade_step_ns(core), size);
            let facts = &mut core.logs[log];
            let (bytes, last) = (
                [facts.meter.bytes_in, facts.meter.bytes_out],
                &facts.reading,
            );
            let elapsed_ms = ((now.monotonic_ns - last.at_ns) / 1_000_000).max(1);
            let [rate_in, rate_out] =
                [0, 1].map(|at| (bytes[at] - last.bytes[at]) * 1_000 / elapsed_ms);
            if is_led && (size > 0 || last.had_data) {
                report.peak_bytes.push(peak.bytes());
                report.loads.push((
                    (key.topic_id.0, key.partition.0),
                    Load(size, rate_in + rate_out),
                ));
            }
            facts.reading = Reading {
                at_ns: now.monotonic_ns,
                bytes,
                had_data: size > 0,
                peak,
                rate_in,
            };
        }
        (self.next, self.at_ns) = (end, now.plus_ms(SLICE_MS));
        if end == core.logs.id_count() {
            report.disk = own_disk(core).filter(|_| core.id == CoreId(0));
            let pause_ms = core.node.config.balancer_delay_ms / SWEEPS_PER_DELAY;
            (self.next, self.at_ns) = (0, now.plus_ms(pause_ms.max(SWEEP_MS_MIN)));
            if core.image.cluster.automatic_moves().len() > 0 {
                limit_replication(core);
            }
        }
        self.is_in_flight = report != LoadReport::default() && core.stop.is_active();
        self.is_in_flight.then_some(Change::ReportLoads(report))
    }
}
