//! Whether a run has passed, which decides the exit code and the next rate of a ladder.

use highwater_bench_report::model::Verdict;
use highwater_bench_report::words::{grouped, headline_run, latency, rate};
use highwater_bench_report::{Report, Run, Series};
use highwater_client::Acks;

use crate::workload::Workload;

/// A rate that is delivered to less than this share does not hold.
const DELIVERED_SHARE_MIN: f64 = 0.99;
const NOT_MEASURED: &str = "not measured";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Microseconds,
    /// Its bound is a minimum. All others are maxima.
    PerSecond,
    Records,
}

/// Something of a series that can be expected.
#[derive(Debug)]
pub struct Figure {
    /// Its name in a workload file.
    pub key: &'static str,
    pub unit: Unit,
    /// It counts wrong records, and only in the whole run.
    pub is_check: bool,
    /// `None` if nothing was measured.
    of: fn(&Series) -> Option<f64>,
}

const fn figure(key: &'static str, unit: Unit, of: fn(&Series) -> Option<f64>) -> Figure {
    Figure {
        key,
        unit,
        is_check: false,
        of,
    }
}

const fn check(key: &'static str, of: fn(&Series) -> Option<f64>) -> Figure {
    Figure {
        is_check: true,
        ..figure(key, Unit::Records, of)
    }
}

/// Without samples a percentile reads as zero, which would pass any bound.
fn sampled(series: &Series, us: f64) -> Option<f64> {
    (series.latency.samples > 0).then_some(us)
}

pub static FIGURES: [Figure; 12] = [
    figure("p50", Unit::Microseconds, |it| {
        sampled(it, it.latency.p50_us)
    }),
    figure("p90", Unit::Microseconds, |it| {
        sampled(it, it.latency.p90_us)
    }),
    figure("p99", Unit::Microseconds, |it| {
        sampled(it, it.latency.p99_us)
    }),
    figure("p99_9", Unit::Microseconds, |it| {
        sampled(it, it.latency.p99_9_us)
    }),
    figure("p99_99", Unit::Microseconds, |it| {
        sampled(it, it.latency.p99_99_us)
    }),
    figure("max", Unit::Microseconds, |it| {
        sampled(it, it.latency.max_us)
    }),
    figure("gap", Unit::Microseconds, |it| it.longest_gap_us),
    figure("rate", Unit::PerSecond, |it| Some(it.records_per_s)),
    figure("errors", Unit::Records, |it| Some(it.errors as f64)),
    check("lost", |it| Some(it.checks?.lost as f64)),
    check("repeated", |it| Some(it.checks?.repeated as f64)),
    check("reordered", |it| Some(it.checks?.reordered as f64)),
];

#[derive(Clone, Copy, Debug)]
pub enum Bound {
    Absolute(f64),
    /// This multiple of the baseline's figure.
    OfBaseline(f64),
}

#[derive(Clone, Debug)]
pub struct Expectation {
    /// An index of the workload's series.
    pub series: usize,
    /// `None` for the whole run.
    pub phase: Option<usize>,
    pub figure: &'static Figure,
    pub bound: Bound,
    /// Who expects it, such as "line 7". Empty for a default.
    pub origin: String,
}

impl Expectation {
    /// An absolute bound for the whole run. `key` is that of a figure.
    pub fn new(series: usize, key: &str, bound: f64, origin: &str) -> Expectation {
        let figure = FIGURES.iter().find(|it| it.key == key);
        Expectation {
            series,
            phase: None,
            figure: figure.expect("the key is one of ours"),
            bound: Bound::Absolute(bound),
            origin: origin.to_owned(),
        }
    }

    fn figure_in(&self, workload: &Workload, run: &Run) -> Option<f64> {
        let all = match self.phase.map(|it| &workload.phases[it].name) {
            Some(name) => &run.phases.iter().find(|it| it.name == *name)?.series,
            None => &run.series,
        };
        let name = workload.series_names()[self.series];
        (self.figure.of)(all.iter().find(|it| it.name == name)?)
    }

    fn judge(&self, workload: &Workload, run: &Run) -> Verdict {
        let Bound::Absolute(bound) = self.bound else {
            unreachable!("`resolve` comes before the run");
        };
        let (found, unit) = (self.figure_in(workload, run), self.figure.unit);
        let in_words = |value: f64| match unit {
            Unit::Microseconds => latency(value),
            Unit::PerSecond => rate(value),
            Unit::Records if value.is_infinite() => "any number".to_owned(),
            Unit::Records => grouped(value as u64),
        };
        let (side, is_met) = match unit {
            Unit::PerSecond => ("at least", found.is_some_and(|it| it >= bound)),
            _ => ("at most", found.is_some_and(|it| it <= bound)),
        };

        Verdict {
            series: workload.series_names()[self.series].to_owned(),
            phase: self.phase.map(|it| workload.phases[it].name.clone()),
            figure: self.figure.key.to_owned(),
            expected: format!("{side} {}", in_words(bound)),
            found: found.map_or_else(|| NOT_MEASURED.to_owned(), in_words),
            origin: self.origin.clone(),
            is_met,
        }
    }
}

/// Makes the bounds that refer to a baseline absolute.
pub fn resolve(workload: &mut Workload, baseline: Option<&Report>) -> Result<(), String> {
    for index in 0..workload.expectations.len() {
        let expectation = &workload.expectations[index];
        let (Bound::OfBaseline(ratio), origin) = (expectation.bound, &expectation.origin) else {
            continue;
        };
        let Some(baseline) = baseline else {
            return Err(format!(
                "{origin} compares with a baseline; pass --baseline, or --no-baseline for a first run"
            ));
        };
        let figure = headline_run(baseline).and_then(|run| expectation.figure_in(workload, run));
        let Some(figure) = figure else {
            let (key, name) = (
                expectation.figure.key,
                workload.series_names()[expectation.series],
            );
            return Err(format!(
                "{origin} needs the {key} of {name:?}, which the baseline lacks; pass a report of the \
                 same workload"
            ));
        };

        let expectation = &mut workload.expectations[index];
        expectation.origin += &format!(", {ratio} times the baseline");
        expectation.bound = Bound::Absolute(ratio * figure);
    }
    Ok(())
}

/// What every run expects, unless the workload has its own bound for the whole run.
fn defaults(workload: &Workload) -> Vec<Expectation> {
    let mut defaults = Vec::new();
    for series in 0..workload.series_names().len() {
        let mut keys = vec!["errors"];
        keys.extend(workload.has_check(series, "lost").then_some("lost"));
        if let Some(consumers) = workload.follower(series) {
            // Only with acks=all is a producer idempotent. A group may repeat records after a rebalance.
            let mut writers = workload
                .producers
                .iter()
                .filter(|it| it.topics == consumers.topics);
            if writers.all(|it| it.config.producer.acks == Acks::All) {
                keys.push("reordered");
                keys.extend(consumers.group.is_none().then_some("repeated"));
            }
        }

        let is_own = |key: &str| {
            let mut own = workload.expectations.iter();
            own.any(|it| (it.series, it.phase, it.figure.key) == (series, None, key))
        };
        keys.retain(|key| !is_own(key));
        defaults.extend(
            keys.iter()
                .map(|key| Expectation::new(series, key, 0.0, "")),
        );
    }
    defaults
}

/// The workload's own expectations, and the defaults that the run has missed.
pub fn judge(workload: &Workload, run: &Run) -> Vec<Verdict> {
    let judged = |it: &Expectation| it.judge(workload, run);
    let mut verdicts: Vec<_> = defaults(workload).iter().map(judged).collect();
    verdicts.retain(|it| !it.is_met);

    let is_empty = |it: &&Series| it.latency.samples == 0 && it.records == 0;
    verdicts.extend(run.series.iter().filter(is_empty).map(|series| Verdict {
        series: series.name.clone(),
        phase: None,
        figure: "records".to_owned(),
        expected: "at least 1".to_owned(),
        found: "0".to_owned(),
        origin: String::new(),
        is_met: false,
    }));
    verdicts.extend(workload.expectations.iter().map(judged));
    verdicts
}

/// Fails with the first verdict that is not met.
pub fn require_passing(run: &Run) -> Result<(), String> {
    let Some(verdict) = run.verdicts.iter().find(|it| !it.is_met) else {
        return Ok(());
    };
    let name = &verdict.series;
    let series = run.series.iter().find(|it| it.name == *name);

    Err(match (verdict.figure.as_str(), series) {
        ("records", _) => format!(
            "{name}: no record was measured; a reader of history needs a filled topic, and any other \
             consumer a producer of this run"
        ),
        ("errors", Some(series)) if verdict.origin.is_empty() => undelivered(series),
        (figure, _) => {
            let phase = verdict.phase.as_ref().map(|it| format!(" in {it}"));
            let origin = Some(&verdict.origin).filter(|it| !it.is_empty());
            format!(
                "{name}{}: {figure} is {}, and has to be {}{}",
                phase.unwrap_or_default(),
                verdict.found,
                verdict.expected,
                origin.map(|it| format!(" ({it})")).unwrap_or_default()
            )
        }
    })
}

pub fn undelivered(series: &Series) -> String {
    format!(
        "{}: {} of {} records were not delivered: {}",
        series.name,
        series.errors,
        series.errors + series.records,
        series.error_examples.join("; ")
    )
}

/// The producers that have not kept up with their rates in a step of a ladder.
pub fn missed_rates(workload: &Workload, run: &Run) -> Vec<Verdict> {
    let mut expectations = Vec::new();
    for (index, (series, producers)) in run.series.iter().zip(&workload.producers).enumerate() {
        // The records of one burst, or of the open transactions, may fall behind the measured time.
        let target = series.rate_target_per_s.unwrap_or(0.0);
        let burst = producers
            .paces
            .iter()
            .map(|it| it.burst())
            .max()
            .unwrap_or(0);
        let held = producers.commit_interval.unwrap_or_default() + producers.config.producer.linger;
        let excused = burst as f64 + target * held.as_secs_f64();

        let least = target * DELIVERED_SHARE_MIN - excused / run.measured_s;
        expectations.push(Expectation::new(index, "rate", least, "the ladder's rate"));
    }

    let verdicts = expectations.iter().map(|it| it.judge(workload, run));
    verdicts.filter(|it| !it.is_met).collect()
}

/// Whether records were lost, repeated or reordered beyond what is allowed. No overload excuses that.
pub fn has_wrong_records(run: &Run) -> bool {
    let is_check = |key: &str| FIGURES.iter().any(|it| it.is_check && it.key == key);
    let mut missed = run.verdicts.iter().filter(|it| !it.is_met);
    missed.any(|it| is_check(&it.figure) && it.found != NOT_MEASURED)
}
