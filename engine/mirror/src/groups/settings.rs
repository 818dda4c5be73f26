//! Copies the settings that groups have of their own, such as `share.isolation.level`.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::ErrorCode;
use highwater_client::calls::{AlterConfig, AlterGroupConfigs, ConfigOperation, Target};
use highwater_client::driver::Runtime;
use highwater_meta::config::group::KEYS;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::ledger::Book;

use super::written::settings_key;
use super::{GroupSurvey, Pair};
use crate::MirrorError;
use crate::bulk::settings::{Described, Kind, describe};
use crate::bulk::{pipelined, take};
use crate::ledger::Ledger;
use crate::sites::{Action, Sites};

fn note(text: String) -> Entry {
    Entry::new(Subject::Settings, Weight::Note, text)
}

/// Whether a group has a setting from the mirror, and nobody has changed it since.
fn is_copy(key: &str, ours: &Described, copied: &str) -> bool {
    let value = ours.effective.get(key).filter(|_| ours.own.contains(key));
    let mut words = copied.split(' ').filter_map(|word| word.split_once('='));
    value.is_some_and(|value| words.any(|word| word == (key, value.as_str())))
}

/// The settings that a group has from the mirror once the changes are made, as `KEY=VALUE` words.
fn copied_after(changes: &[AlterConfig], ours: &Described, copied: &str) -> String {
    let word = |key: &str| match changes
        .iter()
        .find(|it| it.name == key)
        .map(|it| &it.operation)
    {
        Some(ConfigOperation::Set(value)) => Some(format!("{key}={value}")),
        Some(_) => None,
        None => is_copy(key, ours, copied).then(|| format!("{key}={}", ours.effective[key])),
    };
    let words: Vec<_> = KEYS.iter().filter_map(|key| word(key.name)).collect();
    words.join(" ")
}

/// The source's own settings that differ here, and the entries of those that are not copied.
///
/// `copied` has the settings that the mirror has written. A group that runs in this cluster keeps the
/// settings that it has got here.
fn changes(
    theirs: &Described,
    ours: &Described,
    copied: &str,
    has_moved: bool,
) -> (Vec<AlterConfig>, Vec<Entry>) {
    let (mut changes, mut entries) = (Vec::new(), Vec::new());
    for key in &theirs.own {
        let (value, here) = (&theirs.effective[key], ours.effective.get(key));
        if KEYS.iter().all(|known| known.name != key) {
            entries.push(note(format!(
                "{key}={value} is not copied, because Highwater has no such setting"
            )));
        } else if let Some(here) =
            here.filter(|it| *it != value && has_moved && ours.own.contains(key))
        {
            entries.push(note(format!("{key} stays {here}; the source has {value}")));
        } else if here != Some(value) {
            changes.push(AlterConfig {
                name: key.clone(),
                operation: ConfigOperation::Set(value.clone()),
            });
        }
    }

    for key in ours.own.difference(&theirs.own) {
        if !has_moved && is_copy(key, ours, copied) {
            changes.push(AlterConfig {
                name: key.clone(),
                operation: ConfigOperation::Unset,
            });
            continue;
        }
        entries.push(note(format!(
            "{key}={} is set only here",
            ours.effective[key]
        )));
    }
    (changes, entries)
}

/// How the settings of some groups differ between both clusters.
struct Comparison {
    calls: Vec<AlterGroupConfigs>,
    /// By group, the settings that it has from the mirror after the calls.
    keys: BTreeMap<String, String>,
    entries: Vec<Entry>,
}

impl<R: Runtime> Sites<R> {
    /// Compares the settings of the groups that have offsets in the copies.
    pub(crate) async fn follow_group_settings(
        &self,
        survey: &GroupSurvey,
        action: Action,
    ) -> Vec<Entry> {
        // Classic groups have no settings, and brokers with only such groups reject the question.
        let has_settings = |it: &&Pair| !["", "classic"].contains(&&it.here.kind[..]);
        let pairs: Vec<_> = survey.pairs.iter().filter(has_settings).collect();
        if pairs.is_empty() {
            return Vec::new();
        }
        let mut ledger = match Ledger::load(&self.local, &self.mirror.name, Book::Groups).await {
            Ok(ledger) => ledger,
            Err(error) => return vec![MirrorError::Local(error).entry(Subject::Settings)],
        };

        let Comparison {
            calls,
            mut keys,
            mut entries,
        } = self.compare_group_settings(pairs, &ledger).await;
        let results = pipelined(calls, async |call: AlterGroupConfigs| {
            let entry = match action {
                Action::Look => Entry::new(
                    Subject::Settings,
                    Weight::Pending,
                    "its settings are not copied yet",
                ),
                Action::Apply => {
                    MirrorError::Local(self.local.call(Target::Any, &call).await.err()?)
                        .entry(Subject::Settings)
                }
            };
            Some((call.group, entry))
        });
        for (group, entry) in results.await.into_iter().flatten() {
            // The ledger keeps the former keys of this group, so that the next round repeats a removal.
            keys.remove(&group);
            entries.push(entry.of_group(&group));
        }

        if action == Action::Apply {
            for (group, keys) in keys {
                ledger.set(
                    settings_key(&group),
                    Some(keys.as_str()).filter(|it| !it.is_empty()),
                );
            }
            let failure = ledger.save(&self.local).await.err();
            entries.extend(failure.map(|error| MirrorError::Local(error).entry(Subject::Settings)));
        }
        entries
    }

    async fn compare_group_settings(&self, pairs: Vec<&Pair>, ledger: &Ledger) -> Comparison {
        let names = BTreeSet::from_iter(pairs.iter().map(|it| &it.here.name));
        let mut theirs = describe(&self.source, Kind::Group, names.iter().copied(), None).await;
        let mut ours = describe(&self.local, Kind::Group, names, None).await;

        let (mut entries, mut calls, mut keys) = (Vec::new(), Vec::new(), BTreeMap::new());
        for pair in pairs {
            let group = &pair.here.name;
            let theirs = take(&mut theirs, group).map_err(MirrorError::Source);
            let found = match theirs.and_then(|theirs| Ok((theirs, take(&mut ours, group)?))) {
                Ok((theirs, ours)) => {
                    let copied = ledger.get(settings_key(group)).unwrap_or_default();
                    let (changes, found) =
                        changes(&theirs, &ours, copied, !pair.ours.local.is_empty());
                    keys.insert(group.clone(), copied_after(&changes, &ours, copied));
                    calls.extend((!changes.is_empty()).then(|| AlterGroupConfigs {
                        group: group.clone(),
                        changes,
                    }));
                    found
                }
                // Kafka 3.8 and 3.9 have groups of the new kinds, but no settings for them.
                Err(MirrorError::Source(error))
                    if error.code() == Some(ErrorCode::InvalidRequest) =>
                {
                    continue;
                }
                // The settings of other groups only tune their timing.
                Err(error) if !pair.here.is_queue() => vec![note(error.for_copier()).unknown()],
                Err(error) => vec![error.entry(Subject::Settings)],
            };
            entries.extend(found.into_iter().map(|it| it.of_group(group)));
        }
        Comparison {
            calls,
            keys,
            entries,
        }
    }
}
