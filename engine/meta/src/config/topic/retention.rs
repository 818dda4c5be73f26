//! The retention floor of a topic, and the ways in which one configuration keeps less than another.

use highwater_base::mutants::mutant;
use highwater_store::Retention;

use super::{TopicConfig, TopicConfigError, keys};

/// The name of the floor's key.
pub const RETENTION_FLOOR: &str = keys::RETENTION_FLOOR_MS.name;

/// The limits that a change of settings makes stricter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tightening {
    /// The new retention of both tiers, with -1 for a limit that is no stricter than before.
    pub retention: Retention,
    /// The age from which compaction removes records, if it begins or reaches younger ones.
    pub compaction_lag_ms: Option<i64>,
    /// The records that only the bucket has are dropped.
    pub leaves_bucket: bool,
}

/// Compares two limits, of which a negative one is no limit.
fn is_stricter(new: i64, old: i64) -> bool {
    new >= 0 && (old < 0 || new < old)
}

impl TopicConfig {
    /// Sets a default from a node's file. The floor has none, or an edit of the file could lower it.
    pub(crate) fn set_default(&mut self, name: &str, value: &str) -> Result<(), TopicConfigError> {
        self.set(name, value)?;
        if self.floor_ms > 0 {
            return Err(TopicConfigError(format!(
                "{name} is {value:?}; allowed is 0. Set it for each topic with `highwater config set`"
            )));
        }
        Ok(())
    }

    /// The age below which compaction leaves records alone.
    #[must_use]
    pub fn compaction_lag_ms(&self) -> i64 {
        let floor_ms = if mutant("O61") { 0 } else { self.floor_ms };
        self.get(keys::MIN_COMPACTION_LAG_MS).max(floor_ms)
    }

    /// How long a compacted tombstone stays. It may have been compacted before the floor was set.
    #[must_use]
    pub fn tombstone_retention_ms(&self) -> i64 {
        self.get(keys::DELETE_RETENTION_MS).max(self.floor_ms)
    }

    /// The age at which records expire, or -1.
    fn lifetime_ms(&self) -> i64 {
        match self.total_retention().ms {
            ..0 => -1,
            ms => ms.max(self.floor_ms),
        }
    }

    /// How `new` keeps less than this configuration. `None` if it deletes nothing that this one keeps.
    #[must_use]
    pub fn tightening(&self, new: &TopicConfig) -> Option<Tightening> {
        if self.is_attached {
            return None;
        }

        let mut retention = new.total_retention();
        if !is_stricter(new.lifetime_ms(), self.lifetime_ms()) {
            retention.ms = -1;
        }
        // A lower floor releases the records that an unchanged size limit has had to spare.
        if !is_stricter(retention.bytes, self.total_retention().bytes)
            && new.floor_ms >= self.floor_ms
        {
            retention.bytes = -1;
        }

        let lag_ms = new.compaction_lag_ms();
        let compacts_more = new.compacts && (!self.compacts || lag_ms < self.compaction_lag_ms());
        // The bucket only has a backup of a compacted topic.
        let leaves_bucket = self.is_tiered && !new.is_tiered && !self.compacts;

        let keeps_less =
            retention.ms >= 0 || retention.bytes >= 0 || compacts_more || leaves_bucket;
        keeps_less.then_some(Tightening {
            retention,
            compaction_lag_ms: compacts_more.then_some(lag_ms),
            leaves_bucket,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &str) -> TopicConfig {
        let mut config = TopicConfig::default();
        for (key, value) in settings.split(' ').filter_map(|pair| pair.split_once('=')) {
            config.set(key, value).expect("valid");
        }
        config
    }

    #[test]
    fn the_floor_delays_compaction_and_not_local_eviction() {
        let config =
            config("retention.floor.ms=5000 min.compaction.lag.ms=10 delete.retention.ms=10");
        assert_eq!(config.compaction_lag_ms(), 5000);
        assert_eq!(config.tombstone_retention_ms(), 5000);
        assert_eq!(config.total_retention().floor_ms, 5000);
        assert_eq!(config.local_retention().floor_ms, 0);
    }

    #[test]
    fn a_file_cannot_give_topics_a_floor() {
        assert!(config("").set_default(RETENTION_FLOOR, "0").is_ok());
        assert!(config("").set_default(RETENTION_FLOOR, "1d").is_err());
    }

    #[test]
    fn only_a_change_that_keeps_less_is_a_tightening() {
        for (old, new, keeps_less) in [
            ("", "retention.ms=1d", true),
            ("", "retention.ms=8d", false),
            ("retention.ms=-1", "", true),
            ("", "retention.bytes=0", true),
            ("retention.bytes=5", "retention.bytes=-7", false),
            ("", "cleanup.policy=compact", true),
            ("cleanup.policy=compact", "", true),
            (
                "cleanup.policy=compact",
                "cleanup.policy=compact retention.ms=1",
                false,
            ),
            ("remote.storage.enable=true", "", true),
            ("", "remote.storage.enable=true local.retention.ms=1", false),
            ("retention.floor.ms=1d", "", false),
            ("retention.floor.ms=30d", "", true),
            (
                "retention.floor.ms=30d",
                "retention.floor.ms=30d retention.ms=1",
                false,
            ),
            (
                "retention.floor.ms=1d retention.bytes=5",
                "retention.bytes=5",
                true,
            ),
        ] {
            let found = config(old).tightening(&config(new));
            assert_eq!(found.is_some(), keeps_less, "from {old:?} to {new:?}");
        }
    }
}
