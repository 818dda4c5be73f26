//! What administrators and metrics see of a group.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_wire::pattern::Pattern;

use super::ConsumerGroup;
use super::messages::{DescribedConsumer, DescribedConsumerGroup, Rejection};
use crate::consumer::kind::GroupKind;
use crate::consumer::streams::topology::Subtopology;
use crate::damage::INCOMPLETE;
use crate::{Coordinator, GroupState, MemberSummary};

impl ConsumerGroup {
    /// The classic state that corresponds to it, and its own name.
    pub fn state(&self) -> (GroupState, &'static str) {
        if self.members.is_empty() {
            (GroupState::Empty, "Empty")
        } else if self
            .application
            .as_ref()
            .is_some_and(|it| it.layout.obstacle.is_some())
        {
            (GroupState::PreparingRebalance, "NotReady")
        } else if self.kind == GroupKind::Share {
            (GroupState::Stable, "Stable")
        } else if self.assignment_epoch < self.epoch {
            (GroupState::PreparingRebalance, "Assigning")
        } else if self
            .members
            .values()
            .all(|it| it.has_converged(self.assignment_epoch))
        {
            (GroupState::Stable, "Stable")
        } else {
            (GroupState::CompletingRebalance, "Reconciling")
        }
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn summaries(&self) -> impl Iterator<Item = MemberSummary<'_>> {
        self.members.iter().map(|(member, it)| MemberSummary {
            member,
            instance: it.profile.instance.as_deref(),
            client_id: &it.profile.client_id,
            client_host: &it.profile.client_host,
        })
    }

    /// The topics that members name, and those of `candidates` that their patterns match.
    pub fn subscribed_among<'a>(
        &'a self,
        candidates: impl Iterator<Item = &'a str>,
    ) -> BTreeSet<&'a str> {
        let in_use = self.subscriptions.keys();
        let patterns = Vec::from_iter(
            in_use
                .clone()
                .filter(|it| !it.pattern.is_empty())
                .filter_map(|it| Pattern::new(&it.pattern).ok()),
        );
        in_use
            .flat_map(|it| &it.topics)
            .map(String::as_str)
            .chain(
                self.application
                    .iter()
                    .flat_map(|it| &it.topology.subtopologies)
                    .flat_map(Subtopology::inputs),
            )
            .chain(candidates.filter(|name| patterns.iter().any(|it| it.matches(name))))
            .collect()
    }
}

impl Coordinator {
    pub(crate) fn describe_consumers(
        &self,
        index: u32,
        id: &str,
        kind: GroupKind,
    ) -> Result<DescribedConsumerGroup, Rejection> {
        let here = &self.partitions[&index];
        let group = match here
            .groups
            .get(id)
            .filter(|it| !it.is_unknown())
            .map(|it| it.consumers())
        {
            Some(Some(group)) if group.kind == kind => group,
            Some(other) => return Err(kind.mismatch(other.map_or("classic", |it| it.kind.name()))),
            None if here.may_lack_groups() => return Err(INCOMPLETE.into()),
            None => return Err(ErrorCode::GroupIdNotFound.into()),
        };
        let members = group.members.iter().map(|(id, it)| {
            let profile = &it.profile;
            let assigned = match it.held().eq(it.target.iter()) {
                true => Arc::clone(&it.target),
                false => Arc::new(it.held().copied().collect()),
            };
            DescribedConsumer {
                member: id.to_string(),
                instance: profile.instance.clone(),
                rack: profile.rack.clone(),
                process: profile.process.clone(),
                epoch: it.epoch,
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                subscription: Arc::clone(&profile.subscription),
                assigned,
                target: Arc::clone(&it.target),
                is_classic: it.is_classic(),
            }
        });
        Ok(DescribedConsumerGroup {
            state: group.state().1,
            epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor: group.assignor().name(),
            members: members.collect(),
            topology: group.application.as_ref().map(|it| it.described()),
        })
    }
}
