//! Copies the offsets of groups. The coordinator rejects them while a group has members here.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::{
    CommittedOffset, FetchShareOffsets, ListedGroup, OffsetCommit, OffsetFetch, ResetShareOffsets,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;

use crate::MirrorError;
use crate::sites::Sites;
use crate::topics::Selection;

/// The acknowledged end of each copy.
pub(crate) type Ends = BTreeMap<TopicPartition, i64>;

pub(crate) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

fn is_queue(group: &ListedGroup) -> bool {
    group.kind.eq_ignore_ascii_case("share")
}

pub(crate) async fn offsets_of<R: Runtime>(
    client: &Client<R>,
    it: &ListedGroup,
    require_stable: bool,
) -> Result<Offsets, ClientError> {
    let group = it.group.clone();
    let found = if is_queue(it) {
        client
            .call_coordinator(&it.group, &FetchShareOffsets { group })
            .await
            .map(|all| {
                all.into_iter()
                    .map(|(at, it)| (at, CommittedOffset::at(it.start)))
                    .collect()
            })
    } else {
        client
            .call_coordinator(
                &it.group,
                &OffsetFetch {
                    group,
                    partitions: None,
                    require_stable,
                },
            )
            .await
    };
    found.or_else(|it| {
        if it.code() == Some(ErrorCode::GroupIdNotFound) {
            Ok(Offsets::new())
        } else {
            Err(it)
        }
    })
}

impl<R: Runtime> Sites<R> {
    /// The selected groups, and why there may be more.
    pub(crate) async fn source_groups(
        &self,
    ) -> Result<(Vec<ListedGroup>, Vec<String>), MirrorError> {
        let (selection, mut problems) = (Selection::of(&self.mirror)?, Vec::new());
        if self.mirror.groups.is_empty() {
            return Ok(Default::default());
        }
        let (all, is_complete) = self
            .source
            .list_reachable_groups(&[], |_, it| {
                problems.push(MirrorError::Source(it).to_string())
            })
            .await
            .map_err(MirrorError::Source)?;
        problems
            .extend((!is_complete).then(|| "the source cannot read some of its groups".to_owned()));
        Ok((
            all.into_values()
                .filter(|it| selection.groups.matches(&it.group))
                .collect(),
            problems,
        ))
    }

    /// The source's offsets that the group lacks here, at most the `ends`.
    pub(crate) async fn missing_offsets(
        &self,
        group: &ListedGroup,
        ends: &Ends,
        is_final: bool,
    ) -> Result<Offsets, MirrorError> {
        let mut offsets = offsets_of(&self.source, group, is_final)
            .await
            .map_err(MirrorError::Source)?;
        offsets.retain(|at, _| ends.contains_key(at));
        if !offsets.is_empty() {
            let known = offsets_of(&self.local, group, false).await?;
            offsets.retain(|at, it| {
                it.leader_epoch = -1;
                if !mutant("X04") {
                    it.offset = it.offset.min(ends[at]);
                }
                known.get(at).is_none_or(|known| {
                    (known.offset, &known.metadata) != (it.offset, &it.metadata)
                })
            });
        }
        Ok(offsets)
    }

    pub(crate) async fn commit(
        &self,
        it: &ListedGroup,
        offsets: Offsets,
    ) -> Result<(), MirrorError> {
        let group = it.group.clone();
        let result = if offsets.is_empty() {
            Ok(())
        } else if is_queue(it) {
            self.local
                .call_coordinator(
                    &it.group,
                    &ResetShareOffsets {
                        group,
                        offsets: offsets
                            .into_iter()
                            .map(|(at, it)| (at, it.offset))
                            .collect(),
                    },
                )
                .await
        } else {
            self.local
                .call_coordinator(
                    &it.group,
                    &OffsetCommit {
                        group,
                        generation: -1,
                        member_id: String::new(),
                        instance_id: None,
                        offsets,
                    },
                )
                .await
                .and_then(|it| it.into_values().collect())
        };
        result.map_err(|it| match it.code() {
            Some(
                ErrorCode::UnknownMemberId
                | ErrorCode::NonEmptyGroup
                | ErrorCode::RebalanceInProgress,
            ) => MirrorError::Other(
                "it has members here, so its offsets are not copied; stop them, or leave it out \
                 of --groups"
                    .into(),
            ),
            _ => it.into(),
        })
    }
}
