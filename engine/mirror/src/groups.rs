//! Copies the offsets of groups.
//!
//! | the group's offset in this cluster | the mirror |
//! |---|---|
//! | is missing, or was copied | replaces it with the source's, at most the end of the copy |
//! | was written by this mirror, and the source has deleted it | deletes it |
//! | was committed here | leaves it, and names the group in the account |
//!
//! The coordinator applies the last rule itself, so a commit that races with the copy stays too.

mod removals;
mod settings;
mod written;

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::CommittedOffset;
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::ledger::Book;

use crate::MirrorError;
use crate::bulk::groups::{self, Group, Offsets, Standing};
use crate::bulk::{pipelined, take};
use crate::ledger::Ledger;
use crate::sites::Sites;
use crate::topics::Selection;

/// The acknowledged end of each copy.
pub(crate) type Ends = BTreeMap<TopicPartition, i64>;

/// A selected group of the source with offsets in the copies.
#[derive(Debug)]
pub(crate) struct Pair {
    /// With its coordinator in this cluster.
    pub here: Group,
    pub theirs: Offsets,
    pub ours: Standing,
    /// The offsets that it lacks here.
    pub missing: Offsets,
}

/// The groups of both clusters at one moment.
#[derive(Debug, Default)]
pub(crate) struct GroupSurvey {
    /// All selected groups of the source, with their coordinators there.
    pub listed: Vec<Group>,
    pub pairs: Vec<Pair>,
    pub entries: Vec<Entry>,
}

fn missing(theirs: &Offsets, ours: &Standing, ends: &Ends) -> Offsets {
    let wanted = theirs.iter().filter_map(|(at, committed)| {
        let end = *ends.get(at)?;
        let offset = if mutant("X04") {
            committed.offset
        } else {
            committed.offset.min(end)
        };
        Some((
            at.clone(),
            CommittedOffset {
                offset,
                ..committed.clone()
            },
        ))
    });
    let is_kept = |at: &TopicPartition| ours.local.contains(at) && !mutant("X30");
    wanted
        .filter(|(at, it)| !is_kept(at) && ours.offsets.get(at) != Some(it))
        .collect()
}

impl Pair {
    /// The entries of the topics in which the group has committed here, or cannot get its offsets.
    fn entries(&self, ends: &Ends) -> Vec<Entry> {
        // By topic, the offsets that the group has read only at the source.
        let mut behind = BTreeMap::<&str, i64>::new();
        for at in &self.ours.local {
            let theirs = self.theirs.get(at).zip(ends.get(at));
            let ahead = theirs.map_or(0, |(it, end)| {
                it.offset.min(*end) - self.ours.offsets[at].offset
            });
            let sum = behind.entry(&at.topic).or_default();
            *sum = sum.saturating_add(ahead.max(0));
        }

        let mut entries = Vec::from_iter(behind.iter().map(|(topic, count)| {
            let entry = match count {
                0 => note("it has committed here, and keeps those offsets"),
                _ if self.here.may_have_members => note("it runs here, and repeats records that it has \
                                                         read at the source"),
                _ => fault(format!(
                    "it has committed in both clusters, and would repeat {count} records that it has \
                     read at the source; to take the source's offsets, delete its offsets here"
                )),
            };
            entry.of_topic(topic)
        }));

        let unmoved = BTreeSet::from_iter(self.missing.keys().map(|at| &at.topic[..]));
        if self.here.may_have_members {
            let held_back = unmoved
                .into_iter()
                .filter(|topic| !behind.contains_key(topic));
            entries.extend(held_back.map(|topic| has_members_here().of_topic(topic)));
        }
        entries
            .into_iter()
            .map(|it| it.of_group(&self.here.name))
            .collect()
    }
}

fn note(text: &str) -> Entry {
    Entry::new(Subject::Groups, Weight::Note, text)
}

fn fault(text: impl Into<String>) -> Entry {
    Entry::new(Subject::Groups, Weight::Fault, text)
}

fn has_members_here() -> Entry {
    fault(
        "it has members here, so its offsets are not copied; stop them, or leave it out of --groups",
    )
}

impl<R: Runtime> Sites<R> {
    /// The selected groups of the source, and why there may be more. With `is_final`, a coordinator that
    /// is moving is such a reason.
    pub(crate) async fn source_groups(
        &self,
        is_final: bool,
    ) -> Result<(Vec<Group>, Vec<MirrorError>), MirrorError> {
        let selection = Selection::of(&self.mirror)?;
        if self.mirror.groups.is_empty() {
            return Ok(Default::default());
        }

        let (all, errors) = match is_final {
            true => groups::list_all(&self.source).await,
            false => groups::list(&self.source).await,
        };
        let selected = all.into_values().filter(|it| selection.has_group(&it.name));
        Ok((
            selected.collect(),
            errors.into_iter().map(MirrorError::Source).collect(),
        ))
    }

    /// Compares the groups whose coordinators in this cluster are wanted, in the topics of `ends`.
    ///
    /// With `is_final`, offsets in open transactions of the source count as unknown.
    pub(crate) async fn survey_groups(
        &self,
        ends: &Ends,
        is_coordinator_wanted: impl Fn(i32) -> bool,
        is_final: bool,
    ) -> Result<GroupSurvey, MirrorError> {
        let (listed, errors) = self.source_groups(is_final).await?;
        let mut entries = Vec::from_iter(errors.iter().map(|it| it.entry(Subject::Groups)));
        let mut failed = |group: &str, error: MirrorError| {
            entries.push(error.entry(Subject::Groups).of_group(group));
        };

        let names = Vec::from_iter(listed.iter().map(|it| it.name.clone()));
        let mut coordinators = groups::coordinators(&self.local, names).await;
        let (mut there, mut coordinated) = (Vec::new(), Vec::new());
        for group in &listed {
            match take(&mut coordinators, &group.name) {
                Ok(coordinator) if is_coordinator_wanted(coordinator) => {
                    there.push(group);
                    coordinated.push(Group {
                        coordinator,
                        ..group.clone()
                    });
                }
                Ok(_) => {}
                Err(error) => failed(&group.name, error.into()),
            }
        }

        let topics = BTreeSet::from_iter(ends.keys().map(|at| &at.topic[..]));
        let is_copy = |topic: &str| topics.contains(topic);
        let mut theirs = groups::offsets(&self.source, there, &is_copy, is_final).await;
        theirs.retain(|_, it| !it.as_ref().is_ok_and(|it| it.offsets.is_empty()));
        coordinated.retain(|it| theirs.contains_key(&it.name));
        let mut ours = groups::offsets(&self.local, &coordinated, &is_copy, false).await;
        // A group that cannot be listed counts as one without members, and its commit then decides.
        let known = match coordinated.is_empty() {
            true => BTreeMap::new(),
            false => groups::list(&self.local).await.0,
        };

        let mut pairs = Vec::new();
        for group in &coordinated {
            let theirs = take(&mut theirs, &group.name).map_err(MirrorError::Source);
            match theirs.and_then(|theirs| Ok((theirs.offsets, take(&mut ours, &group.name)?))) {
                Ok((theirs, ours)) => pairs.push(Pair {
                    here: Group {
                        may_have_members: known
                            .get(&group.name)
                            .is_some_and(|it| it.may_have_members),
                        ..group.clone()
                    },
                    missing: missing(&theirs, &ours, ends),
                    theirs,
                    ours,
                }),
                Err(error) => failed(&group.name, error),
            }
        }

        entries.extend(pairs.iter().flat_map(|pair| pair.entries(ends)));
        Ok(GroupSurvey {
            listed,
            pairs,
            entries,
        })
    }

    /// Commits the missing offsets of the groups without members. Returns the entries of those that fail.
    pub(crate) async fn copy_offsets(&self, pairs: &[Pair]) -> Vec<Entry> {
        let is_due = |it: &&Pair| !it.missing.is_empty() && !it.here.may_have_members;
        let due: Vec<_> = pairs.iter().filter(is_due).collect();
        if due.is_empty() {
            return Vec::new();
        }

        // A failure of the ledger does not hold the offsets up, because a switch needs them.
        let ledger = self.note_first_offsets(&due).await;
        let results = pipelined(due, async |pair: &Pair| {
            (
                pair,
                groups::commit(&self.local, &pair.here, pair.missing.clone()).await,
            )
        });

        let (mut entries, mut copied) = (Vec::new(), Vec::new());
        for (pair, result) in results.await {
            let entry = match result {
                Ok(()) => {
                    copied.push(pair);
                    continue;
                }
                Err(error) if groups::has_members(&error) => has_members_here(),
                Err(error) => MirrorError::Local(error).entry(Subject::Groups),
            };
            entries.push(entry.of_group(&pair.here.name));
        }

        // An offset that replaces another is noted only now, or a failed commit would pass for a copy.
        let saved = async {
            let mut ledger = ledger?;
            for pair in copied {
                written::add(&mut ledger, &pair.here.name, pair.missing.keys());
            }
            ledger.save(&self.local).await
        };
        if let Err(error) = saved.await {
            let text = format!("copied offsets may stay when the source deletes them: {error}");
            entries.push(note(&text).unknown());
        }
        entries
    }

    /// Notes the partitions in which the groups are about to get their first offsets. Nothing of this
    /// cluster's own is there, and an interruption after the commit then leaves no unknown copy.
    async fn note_first_offsets(&self, due: &[&Pair]) -> Result<Ledger, ClientError> {
        let mut ledger = Ledger::load(&self.local, &self.mirror.name, Book::Groups).await?;
        for pair in due {
            let is_first = |at: &&TopicPartition| !pair.ours.offsets.contains_key(*at);
            written::add(
                &mut ledger,
                &pair.here.name,
                pair.missing.keys().filter(is_first),
            );
        }
        ledger.save(&self.local).await?;
        Ok(ledger)
    }

    /// The entries of the groups whose missing offsets this client may not commit. It changes nothing.
    pub(crate) async fn check_commits(&self, pairs: &[Pair]) -> Vec<Entry> {
        // A reset would create a share group, whatever it names.
        let due = pairs
            .iter()
            .filter(|it| !it.missing.is_empty() && !it.here.is_queue());
        let failures = pipelined(due, async |pair: &Pair| {
            // The broker checks the rights before it finds that no partition has this index.
            let nowhere = pair
                .missing
                .iter()
                .map(|(at, it)| (TopicPartition::new(&at.topic, -1), it.clone()));
            let error = groups::commit(&self.local, &pair.here, nowhere.collect())
                .await
                .err()?;
            (error.code() != Some(ErrorCode::UnknownTopicOrPartition)).then(|| {
                MirrorError::Local(error)
                    .entry(Subject::Groups)
                    .of_group(&pair.here.name)
            })
        });
        failures.await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: i64 = 100;

    fn orders(partition: i32) -> TopicPartition {
        TopicPartition::new("orders", partition)
    }

    /// The offset that the mirror commits, and the weight of its entry.
    fn judge(
        theirs: i64,
        ours: Option<i64>,
        is_local: bool,
        has_members: bool,
    ) -> (Option<i64>, Option<Weight>) {
        let offsets = |offset: Option<i64>| {
            Offsets::from_iter(offset.map(|it| (orders(0), CommittedOffset::at(it))))
        };
        let (theirs, ends) = (offsets(Some(theirs)), Ends::from([(orders(0), END)]));
        let ours = Standing {
            offsets: offsets(ours),
            local: is_local.then(|| orders(0)).into_iter().collect(),
        };
        let pair = Pair {
            here: Group {
                may_have_members: has_members,
                ..Group::default()
            },
            missing: missing(&theirs, &ours, &ends),
            theirs,
            ours,
        };
        let weight = pair.entries(&ends).pop().map(|it| it.weight);
        (pair.missing.get(&orders(0)).map(|it| it.offset), weight)
    }

    #[test]
    fn a_copied_offset_follows_the_source_in_both_directions_up_to_the_end() {
        assert_eq!(judge(50, None, false, false), (Some(50), None));
        assert_eq!(judge(20, Some(50), false, false), (Some(20), None));
        assert_eq!(judge(500, Some(50), false, false), (Some(END), None));
        assert_eq!(judge(500, Some(END), false, false), (None, None));
    }

    #[test]
    fn a_local_offset_stays_and_is_a_fault_only_if_nobody_works_off_its_lag() {
        assert_eq!(judge(50, Some(70), true, false), (None, Some(Weight::Note)));
        assert_eq!(judge(50, Some(10), true, true), (None, Some(Weight::Note)));
        assert_eq!(
            judge(50, Some(10), true, false),
            (None, Some(Weight::Fault))
        );
    }

    #[test]
    fn members_that_keep_an_offset_out_are_a_fault() {
        assert_eq!(judge(50, Some(10), false, true).1, Some(Weight::Fault));
        assert_eq!(judge(50, Some(50), false, true).1, None);
    }
}
