//! The parts of a report that every load has, and printing it.

use std::io::{ErrorKind, Write};

use highwater_base::IS_OPTIMISED_BUILD;
use highwater_bench_report::warnings::Seen;
use highwater_bench_report::{ClientMachine, Report, Setting, table, warnings};

use crate::arguments::CommonArguments;
use crate::recorder::SeriesKind;

/// Prints the report, and writes it to the directory of `--report-dir`, if there is one.
pub fn show(report: &Report, flags: &CommonArguments) -> Result<(), String> {
    let text = match flags.json {
        true => serde_json::to_string_pretty(report).map_err(|error| error.to_string())? + "\n",
        false => table::summary(report),
    };
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            return Err(format!("cannot write the output: {error}"));
        }
        _ => {}
    }
    if let Some(directory) = &flags.report_dir {
        for path in report
            .write_to(directory)
            .map_err(|error| error.to_string())?
        {
            print_line(&format!("wrote {}", path.display()));
        }
    }
    Ok(())
}

/// Prints a line to standard error. A closed stream is no reason to lose what was measured.
pub fn print_line(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

const BASELINE_BYTES_MAX: u64 = 256 << 20;

pub fn read_baseline(path: &std::path::Path, kinds: &[SeriesKind]) -> Result<Box<Report>, String> {
    let file = if path.is_dir() {
        path.join("report.json")
    } else {
        path.to_owned()
    };
    let invalid = |why: &dyn std::fmt::Display| {
        format!("--baseline {file:?}: {why}; pass a report of the same workload")
    };
    let text =
        highwater_cli::text_file::read(&file, BASELINE_BYTES_MAX).map_err(|it| invalid(&it))?;
    let report: Report = serde_json::from_str(&text).map_err(|it| invalid(&it))?;
    let mut series = report.runs.iter().flat_map(|it| &it.series);
    match series.any(|it| kinds.iter().any(|kind| kind.name() == it.name)) {
        true => Ok(Box::new(report)),
        false => Err(invalid(&"it measured something else")),
    }
}

pub fn machine(started_unix_ms: i64, threads: usize) -> ClientMachine {
    let read = |path: &str| {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text.trim().to_string()
    };
    ClientMachine {
        kernel: read("/proc/sys/kernel/osrelease"),
        cpus: std::thread::available_parallelism().map_or(0, usize::from),
        clock_source: read("/sys/devices/system/clocksource/clocksource0/current_clocksource"),
        highwater_version: env!("CARGO_PKG_VERSION").to_string(),
        started_unix_ms,
        threads,
    }
}

/// The rows that have a value.
pub fn settings_of(rows: &[(&str, String)]) -> Vec<Setting> {
    rows.iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| Setting {
            name: (*name).to_owned(),
            value: value.clone(),
        })
        .collect()
}

pub fn add_warnings(report: &mut Report, seen: Seen, flags: &CommonArguments) {
    report.warnings = warnings::all(report, seen);
    report.warnings.extend(warnings::build(IS_OPTIMISED_BUILD));
    // A thread that polls is always busy.
    report.warnings.retain(|it| {
        !flags.busy_poll || it.kind != highwater_bench_report::WarningKind::ClientBottleneck
    });
}

/// Fails if any record of the report has failed.
pub fn require_delivery(report: &Report) -> Result<(), String> {
    let mut series = report.runs.iter().flat_map(|run| &run.series);
    let Some(failed) = series.find(|it| it.errors > 0) else {
        return Ok(());
    };
    Err(format!(
        "{} of {} records were not delivered: {}",
        failed.errors,
        failed.errors + failed.records,
        failed.error_examples.join("; ")
    ))
}
