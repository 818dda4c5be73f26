//! Tables that the terminal and the page both show, where a report has their data.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{BURST_WINDOWS_MS, Latency, Replay, Report, Run, Series, Verdict};
use crate::words::{grouped, headline_run, latency, main_series, rate};

pub(crate) struct Section {
    pub title: &'static str,
    pub headings: &'static [&'static str],
    pub rows: Vec<Vec<String>>,
}

/// A figure that may be unknown.
fn known(us: Option<f64>) -> String {
    us.map_or_else(|| "-".to_owned(), latency)
}

fn phases(run: &Run) -> Section {
    let mut rows = Vec::new();
    for (phase, number) in run.phases.iter().zip(1..) {
        // A series that rests in this phase has nothing to show.
        let is_active = |it: &&Series| it.records + it.errors + it.latency.samples > 0;
        for series in phase.series.iter().filter(is_active) {
            let of = &series.latency;
            let times = [of.p50_us, of.p99_us, of.p99_9_us, of.max_us];
            let mut row = vec![
                format!("{number}. {}: {}", phase.name, series.name),
                series
                    .rate_target_per_s
                    .map_or_else(|| "-".to_owned(), rate),
                rate(series.records_per_s),
                grouped(series.errors),
            ];
            row.extend(times.map(|us| known((of.samples > 0).then_some(us))));
            row.push(known(series.longest_gap_us));
            rows.push(row);
        }
    }
    Section {
        title: "By phase",
        headings: &[
            "phase",
            "asked for",
            "rate",
            "errors",
            "p50",
            "p99",
            "p99.9",
            "max",
            "gap",
        ],
        rows,
    }
}

fn checks(run: &Run) -> Section {
    let row = |series: &Series| {
        let it = series.checks?;
        let mut row = vec![series.name.clone()];
        row.extend([it.owed, it.lost, it.unread, it.repeated, it.reordered].map(grouped));
        row.push(known(series.longest_gap_us));
        Some(row)
    };
    Section {
        title: "Records checked",
        headings: &[
            "series",
            "owed",
            "lost",
            "unread",
            "repeated",
            "reordered",
            "gap",
        ],
        rows: run.series.iter().filter_map(row).collect(),
    }
}

fn expectations(run: &Run) -> Section {
    let row = |it: &Verdict| {
        let phase = it.phase.as_ref().map(|name| format!(" in {name}"));
        vec![
            format!("{}{}: {}", it.series, phase.unwrap_or_default(), it.figure),
            it.expected.clone(),
            it.found.clone(),
            (if it.is_met { "met" } else { "MISSED" }).to_owned(),
        ]
    };
    Section {
        title: "Expectations",
        headings: &["figure", "expected", "found", "verdict"],
        rows: run.verdicts.iter().map(row).collect(),
    }
}

fn stages(report: &Report) -> Option<Section> {
    let rows = main_series(headline_run(report)?)?.stages.iter().map(|it| {
        let name = match it.slowest_percent < 100.0 {
            true => format!("slowest {} %", it.slowest_percent),
            false => "all".into(),
        };
        [name]
            .into_iter()
            .chain([it.queue_us, it.disk_us, it.replication_us, it.outside_us].map(latency))
            .collect()
    });
    Some(Section {
        title: "Mean time by stage",
        headings: &[
            "batches",
            "queue",
            "disk",
            "replication",
            "client and network",
        ],
        rows: rows.collect(),
    })
}

/// The series that the baseline and the report both have, in that order.
pub(crate) fn compared(report: &Report) -> Vec<[&Series; 2]> {
    let Some((before, after)) = report
        .baseline
        .as_deref()
        .and_then(headline_run)
        .zip(headline_run(report))
    else {
        return Vec::new();
    };
    after
        .series
        .iter()
        .filter_map(|own| Some([before.series.iter().find(|it| it.name == own.name)?, own]))
        .collect()
}

/// What was set up differently in the baseline. It comes first, since it may explain all other figures.
pub(crate) fn differences(report: &Report) -> Option<Section> {
    let setups = [report.baseline.as_deref()?, report].map(|it| {
        let machines = [
            ("broker", it.broker.software.clone().unwrap_or("-".into())),
            ("brokers", it.broker.brokers.to_string()),
            ("address", it.broker.bootstrap.clone()),
            ("load threads", it.client.threads.to_string()),
            ("load kernel", it.client.kernel.clone()),
            ("load CPUs", it.client.cpus.to_string()),
            ("load clock source", it.client.clock_source.clone()),
            ("load version", it.client.highwater_version.clone()),
        ];
        let settings = it
            .settings
            .iter()
            .map(|it| (it.name.as_str(), it.value.clone()));
        BTreeMap::from_iter(machines.into_iter().chain(settings))
    });

    let names = BTreeSet::from_iter(setups.iter().flat_map(BTreeMap::keys));
    let rows = names.into_iter().filter_map(|name| {
        let [before, after] = setups
            .each_ref()
            .map(|it| it.get(name).map_or("-", String::as_str));
        (before != after).then(|| [*name, before, after].map(String::from).to_vec())
    });
    Some(Section {
        title: "The set-up differs from the baseline",
        headings: &["setting", "baseline", "this run"],
        rows: rows.collect(),
    })
    .filter(|it| !it.rows.is_empty())
}

fn comparison(report: &Report) -> Section {
    let mut rows = Vec::new();
    for pair in compared(report) {
        let mut row = |name: &str, figure: fn(&Series) -> f64, words: fn(f64) -> String| {
            let [before, after] = pair.map(figure);
            let ratio = if before > 0.0 {
                format!("{:.2}", after / before)
            } else {
                "-".into()
            };
            rows.push(vec![
                format!("{} {name}", pair[1].name),
                words(before),
                words(after),
                ratio,
            ]);
        };
        row("rate", |it| it.records_per_s, rate);
        row("errors", |it| it.errors as f64, |it| it.to_string());
        row("p50", |it| it.latency.p50_us, latency);
        row("p99", |it| it.latency.p99_us, latency);
        row("p99.9", |it| it.latency.p99_9_us, latency);
        row("max", |it| it.latency.max_us, latency);
    }
    Section {
        title: "Compared with the baseline",
        headings: &["figure", "baseline", "this run", "ratio"],
        rows,
    }
}

pub(crate) fn all(report: &Report) -> impl Iterator<Item = Section> {
    let of_run = headline_run(report).map(|run| [phases(run), checks(run)]);
    of_run
        .into_iter()
        .flatten()
        .chain(stages(report))
        .chain(
            headline_run(report)
                .and_then(|it| it.replay.as_ref())
                .into_iter()
                .flat_map(replay),
        )
        .chain([comparison(report)])
        .chain(headline_run(report).map(expectations))
        .filter(|it| !it.rows.is_empty())
}

fn replay(it: &Replay) -> [Section; 2] {
    let burst = |(index, ms): (usize, &u64)| {
        let busiest = it.offered.iter().max_by_key(|it| it.peaks_per_s[index])?;
        Some(vec![
            format!("{ms} ms"),
            rate(busiest.peaks_per_s[index] as f64),
            format!("{} s", busiest.start_s),
        ])
    };
    let error = |name: &str, of: &Latency| {
        [name.to_owned()]
            .into_iter()
            .chain([of.p50_us, of.p99_us, of.p99_9_us, of.max_us].map(latency))
            .collect()
    };
    [
        Section {
            title: "Offered bursts",
            headings: &["busiest", "rate", "after"],
            rows: BURST_WINDOWS_MS
                .iter()
                .enumerate()
                .filter_map(burst)
                .collect(),
        },
        Section {
            title: "Error of the pace",
            headings: &["of each", "p50", "p99", "p99.9", "max"],
            rows: vec![error("gap", &it.gap_error), error("moment", &it.lateness)],
        },
    ]
}
