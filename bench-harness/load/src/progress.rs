//! Hands each second of a run to the live view.

use std::collections::BTreeMap;

use highwater_bench_report::Interval;
use highwater_bench_report::live::{Live, LiveMode, LivePhase, LiveSample, LiveSeries, LiveStep};

use crate::workload::Workload;

/// What the view shows and remembers.
pub struct Shown {
    live: Live,
    step: Option<LiveStep>,
    /// Failures of the run so far, by series.
    errors: BTreeMap<String, u64>,
}

impl Shown {
    /// The view of one run.
    pub fn new(quiet: bool, step: Option<LiveStep>) -> Shown {
        let mode = if quiet {
            LiveMode::Quiet
        } else {
            LiveMode::of_stderr()
        };
        Shown {
            live: Live::new(mode),
            step,
            errors: BTreeMap::new(),
        }
    }

    /// One second of all series. It has a negative start in the warm-up.
    pub fn take(&mut self, workload: &Workload, intervals: &[Interval]) {
        let Some(first) = intervals.first() else {
            return;
        };
        let end_s = first.start_s + first.length_s;
        if first.start_s < 0.0 {
            let total_s = workload.warm_up_s;
            self.show(LivePhase::WarmUp, total_s + end_s, total_s, intervals);
        } else {
            self.show(LivePhase::Measured, end_s, workload.seconds(), intervals);
        }
    }

    /// One second of a run with one series and no known end.
    pub fn take_endless(&mut self, interval: &Interval) {
        let (end_s, intervals) = (
            interval.start_s + interval.length_s,
            std::slice::from_ref(interval),
        );
        self.show(LivePhase::Measured, end_s, f64::INFINITY, intervals);
    }

    pub fn end(&mut self) {
        self.live.end();
    }

    fn show(&mut self, phase: LivePhase, elapsed_s: f64, total_s: f64, intervals: &[Interval]) {
        let series = intervals.iter().map(|it| self.series_of(it)).collect();
        self.live.update(&LiveSample {
            step: self.step,
            phase,
            elapsed_s,
            total_s,
            series,
        });
    }

    fn series_of(&mut self, interval: &Interval) -> LiveSeries {
        let errors = self.errors.entry(interval.series.clone()).or_default();
        *errors += interval.errors;
        LiveSeries {
            name: interval.series.clone(),
            records_per_s: interval.records as f64 / interval.length_s,
            bytes_per_s: interval.bytes as f64 / interval.length_s,
            p50_us: interval.p50_us,
            p99_us: interval.p99_us,
            p99_9_us: interval.p99_9_us,
            errors: *errors,
            overdue: interval.overdue,
        }
    }
}
