//! Compares where the logs of both clusters begin, and moves the start of a copy after its source's.

use std::collections::BTreeMap;

use futures_util::future::join;
use highwater_base::mutants::mutant;
use highwater_client::calls::{DeleteRecords, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::Definition;
use highwater_meta::mirror::account::History;
use highwater_meta::mirror::settings::{FLOOR, LOCAL_KEYS, Settings, floor_ms};

use crate::bulk::partitions::offsets_since;
use crate::bulk::settings::{Kind, describe};
use crate::error::is_denial;
use crate::sites::Sites;

const KEYS: [&str; 5] = [
    "cleanup.policy",
    "retention.bytes",
    "retention.ms",
    FLOOR,
    LOCAL_KEYS,
];

/// Where one partition begins in both clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Starts {
    pub copy: i64,
    pub source: i64,
}

impl Starts {
    /// A copy cannot begin after its own `end`.
    pub fn new(copy: i64, source: i64, end: i64) -> Starts {
        Starts {
            copy,
            source: source.min(end),
        }
    }
}

/// What to make of two starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub history: History,
    /// The copy deletes the records before the source's start.
    pub deletes: bool,
}

/// A limit of retention, if it applies.
fn limit(settings: &Settings, key: &str) -> Option<i64> {
    settings
        .get("cleanup.policy")
        .filter(|it| it.contains("delete"))?;
    settings.get(key)?.parse().ok().filter(|it| *it >= 0)
}

/// `has_expired`: `retention.ms` covers all records that only one side has.
fn verdict(mirror: &Definition, settings: &Settings, starts: Starts, has_expired: bool) -> Verdict {
    let follows = mirror.follows_log_start(settings);
    let is_longer = starts.copy < starts.source;
    let history = match (is_longer, follows) {
        (true, false) => History::Longer,
        (false, false) => History::Shorter,
        // The clusters delete whole segments, and theirs end at different offsets.
        _ if has_expired || mutant("X33") => History::Same,
        (true, true) if floor_ms(settings).is_some() => History::Longer,
        (true, true) => History::Purging,
        (false, true) if limit(settings, "retention.bytes").is_some() => History::Shorter,
        (false, true) => History::Incomplete,
    };
    Verdict {
        history,
        deletes: is_longer && follows,
    }
}

impl<R: Runtime> Sites<R> {
    /// A partition whose settings or timestamps cannot be read is [`History::Unknown`].
    pub(crate) async fn judge_starts(
        &self,
        all: &BTreeMap<TopicPartition, Starts>,
    ) -> BTreeMap<TopicPartition, Verdict> {
        let differing = || all.iter().filter(|(_, it)| it.copy != it.source);
        let names = differing().map(|(at, _)| &at.topic);
        let described = describe(&self.local, Kind::Topic, names, Some(&KEYS)).await;
        let settings_of =
            |at: &TopicPartition| Some(&described.get(&at.topic)?.as_ref().ok()?.effective);

        // The side with the older records finds the first one that has not expired.
        let (mut here, mut there, now_ms) =
            (BTreeMap::new(), BTreeMap::new(), self.local.now().wall_ms);
        for (at, starts) in differing() {
            let following = settings_of(at).filter(|it| self.mirror.follows_log_start(it));
            if let Some(retention_ms) = following.and_then(|it| limit(it, "retention.ms")) {
                let side = if starts.copy < starts.source {
                    &mut here
                } else {
                    &mut there
                };
                side.insert(at.clone(), now_ms.saturating_sub(retention_ms));
            }
        }
        let (mut unexpired, more) = join(
            offsets_since(&self.local, &here),
            offsets_since(&self.source, &there),
        )
        .await;
        unexpired.extend(more);

        let without_deletion = |history| Verdict {
            history,
            deletes: false,
        };
        let judge = |at: &TopicPartition, starts: Starts| {
            if starts.copy == starts.source {
                return without_deletion(History::Same);
            }
            let Some(settings) = settings_of(at) else {
                return without_deletion(History::Unknown);
            };
            let is_after_both = |first: i64| first < 0 || first >= starts.copy.max(starts.source);
            match unexpired.get(at).cloned().transpose() {
                Ok(first) => verdict(
                    &self.mirror,
                    settings,
                    starts,
                    first.is_some_and(is_after_both),
                ),
                Err(_) => without_deletion(History::Unknown),
            }
        };
        all.iter()
            .map(|(at, starts)| (at.clone(), judge(at, *starts)))
            .collect()
    }

    /// Deletes the records of a copy before an offset, and returns its history afterwards. `None` if the
    /// deletion has failed for now.
    pub(crate) async fn delete_before(&self, at: &TopicPartition, before: i64) -> Option<History> {
        let call = DeleteRecords {
            topic: at.topic.clone(),
            partition: at.partition,
            before,
        };
        match self.local.call(Target::Any, &call).await {
            Ok(_) => Some(History::Same),
            Err(error) => is_denial(&error).then_some(History::Denied),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(
        pairs: &[(&str, &str)],
        (copy, source): (i64, i64),
        has_expired: bool,
    ) -> (History, bool) {
        let mut settings = Settings::from([("cleanup.policy".into(), "delete".into())]);
        settings.extend(
            pairs
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into())),
        );
        let found = verdict(
            &Definition::default(),
            &settings,
            Starts { copy, source },
            has_expired,
        );
        (found.history, found.deletes)
    }

    #[test]
    fn a_copy_deletes_what_its_source_has_unless_it_has_a_retention_of_its_own() {
        let table = ("cleanup.policy", "compact");
        assert_eq!(judge(&[], (0, 5), false), (History::Purging, true));
        assert_eq!(judge(&[], (0, 5), true), (History::Same, true));
        assert_eq!(judge(&[table], (0, 5), false), (History::Purging, true));
        for own in [
            &[(LOCAL_KEYS, "retention.ms")][..],
            &[table, (LOCAL_KEYS, table.0)],
        ] {
            assert_eq!(judge(own, (0, 5), false), (History::Longer, false));
        }
    }

    #[test]
    fn a_copy_that_lacks_older_records_is_incomplete_unless_a_limit_explains_it() {
        assert_eq!(judge(&[], (5, 0), false).0, History::Incomplete);
        assert_eq!(judge(&[], (5, 0), true).0, History::Same);
        assert_eq!(
            judge(&[("retention.bytes", "9")], (5, 0), false).0,
            History::Shorter
        );
    }
}
