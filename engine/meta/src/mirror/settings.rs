//! Decides where each setting of a copy comes from. The first row that applies counts.
//!
//! | key | value |
//! |---|---|
//! | in the mirror's `--config` | the mirror's |
//! | about replicas, elections, tiers or the floor | the topic's |
//! | in the topic's [`LOCAL_KEYS`] | the topic's |
//! | any other | the source's |
//!
//! A copy with a retention limit of its own may hold the only copy of a record. The source then neither
//! moves its log start nor changes a setting so that it keeps less.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;

use super::Definition;
use crate::config::{TopicConfig, topic, units};

/// The topic key that lists the settings which no longer follow the source.
pub const LOCAL_KEYS: &str = topic::MIRROR_LOCAL_KEYS_NAME;
pub const FLOOR: &str = topic::RETENTION_FLOOR;

/// The keys that decide which records a topic keeps.
pub const RETENTION_KEYS: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
const RETENTION_LIMITS: [&str; 2] = ["retention.bytes", "retention.ms"];

/// Parts of the names of the keys that each site sets for itself.
const NEVER_COPIED: [&str; 6] = [
    ".replicas",
    ".racks",
    "unclean.",
    "remote.",
    "local.",
    FLOOR,
];

/// The effective values of a topic's keys.
pub type Settings = BTreeMap<String, String>;

#[must_use]
pub fn effective(config: &TopicConfig) -> Settings {
    let keys = topic::KEYS.iter();
    keys.map(|key| (key.name.to_owned(), config.value(key)))
        .collect()
}

/// Whether a mirror takes this key from its source, unless an operator has set it.
#[must_use]
pub fn is_copied(key: &str) -> bool {
    topic::find(key).is_some_and(|it| it.why_ineffective().is_none())
        && !NEVER_COPIED.iter().any(|part| key.contains(part))
}

/// The entries of a topic's [`LOCAL_KEYS`].
#[must_use]
pub fn local_keys(copy: &Settings) -> BTreeSet<&str> {
    let entries = copy
        .get(LOCAL_KEYS)
        .into_iter()
        .flat_map(|it| it.split(','));
    entries.filter(|it| !it.is_empty()).collect()
}

/// Adds to a topic's [`LOCAL_KEYS`].
pub fn make_local(copy: &mut Settings, keys: &[&str]) {
    let mut all = local_keys(copy);
    all.extend(keys);
    let list = Vec::from_iter(all).join(",");
    copy.insert(LOCAL_KEYS.into(), list);
}

/// A topic's `retention.floor.ms`, if it has a floor.
#[must_use]
pub fn floor_ms(settings: &Settings) -> Option<i64> {
    settings.get(FLOOR)?.parse().ok().filter(|ms| *ms > 0)
}

/// Whether the value `wanted` of a retention key keeps less than `current`. A negative limit keeps all.
fn keeps_less(key: &str, wanted: &str, current: &str) -> bool {
    if key == "cleanup.policy" {
        return wanted
            .split(',')
            .any(|policy| !current.contains(policy.trim()));
    }
    let limit = |text: &str| text.parse().unwrap_or(u64::MAX);
    limit(wanted) < limit(current)
}

impl Definition {
    /// Whether the mirror's `--config` has this key.
    #[must_use]
    pub fn sets(&self, key: &str) -> bool {
        self.settings.iter().any(|(name, _)| name == key)
    }

    /// A definition stores its settings as they were typed, so those of 0.4.0 may have other durations.
    pub(crate) fn migrate_durations(&mut self) {
        for (key, value) in &mut self.settings {
            if let Some(number) = units::stored_duration(key, value) {
                *value = number.to_string();
            }
        }
    }

    /// Takes over the retention settings of the definition that this one replaces, unless it names them.
    /// Returns the settings that it took.
    pub fn keep_retention_of(&mut self, former: &Definition) -> Vec<(String, String)> {
        let mut kept = former.settings.clone();
        kept.retain(|(key, _)| {
            RETENTION_KEYS.contains(&&key[..]) && !self.sets(key) && !mutant("X24")
        });
        self.settings.extend(kept.clone());
        kept
    }

    fn has_own_limit(&self, copy: &Settings) -> bool {
        let local = local_keys(copy);
        RETENTION_LIMITS
            .iter()
            .any(|key| self.sets(key) || local.contains(key))
    }

    /// Whether a copy with these settings deletes the records that its source has deleted.
    #[must_use]
    pub fn follows_log_start(&self, copy: &Settings) -> bool {
        // A table of the copy's own keeps keys that the source's retention removes.
        let policy = "cleanup.policy";
        let is_own_table = (self.sets(policy) || local_keys(copy).contains(policy))
            && copy.get(policy).is_some_and(|it| !it.contains("delete"));
        !self.has_own_limit(copy) && !is_own_table || mutant("X20") && self.settings.is_empty()
    }

    /// The settings of the source that a copy does not take, because of its own or the mirror's.
    #[must_use]
    pub fn kept(&self, copy: &Settings, source: &Settings) -> Settings {
        let changes = self.changes(copy, source);
        let differs = |key: &str, value: &str| {
            let canonical = topic::find(key).and_then(|it| it.parse(key, value).ok());
            canonical
                .zip(copy.get(key))
                .is_some_and(|(theirs, ours)| theirs != *ours)
        };
        let mut kept = source.clone();
        kept.retain(|key, value| !changes.contains_key(key) && differs(key, value));
        kept
    }

    /// The settings that the mirror changes in an existing copy, with their new values.
    #[must_use]
    pub fn changes(&self, copy: &Settings, source: &Settings) -> Settings {
        let (local, has_own_limit) = (local_keys(copy), self.has_own_limit(copy));
        let shortens =
            |key: &str, value: &str| copy.get(key).is_some_and(|it| keeps_less(key, value, it));

        let mut wanted = source.clone();
        wanted.retain(|key, value| {
            let key = &key[..];
            let stays = local.contains(key)
                || has_own_limit && RETENTION_KEYS.contains(&key) && shortens(key, value);
            is_copied(key) && (!stays || mutant("X21"))
        });
        wanted.extend(self.settings.iter().cloned());

        // An invalid value stays as it is, so that the controller rejects it with the reason.
        for (name, value) in &mut wanted {
            if let Some(Ok(canonical)) = topic::find(name).map(|key| key.parse(name, value)) {
                *value = canonical;
            }
        }

        // Only a super user lowers a floor, and others may define a mirror too.
        if floor_ms(&wanted) < floor_ms(copy) {
            wanted.remove(FLOOR);
        }
        wanted.retain(|key, value| copy.get(key) != Some(value));
        wanted
    }
}

#[cfg(test)]
mod tests;
