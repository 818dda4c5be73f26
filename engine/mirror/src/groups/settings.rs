//! Copies the settings that groups have of their own, such as `share.isolation.level`.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_client::calls::{AlterConfig, AlterGroupConfigs, ConfigOperation, Target};
use highwater_client::driver::Runtime;
use highwater_meta::config::group::KEYS;
use highwater_meta::mirror::account::{Entry, Subject, Weight};

use super::GroupSurvey;
use crate::MirrorError;
use crate::bulk::settings::{Described, Kind, describe};
use crate::bulk::{pipelined, take};
use crate::sites::{Action, Sites};

fn note(text: String) -> Entry {
    Entry::new(Subject::Settings, Weight::Note, text)
}

/// The source's own settings that differ here, and the entries of those that are not copied.
///
/// A group that runs in this cluster keeps the settings that it has got here.
fn changes(
    theirs: &Described,
    ours: &Described,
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

    // As with ACLs, a setting that only this cluster has may be intended.
    for key in ours.own.difference(&theirs.own) {
        entries.push(note(format!(
            "{key}={} is set only here",
            ours.effective[key]
        )));
    }
    (changes, entries)
}

impl<R: Runtime> Sites<R> {
    /// Compares the settings of the groups that have offsets in the copies.
    pub(crate) async fn follow_group_settings(
        &self,
        survey: &GroupSurvey,
        action: Action,
    ) -> Vec<Entry> {
        // Classic groups have no settings, and brokers with only such groups reject the question.
        let pairs = survey
            .pairs
            .iter()
            .filter(|it| !["", "classic"].contains(&&it.here.kind[..]));
        let pairs = Vec::from_iter(pairs);
        let names = BTreeSet::from_iter(pairs.iter().map(|it| &it.here.name));
        let mut theirs = describe(&self.source, Kind::Group, names.iter().copied(), None).await;
        let mut ours = describe(&self.local, Kind::Group, names, None).await;

        let (mut entries, mut calls) = (Vec::new(), Vec::new());
        for pair in pairs {
            let group = &pair.here.name;
            let theirs = take(&mut theirs, group).map_err(MirrorError::Source);
            let found = match theirs.and_then(|theirs| Ok((theirs, take(&mut ours, group)?))) {
                Ok((theirs, ours)) => {
                    let (changes, found) = changes(&theirs, &ours, !pair.ours.local.is_empty());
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
            Some(entry.of_group(&call.group))
        });
        entries.extend(results.await.into_iter().flatten());
        entries
    }
}
