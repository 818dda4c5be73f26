//! The groups of the returning site. Replacing a topic deletes their offsets, so a rebuild moves them.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_client::calls::{FetchMetadata, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::Link;

use super::Rewind;
use crate::MirrorError;
use crate::bulk::groups::{self, Group, OFFSETS_TOPIC, Offsets, Standing, TopicFilter};
use crate::bulk::take;
use crate::sites::{Sites, topics_of};
use crate::topics::Selection;

fn check_idle(group: &Group, topic: &str) -> Result<(), MirrorError> {
    if !group.may_have_members {
        return Ok(());
    }
    Err(MirrorError::Other(format!(
        "group {} has members and offsets in {topic}, which a rebuild has to move; stop the members, and \
         repeat this command",
        group.name
    )))
}

impl<R: Runtime> Sites<R> {
    /// Every group of this cluster with offsets in the wanted topics. It fails if any is unavailable.
    pub(crate) async fn local_groups(
        &self,
        is_wanted: TopicFilter<'_>,
    ) -> Result<Vec<(Group, Standing)>, MirrorError> {
        // Only the leaders of that topic show whether a list of groups is complete.
        let probed = topics_of(&self.local, Some(vec![OFFSETS_TOPIC.into()])).await?;
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        if probed.values().any(|topic| topic.error_code == denied) {
            return Err(MirrorError::Other(format!(
                "you need Describe on the topic {OFFSETS_TOPIC}, or this command could overlook a group \
                 whose coordinator is down or moving"
            )));
        }

        let (all, errors) = groups::list_all(&self.local).await;
        if let Some(error) = errors.into_iter().next() {
            return Err(error.into());
        }

        let mut offsets = groups::offsets(&self.local, all.values(), is_wanted, false).await;
        let mut found = Vec::new();
        for group in all.into_values() {
            let standing = take(&mut offsets, &group.name)?;
            found.extend((!standing.offsets.is_empty()).then_some((group, standing)));
        }
        Ok(found)
    }

    /// Fails if a group prevents a rebuild, and notes the groups that the mirror will move back.
    pub(super) async fn plan_groups(&self, rewinds: &mut [Rewind]) -> Result<(), MirrorError> {
        let topics = BTreeSet::from_iter(rewinds.iter().map(|it| it.topic().to_owned()));
        let is_rewound = |topic: &str| topics.contains(topic);
        let (copied, _) = self.source_groups(false).await?;
        let mut of_source = groups::offsets(&self.source, &copied, &is_rewound, false).await;

        for (group, ours) in self.local_groups(&is_rewound).await? {
            let theirs = of_source
                .remove(&group.name)
                .transpose()
                .map_err(MirrorError::Source)?;
            let theirs = theirs.unwrap_or_default().offsets;
            for (partition, committed) in &ours.offsets {
                let Some(rewind) = rewinds
                    .iter_mut()
                    .find(|it| *it.topic() == *partition.topic)
                else {
                    continue;
                };
                if rewind.rebuilds() {
                    check_idle(&group, rewind.topic())?;
                }
                if theirs
                    .get(partition)
                    .is_some_and(|it| it.offset < committed.offset)
                {
                    rewind.groups_ahead.insert(group.name.clone());
                }
                rewind.has_groups = true;
            }
        }
        Ok(())
    }

    /// Lets the mirror replace the offsets that selected groups have committed in a topic before it became
    /// a copy. A group with members keeps its own.
    pub(super) async fn hand_over_offsets(&self, topic: &str) -> Result<(), MirrorError> {
        self.forget_written_offsets(topic).await?;

        let selection = Selection::of(&self.mirror)?;
        for (group, mut standing) in self.local_groups(&|it| it == topic).await? {
            // While the topic is being rewound, a commit does not count as a local one.
            standing.offsets.retain(|at, _| standing.local.contains(at));
            if !standing.offsets.is_empty()
                && !group.may_have_members
                && selection.has_group(&group.name)
            {
                groups::commit(&self.local, &group, standing.offsets).await?;
            }
        }
        Ok(())
    }

    /// Gives each group the offsets in `to` that it has in `from`, at most the `ends`. `trimmed` has the
    /// partitions of `from` whose records an earlier attempt has deleted.
    pub(super) async fn carry_offsets(
        &self,
        [from, to]: [&Link; 2],
        ends: &[i64],
        trimmed: &BTreeSet<i32>,
    ) -> Result<(), MirrorError> {
        let is_either = |topic: &str| topic == from.topic || topic == to.topic;
        for (group, Standing { offsets, .. }) in self.local_groups(&is_either).await? {
            let mut carried = Offsets::new();
            for (at, committed) in offsets.iter().filter(|(at, _)| *at.topic == *from.topic) {
                let target = TopicPartition::new(&to.topic, at.partition);

                // The deletion has moved a queue past its unfinished jobs. The earlier attempt has carried
                // the right offset before that.
                let is_carried = trimmed.contains(&at.partition) && offsets.contains_key(&target);
                if is_carried && !mutant("X28") {
                    continue;
                }

                if let Some(end) = ends.get(at.partition as usize) {
                    let mut committed = committed.clone();
                    committed.offset = committed.offset.min(*end);
                    carried.insert(target, committed);
                }
            }
            if carried.is_empty() || mutant("X23") {
                continue;
            }
            check_idle(&group, &from.topic)?;

            // A coordinator that still knows the replaced topic would delete these offsets with it.
            let topics = Some(vec![to.topic.clone()]);
            let known = self
                .local
                .call(Target::Broker(group.coordinator), &FetchMetadata { topics })
                .await?;
            if known.topics.iter().all(|it| it.id.0 != to.id) {
                return Err(MirrorError::later(
                    &to.topic,
                    "a coordinator does not know it yet",
                ));
            }
            groups::commit(&self.local, &group, carried).await?;
        }
        Ok(())
    }
}
