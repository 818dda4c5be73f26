//! Remembers which offsets and settings of groups the mirror has written, because it may delete only those.
//!
//! An offset that is not marked as local need not be a copy: after the way back, it may be older than the
//! mirror. The ledger therefore has an entry for each group and topic, with the partitions that the mirror
//! has written. Any later commit by another client marks the offset as local.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::ledger::{Book, Fingerprint, fingerprint};
use serde_json::json;

use crate::ledger::Ledger;
use crate::sites::Sites;

/// The key of the entry with the settings that the mirror has given a group, as `KEY=VALUE` words.
pub(super) fn settings_key(group: &str) -> Fingerprint {
    fingerprint(&json!(["settings", group]).to_string())
}

fn offsets_key(group: &str, topic: &str) -> Fingerprint {
    fingerprint(&json!(["offsets", group, topic]).to_string())
}

/// Stands for a name in an entry about offsets. A collision only affects which entries are forgotten.
pub(super) fn tag(name: &str) -> String {
    format!("{:016x}", u128::from_be_bytes(fingerprint(name)) >> 64)
}

/// An entry about offsets. Its text is `offsets GROUP TOPIC 0-3 7-7`, with tags for the names.
pub(super) struct Written<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    ranges: &'a str,
}

impl<'a> Written<'a> {
    /// `None` for an entry about settings.
    pub fn parse(text: &'a str) -> Option<Written<'a>> {
        let (group, rest) = text.strip_prefix("offsets ")?.split_once(' ')?;
        let (topic, ranges) = rest.split_once(' ')?;
        Some(Written {
            group,
            topic,
            ranges,
        })
    }

    fn ranges(&self) -> Vec<RangeInclusive<i32>> {
        let range = |word: &str| {
            let (first, last) = word.split_once('-')?;
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        self.ranges.split(' ').filter_map(range).collect()
    }
}

/// The partitions of a topic in which the mirror has written the offsets of a group.
pub(super) fn partitions(ledger: &Ledger, group: &str, topic: &str) -> Vec<RangeInclusive<i32>> {
    let entry = ledger.get(offsets_key(group, topic));
    let written = entry.and_then(Written::parse);
    written.map(|it| it.ranges()).unwrap_or_default()
}

/// Notes that the mirror writes the offsets of a group in these partitions.
pub(super) fn add<'a>(
    ledger: &mut Ledger,
    group: &str,
    places: impl IntoIterator<Item = &'a TopicPartition>,
) {
    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for at in places {
        let range = at.partition..=at.partition;
        by_topic.entry(&at.topic).or_default().push(range);
    }

    for (topic, mut ranges) in by_topic {
        ranges.extend(partitions(ledger, group, topic));
        ranges.sort_by_key(|range| *range.start());
        let mut merged = Vec::<(i32, i32)>::new();
        for (first, last) in ranges.into_iter().map(RangeInclusive::into_inner) {
            match merged.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => merged.push((first, last)),
            }
        }

        let mut words = vec!["offsets".to_owned(), tag(group), tag(topic)];
        words.extend(merged.iter().map(|(first, last)| format!("{first}-{last}")));
        ledger.set(offsets_key(group, topic), Some(&words.join(" ")));
    }
}

impl<R: Runtime> Sites<R> {
    /// Forgets the offsets that the mirror has written in a topic before the way back took it over. The
    /// groups have committed there since, and those commits are not marked as local.
    pub(crate) async fn forget_written_offsets(&self, topic: &str) -> Result<(), ClientError> {
        let mut ledger = Ledger::load(&self.local, &self.mirror.name, Book::Groups).await?;
        let topic = tag(topic);
        ledger.retain(|_, text| Written::parse(text).is_none_or(|it| it.topic != topic));
        ledger.save(&self.local).await
    }
}
