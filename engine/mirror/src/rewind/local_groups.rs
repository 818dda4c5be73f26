//! The groups of the returning site. Replacing a topic deletes their offsets, so a rebuild moves them.

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::mutants::mutant;
use highwater_client::calls::{FetchMetadata, ListedGroup};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::Link;

use super::{Rewind, later};
use crate::MirrorError;
use crate::groups::{Offsets, offsets_of};
use crate::sites::{CALLS_AT_ONCE, Sites};

fn check_idle(group: &ListedGroup, topic: &str) -> Result<(), MirrorError> {
    if group.state == "Empty" {
        return Ok(());
    }
    Err(MirrorError::Other(format!(
        "group {} has members and offsets in {topic}, which a rebuild has to move; stop the members, and \
         repeat this command",
        group.group
    )))
}

impl<R: Runtime> Sites<R> {
    /// Every group of this cluster with its offsets. It fails if any is unavailable.
    async fn local_groups(&self) -> Result<Vec<(ListedGroup, Offsets)>, MirrorError> {
        let mut failure = None;
        let (groups, is_complete) = self
            .local
            .list_reachable_groups(&[], |_, error| failure = Some(error))
            .await?;
        if let Some(error) = failure {
            return Err(error.into());
        }
        if !is_complete {
            return Err(later(
                "the groups",
                "some are unavailable; see `highwater cluster status`",
            ));
        }

        stream::iter(groups.into_values())
            .map(async |group| {
                let offsets = offsets_of(&self.local, &group, false).await?;
                Ok((group, offsets))
            })
            .buffered(CALLS_AT_ONCE)
            .try_collect()
            .await
    }

    /// Fails if a group prevents a rebuild, and notes the groups that the mirror will move back.
    pub(super) async fn plan_groups(&self, rewinds: &mut [Rewind]) -> Result<(), MirrorError> {
        let (copied, _) = self.source_groups().await?;
        for (group, ours) in self.local_groups().await? {
            let theirs = match copied.iter().find(|it| it.group == group.group) {
                Some(it) => offsets_of(&self.source, it, false)
                    .await
                    .map_err(MirrorError::Source)?,
                None => Offsets::new(),
            };
            for (partition, committed) in &ours {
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
                    rewind.groups_ahead.insert(group.group.clone());
                }
            }
        }
        Ok(())
    }

    /// Gives each group the offsets in `to` that it has in `from`, at most the `ends`.
    pub(super) async fn carry_offsets(
        &self,
        [from, to]: [&Link; 2],
        ends: &[i64],
    ) -> Result<(), MirrorError> {
        for (group, offsets) in self.local_groups().await? {
            let mut carried = Offsets::new();
            for (at, mut committed) in offsets {
                if let Some(end) = ends
                    .get(at.partition as usize)
                    .filter(|_| *at.topic == *from.topic)
                {
                    committed.offset = committed.offset.min(*end);
                    committed.leader_epoch = -1;
                    carried.insert(TopicPartition::new(&to.topic, at.partition), committed);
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
                .call_coordinator(&group.group, &FetchMetadata { topics })
                .await?;
            if known.topics.iter().all(|it| it.id.0 != to.id) {
                return Err(later(&to.topic, "a coordinator does not know it yet"));
            }
            self.commit(&group, carried).await?;
        }
        Ok(())
    }
}
