//! Deletes the copied offsets that the source has deleted. After a switch, they would make a group that
//! was reset skip the records that it is meant to read again.
//!
//! Only the offsets that this mirror has [written](super::written) are affected, and only while their group
//! has neither members nor commits in this cluster.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::{DeleteShareOffsets, OffsetDelete, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::MirroredTopic;
use highwater_meta::mirror::account::{Entry, Subject};
use highwater_meta::mirror::ledger::Book;

use super::written::{self, Written, settings_key, tag};
use super::{Ends, GroupSurvey, note};
use crate::MirrorError;
use crate::bulk::groups::{self, Group, Offsets, Standing};
use crate::bulk::{pipelined, take};
use crate::ledger::Ledger;
use crate::security::Actor;
use crate::sites::Sites;
use crate::topics::{Selection, original};

/// A group of this cluster, and the partitions in which it has to lose its offsets.
type Removal<'a> = (&'a Group, Vec<TopicPartition>);

fn removed(
    group: &Group,
    (ours, theirs): (&Standing, &Offsets),
    ends: &Ends,
    ledger: &Ledger,
) -> Vec<TopicPartition> {
    if !ours.local.is_empty() {
        return Vec::new();
    }

    let mut ranges = BTreeMap::new();
    let lacking = ours.offsets.keys().filter(|at| !theirs.contains_key(*at));
    let (mut removed, kept): (Vec<_>, Vec<_>) = lacking.partition(|at| {
        let of_topic = ranges
            .entry(at.topic.clone())
            .or_insert_with(|| written::partitions(ledger, &group.name, &at.topic));
        let is_written = of_topic.iter().any(|it| it.contains(&at.partition));
        ends.contains_key(*at) && (is_written || mutant("I75"))
    });

    // A share group can lose its offsets only in a whole topic.
    if group.is_queue() {
        let staying: BTreeSet<_> = theirs.keys().chain(kept).map(|at| &at.topic).collect();
        removed.retain(|at| !staying.contains(&at.topic));
    }
    removed.into_iter().cloned().collect()
}

/// Forgets the groups that neither cluster has. `here` has to be complete.
fn forget_deleted_groups(ledger: &mut Ledger, here: &BTreeMap<String, Group>, there: &[Group]) {
    // Another node may have noted a group of the source that it is about to create here.
    let names = here.keys().chain(there.iter().map(|it| &it.name));
    let (keys, tags): (BTreeSet<_>, BTreeSet<_>) =
        names.map(|name| (settings_key(name), tag(name))).unzip();
    ledger.retain(|key, text| match Written::parse(text) {
        Some(written) => tags.contains(written.group),
        None => keys.contains(key),
    });
}

/// Forgets the offsets of these groups in the topics that have left the mirror.
fn forget_former_topics(ledger: &mut Ledger, groups: &BTreeSet<String>, all: &[MirroredTopic]) {
    let topics: BTreeSet<_> = all.iter().map(|it| tag(&it.link.topic)).collect();
    let is_former = |it: Written<'_>| groups.contains(it.group) && !topics.contains(it.topic);
    ledger.retain(|_, text| !Written::parse(text).is_some_and(is_former));
}

impl<R: Runtime> Sites<R> {
    /// Asks the source about each of these groups by name, because its list of groups may be incomplete.
    async fn find_removals<'a>(
        &self,
        candidates: &[&'a Group],
        (copies, ends): (&[MirroredTopic], &Ends),
        ledger: &Ledger,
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
                Ok((theirs, ours)) => removals.push((
                    *group,
                    removed(group, (&ours, &theirs.offsets), ends, ledger),
                )),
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

    /// Follows the deletions of offsets in the partitions of `ends`.
    pub(crate) async fn follow_group_removals(
        &self,
        survey: &GroupSurvey,
        (topics, ends): (&[MirroredTopic], &Ends),
        actor: Actor,
        is_coordinator_wanted: impl Fn(i32) -> bool,
    ) -> Result<Vec<Entry>, MirrorError> {
        let mut ledger = Ledger::load(&self.local, &self.mirror.name, Book::Groups).await?;
        if ledger.is_empty() {
            return Ok(Vec::new());
        }

        let (here, gaps) = groups::list_all(&self.local).await;
        let coordinated = || {
            here.values()
                .filter(|it| is_coordinator_wanted(it.coordinator))
        };
        if gaps.is_empty() {
            forget_deleted_groups(&mut ledger, &here, &survey.listed);
        }
        // A promotion may have only some of the mirror's topics.
        if actor == Actor::Copier {
            let groups = coordinated().map(|it| tag(&it.name)).collect();
            forget_former_topics(&mut ledger, &groups, topics);
        }
        ledger.save(&self.local).await?;

        let mut unchanged = BTreeSet::new();
        for pair in &survey.pairs {
            if removed(&pair.here, (&pair.ours, &pair.theirs), ends, &ledger).is_empty() {
                unchanged.insert(&pair.here.name);
            }
        }
        let entries = ledger.values().filter_map(Written::parse);
        let with_copies: BTreeSet<_> = entries.map(|it| it.group).collect();

        let selection = Selection::of(&self.mirror)?;
        let is_candidate = |group: &&Group| {
            !group.may_have_members
                && !unchanged.contains(&group.name)
                && selection.has_group(&group.name)
                && with_copies.contains(tag(&group.name).as_str())
        };
        let candidates: Vec<_> = coordinated().filter(is_candidate).collect();
        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        let mut entries = Vec::new();
        let removals = self
            .find_removals(&candidates, (topics, ends), &ledger, &mut entries)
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
