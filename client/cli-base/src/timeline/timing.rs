//! The time of a record, and the moment of a replay that follows from it.

use std::time::Duration;

use clap::Args;
use highwater_client::FetchedRecord;

use crate::arguments::duration;
use crate::output::{age, time_of_day, warn};

const SPEEDS: std::ops::RangeInclusive<f64> = 0.1..=100.0;
/// A wait this long gets a warning, because one wrong timestamp can cause years of it.
const LONG_WAIT_NS: u64 = 60_000_000_000;

/// The flags that `bench replay` and `consume --pace` share.
#[derive(Clone, Debug, Default, Args)]
pub struct Timing {
    /// Take each record's time from this header instead of its timestamp, which has only milliseconds: a
    /// Unix time in s, ms, us or ns, as text or in 8 big-endian bytes, or RFC 3339.
    #[arg(long, value_name = "NAME")]
    pub time_header: Option<String>,
    /// Shorten longer gaps between the original records to this, like 5s.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub max_gap: Option<Duration>,
}

/// Parses a factor such as `2` or `0.5x`.
pub fn speed(text: &str) -> Result<f64, &'static str> {
    text.strip_suffix('x')
        .unwrap_or(text)
        .parse()
        .ok()
        .filter(|it| SPEEDS.contains(it))
        .ok_or("a speed is a factor from 0.1 to 100")
}

/// From 2001 on, the number of digits gives the unit of a Unix time.
fn unix_time_ns(whole: i64, fraction: &str) -> Option<i64> {
    let missing = match whole.checked_ilog10()? + 1 {
        digits @ (10 | 13 | 16 | 19) => 19 - digits,
        _ => return None,
    };
    let mut digits = fraction
        .chars()
        .chain(std::iter::repeat('0'))
        .take(missing as usize);
    digits.try_fold(whole, |sum, digit| {
        sum.checked_mul(10)?.checked_add(digit.to_digit(10)?.into())
    })
}

/// Nanoseconds since 1970, in one of the forms of `--time-header`.
#[must_use]
pub fn header_time_ns(bytes: &[u8]) -> Option<i64> {
    // A time in text has at least ten bytes.
    if let Ok(binary) = bytes.try_into()
        && !bytes.iter().all(u8::is_ascii_graphic)
    {
        return unix_time_ns(i64::from_be_bytes(binary), "");
    }
    let text = str::from_utf8(bytes).ok()?.trim();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    match whole.parse() {
        Ok(whole) => unix_time_ns(whole, fraction),
        Err(_) => text
            .parse::<jiff::Timestamp>()
            .ok()?
            .as_nanosecond()
            .try_into()
            .ok(),
    }
}

/// Turns the times of consecutive records into moments of a replay.
#[derive(Clone, Debug, Default)]
pub struct Schedule {
    timing: Timing,
    speed: f64,
    latest_ns: Option<i64>,
    /// The sum of the gaps so far, at the original speed.
    elapsed_ns: u64,
    has_warned: bool,
    /// Records that were older than the one before or ahead of the next ones, and so were due at once.
    pub out_of_order: u64,
    /// The same for records without a valid time.
    pub untimed: u64,
}

impl Schedule {
    /// `speed` divides every gap.
    #[must_use]
    pub fn new(timing: Timing, speed: f64) -> Schedule {
        Schedule {
            timing,
            speed,
            ..Schedule::default()
        }
    }

    pub(super) fn time_of(&self, record: &FetchedRecord) -> Option<i64> {
        let Some(wanted) = &self.timing.time_header else {
            return record
                .timestamp
                .checked_mul(1_000_000)
                .filter(|it| *it >= 0);
        };
        let (_, value) = record.headers.iter().rfind(|(name, _)| name == wanted)?;
        header_time_ns(value.as_ref()?)
    }

    pub(super) fn why_untimed(&self) -> String {
        match &self.timing.time_header {
            Some(name) => format!(
                "no partition begins with a time in the header {name:?}; see \
                                   --time-header in --help"
            ),
            None => "no partition begins with a timestamp; name a header with --time-header".into(),
        }
    }

    /// When the next record is due, which counts at this time. `is_ahead` says that its own was later.
    pub(super) fn advance(&mut self, time_ns: Option<i64>, is_ahead: bool) -> u64 {
        match (time_ns, self.latest_ns) {
            (None, _) => self.untimed += 1,
            (Some(time), Some(latest)) if time < latest => self.out_of_order += 1,
            (Some(time), latest) => {
                let gap_max = self
                    .timing
                    .max_gap
                    .map_or(u64::MAX, |it| it.as_nanos() as u64);
                let gap = time.abs_diff(latest.unwrap_or(time)).min(gap_max);
                if self.scaled(gap) > LONG_WAIT_NS && !std::mem::replace(&mut self.has_warned, true)
                {
                    warn(&format!(
                        "the record of {} follows a gap of {}; --max-gap shortens gaps",
                        time_of_day(time / 1_000_000),
                        age((gap / 1_000_000) as i64)
                    ));
                }
                self.out_of_order += u64::from(is_ahead);
                self.elapsed_ns += gap;
                self.latest_ns = Some(time);
            }
        }
        self.scaled(self.elapsed_ns)
    }

    /// The result can be added to a clock's reading.
    fn scaled(&self, ns: u64) -> u64 {
        (ns as f64 / self.speed) as i64 as u64
    }
}
