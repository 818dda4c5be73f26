//! Scheduling hiccups: a pinned thread reads the clock in a loop, and each gap is time that a shard would
//! have lost to an interrupt, another thread or the hypervisor.

use std::io;
use std::time::Duration;

use highwater_reactor::{now, run_on};
use serde::Serialize;

use crate::cpus::CpuChoice;

/// Shorter gaps, such as timer ticks, are not counted.
pub(super) const PAUSE_NS_MIN: u64 = 50_000;

#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Hiccups {
    pub cpu: usize,
    pub pauses: u64,
    pub longest_us: f64,
    pub lost_percent: f64,
}

/// Measures every CPU on which a shard can run. Under a quota they take turns, so as not to exceed it.
pub(super) fn measure(choice: &CpuChoice, duration: Duration) -> io::Result<Vec<Hiccups>> {
    let cpus = choice.in_use().shards;
    let turns = cpus.chunks(choice.topology.quota.unwrap_or(usize::MAX));
    let duration_ns = duration.as_nanos() as u64 / turns.len().max(1) as u64;
    let mut found = Vec::new();
    for turn in turns {
        found.extend(in_parallel(turn.len(), |at| {
            run_on(&turn[at..=at])?;
            Ok(watch(turn[at].id, duration_ns, || now().monotonic_ns))
        })?);
    }
    Ok(found)
}

/// Runs `work` on so many threads, each with its number.
pub(super) fn in_parallel<T: Send>(
    threads: usize,
    work: impl Fn(usize) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    let work = &work;
    std::thread::scope(|scope| {
        let start = |at| std::thread::Builder::new().spawn_scoped(scope, move || work(at));
        let threads = Vec::from_iter((0..threads).map(start));
        threads
            .into_iter()
            .map(|it| it?.join().expect("a measurement does not panic"))
            .collect()
    })
}

fn watch(cpu: usize, duration_ns: u64, mut clock_ns: impl FnMut() -> u64) -> Hiccups {
    let [mut elapsed_ns, mut longest_ns, mut lost_ns, mut pauses] = [0; 4];
    let start_ns = clock_ns();
    while elapsed_ns < duration_ns {
        let gap_ns = clock_ns() - start_ns - elapsed_ns;
        elapsed_ns += gap_ns;
        longest_ns = longest_ns.max(gap_ns);
        if gap_ns > PAUSE_NS_MIN {
            pauses += 1;
            lost_ns += gap_ns;
        }
    }
    Hiccups {
        cpu,
        pauses,
        longest_us: longest_ns as f64 / 1e3,
        lost_percent: 100.0 * lost_ns as f64 / elapsed_ns as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_gaps_count_as_pauses() {
        let mut readings_us = [1000, 1010, 1110, 1150, 1450, 1500].into_iter();
        let found = watch(3, 500_000, || readings_us.next().unwrap() * 1000);
        assert_eq!(
            found,
            Hiccups {
                cpu: 3,
                pauses: 2,
                longest_us: 300.0,
                lost_percent: 80.0
            }
        );
    }
}
