//! Numbers with units, such as `7d` and `1GiB`. The name of a key says in what it counts, and a value is
//! stored as a plain number of that unit, so that Kafka's tools can read it.

#[derive(Clone, Copy)]
enum Unit {
    Nanoseconds(u128),
    Bytes(u128),
}

fn unit_of(key: &str) -> Option<Unit> {
    if key == highwater_wire::SCRUB_REQUESTED {
        return None;
    }
    key.split(['.', '_']).find_map(|word| match word {
        "us" => Some(Unit::Nanoseconds(1_000)),
        "ms" => Some(Unit::Nanoseconds(1_000_000)),
        "minutes" => Some(Unit::Nanoseconds(60_000_000_000)),
        "hours" => Some(Unit::Nanoseconds(3_600_000_000_000)),
        "bytes" | "rate" => Some(Unit::Bytes(1)),
        "mb" => Some(Unit::Bytes(1 << 20)),
        _ => None,
    })
}

/// The value of a key as a number. A value that is no whole multiple of the key's unit is rejected.
pub(crate) fn number(key: &str, text: &str) -> Option<i64> {
    if !text.ends_with(|last: char| last.is_ascii_alphabetic()) {
        return text.parse().ok();
    }
    let (amount, unit) = match unit_of(key)? {
        Unit::Nanoseconds(unit) => (highwater_times::parse_duration(text)?.as_nanos(), unit),
        Unit::Bytes(unit) => (parse_size::parse_size(text).ok()?.into(), unit),
    };
    i64::try_from(amount / unit)
        .ok()
        .filter(|_| amount.is_multiple_of(unit))
}

/// The number for a duration that release 0.4.0 accepted and [`number`] rejects, such as `1.5d` or `1y`.
pub(crate) fn stored_duration(key: &str, text: &str) -> Option<i64> {
    let (Some(Unit::Nanoseconds(unit)), None) = (unit_of(key), number(key, text.trim())) else {
        return None;
    };
    let amount = humantime::parse_duration(text.trim()).ok()?.as_nanos();
    i64::try_from(amount / unit).ok()
}

/// The end of the error for a value that is no number.
pub(super) fn hint(key: &str, text: &str) -> &'static str {
    match unit_of(key).filter(|_| number(key, text).is_none()) {
        Some(Unit::Nanoseconds(_)) => {
            ", or a whole multiple of its unit such as 7d or 1h30m: larger units first, whole days, and \
             no months or years"
        }
        Some(Unit::Bytes(_)) => ", or a whole multiple of its unit such as 64MiB or 1GiB",
        None => "",
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;
    use crate::config::{NodeConfig, broker};

    /// About 20,000 years. The parser may reject a longer duration.
    const HOURS_MAX: i64 = 175_307_616;

    #[test]
    fn every_kind_of_setting_takes_units() {
        let sets = [
            ("tail_cache_mb", "1GiB"),
            ("delete_retention_hours", "2d"),
            ("topic.retention.ms", "1h 30m"),
        ];
        let node =
            NodeConfig::load(None, [], &sets.map(|it| (it.0.into(), it.1.into()))).expect("valid");
        assert_eq!(
            (node.tail_cache_mb, node.delete_retention_hours),
            (1024, 48)
        );
        assert_eq!(
            node.topic_defaults().expect("valid").retention_ms,
            5_400_000
        );
        let rate = broker::find("leader.replication.throttled.rate").expect("a key");
        assert_eq!(rate.parse("1.5 MB"), Ok("1500000".to_owned()));
    }

    #[test]
    fn no_value_is_read_as_another() {
        for text in [
            "1GiB",
            "5M",
            "1y",
            "1,000ms",
            "1us",
            "-7d",
            "1.5",
            "1e3",
            "d",
            "",
            "999999999999999d",
        ] {
            assert_eq!(number("retention.ms", text), None, "{text}");
        }
        for (key, text) in [
            ("segment.bytes", "7d"),
            ("segment.bytes", "1,5GB"),
            ("tail_cache_mb", "1GB"),
            ("cores", "1k"),
        ] {
            assert_eq!(number(key, text), None, "{text}");
        }
        let mut prng = Prng::new(1);
        for _ in 0..2_000 {
            let count = (prng.next_u64() >> (1 + prng.below(63))) as i64;
            assert_eq!(
                number("segment.bytes", &format!("{count}KiB")),
                count.checked_mul(1024)
            );
            match number("segment.ms", &format!("{count}h")) {
                Some(ms) => assert_eq!(Some(ms), count.checked_mul(3_600_000)),
                None => assert!(count > HOURS_MAX, "{count}h"),
            }
        }
    }
}
