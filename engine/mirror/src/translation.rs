//! Turns the settings of a source's topic into those that this cluster takes.

use highwater_meta::config::topic;
use highwater_meta::mirror::Definition;
use highwater_meta::mirror::settings::{Settings, is_copied};

use crate::bulk::settings::Described;

/// Kafka before 4.0 has one limit for timestamps in both directions.
pub(crate) const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
pub(crate) const TIMESTAMP_LIMITS: [&str; 2] = [
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
];

/// The settings that a copy shares with its original.
#[derive(Debug, Default)]
pub(crate) struct Translated {
    pub settings: Settings,
    /// One sentence for each setting that is adjusted or left out.
    pub notes: Vec<String>,
}

pub(crate) fn translate(mirror: &Definition, source: &Described) -> Translated {
    let (mut all, mut notes) = (source.effective.clone(), Vec::new());

    // Kafka 3.6 to 3.9 have all three keys, and use the old one wherever a new one has its default.
    if let Some(difference) = all.remove(TIMESTAMP_DIFFERENCE) {
        for key in TIMESTAMP_LIMITS {
            if all
                .get(key)
                .is_none_or(|value| value.parse() == Ok(i64::MAX))
            {
                all.insert(key.to_owned(), difference.clone());
            }
        }
    }

    let mut settings = Settings::new();
    for (name, value) in all {
        let Some(key) = topic::find(&name) else {
            if source.own.contains(&name) {
                notes.push(format!(
                    "{name}={value} is not copied, because Highwater has no such setting"
                ));
            }
            continue;
        };
        if !is_copied(&name) || mirror.sets(&name) {
            continue;
        }

        match (key.parse(&name, &value), key.nearest(&value)) {
            (Ok(_), _) => _ = settings.insert(name, value),
            (Err(_), Some(nearest)) => {
                notes.push(format!(
                    "{name} is {nearest} here, because Highwater rejects {value}"
                ));
                settings.insert(name, nearest);
            }
            (Err(why), None) => notes.push(format!("a setting is not copied: {why}")),
        }
    }
    Translated { settings, notes }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Translated {
        let effective = Settings::from_iter(
            pairs
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into())),
        );
        let own = effective.keys().cloned().collect();
        translate(&Definition::default(), &Described { effective, own })
    }

    #[test]
    fn the_old_limit_on_timestamps_applies_where_no_new_one_is_set() {
        let limits = |pairs| TIMESTAMP_LIMITS.map(|key| of(pairs).settings[key].clone());
        let (never, [before, after]) = (i64::MAX.to_string(), TIMESTAMP_LIMITS);
        let old = [(TIMESTAMP_DIFFERENCE, &never[..])];
        let mixed = [
            (TIMESTAMP_DIFFERENCE, "5"),
            (before, "7"),
            (after, &never[..]),
        ];

        assert_eq!(limits(&old[..]), [&never[..]; 2]);
        assert_eq!(limits(&mixed[..]), ["7", "5"]);
    }

    #[test]
    fn a_rejected_value_is_adjusted_or_left_out_with_a_note() {
        let found = of(&[
            ("segment.bytes", "1024"),
            ("compression.type", "brotli"),
            ("confluent.tier", "on"),
        ]);
        assert_eq!(
            Vec::from_iter(found.settings),
            [("segment.bytes".into(), "1048576".into())]
        );
        assert_eq!(found.notes.len(), 3, "{:?}", found.notes);
    }
}
