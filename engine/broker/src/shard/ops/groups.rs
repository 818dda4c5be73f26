//! The consumer groups of this core, as the operations thread sees them.

use highwater_base::CoreId;
use highwater_groups::{CommittedEntry, GroupView};
use highwater_ops::figures::{
    BoundFigure, BoundScope, CommittedOffset, CoordinatorFigures, GroupDetail, GroupFigures,
    GroupPlace, GroupsPage, MEMBERS_LISTED_MAX, MemberFigures, OFFSETS_LISTED_MAX, QueueFigures,
};
use highwater_ops::inspection::{Found, PAGE_MAX};

use super::bounds::of_node;
use crate::parts::coordinators::groups::Groups;

/// Listing a group takes about as long as looking at this many offsets.
const OFFSETS_PER_GROUP: usize = 8;
/// One slice lists so many offsets of a group.
const SLICE_OFFSETS: usize = 1024;

fn listed(entry: CommittedEntry<'_>) -> CommittedOffset {
    CommittedOffset {
        topic: entry.topic.to_owned(),
        partition: entry.partition.unsigned_abs(),
        offset: entry.offset,
        is_uncertain: entry.is_uncertain,
        ..CommittedOffset::default()
    }
}

/// Whether the first slice of a group may have left offsets for [`Groups::add_offsets`].
pub(super) fn lacks_offsets(figures: &GroupFigures) -> bool {
    let last = figures.committed.last();
    figures.committed.len() == SLICE_OFFSETS && last.is_some_and(|it| it.queue.is_none())
}

impl Groups {
    /// The coordinator's own numbers.
    pub(super) fn coordinator_figures(&self) -> CoordinatorFigures {
        let coordinator = self.coordinator();
        let counters = coordinator.counters();
        let (mut damaged, mut uncertain) = (0, 0);
        for damage in coordinator.damaged_partitions() {
            damaged += 1;
            uncertain += damage.uncertain_offsets as u64;
        }
        CoordinatorFigures {
            rebalances: counters.rebalances_completed,
            joins: counters.joins,
            member_expirations: counters.member_expirations,
            commits: counters.commits,
            offsets_committed: counters.offsets_committed,
            offsets_expired: counters.offsets_expired,
            records_skipped: counters.records_skipped,
            snapshots: counters.snapshots,
            writes_failed: counters.writes_failed,
            pending_writes: coordinator.pending_writes() as u64,
            log_bytes: coordinator.log_bytes(),
            requests_waiting: self.requests_waiting() as u64,
            partitions_loading: coordinator.loading_partitions() as u64,
            partitions_damaged: damaged,
            partitions_unavailable: coordinator.unavailable_partitions().count() as u64,
            offsets_uncertain: uncertain,
        }
    }

    /// The bounds on groups. The largest group is not looked for: there may be a million.
    pub(super) fn group_bounds(&self) -> Vec<BoundFigure> {
        let coordinator = self.coordinator();
        let limits = coordinator.config();
        let bound = |name, limit: usize, used: Option<usize>| BoundFigure {
            name,
            limit: limit as u64,
            used: used.map(|used| used as u64),
            met: None,
            scope: BoundScope::Core,
        };
        let memory = &coordinator.memory;
        let groups = coordinator.group_count();
        let on_other_cores = memory.groups.used() - memory.groups.own();
        vec![
            bound(
                "groups",
                memory.groups.max().saturating_sub(on_other_cores),
                Some(groups),
            ),
            of_node("node_groups", &memory.groups),
            BoundFigure {
                used: Some(memory.bytes_with_reserve() as u64),
                ..of_node("group_memory_bytes", &memory.bytes)
            },
            bound("group_bytes", limits.group_bytes_max, None),
        ]
    }

    /// The groups behind a place.
    pub(super) fn group_page(
        &self,
        core: CoreId,
        after: Option<&GroupPlace>,
        groups_max: usize,
        offsets_max: usize,
        detail: GroupDetail,
    ) -> GroupsPage {
        let after = after.map(|place| (place.partition, place.group.as_str()));
        let mut page = GroupsPage::default();
        let (mut looked_at, mut offsets) = (0, 0);
        for view in self.coordinator().groups_after(after) {
            let summary = view.summary();
            *page.states.entry(summary.state.name()).or_default() += 1;
            if detail != GroupDetail::Counts {
                let figures = Self::figures_of(core, view, detail);
                offsets += figures.committed.len();
                page.groups.push(figures);
            }
            looked_at += 1;

            // Later slices complete only the last group of a page.
            let is_cut = page.groups.last().is_some_and(lacks_offsets);
            if looked_at >= groups_max || offsets >= offsets_max || is_cut {
                page.next = Some(GroupPlace {
                    partition: view.partition,
                    group: summary.group.to_owned(),
                });
                break;
            }
        }
        page
    }

    /// A page of the groups, or of those with an offset in a topic.
    pub(super) fn names(&self, after: Option<&GroupPlace>, topic: Option<&str>) -> Found {
        let (mut names, mut work) = (Vec::new(), 0);
        for view in self
            .coordinator()
            .groups_after(after.map(|it| (it.partition, &it.group[..])))
        {
            let group = view.summary().group;
            if topic.is_none_or(|topic| {
                view.offsets()
                    .map(|it| it.topic)
                    .chain(view.queues().map(|(name, ..)| name))
                    .inspect(|_| work += 1)
                    .any(|it| it == topic)
            }) {
                names.push(group.to_owned());
            }
            work += OFFSETS_PER_GROUP;
            if work >= PAGE_MAX * OFFSETS_PER_GROUP {
                return Found::GroupNames(
                    names,
                    Some(GroupPlace {
                        partition: view.partition,
                        group: group.to_owned(),
                    }),
                );
            }
        }
        Found::GroupNames(names, None)
    }

    /// One group, if this core coordinates it.
    pub(super) fn group_figures(&self, core: CoreId, group: &str) -> Option<GroupFigures> {
        let view = self.coordinator().group_named(group)?;
        Some(Self::figures_of(core, view, GroupDetail::Members))
    }

    /// Lists the next offsets of a group, and returns whether further ones may follow. `None` if the group
    /// has been deleted, or has moved, since the last slice.
    pub(super) fn add_offsets(&self, figures: &mut GroupFigures) -> Option<bool> {
        let view = self.coordinator().group_named(&figures.group)?;
        let last = figures.committed.last().expect("the first slice was full");

        let before = figures.committed.len();
        let (topic, next) = (
            last.topic.clone(),
            (last.partition as i32).saturating_add(1),
        );
        let room = SLICE_OFFSETS.min(OFFSETS_LISTED_MAX - before);
        let offsets = view.offsets_from(&topic, next).take(room);
        figures.committed.extend(offsets.map(listed));
        Some(figures.committed.len() == before + SLICE_OFFSETS)
    }

    fn figures_of(core: CoreId, view: GroupView<'_>, detail: GroupDetail) -> GroupFigures {
        let summary = view.summary();
        let members = match detail {
            GroupDetail::Members => MEMBERS_LISTED_MAX,
            GroupDetail::Counts | GroupDetail::Offsets => 0,
        };
        let members = view.members().take(members).map(|member| MemberFigures {
            member: member.member.to_owned(),
            instance: member.instance.map(str::to_owned),
            client_id: member.client_id.to_owned(),
            client_host: member.client_host.to_owned(),
        });
        let committed = view.offsets().take(SLICE_OFFSETS).map(listed);
        let queues = view
            .queues()
            .take(OFFSETS_LISTED_MAX)
            .map(|(topic, number, it)| CommittedOffset {
                topic: topic.to_owned(),
                partition: number.unsigned_abs(),
                offset: it.start,
                queue: Some(QueueFigures {
                    finished: it.end - it.start - it.unfinished,
                    in_flight: it.in_flight,
                    redeliveries: it.redeliveries,
                    archived: it.archived,
                    removed: it.removed,
                }),
                ..CommittedOffset::default()
            });
        GroupFigures {
            group: summary.group.to_owned(),
            core: core.0,
            state: summary.state_name.to_owned(),
            protocol_type: summary.protocol_type.to_owned(),
            generation: summary.generation,
            member_count: summary.members as u64,
            members: members.collect(),
            committed_count: (summary.offsets + view.queues().count()) as u64,
            committed: committed.chain(queues).collect(),
        }
    }
}
