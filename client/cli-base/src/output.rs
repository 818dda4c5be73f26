//! Tables for people, JSON for programs.
//!
//! Text is always made with its colours; [`print`] takes them out where they are not wanted. Table
//! cells and messages are escaped here; other text that contains a name is built with [`line`].

mod table;

use std::fmt::Display;
use std::io::{self, Write};

use anstream::adapter::strip_str;
use clap::ColorChoice;
use clap::builder::styling::{AnsiColor, Style};
use highwater_client::ClientError;
pub use highwater_times::rfc3339_millis as time_of_day;
use serde_json::Value;

pub use self::table::{Lean, Table};
use crate::printable;

const HEADING: Style = Style::new().bold();
pub const GOOD: Style = AnsiColor::Green.on_default();
pub const WARNING: Style = AnsiColor::Yellow.on_default();
pub const BAD: Style = AnsiColor::Red.on_default().bold();

/// Decides on colours for the whole process. `Auto` has them on a terminal, unless `NO_COLOR` is set.
pub fn set_color(choice: ColorChoice) {
    let choice = match choice {
        ColorChoice::Auto => anstream::ColorChoice::Auto,
        ColorChoice::Always => anstream::ColorChoice::Always,
        ColorChoice::Never => anstream::ColorChoice::Never,
    };
    choice.write_global();
}

/// Whether standard output or standard error gets colours.
pub fn has_color(stream: &impl anstream::stream::RawStream) -> bool {
    anstream::AutoStream::choice(stream) != anstream::ColorChoice::Never
}

fn styled(style: Style, text: &str) -> String {
    format!("{style}{text}{style:#}")
}

/// The same text without colours, or anything else that commands a terminal.
pub fn plain(text: &str) -> String {
    strip_str(text).to_string()
}

/// One line of output, escaped, with its line break.
pub fn line(text: &str) -> String {
    format!("{}\n", printable::line(text))
}

/// Escapes everything that controls a terminal, except line breaks, tabs and our own styles.
fn with_only_our_styles(text: &str) -> String {
    let mut pieces = text.split('\x1b');
    let mut safe = printable::lines(pieces.next().unwrap_or_default()).into_owned();
    for piece in pieces {
        let ours = || {
            [HEADING, GOOD, WARNING, BAD]
                .map(|style| styled(style, ""))
                .concat()
        };
        let is_style = ours()
            .split('\x1b')
            .skip(1)
            .any(|code| piece.starts_with(code));
        safe.extend([
            if is_style { "\x1b" } else { r"\x1b" },
            &printable::lines(piece),
        ]);
    }
    safe
}

/// Prints text.
pub fn print(text: &str) -> io::Result<()> {
    let mut out = anstream::stdout().lock();
    out.write_all(with_only_our_styles(text).as_bytes())?;
    out.flush()
}

/// Prints an error on standard error. A closed stream is ignored: there is no other place for it.
pub fn complain(error: &dyn Display) {
    let message = line(&error.to_string());
    let _ = write!(
        anstream::stderr(),
        "{} {message}",
        styled(BAD, "highwater:")
    );
}

/// Prints a warning on standard error.
pub fn warn(text: &str) {
    complain(&format_args!("warning: {text}"));
}

/// Prints one JSON document.
pub fn print_json(value: &Value) -> io::Result<()> {
    print(&printable::json(&format!("{value:#}\n")))
}

/// Prints JSON where `json` is set, else text.
pub fn print_either(json: bool, value: &Value, text: &str) -> io::Result<()> {
    if json { print_json(value) } else { print(text) }
}

/// A number in groups of three digits.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number with its noun, which has a plural in s.
pub fn counted(number: u64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        grouped(number),
        if number == 1 { "" } else { "s" }
    )
}

/// Bytes in powers of 1,000, with three digits.
pub fn size(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, "B");
    for larger in ["kB", "MB", "GB", "TB", "PB"] {
        if value >= 999.5 {
            (value, unit) = (value / 1000.0, larger);
        }
    }
    let decimals = usize::from(unit != "B" && value < 99.95);
    format!("{value:.decimals$} {unit}")
}

/// A length of time in its two largest units.
pub fn age(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    match seconds {
        0 => format!("{}ms", ms.max(0)),
        1..60 => format!("{seconds}.{}s", ms % 1000 / 100),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// A cell whose value may be unknown.
pub fn or_dash(value: Option<impl Display>) -> String {
    let text = value
        .map(|value| value.to_string())
        .filter(|text| !text.is_empty());
    text.unwrap_or_else(|| "-".to_string())
}

/// Ids in a cell.
pub fn listed(ids: &[i32]) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.join(",")
}

/// Reports on stderr why nothing comes, once per reason.
#[derive(Debug, Default)]
pub struct Waiting {
    reported: Option<ClientError>,
}

impl Waiting {
    pub fn report(&mut self, why: Option<ClientError>) {
        if let Some(line) = self.line(why) {
            // Standard output goes on without it.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }

    /// The line to print now, if the reason is new.
    fn line(&mut self, why: Option<ClientError>) -> Option<String> {
        if why == self.reported {
            return None;
        }
        let line = match &why {
            Some(why) => line(&format!("highwater: waiting, because {why}")),
            None => "highwater: that has passed, resuming\n".to_string(),
        };
        self.reported = why;
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_styles_reach_the_terminal() {
        let ours = [HEADING, GOOD, WARNING, BAD]
            .map(|style| styled(style, "text\n"))
            .concat();
        assert_eq!(with_only_our_styles(&ours), ours);
        assert_eq!(
            with_only_our_styles("\x1b[2J\x1b]0;a\x07\r"),
            r"\x1b[2J\x1b]0;a\x07\r"
        );
    }

    #[test]
    fn numbers_are_grouped() {
        assert_eq!(grouped(7), "7");
        assert_eq!(grouped(1234), "1,234");
        assert_eq!(grouped(123_456_789), "123,456,789");
    }

    #[test]
    fn sizes_ages_and_times_are_short_and_take_any_value() {
        let sizes = [999, 1000, 999_499, 999_500, 12_340_000_000].map(size);
        assert_eq!(sizes, ["999 B", "1.0 kB", "999 kB", "1.0 MB", "12.3 GB"]);
        let ages = [-5, 999, 59_999, 61_000, 3_660_000, 90_000_000].map(age);
        assert_eq!(ages, ["0ms", "999ms", "59.9s", "1m01s", "1h01m", "1d01h"]);
        assert_eq!(time_of_day(1_767_225_600_007), "2026-01-01T00:00:00.007Z");
        assert_eq!(time_of_day(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn a_reason_to_wait_is_reported_once_and_so_is_its_end() {
        let why = || Some(ClientError::Usage("the broker is down".to_string()));
        let mut waiting = Waiting::default();
        assert_eq!(waiting.line(None), None);
        let line = waiting.line(why()).expect("a line");
        assert_eq!(line, "highwater: waiting, because the broker is down\n");
        assert_eq!(waiting.line(why()), None);
        assert!(waiting.line(None).expect("a line").contains("passed"));
        assert_eq!(waiting.line(None), None);
    }
}
