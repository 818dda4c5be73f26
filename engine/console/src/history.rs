//! The last hour of this node's throughput and produce latency, in memory.
//!
//! Each sample is also sent to the next two nodes that are up, so that the charts still show what led up to
//! a node's failure or restart.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use highwater_ops::inspection::{Found, Inspect, Latencies, Readings, STAGES};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::failure::Outcome;
use crate::{Console, MATCHING, relay, wall_ms};

/// All nodes sample at multiples of this, so that their samples line up.
pub(crate) const INTERVAL_MS: i64 = 2000;
const SAMPLES_MAX: usize = 3_600_000 / INTERVAL_MS as usize;
/// Other nodes that keep each sample.
const COPIES: usize = 2;

/// The time, [`Readings::traffic`] per second, and p50, p99 and p99.9 of each stage in microseconds.
pub(crate) type Sample = (i64, [u64; 4], [[Option<u32>; 3]; STAGES.len()]);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CoreLoad {
    connections: usize,
    partitions: u64,
    bytes_in_per_s: u64,
    bytes_out_per_s: u64,
}

#[derive(Default)]
pub(crate) struct History {
    samples: VecDeque<Sample>,
    /// The samples that other nodes have sent, by their id.
    copies: BTreeMap<i32, VecDeque<Sample>>,
    last: Option<(Instant, Vec<Readings>)>,
    /// Each core in the last interval.
    pub cores: Vec<CoreLoad>,
}

/// Keeps the samples in order, and at most an hour of them.
fn push(samples: &mut VecDeque<Sample>, sample: Sample) {
    // The clock may have been set back.
    while samples.back().is_some_and(|it| it.0 >= sample.0) {
        samples.pop_back();
    }
    if samples.len() == SAMPLES_MAX {
        samples.pop_front();
    }
    samples.push_back(sample);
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
            let sample = (
                wall_ms,
                std::array::from_fn(|at| (0..cores.len()).map(|core| rate(core, at)).sum()),
                std::array::from_fn(quantiles),
            );
            push(&mut self.samples, sample);
            self.cores = cores
                .iter()
                .enumerate()
                .map(|(core, it)| CoreLoad {
                    connections: it.connections,
                    partitions: it.partitions,
                    bytes_in_per_s: rate(core, 1),
                    bytes_out_per_s: rate(core, 3),
                })
                .collect();
        }
        self.last = Some((now, cores));
        let oldest_ms = wall_ms - SAMPLES_MAX as i64 * INTERVAL_MS;
        self.copies
            .retain(|_, samples| samples.back().is_some_and(|it| it.0 > oldest_ms));
    }

    /// Keeps a sample of another node. One in the format of a later release is dropped.
    pub fn add_copy(&mut self, node: i32, text: &[u8]) {
        if let Ok(sample) = serde_json::from_slice(text) {
            push(self.copies.entry(node).or_default(), sample);
        }
    }

    /// Pairs of a node and one of its samples after `wall_ms`. `known_from` has the time from which a node
    /// has its samples itself, by id; those are left out.
    pub fn copies_after(
        &self,
        wall_ms: i64,
        known_from: &BTreeMap<i32, Option<i64>>,
    ) -> Vec<(i32, Sample)> {
        let mut found = Vec::new();
        for (node, samples) in &self.copies {
            let end_ms = known_from.get(node).copied().flatten().unwrap_or(i64::MAX);
            let wanted = samples.iter().filter(|it| wall_ms < it.0 && it.0 < end_ms);
            found.extend(wanted.map(|sample| (*node, *sample)));
        }
        found
    }

    pub fn after(&self, wall_ms: i64) -> Vec<Sample> {
        Vec::from_iter(self.samples.iter().copied().filter(|it| it.0 > wall_ms))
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
    send_copies(console).await
}

/// Sends the newest sample to the nodes with the next higher ids, wrapping around.
async fn send_copies(console: &Console) -> Outcome<()> {
    let Some(text) = console
        .history
        .borrow()
        .samples
        .back()
        .map(|it| json!(it).to_string())
    else {
        return Ok(());
    };
    let own = console.node.facts.node_id;
    let nodes = console.nodes().await?.all;
    let mut others = Vec::from_iter(
        nodes
            .iter()
            .filter(|it| it.up && it.id != own)
            .map(|it| it.id),
    );
    others.sort_by_key(|id| (*id < own, *id));
    for node in others.into_iter().take(COPIES) {
        relay::send_sample(console, node, text.as_bytes()).await?;
    }
    Ok(())
}

/// Adds the rows of [`History::copies_after`] to the nodes' own samples.
pub(crate) fn with_copies(
    mut own: BTreeMap<i32, Vec<Sample>>,
    copies: impl Iterator<Item = (i32, Sample)>,
) -> Vec<(i32, Vec<Sample>)> {
    for (node, sample) in copies {
        own.entry(node).or_default().push(sample);
    }
    for samples in own.values_mut() {
        samples.sort_by_key(|it| it.0);
        samples.dedup_by_key(|it| it.0);
    }
    own.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_fill_in_for_a_node_that_is_down_or_has_restarted() {
        let sample = |wall_ms: i64| (wall_ms, [7_u64; 4], [[Some(1_u32); 3]; STAGES.len()]);
        let samples = |times: &[i64]| Vec::from_iter(times.iter().copied().map(sample));
        let mut history = History::default();
        for (node, wall_ms) in [(2, 10), (2, 20), (2, 30), (3, 10), (3, 20), (3, 30)] {
            history.add_copy(node, json!(sample(wall_ms)).to_string().as_bytes());
        }
        history.add_copy(4, b"[1]");
        let own = [(1, samples(&[20, 30])), (2, samples(&[30]))].into();
        let copies = history.copies_after(10, &[(1, Some(20)), (2, Some(30))].into());
        let twice = copies.iter().chain(&copies).copied();
        assert_eq!(
            with_copies(own, twice),
            [1, 2, 3].map(|node| (node, samples(&[20, 30])))
        );
        history.add(30 + 3_600_000, Instant::now(), Vec::new());
        assert!(history.copies.is_empty(), "they expire after an hour");
    }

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
