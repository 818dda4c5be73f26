//! The last hour of this node's throughput and produce latency, in memory.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use highwater_ops::inspection::{Found, Inspect, Latencies, Readings, STAGES};
use serde_json::{Value, json};

use crate::failure::Outcome;
use crate::{Console, MATCHING, wall_ms};

/// All nodes sample at multiples of this, so that their samples line up.
pub(crate) const INTERVAL_MS: i64 = 2000;
const SAMPLES_MAX: usize = 3_600_000 / INTERVAL_MS as usize;

/// The time, [`Readings::traffic`] per second, and p50, p99 and p99.9 of each stage in microseconds.
type Sample = (i64, [u64; 4], [[Option<u32>; 3]; STAGES.len()]);

#[derive(Default)]
pub(crate) struct History {
    samples: VecDeque<Sample>,
    last: Option<(Instant, Vec<Readings>)>,
    /// Each core in the last interval.
    pub cores: Vec<Value>,
}

impl History {
    fn add(&mut self, wall_ms: i64, now: Instant, cores: Vec<Readings>) {
        if let Some((then, before)) = &self.last {
            let rate = |core: usize, at: usize| {
                ((cores[core].traffic[at] - before[core].traffic[at]) as f64
                    / (now - *then).as_secs_f64())
                .ceil() as u64
            };
            let quantiles = |stage: usize| {
                let grown = |step: usize| {
                    cores
                        .iter()
                        .zip(before)
                        .map(|(new, old)| {
                            new.latencies[stage].0[step] - old.latencies[stage].0[step]
                        })
                        .sum()
                };
                let times = Latencies(std::array::from_fn(grown));
                [500, 990, 999].map(|it| times.quantile_us(it))
            };
            // The clock may have been set back.
            while self.samples.back().is_some_and(|it| it.0 >= wall_ms) {
                self.samples.pop_back();
            }
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((
                wall_ms,
                std::array::from_fn(|at| (0..cores.len()).map(|core| rate(core, at)).sum()),
                std::array::from_fn(quantiles),
            ));
            self.cores = cores
                .iter()
                .enumerate()
                .map(|(core, it)| {
                    json!({
                        "connections": it.connections, "partitions": it.partitions,
                        "bytes_in_per_s": rate(core, 1), "bytes_out_per_s": rate(core, 3),
                    })
                })
                .collect();
        }
        self.last = Some((now, cores));
    }

    pub fn after(&self, wall_ms: i64) -> Value {
        self.samples
            .iter()
            .filter(|it| it.0 > wall_ms)
            .map(|it| json!(it))
            .collect()
    }
}

pub(crate) async fn take_next_sample(console: &Console) -> Outcome<()> {
    let now_ms = wall_ms();
    let due_ms = (now_ms / INTERVAL_MS + 1) * INTERVAL_MS;
    tokio::time::sleep(Duration::from_millis((due_ms - now_ms) as u64 + 1)).await;
    let mut cores = Vec::new();
    for core in console.cores()? {
        let Found::Readings(readings) = console.inspect(core, Inspect::Readings).await? else {
            unreachable!("{MATCHING}")
        };
        cores.push(*readings);
    }
    console
        .history
        .borrow_mut()
        .add(due_ms, Instant::now(), cores);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_an_hour_of_intervals_in_order() {
        let (mut history, mut core, mut now) =
            (History::default(), Readings::default(), Instant::now());
        for step in (0..2000).chain([1990]) {
            now += Duration::from_secs(2);
            core.traffic[1] += 100;
            core.latencies[2].add(if step == 1990 { 100_000 } else { 9_000_000 }, 1);
            history.add(step * INTERVAL_MS, now, vec![core.clone(); 2]);
        }
        assert_eq!(history.samples.len(), SAMPLES_MAX - 9);
        let (at, rates, stages) = history.samples.pop_back().unwrap();
        assert_eq!(
            (at, rates, stages[1], stages[2]),
            (
                1990 * INTERVAL_MS,
                [0, 100, 0, 0],
                [None; 3],
                [Some(102); 3]
            )
        );
    }
}
