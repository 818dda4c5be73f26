//! Moments as an argument: a Unix time, a date and time, or how long ago.

use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// A moment, absolute or counted back from the time of running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Absolute { wall_ms: i64 },
    Ago { ms: i64 },
}

/// What the help and errors show.
const EXAMPLES: &str =
    "a Unix time like 1767225600, 2026-01-01 (UTC), 2026-01-01T12:30:00+01:00 or 15m (ago)";

impl Moment {
    /// Milliseconds since 1970; nothing lies before.
    pub fn wall_ms(self, now_wall_ms: i64) -> i64 {
        match self {
            Moment::Absolute { wall_ms } => wall_ms,
            Moment::Ago { ms } => now_wall_ms.saturating_sub(ms).max(0),
        }
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        let absolute = match is_number(text) {
            true => unix_time_ms(text),
            false => date_time_ms(text),
        };
        absolute
            .map(|wall_ms| Moment::Absolute { wall_ms })
            .or_else(|| length_ms(text).map(|ms| Moment::Ago { ms }))
            .ok_or_else(|| format!("invalid time; write {EXAMPLES}"))
    }
}

/// A moment for an option that asks for a duration, where a number would be read as a time in 1970.
pub fn ago(text: &str) -> Result<Moment, String> {
    match is_number(text) {
        true => Err(format!(
            "a duration needs a unit, as in {text}ms, {text}s, 2h or PT2H"
        )),
        false => text.parse(),
    }
}

/// Digits, perhaps with a fraction.
fn is_number(text: &str) -> bool {
    let are_digits =
        |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    text.splitn(2, '.').all(are_digits)
}

/// From 2001 to 2286, a Unix time has ten digits in seconds, and three more for each finer unit. Any other
/// number is in milliseconds, Kafka's unit. Only seconds and milliseconds of those years have a fraction.
fn unix_time_ms(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let number: i64 = whole.parse().ok()?;
    Some(match number.checked_ilog10().map(|log| log + 1) {
        Some(10) => number * 1_000 + format!("{fraction:0<3.3}").parse::<i64>().ok()?,
        Some(13) => number,
        _ if !fraction.is_empty() => return None,
        Some(16) => number / 1_000,
        Some(19) => number / 1_000_000,
        _ => number,
    })
}

/// ISO 8601, in UTC unless it has an offset.
fn date_time_ms(text: &str) -> Option<i64> {
    // The parser would ignore the name of a zone.
    let is_plain = !text.contains('[');
    let in_utc = || {
        TimeZone::UTC
            .to_timestamp(text.parse::<DateTime>().ok()?)
            .ok()
    };
    let timestamp = text.parse::<Timestamp>().ok().or_else(in_utc)?;
    Some(timestamp.as_millisecond()).filter(|ms| is_plain && *ms >= 0)
}

/// A duration, which the word `ago` may follow.
fn length_ms(text: &str) -> Option<i64> {
    let length = highwater_times::parse_duration(text.strip_suffix(" ago").unwrap_or(text))?;
    i64::try_from(length.as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_read_in_every_form() {
        for (text, wall_ms) in [
            ("0", 0),
            ("1767225600000", 1_767_225_600_000),
            ("1970-01-01", 0),
            ("2026-01-01", 1_767_225_600_000),
            ("2026-01-01T00:00:01Z", 1_767_225_601_000),
            ("2026-01-01T00:00:01.007Z", 1_767_225_601_007),
            ("2024-02-29T12:30", 1_709_209_800_000),
            ("2000-03-01", 951_868_800_000),
            ("1767225601", 1_767_225_601_000),
            ("1767225601.5", 1_767_225_601_500),
            ("1767225601.007123", 1_767_225_601_007),
            ("1767225601007.0", 1_767_225_601_007),
            ("1767225601007000", 1_767_225_601_007),
            ("1767225601007000000", 1_767_225_601_007),
            ("2026-01-01T01:00:01+01:00", 1_767_225_601_000),
            ("2025-12-31 18:30:01.007123-0530", 1_767_225_601_007),
        ] {
            assert_eq!(text.parse(), Ok(Moment::Absolute { wall_ms }), "{text}");
        }
        for (text, ms) in [
            ("90s", 90_000),
            ("15m", 900_000),
            ("15 minutes ago", 900_000),
            ("2d", 172_800_000),
            ("1h30m", 5_400_000),
            ("1.5h", 5_400_000),
            ("PT1H", 3_600_000),
            ("P1D", 86_400_000),
        ] {
            let moment: Moment = text.parse().expect(text);
            assert_eq!(moment, Moment::Ago { ms });
            assert_eq!(moment.wall_ms(1_000_000_000), 1_000_000_000 - ms);
            assert_eq!(moment.wall_ms(1), 0, "nothing lies before 1970");
        }
    }

    #[test]
    fn the_error_for_what_is_no_moment_shows_how_to_write_one() {
        for text in [
            "",
            "m",
            "-5m",
            "1.5",
            "1767225601.",
            "15",
            "yesterday",
            "1mo",
            "12:30:00",
            "2026-01-01T12:30[Europe/Paris]",
            "2026-13-01",
            "2026-02-29",
            "2026-1-1",
            "2026-01-01T24:00",
            "2026-01-01T",
            "1969-12-31",
            "99999999999999999999",
            "+1",
            "9223372036854775807d",
            "ä",
        ] {
            let parsed = text.parse::<Moment>();
            match text {
                // Digits alone are milliseconds.
                "15" => assert_eq!(parsed, Ok(Moment::Absolute { wall_ms: 15 })),
                _ => assert!(parsed.expect_err(text).contains("write"), "{text}"),
            }
        }
    }

    #[test]
    fn a_duration_needs_a_unit() {
        assert!(
            ago("7200000")
                .expect_err("it has none")
                .contains("7200000ms")
        );
        assert_eq!(ago("7200000ms"), Ok(Moment::Ago { ms: 7_200_000 }));
    }
}
