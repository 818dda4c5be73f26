//! Counts what one thread saw of one series, in pieces of a second and by phase.
//!
//! A latency belongs to the phase in which its record was due, however late the response came. The times of
//! the warm-up count nowhere. A rate counts what succeeded within the phase, and a piece shows what
//! ended in it.

use hdrhistogram::Histogram;
use highwater_bench_report::{Interval, Latency, Series};
use highwater_client::producer::StageTimes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stages::StageSums;

/// Length of a piece.
pub const PIECE_NS: u64 = 1_000_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;
/// Different failures remembered in words.
const EXAMPLES_MAX: usize = 5;

/// A histogram of nanoseconds. It grows with its largest value, so that an unused one is small.
#[derive(Clone, Debug)]
pub struct Durations(Histogram<u64>);

impl Default for Durations {
    fn default() -> Durations {
        Durations(Histogram::new(SIGNIFICANT_DIGITS).expect("three digits are allowed"))
    }
}

impl Durations {
    pub fn record(&mut self, ns: u64) {
        self.0.record(ns.max(1)).expect("the histogram grows");
    }

    fn merge(&mut self, other: &Durations) {
        self.0.add(&other.0).expect("the histogram grows");
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    pub fn summary(&self) -> Latency {
        Latency::of(&self.0)
    }

    fn us_at(&self, quantile: f64) -> f64 {
        if self.0.is_empty() {
            return 0.0;
        }
        self.0.value_at_quantile(quantile) as f64 / 1e3
    }
}

impl Serialize for Durations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.summary().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Durations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Durations, D::Error> {
        use serde::de::Error;

        let decoded = Latency::deserialize(deserializer)?.decode();
        let mut durations = Durations::default();
        let added = durations.0.add(decoded.map_err(Error::custom)?);
        added.map_err(Error::custom)?;
        Ok(durations)
    }
}

/// The figures of one series in some stretch of time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    pub records: u64,
    pub bytes: u64,
    pub errors: u64,
    pub latency: Durations,
    /// From when a record was due until the producer had it, unless the broker held the producer up.
    pub lateness: Durations,
    /// The longest time in which a record waited and its stream made no progress.
    pub gap_ns: u64,
    pub stages: StageSums,
}

impl Tally {
    pub fn merge(&mut self, other: &Tally) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.errors += other.errors;
        self.latency.merge(&other.latency);
        self.lateness.merge(&other.lateness);
        self.gap_ns = self.gap_ns.max(other.gap_ns);
        self.stages.merge(&other.stages);
    }

    pub fn interval(&self, series: &str, start_s: f64, length_s: f64, overdue: u64) -> Interval {
        let [p50_us, p99_us, p99_9_us, max_us] =
            [0.5, 0.99, 0.999, 1.0].map(|it| self.latency.us_at(it));
        Interval {
            series: series.to_owned(),
            start_s,
            length_s,
            records: self.records,
            bytes: self.bytes,
            errors: self.errors,
            p50_us,
            p99_us,
            p99_9_us,
            max_us,
            overdue,
        }
    }

    pub fn series(&self, name: &str, error_examples: &[String], measured_s: f64) -> Series {
        Series {
            name: name.to_owned(),
            records: self.records,
            bytes: self.bytes,
            errors: self.errors,
            error_examples: error_examples.to_vec(),
            records_per_s: self.records as f64 / measured_s,
            bytes_per_s: self.bytes as f64 / measured_s,
            latency: self.latency.summary(),
            stages: self.stages.means(),
            rate_target_per_s: None,
            lateness: (self.lateness.count() > 0).then(|| self.lateness.summary()),
            longest_gap_us: (self.latency.count() > 0 || self.gap_ns > 0)
                .then(|| self.gap_ns as f64 / 1e3),
            checks: None,
        }
    }
}

/// The totals of one series.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    pub phases: Vec<Tally>,
    /// A few of the failures, each kind once.
    pub examples: Vec<String>,
}

impl Totals {
    pub fn new(phases: usize) -> Totals {
        Totals {
            phases: vec![Tally::default(); phases],
            examples: Vec::new(),
        }
    }

    pub fn note(&mut self, why: &str) {
        if self.examples.len() < EXAMPLES_MAX && self.examples.iter().all(|it| it != why) {
            self.examples.push(why.to_owned());
        }
    }

    pub fn merge(&mut self, other: &Totals) {
        for (own, tally) in self.phases.iter_mut().zip(&other.phases) {
            own.merge(tally);
        }
        other.examples.iter().for_each(|it| self.note(it));
    }

    pub fn of_all_phases(&self) -> Tally {
        let mut all = Tally::default();
        self.phases.iter().for_each(|it| all.merge(it));
        all
    }
}

/// Counts the records of one series on one thread.
#[derive(Debug)]
pub struct Recorder {
    /// The start of each phase, and then the end of the last one.
    bounds_ns: Vec<u64>,
    pub totals: Totals,
    piece: Tally,
}

impl Recorder {
    pub fn new(bounds_ns: &[u64]) -> Recorder {
        Recorder {
            bounds_ns: bounds_ns.to_vec(),
            totals: Totals::new(bounds_ns.len() - 1),
            piece: Tally::default(),
        }
    }

    /// The run has ended, perhaps early.
    pub fn end_at(&mut self, end_ns: u64) {
        for bound_ns in &mut self.bounds_ns {
            *bound_ns = end_ns.min(*bound_ns);
        }
    }

    fn phase_at(&mut self, moment_ns: u64) -> Option<&mut Tally> {
        let passed = self.bounds_ns.partition_point(|it| *it <= moment_ns);
        self.totals.phases.get_mut(passed.checked_sub(1)?)
    }

    /// A record that was due at `due_ns` succeeded at `now_ns`. Its stream had last moved at `moved_ns`.
    pub fn succeeded(&mut self, due_ns: u64, moved_ns: u64, now_ns: u64, bytes: u64) {
        self.counted(now_ns, 1, bytes);
        self.took(due_ns, moved_ns, now_ns);
    }

    /// Records succeeded at `now_ns`, apart from any latency.
    pub fn counted(&mut self, now_ns: u64, records: u64, bytes: u64) {
        self.piece.records += records;
        self.piece.bytes += bytes;
        if let Some(phase) = self.phase_at(now_ns) {
            phase.records += records;
            phase.bytes += bytes;
        }
    }

    /// Something that was due at `due_ns` ended at `now_ns`.
    pub fn took(&mut self, due_ns: u64, moved_ns: u64, now_ns: u64) {
        let latency_ns = now_ns.saturating_sub(due_ns);
        self.piece.latency.record(latency_ns);
        if let Some(phase) = self.phase_at(due_ns) {
            phase.latency.record(latency_ns);
            let gap_ns = now_ns.saturating_sub(moved_ns).min(latency_ns);
            phase.gap_ns = phase.gap_ns.max(gap_ns);
        }
    }

    /// A record that was due at `due_ns` is handed to its producer.
    pub fn sent(&mut self, due_ns: u64, now_ns: u64) {
        if let Some(phase) = self.phase_at(due_ns) {
            phase.lateness.record(now_ns.saturating_sub(due_ns));
        }
    }

    /// A batch whose first record was due at `due_ns` succeeded at `now_ns`.
    pub fn timed(&mut self, due_ns: u64, now_ns: u64, times: StageTimes) {
        if let Some(phase) = self.phase_at(due_ns) {
            phase.stages.record(now_ns.saturating_sub(due_ns), times);
        }
    }

    /// Nothing got through between these moments.
    pub fn waited_in_vain(&mut self, since_ns: u64, now_ns: u64) {
        let last_ns = self.bounds_ns[self.bounds_ns.len() - 1].saturating_sub(1);
        if let Some(phase) = self.phase_at(since_ns.max(self.bounds_ns[0]).min(last_ns)) {
            phase.gap_ns = phase.gap_ns.max(now_ns.saturating_sub(since_ns));
        }
    }

    /// Records that were due at `due_ns` failed. Those of the warm-up count in the first phase.
    pub fn failed(&mut self, due_ns: u64, records: u64, why: &str) {
        self.piece.errors += records;
        if let Some(phase) = self.phase_at(due_ns.max(self.bounds_ns[0])) {
            phase.errors += records;
        }
        self.totals.note(why);
    }

    /// What ended since the last call.
    pub fn take_piece(&mut self) -> Tally {
        // A histogram of the same size need not grow while records wait.
        let next = Tally {
            latency: Durations(Histogram::new_from(&self.piece.latency.0)),
            ..Tally::default()
        };
        std::mem::replace(&mut self.piece, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_belong_to_the_phase_in_which_they_were_due_and_rates_to_that_of_their_end() {
        let mut recorder = Recorder::new(&[100, 200, 300]);
        recorder.succeeded(90, 0, 110, 1);
        recorder.succeeded(150, 0, 250, 10);
        recorder.succeeded(300, 0, 360, 100);
        recorder.failed(199, 2, "lost");
        recorder.failed(99, 4, "lost");

        let piece = recorder.take_piece();
        assert_eq!((piece.records, piece.bytes, piece.errors), (3, 111, 6));
        assert_eq!(piece.latency.count(), 3);
        assert_eq!(recorder.take_piece().records, 0);

        let figures = |it: &Tally| (it.bytes, it.errors, it.latency.count(), it.latency.0.max());
        let phases: Vec<_> = recorder.totals.phases.iter().map(figures).collect();
        assert_eq!(phases, [(1, 6, 1, 100), (10, 0, 0, 0)]);
        assert_eq!(recorder.totals.examples, ["lost"]);
    }

    #[test]
    fn neither_a_backlog_nor_an_idle_stream_is_a_gap() {
        let mut recorder = Recorder::new(&[0, 10_000]);
        recorder.succeeded(100, 5_000, 5_020, 1);
        recorder.succeeded(9_000, 5_020, 9_030, 1);
        assert_eq!(recorder.totals.phases[0].gap_ns, 30);
    }

    #[test]
    fn a_histogram_crosses_hosts_unchanged() {
        let mut durations = Durations::default();
        (1..5_000).for_each(|it| durations.record(it * it * it));
        let text = serde_json::to_string(&durations).expect("it is JSON");
        let read: Durations = serde_json::from_str(&text).expect("our own JSON");
        assert_eq!(read.0, durations.0);
    }
}
