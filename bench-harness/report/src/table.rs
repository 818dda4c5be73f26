//! The summary for a terminal.
//!
//! Owns its columns and the place of the warnings: last, where a reader's eyes are when the prompt
//! comes back. It is text without colours; who prints it decides where.

use comfy_table::ContentArrangement;
use comfy_table::presets::NOTHING;
use highwater_cli_base::output::{Lean, Table, plain};
use highwater_cli_base::printable;

use crate::html::kind_words;
use crate::model::{Report, Run, Series};
use crate::sections::{self, Section};
use crate::words::{bytes_rate, clock_note, grouped, latency, percents, rate, seconds, sentence};

/// Warnings are wrapped at this many characters.
const TEXT_WIDTH: u16 = 100;
/// Columns from the left that hold words and not figures.
const WORD_COLUMNS: usize = 2;

const HEADINGS: [&str; 11] = [
    "RUN",
    "SERIES",
    "RATE",
    "THROUGHPUT",
    "ERRORS",
    "P50",
    "P90",
    "P99",
    "P99.9",
    "P99.99",
    "MAX",
];

/// The whole summary, ending in a line feed.
#[must_use]
pub fn summary(report: &Report) -> String {
    let rows = report
        .runs
        .iter()
        .flat_map(|run| run.series.iter().map(|series| cells(run, series).to_vec()));
    let table = aligned(&HEADINGS, WORD_COLUMNS, rows);
    let titled = |it: Section| format!("{}:\n{}", it.title, aligned(it.headings, 1, it.rows));
    let differences = sections::differences(report).map(|it| titled(it) + "\n");
    let mut text = differences.unwrap_or_default();
    text.push_str(&format!(
        "{}\n\n{table}{}",
        sentence(report),
        footnotes(report)
    ));
    for section in sections::all(report) {
        text.push_str(&format!("\n{}", titled(section)));
    }
    for warning in &report.warnings {
        text.push('\n');
        text.push_str(&wrapped(&format!(
            "WARNING: {}. {}",
            kind_words(warning.kind),
            warning.text
        )));
    }
    // Warnings quote brokers, and comparisons quote a file.
    printable::lines(&text).into_owned()
}

/// A table whose first `word_columns` columns are aligned to the left, and the others to the right.
fn aligned(
    headings: &[impl AsRef<str>],
    word_columns: usize,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let headings: Vec<String> = headings
        .iter()
        .map(|name| name.as_ref().to_uppercase())
        .collect();
    let leans = std::iter::repeat_n(Lean::Left, word_columns).chain(std::iter::repeat(Lean::Right));
    let columns: Vec<_> = headings.iter().map(String::as_str).zip(leans).collect();

    let mut table = Table::new(&columns);
    for row in rows {
        table.row(row);
    }
    plain(&table.render())
}

fn cells(run: &Run, series: &Series) -> [String; HEADINGS.len()] {
    let of = &series.latency;
    [
        run.label.clone(),
        series.name.clone(),
        rate(series.records_per_s),
        bytes_rate(series.bytes_per_s),
        grouped(series.errors),
        latency(of.p50_us),
        latency(of.p90_us),
        latency(of.p99_us),
        latency(of.p99_9_us),
        latency(of.p99_99_us),
        latency(of.max_us),
    ]
}

/// What holds of the runs, once for all that it holds of.
fn footnotes(report: &Report) -> String {
    let mut notes: Vec<String> = report.runs.iter().map(footnote).collect();
    notes.dedup();
    let mut text = String::new();
    for note in notes {
        text.push_str(&note);
    }
    if let Some(busiest) = report
        .runs
        .iter()
        .map(|run| run.client_cpu_share)
        .reduce(f64::max)
    {
        text.push_str(&format!(
            "The busiest load thread used {} of its core.\n",
            percents(busiest)
        ));
    }
    if let Some(note) = clock_note(report) {
        text.push_str(&wrapped(&note));
    }
    text
}

fn footnote(run: &Run) -> String {
    let from = match run.rate_target_per_s {
        Some(_) => "open loop, latency counts from when a record was due",
        None => "closed loop, latency counts from when a record was sent",
    };
    format!(
        "{} measured after {} of warm-up; {from}.\n",
        seconds(run.measured_s),
        seconds(run.warm_up_s)
    )
}

fn wrapped(text: &str) -> String {
    let mut table = comfy_table::Table::new();
    table
        .load_style(NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(TEXT_WIDTH);
    table.add_row([text]);
    for column in table.column_iter_mut() {
        column.set_padding((0, 0));
    }
    format!("{}\n", table.trim_fmt())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::made_up;
    use crate::model::{Warning, WarningKind};

    #[test]
    fn columns_are_aligned_and_have_units() {
        let text = summary(&made_up::ladder());
        let lines: Vec<&str> = text.lines().collect();
        let head = lines
            .iter()
            .position(|line| line.starts_with("RUN"))
            .expect("headings");
        let end_of = |line: &str, word: &str| {
            let at = line.find(word).map(|at| at + word.len())?;
            Some(line[..at].chars().count())
        };
        let wanted = end_of(lines[head], "THROUGHPUT");
        for line in &lines[head + 1..=head + 12] {
            assert_eq!(end_of(line, " MB/s"), wanted, "{text}");
        }
        assert!(lines[head + 1].starts_with("20,000/s"), "{text}");
        assert!(text.lines().all(|line| line == line.trim_end()), "{text}");
    }

    #[test]
    fn warnings_come_last_and_are_wrapped() {
        let mut report = made_up::single();
        report.warnings.push(Warning {
            kind: WarningKind::Errors,
            text: "word ".repeat(60) + "end of it.",
        });
        let text = summary(&report);
        assert!(text.ends_with("end of it.\n"), "{text}");
        let warning = text.find("WARNING: Errors. word").expect("the warning");
        let widths = text[warning..].lines().map(|line| line.chars().count());
        assert!(
            widths.clone().all(|width| width <= usize::from(TEXT_WIDTH)),
            "{text}"
        );
        assert!(widths.count() >= 3, "{text}");
    }

    #[test]
    fn no_text_of_a_report_controls_the_terminal() {
        let mut report = made_up::single();
        report.runs[0].label = "a\x1b[2J".to_string();
        report.warnings.push(Warning {
            kind: WarningKind::Errors,
            text: "b\x1b[2J".to_string(),
        });
        let text = summary(&report);
        assert!(
            text.contains(r"a\x1b[2J") && text.contains(r"b\x1b[2J"),
            "{text}"
        );
        assert!(!text.contains('\x1b'), "{text}");
    }

    #[test]
    fn an_empty_report_has_a_sentence() {
        let mut report = made_up::single();
        report.runs.clear();
        assert!(summary(&report).starts_with("Nothing was measured."));
    }
}
