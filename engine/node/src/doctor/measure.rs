//! `doctor --measure`: what the CPUs and the device can do, and what a broker achieves with them.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use highwater_reactor::{LockError, lock_data_dir, lock_for_inspection};
use serde::Serialize;

use super::hiccups::{self, Hiccups};
use super::trial::TrialNode;
use super::{Check, advice, device, ok};
use crate::configuration::nearest_existing;
use crate::cpus::CpuChoice;
use crate::dev::ThrowAway;

/// The measurement needs this much free space. The broker is given about a quarter of what is free.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// A longer pause of a CPU is visible in the tail latency.
const HICCUP_US_MAX: f64 = 1000.0;
/// A drive with power-loss protection is far below this.
const SYNC_P99_US_MAX: f64 = 2000.0;
/// Allowed for the client and the loopback network, besides twice the device's latency.
const ROUND_TRIP_US: f64 = 200.0;

pub(super) type Fallible<T> = Result<T, Box<dyn Error>>;

/// Durable writes: the latency of small ones in a row, and the throughput of large ones.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Writes {
    pub p50_us: f64,
    pub p99_us: f64,
    pub bytes_per_second: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct Measurements {
    cpus: Vec<Hiccups>,
    device: Writes,
    broker: Writes,
}

/// Runs each of the five measurements for `duration`, in a temporary directory on the data volume.
pub(super) fn run(data_dir: &Path, cpus: &CpuChoice, duration: Duration) -> Fallible<Measurements> {
    if let Err(LockError::InUse(_)) = lock_for_inspection(data_dir) {
        return Err(format!("a node is running on {}", data_dir.display()).into());
    }
    // Signals are handled between the steps, so that the directory is removed.
    highwater_reactor::hold_signals();
    let parent = nearest_existing(data_dir);
    let free_bytes = highwater_reactor::watch_volume(parent)?
        .read()
        .map_or(0, |it| it.usable_bytes);
    if free_bytes < FREE_BYTES_MIN {
        return Err(format!("only {} MiB are free", free_bytes >> 20).into());
    }
    let is_direct = highwater_reactor::probe_disk(parent)?.buffered.is_none();
    let hiccups = hiccups::measure(cpus, duration)?;
    check_signals()?;
    let scratch = ThrowAway::within(parent);
    let _lock = lock_data_dir(&scratch.0)?;
    let device = device::measure(&scratch.0.join("device"), is_direct, duration)?;
    check_signals()?;
    let bulk_seconds = duration
        .as_secs_f64()
        .min((free_bytes / 4) as f64 / device.bytes_per_second);
    let node = TrialNode::start(&scratch.0.join("node"), cpus.cores)?;
    let broker = node.measure(duration.as_secs_f64(), bulk_seconds)?;
    Ok(Measurements {
        cpus: hiccups,
        device,
        broker,
    })
}

pub(super) fn check_signals() -> Fallible<()> {
    if highwater_reactor::wait_for_stop(Duration::ZERO) {
        return Err("interrupted".into());
    }
    Ok(())
}

fn judge(check: &'static str, found: String, is_good: bool, remedy: &str) -> Check {
    if is_good {
        ok(check, found)
    } else {
        advice(check, found, remedy)
    }
}

impl Measurements {
    pub fn checks(&self) -> Vec<Check> {
        let Measurements {
            cpus,
            device,
            broker,
        } = self;
        let of_cpu = |it: &Hiccups| {
            let found = format!(
                "CPU {}: {} pauses over {} µs, the longest {:.0} µs, {:.2} % of the time",
                it.cpu,
                it.pauses,
                hiccups::PAUSE_NS_MIN / 1000,
                it.longest_us,
                it.lost_percent
            );
            let remedy = "keep other programs and interrupts off this CPU; see `highwater tune`";
            judge("hiccups", found, it.longest_us <= HICCUP_US_MAX, remedy)
        };
        let latency = |it: &Writes| format!("p50 {:.0} µs, p99 {:.0} µs", it.p50_us, it.p99_us);
        let rate = |it: &Writes| format!("{:.0} MB/s", it.bytes_per_second / 1e6);
        let share = broker.bytes_per_second / device.bytes_per_second;
        let pause_us = cpus.iter().map(|it| it.longest_us).fold(0.0, f64::max);
        let of_writes = [
            judge(
                "device latency",
                format!("{} for 4 KiB and a sync", latency(device)),
                device.p99_us <= SYNC_P99_US_MAX,
                "every acknowledgement waits for this; use a local drive with power-loss protection",
            ),
            ok(
                "device throughput",
                format!("{} with a sync per MiB", rate(device)),
            ),
            judge(
                "broker latency",
                format!(
                    "{} for 1 KiB: {:.1} and {:.1} times the device's; longest hiccup {pause_us:.0} µs",
                    latency(broker),
                    broker.p50_us / device.p50_us,
                    broker.p99_us / device.p99_us
                ),
                broker.p50_us <= 2.0 * device.p50_us + ROUND_TRIP_US,
                "the device does not explain this; check the hiccups, the governor and the C-states",
            ),
            judge(
                "broker throughput",
                format!("{}: {:.0} % of the device's", rate(broker), 100.0 * share),
                share >= 0.5,
                "the load shares the CPUs; confirm with `highwater bench` from another machine",
            ),
        ];
        cpus.iter().map(of_cpu).chain(of_writes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_part_that_is_slow() {
        let fast = Writes {
            p50_us: 30.0,
            p99_us: 60.0,
            bytes_per_second: 2e9,
        };
        let slow = Writes {
            p50_us: 3000.0,
            p99_us: 6000.0,
            bytes_per_second: 2e8,
        };
        for (longest_us, device, broker, expected) in [
            (80.0, fast, fast, &[][..]),
            (4000.0, fast, fast, &["hiccups"]),
            (80.0, slow, slow, &["device latency"]),
            (80.0, fast, slow, &["broker latency", "broker throughput"]),
        ] {
            let cpus = vec![Hiccups {
                longest_us,
                ..Hiccups::default()
            }];
            let checks = Measurements {
                cpus,
                device,
                broker,
            }
            .checks();
            let advised = checks
                .iter()
                .filter(|it| !it.remedy.is_empty())
                .map(|it| it.check);
            assert_eq!(Vec::from_iter(advised), expected);
        }
    }
}
