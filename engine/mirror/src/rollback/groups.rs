//! Gives the groups at the source the progress that they have made here.
//!
//! A group only moves forwards. So a repetition, or a group that has never left the source, loses nothing.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::calls::CommittedOffset;
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};

use super::offsets::Translation;
use crate::MirrorError;
use crate::bulk::groups::{self, Group, Offsets};
use crate::bulk::settings::{Kind, describe};
use crate::bulk::{pipelined, take};
use crate::sites::{Action, Sites};
use crate::topics::Selection;

/// The offset of a group in one partition, in both clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CarriedOffset {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// After the rollback.
    pub source_offset: i64,
}

/// The translations of the partitions that were rolled back, and the topics that are still copies.
type Mapping<'a> = (
    &'a BTreeMap<TopicPartition, Translation>,
    &'a BTreeSet<String>,
);

/// What one group commits at the source, where it then is, and its entries.
fn plan(
    group: &str,
    ours: &Offsets,
    theirs: &Offsets,
    (translations, copies): Mapping<'_>,
) -> (Offsets, Vec<CarriedOffset>, Vec<Entry>) {
    let (mut commits, mut carried, mut entries) = (Offsets::new(), Vec::new(), Vec::new());
    for (at, committed) in ours {
        let mut note = |text| {
            entries.push(Entry::new(Subject::Groups, Weight::Note, text).of_topic(&at.topic))
        };
        let known = theirs.get(at).map_or(-1, |it| it.offset);
        let (offset, repeats) = match translations.get(at) {
            Some(translation) => translation.offset(committed.offset, known),
            None if copies.contains(&at.topic) => (committed.offset, false),
            // The partition has failed, and has an entry of its own.
            None => continue,
        };

        if repeats {
            note("it goes on at records that only the source has, and so repeats those after them");
        } else if offset < known {
            note("it is further at the source, and stays there");
        }
        if offset > known {
            commits.insert(
                at.clone(),
                CommittedOffset {
                    offset,
                    ..committed.clone()
                },
            );
        }
        carried.push(CarriedOffset {
            group: group.to_owned(),
            topic: at.topic.clone(),
            partition: at.partition,
            offset: committed.offset,
            source_offset: offset.max(known),
        });
    }
    (commits, carried, entries)
}

impl<R: Runtime> Sites<R> {
    /// The selected groups with their offsets in these topics, and with those that they have committed here
    /// in the copies.
    pub(super) async fn moved_groups(
        &self,
        topics: &BTreeSet<String>,
        copies: &BTreeSet<String>,
        entries: &mut Vec<Entry>,
    ) -> Result<Vec<(Group, Offsets)>, MirrorError> {
        let selection = Selection::of(&self.mirror)?;
        let all = self
            .local_groups(&|it| topics.contains(it) || copies.contains(it))
            .await?;

        let mut moved = Vec::new();
        for (group, mut standing) in all {
            standing
                .offsets
                .retain(|at, _| topics.contains(&at.topic) || standing.local.contains(at));
            if standing.offsets.is_empty() {
                continue;
            }

            if selection.has_group(&group.name) {
                moved.push((group, standing.offsets));
            } else {
                let text =
                    "its offsets stay here, because --groups of the mirror does not select it";
                entries.push(Entry::new(Subject::Groups, Weight::Note, text).of_group(&group.name));
            }
        }
        Ok(moved)
    }

    /// The source keeps the settings of its groups, as it keeps those of its topics.
    async fn settings_left_behind(&self, moved: &[(Group, Offsets)]) -> Vec<Entry> {
        let names = moved.iter().map(|(it, _)| &it.name);
        let mut ours = describe(&self.local, Kind::Group, names, None).await;
        ours.retain(|_, it| !it.as_ref().is_ok_and(|it| it.own.is_empty()));
        let theirs = describe(&self.source, Kind::Group, ours.keys(), None).await;

        let mut entries = Vec::new();
        for (group, ours) in &ours {
            let note = |text| Entry::new(Subject::Settings, Weight::Note, text).of_group(group);
            let Ok(ours) = ours else {
                entries.push(note("its settings are not compared".to_owned()).unknown());
                continue;
            };
            let theirs = theirs.get(group).and_then(|it| it.as_ref().ok());
            for (key, value) in ours
                .effective
                .iter()
                .filter(|(key, _)| ours.own.contains(*key))
            {
                if theirs.and_then(|it| it.effective.get(key)) != Some(value) {
                    entries.push(note(format!(
                        "{key}={value} is not copied; set it at the source"
                    )));
                }
            }
        }
        entries
    }

    pub(super) async fn carry_groups(
        &self,
        moved: &[(Group, Offsets)],
        mapping: Mapping<'_>,
        action: Action,
    ) -> (Vec<CarriedOffset>, Vec<Entry>) {
        let names = Vec::from_iter(moved.iter().map(|(it, _)| it.name.clone()));
        let mut coordinators = groups::coordinators(&self.source, names).await;
        let (listed, _) = groups::list(&self.source).await;
        let there = Vec::from_iter(moved.iter().map(|(here, _)| {
            take(&mut coordinators, &here.name).map(|coordinator| Group {
                coordinator,
                may_have_members: listed.get(&here.name).is_some_and(|it| it.may_have_members),
                ..here.clone()
            })
        }));
        let theirs = groups::offsets(&self.source, there.iter().flatten(), &|_| true, false).await;

        let results = pipelined(moved.iter().zip(&there), async |((here, ours), there)| {
            let there = there.as_ref().map_err(Clone::clone)?;
            let known = theirs[&here.name].as_ref().map_err(Clone::clone)?;
            let (commits, carried, mut entries) = plan(&here.name, ours, &known.offsets, mapping);

            let pending = |text| Entry::new(Subject::Groups, Weight::Pending, text);
            entries.extend(
                here.may_have_members
                    .then(|| pending("it has members here; stop them")),
            );
            if !commits.is_empty() && there.may_have_members {
                return Ok((
                    Vec::new(),
                    vec![pending(
                        "it has members at the source, so it cannot get its offsets; stop them",
                    )],
                ));
            } else if !commits.is_empty() && action == Action::Apply {
                groups::commit(&self.source, there, commits).await?;
            }
            Ok((carried, entries))
        });

        let (mut all, mut entries) = (Vec::new(), self.settings_left_behind(moved).await);
        for ((group, _), result) in moved.iter().zip(results.await) {
            let failed = |error| {
                (
                    Vec::new(),
                    vec![Entry::new(
                        Subject::Groups,
                        Weight::Fault,
                        MirrorError::Source(error).to_string(),
                    )],
                )
            };
            let (carried, found) = result.unwrap_or_else(failed);
            all.extend(carried);
            entries.extend(found.into_iter().map(|it| it.of_group(&group.name)));
        }
        (all, entries)
    }
}
