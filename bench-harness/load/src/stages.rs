//! Where batches spent their time, grouped by how long they took.

use std::collections::BTreeMap;

use highwater_bench_report::model::Stages;
use highwater_client::producer::StageTimes;
use serde::{Deserialize, Serialize};

/// By latency, in 16 steps per doubling: the number of batches, and the sums of their latency and their
/// stages.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StageSums(BTreeMap<u32, [f64; 5]>);

fn add(sums: &mut [f64; 5], more: [f64; 5]) {
    sums.iter_mut().zip(more).for_each(|(sum, it)| *sum += it);
}

impl StageSums {
    pub fn record(&mut self, latency_ns: u64, times: StageTimes) {
        let [queue, disk, replication] =
            [times.queue, times.disk, times.replication].map(|it| it.as_micros() as f64);
        let step = (latency_ns as f32).to_bits() >> (f32::MANTISSA_DIGITS - 5);
        add(
            self.0.entry(step).or_default(),
            [1.0, latency_ns as f64 / 1e3, queue, disk, replication],
        );
    }

    pub fn merge(&mut self, other: &StageSums) {
        for (step, sums) in &other.0 {
            add(self.0.entry(*step).or_default(), *sums);
        }
    }

    /// The means of all batches, and of the slowest ones where there are enough.
    pub fn means(&self) -> Vec<Stages> {
        let batches: f64 = self.0.values().map(|it| it[0]).sum();
        let of_slowest = |slowest_percent: f64| {
            let (wanted, mut sums) = (batches * slowest_percent / 100.0, [0.0; 5]);
            for step in self.0.values().rev() {
                let share = ((wanted - sums[0]) / step[0]).clamp(0.0, 1.0);
                add(&mut sums, step.map(|it| it * share));
            }
            let [_, total_us, queue_us, disk_us, replication_us] = sums.map(|it| it / wanted);
            let outside_us = (total_us - queue_us - disk_us - replication_us).max(0.0);
            (wanted >= 1.0).then_some(Stages {
                slowest_percent,
                queue_us,
                disk_us,
                replication_us,
                outside_us,
            })
        };
        [100.0, 1.0, 0.1]
            .into_iter()
            .filter_map(of_slowest)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_slowest_batches_show_their_own_cause() {
        let (mut sums, mut slow, mut times) = (
            StageSums::default(),
            StageSums::default(),
            StageTimes::default(),
        );
        assert!(sums.means().is_empty());
        times.disk = Duration::from_micros(80);
        (0..198).for_each(|_| sums.record(100_000, times));
        times.replication = Duration::from_millis(5);
        (0..2).for_each(|_| slow.record(5_100_000, times));
        sums.merge(&slow);
        let means = Vec::from_iter(
            sums.means()
                .iter()
                .map(|it| (it.disk_us, it.replication_us, it.outside_us)),
        );
        assert_eq!(means, [(80.0, 50.0, 20.0), (80.0, 5000.0, 20.0)]);
    }
}
