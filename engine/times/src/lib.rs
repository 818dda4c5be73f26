//! Durations and timestamps as people write and read them, in settings, arguments and messages.
//!
//! This crate reads no clock. It is separate from `highwater-base` so that the client does not need `jiff`.

#![forbid(unsafe_code)]

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

/// Parses a duration such as `500ms`, `1h30m`, `1.5h`, `7 days` or `PT1H`. Only `0` needs no unit.
///
/// A day has 24 hours. Months and years have no fixed length, and give `None`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.trim();
    if text == "0" {
        return Some(Duration::ZERO);
    }
    // `01:30:00` could be a time of day, and jiff would read `1,000ms` as one millisecond.
    if text.contains([':', '+', '-']) || text.replace(", ", "").contains(',') {
        return None;
    }

    let span: Span = text.parse().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    signed.try_into().ok()
}

/// Formats milliseconds as a duration like `1h 30m`, without rounding.
#[must_use]
pub fn format_duration(ms: u64) -> String {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    format!("{:#}", SignedDuration::from_millis(ms))
}

/// Formats milliseconds since 1970 like `2026-01-01T12:30:00Z`. See [`rfc3339_millis`] for the range.
#[must_use]
pub fn rfc3339_seconds(wall_ms: i64) -> String {
    rfc3339(wall_ms, 0)
}

/// Formats milliseconds since 1970 like `2026-01-01T12:30:00.007Z`.
///
/// A time before 1970 or beyond the calendar stays a number: Kafka's -1 means that there is none.
#[must_use]
pub fn rfc3339_millis(wall_ms: i64) -> String {
    rfc3339(wall_ms, 3)
}

fn rfc3339(wall_ms: i64, decimals: usize) -> String {
    match Timestamp::from_millisecond(wall_ms) {
        Ok(timestamp) if wall_ms >= 0 => format!("{timestamp:.decimals$}"),
        _ => wall_ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn durations_are_read_in_every_spelling() {
        for (spellings, ms) in [
            (&["0", "0s", "0ms"][..], 0),
            (&["500ms", "0.5s", "500000us", "500000µs", "PT0.5S"], 500),
            (&["30s", "30 s", " 30sec ", "30 seconds", "30000ms"], 30_000),
            (&["15m", "15min", "15 minutes", "PT15M"], 900_000),
            (&["1h30m", "1h 30m", "1h, 30m", "1.5h", "90m"], 5_400_000),
            (&["7d", "7 days", "1w", "168h", "P7D"], 604_800_000),
        ] {
            for text in spellings {
                assert_eq!(
                    parse_duration(text),
                    Some(Duration::from_millis(ms)),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn an_ambiguous_or_negative_duration_is_rejected() {
        for text in [
            "", "5", "m", "5M", "1mo", "1y", "P1M", "1,000ms", "01:30:00", "-5m", "+5m", "5m ago",
            "1e3s",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn a_formatted_duration_is_read_back_exactly() {
        assert_eq!(format_duration(5_400_000), "1h 30m");
        let mut prng = Prng::new(1);
        for _ in 0..2_000 {
            let ms = prng.next_u64() >> (16 + prng.below(48));
            let text = format_duration(ms);
            assert_eq!(
                parse_duration(&text),
                Some(Duration::from_millis(ms)),
                "{text}"
            );
        }
    }

    #[test]
    fn timestamps_have_a_fixed_number_of_decimals() {
        assert_eq!(rfc3339_seconds(1_767_225_600_999), "2026-01-01T00:00:00Z");
        assert_eq!(
            rfc3339_millis(1_767_225_600_007),
            "2026-01-01T00:00:00.007Z"
        );
        assert_eq!(rfc3339_millis(0), "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn a_time_outside_the_calendar_stays_a_number() {
        for wall_ms in [i64::MIN, -1, 253_402_300_800_000, i64::MAX] {
            assert_eq!(rfc3339_seconds(wall_ms), wall_ms.to_string());
        }
    }
}
