//! Deletes the copied offsets that the source has deleted. After a switch, they would make a group that
//! was reset skip the records that it is meant to read again.
//!
//! Only the groups that have got offsets from this mirror are affected, and only while they have neither
//! members nor commits in this cluster.

use std::collections::BTreeSet;

use highwater_client::ClientError;
use highwater_client::calls::{DeleteShareOffsets, OffsetDelete, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::MirroredTopic;
use highwater_meta::mirror::account::{Entry, Subject};
use highwater_meta::mirror::ledger::{Book, fingerprint};

use super::{Ends, GroupSurvey, note};
use crate::MirrorError;
use crate::bulk::groups::{self, Group, Offsets, Standing};
use crate::bulk::{pipelined, take};
use crate::ledger::Ledger;
use crate::sites::Sites;
use crate::topics::{Selection, original};

/// A group of this cluster, and the partitions in which it has to lose its offsets.
type Removal<'a> = (&'a Group, Vec<TopicPartition>);

fn removed(group: &Group, ours: &Standing, theirs: &Offsets, ends: &Ends) -> Vec<TopicPartition> {
    if !ours.local.is_empty() {
        return Vec::new();
    }
    // A share group can lose its offsets only in a whole topic.
    let topics: BTreeSet<_> = theirs.keys().map(|at| &at.topic).collect();
    let is_at_source = |at: &TopicPartition| {
        theirs.contains_key(at) || group.is_queue() && topics.contains(&at.topic)
    };
    let copied = ours.offsets.keys().filter(|at| ends.contains_key(at));
    copied.filter(|at| !is_at_source(at)).cloned().collect()
}

impl<R: Runtime> Sites<R> {
    /// Asks the source about each of these groups by name, because its list of groups may be incomplete.
    async fn find_removals<'a>(
        &self,
        candidates: &[&'a Group],
        (copies, ends): (&[MirroredTopic], &Ends),
        entries: &mut Vec<Entry>,
    ) -> Result<Vec<Removal<'a>>, MirrorError> {
        let topics: BTreeSet<_> = ends.keys().map(|at| &at.topic[..]).collect();
        let is_copy = |topic: &str| topics.contains(topic);
        let names = candidates.iter().map(|it| it.name.clone()).collect();
        let mut coordinators = groups::coordinators(&self.source, names).await;
        let mut there = Vec::new();
        for group in candidates {
            let found = take(&mut coordinators, &group.name);
            there.push(found.map(|coordinator| Group {
                coordinator,
                ..(*group).clone()
            }));
        }
        let mut theirs =
            groups::offsets(&self.source, there.iter().flatten(), &is_copy, true).await;
        let ends = &self.intact_ends(copies, ends).await?;
        // This cluster is asked last, so that the deletion follows at once.
        let mut ours =
            groups::offsets(&self.local, candidates.iter().copied(), &is_copy, false).await;

        let mut removals = Vec::new();
        for (group, there) in candidates.iter().zip(there) {
            let found = there.and_then(|_| {
                Ok((
                    take(&mut theirs, &group.name)?,
                    take(&mut ours, &group.name)?,
                ))
            });
            match found {
                Ok((theirs, ours)) => {
                    removals.push((*group, removed(group, &ours, &theirs.offsets, ends)))
                }
                Err(error) => {
                    let text = format!(
                        "it keeps its copied offsets, which the source may have deleted: {error}"
                    );
                    entries.push(note(&text).of_group(&group.name).unknown());
                }
            }
        }
        removals.retain(|(_, partitions)| !partitions.is_empty());
        Ok(removals)
    }

    /// The ends of the copies whose originals still exist. A source drops the offsets of a topic that it
    /// deletes, but the copy of that topic stays.
    async fn intact_ends(
        &self,
        topics: &[MirroredTopic],
        ends: &Ends,
    ) -> Result<Ends, MirrorError> {
        let source = self.source_topics(None).await?;
        let links = topics.iter().map(|it| &it.link);
        let intact = links.filter(|it| original((&it.topic, it.source_id), &source).is_ok());
        let intact: BTreeSet<_> = intact.map(|it| &it.topic).collect();

        let mut ends = ends.clone();
        ends.retain(|at, _| intact.contains(&at.topic));
        Ok(ends)
    }

    async fn delete_offsets(
        &self,
        group: &Group,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), ClientError> {
        let (target, name) = (Target::Broker(group.coordinator), group.name.clone());
        if group.is_queue() {
            let topics = partitions.into_iter().map(|at| at.topic).collect();
            return self
                .local
                .call(
                    target,
                    &DeleteShareOffsets {
                        group: name,
                        topics,
                    },
                )
                .await;
        }
        let results = self
            .local
            .call(
                target,
                &OffsetDelete {
                    group: name,
                    partitions,
                },
            )
            .await?;
        results.into_values().collect()
    }

    /// Notes the groups of the survey in the ledger, and follows the deletions of their offsets in the
    /// partitions of `ends`.
    pub(crate) async fn follow_group_removals(
        &self,
        survey: &GroupSurvey,
        (topics, ends): (&[MirroredTopic], &Ends),
        is_coordinator_wanted: impl Fn(i32) -> bool,
    ) -> Result<Vec<Entry>, MirrorError> {
        let mut ledger = Ledger::load(&self.local, &self.mirror.name, Book::Groups).await?;
        if ledger.is_empty() && survey.pairs.is_empty() {
            return Ok(Vec::new());
        }

        // A group that is made here later under the name of a deleted one is no copy.
        let (here, gaps) = groups::list_all(&self.local).await;
        if gaps.is_empty() {
            let names = here
                .keys()
                .chain(survey.pairs.iter().map(|it| &it.here.name));
            let existing: BTreeSet<_> = names.map(|name| fingerprint(name)).collect();
            ledger.retain(|key, _| existing.contains(key));
        }
        let mut unchanged = BTreeSet::new();
        for pair in &survey.pairs {
            let key = fingerprint(&pair.here.name);
            if ledger.get(key).is_none() {
                ledger.set(key, Some(""));
            }
            if removed(&pair.here, &pair.ours, &pair.theirs, ends).is_empty() {
                unchanged.insert(&pair.here.name);
            }
        }
        ledger.save(&self.local).await?;

        let selection = Selection::of(&self.mirror)?;
        let is_candidate = |group: &&Group| {
            is_coordinator_wanted(group.coordinator)
                && !group.may_have_members
                && !unchanged.contains(&group.name)
                && selection.has_group(&group.name)
                && ledger.get(fingerprint(&group.name)).is_some()
        };
        let candidates: Vec<_> = here.values().filter(is_candidate).collect();
        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        let mut entries = Vec::new();
        let removals = self
            .find_removals(&candidates, (topics, ends), &mut entries)
            .await?;
        let failures = pipelined(removals, async |(group, partitions): Removal<'_>| {
            let mut entry = MirrorError::Local(self.delete_offsets(group, partitions).await.err()?)
                .entry(Subject::Groups);
            entry.text = format!(
                "it keeps offsets that the source has deleted: {}",
                entry.text
            );
            Some(entry.of_group(&group.name))
        });
        entries.extend(failures.await.into_iter().flatten());
        Ok(entries)
    }
}
