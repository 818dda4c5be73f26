//! The parts of a report that every load has, and printing it.

use std::io::{ErrorKind, Write};

use highwater_base::IS_OPTIMISED_BUILD;
use highwater_bench_report::warnings::Seen;
use highwater_bench_report::{ClientMachine, Report, table, warnings};
use highwater_cli_base::printable;

use crate::arguments::SharedArguments;

/// Prints the report, and writes it to the directory of `--report-dir`, if there is one.
pub fn show(report: &Report, flags: &SharedArguments) -> Result<(), String> {
    let text = match flags.json {
        true => serde_json::to_string_pretty(report).map_err(|error| error.to_string())? + "\n",
        false => table::summary(report),
    };
    let printed = std::io::stdout().write_all(text.as_bytes());

    // The files are written even if the terminal is gone.
    if let Some(directory) = &flags.report_dir {
        for path in report
            .write_to(directory)
            .map_err(|error| error.to_string())?
        {
            print_line(&format!("wrote {}", path.display()));
        }
    }
    match printed {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write the output: {error}"))
        }
        _ => Ok(()),
    }
}

/// Prints a line to standard error. A closed stream is no reason to lose what was measured.
pub fn print_line(text: &str) {
    // The text may quote a broker or another host.
    let _ = writeln!(std::io::stderr(), "{}", printable::lines(text));
}

const BASELINE_BYTES_MAX: u64 = 256 << 20;

pub fn read_baseline(path: &std::path::Path, names: &[&str]) -> Result<Box<Report>, String> {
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
    match series.any(|it| names.contains(&it.name.as_str())) {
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

pub fn add_warnings(report: &mut Report, seen: Seen, flags: &SharedArguments) {
    report.warnings = warnings::all(report, seen);
    report.warnings.extend(warnings::build(IS_OPTIMISED_BUILD));
    // A thread that polls is always busy.
    report.warnings.retain(|it| {
        !flags.busy_poll || it.kind != highwater_bench_report::WarningKind::ClientBottleneck
    });
}
