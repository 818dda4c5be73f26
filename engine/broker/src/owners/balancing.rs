//! What the active controller does without an operator: it admits and replaces nodes, heals, and balances.
//!
//! ```text
//!  loads ──▶ survey ──▶ layout ──▶ highwater_balancer ──▶ plan ──▶ moves ──▶ metadata records
//!              ▲ └── replicas to vacate, refill or repair, leaders to restore ──▲
//!  applicants ─┴── ids to reserve, nodes to remove ─────────────────────────────┘
//! ```
//! It decides only while the whole metadata log is applied, so it never overrides a change in flight. It
//! writes the same reassignments as an operator, so safety rests on the replication protocol alone. All
//! state here may be lost: the next controller starts with a survey.

mod applicants;
mod healing;
mod holds;
mod leaders;
pub(crate) mod loads;
mod moves;
mod outages;
mod repairs;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use highwater_balancer::{
    Cursor, Disk, INTERNAL_REPLICAS, Layout, Node, NodeState, Plan, Planning, Report,
};
use highwater_base::{NodeId, Now, PartitionIndex, TopicId};
use highwater_consensus::{Incarnation, Partition};
use highwater_meta::change::LoadReport;
use highwater_meta::config::balancer::NodeMode;
use highwater_meta::{Image, MetadataRecord, internal_topics};
use highwater_ops::figures::ControllerFigures;

use self::applicants::Applicants;
use self::healing::Healing;
use self::holds::Holds;
use self::leaders::Leaders;
use self::loads::KnownLoad;
use self::moves::Moves;
use self::survey::{Findings, Survey, rack_of_majority};
use crate::core::Core;
use crate::parts::context::Context;

/// The time between two steps, and between two slices of a survey or a plan.
const STEP_MS: u64 = 200;
const SLICE_MS: u64 = 1;
/// The least time between two surveys. Many partitions lengthen it, most of all while nothing changes.
const SURVEY_MS: u64 = 1_000;
/// In multiples of `balancer_delay_ms`: how long uneven load must last, a node must be missing before
/// the controller gives up on it, and a node with a new address waits for its leaders.
const PATIENCE: u64 = 6;
/// In the same unit: the least time between two plans for load, and the most between two attempts to
/// restore the preferred leaders.
const REST: u64 = 60;
/// Partitions in one report.
const PAGE_PARTITIONS: usize = 1024;
/// A rejection is reported for so long after it last occurred.
const REJECTION_MS: u64 = 3_000;
const REJECTIONS_MAX: usize = 64;

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Surveying(Box<Survey>),
    Planning(Planning),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Balancing {
    pub applicants: Applicants,
    loads: BTreeMap<Partition, KnownLoad>,
    /// Of registered nodes, as their present processes last reported.
    disks: BTreeMap<Incarnation, Disk>,
    /// After a move has filled a disk, no plan is made until then.
    paused_until_ns: u64,
    rejections: BTreeMap<String, u64>,
    /// The nodes and the switch, and when one of them last changed.
    nodes: Vec<(Incarnation, NodeState)>,
    is_on: bool,
    changed_at: Now,
    phase: Phase,
    /// Of the last survey.
    findings: Findings,
    moves: Moves,
    holds: Holds,
    healing: Healing,
    is_balanced: bool,
    /// When the present imbalance of load is acted on, and the earliest time for the next one.
    act_at_ns: Option<u64>,
    rest_until_ns: u64,
    /// The back-off for preferred leaders that do not take over: its length in delays, and its end.
    transfer_pause: (u64, u64),
    survey_at_ns: u64,
    /// The placement version of the image when the last survey began.
    surveyed: u64,
    /// Without a change or work to do, the next survey waits until then.
    idle_until_ns: u64,
    pub step_at_ns: u64,
}

/// Whether this core is the active controller of a cluster.
pub(crate) fn is_active(core: &Core) -> bool {
    core.control().is_some_and(|it| it.is_controller()) && core.stop.is_active()
}

/// The setting, or else the default of a new cluster.
fn switch(core: &Core) -> Option<bool> {
    let switch = core.image.dynamic().balancer_switch(&core.node.config);
    switch.or(core.image.cluster.balances_by_default().then_some(true))
}

/// The moment so many times `balancer_delay_ms` later.
fn after(core: &Core, from: Now, delays: u64) -> u64 {
    from.plus_ms(delays * core.node.config.balancer_delay_ms)
}

/// Whether the controller has a link to a node, or has heard it within its lease.
fn is_up(core: &Core, now: Now, node: NodeId) -> bool {
    let controller = core.control().and_then(|it| it.controller());
    core.is_up(node.0) || controller.is_some_and(|it| it.is_up(node, now.monotonic_ns))
}

/// The partitions of internal topics that have fewer replicas than they should. An operator has chosen
/// those of a pinned one, and the balancer adds none.
fn weak_internal_partitions(image: &Image) -> usize {
    let topics = internal_topics::ALL
        .iter()
        .filter_map(|it| image.topic_by_name(it.name));
    let partitions = topics.flat_map(|topic| (0..topic.partitions).map(|at| topic.partition(at)));
    let placed = partitions.filter_map(|it| image.cluster.partition(it));
    placed
        .filter(|it| it.target.factor() < INTERNAL_REPLICAS && !it.is_pinned)
        .count()
}

impl Balancing {
    fn state_of(&self, core: &Core, now: Now, node: NodeId) -> NodeState {
        let controller = core.control().and_then(|it| it.controller());
        let is_healthy = controller.is_some_and(|it| it.is_healthy(node, now.monotonic_ns));
        match (core.image.mode_of(node), is_up(core, now, node)) {
            (mode, false) if mode == NodeMode::Replacing || self.applicants.replaces(node) => {
                NodeState::Replacing
            }
            (NodeMode::Drained, _) => NodeState::Drained,
            (NodeMode::Maintenance, _) => NodeState::Maintenance,
            (NodeMode::Active | NodeMode::Replacing, false) => NodeState::Down,
            (NodeMode::Active | NodeMode::Replacing, true) if is_healthy => NodeState::Active,
            (NodeMode::Active | NodeMode::Replacing, true) => NodeState::Unhealthy,
        }
    }

    /// A layout without partitions.
    fn layout(&self, core: &Core, now: Now) -> Layout {
        let nodes = core
            .image
            .cluster
            .nodes()
            .map(|it| (&it.registration, self.disks.get(&it.incarnation).copied()))
            .map(|(it, disk)| Node {
                id: it.node.0,
                rack: it.rack.clone(),
                cores: it.cores,
                state: self.state_of(core, now, it.node),
                disk,
            });
        Layout {
            nodes: nodes.collect(),
            ..Layout::default()
        }
    }

    /// The nodes that new partitions should avoid, because their disks are below the reserve.
    pub fn nodes_without_space(&self) -> Vec<i32> {
        let disks = self
            .disks
            .iter()
            .filter(|(_, disk)| disk.spare_bytes() == 0);
        disks.map(|(it, _)| it.node.0).collect()
    }

    /// The nodes that are up, each with its disk if it has reported that.
    pub fn live_disks(
        &self,
        core: &Core,
        now: Now,
    ) -> impl Iterator<Item = (NodeId, Option<Disk>)> {
        let nodes = core.image.cluster.nodes().map(|it| it.incarnation);
        nodes
            .filter(move |it| is_up(core, now, it.node))
            .map(|it| (it.node, self.disks.get(&it).copied()))
    }

    /// Whether the controller or a node is so new that the report of a disk may still be on its way.
    pub fn expects_disks(&self, core: &Core, now: Now) -> bool {
        !self.is_current(core, now) || !now.reached(after(core, self.changed_at, 1))
    }

    /// Handles the report of a core of `node`.
    pub fn note_loads(&mut self, core: &Core, now: Now, node: NodeId, report: &LoadReport) {
        for (at, ((topic, index), load)) in report.loads.iter().enumerate() {
            let partition = (TopicId(*topic), PartitionIndex(*index));
            if core.image.cluster.partition(partition).is_some() {
                let peak_bytes = report.peak_bytes.get(at).copied().unwrap_or(0);
                self.loads
                    .entry(partition)
                    .or_default()
                    .note(core, now, *load, peak_bytes);
            }
        }
        if let Some((node, disk)) = core.image.cluster.incarnation(node).zip(report.disk) {
            let former = self.disks.insert(node, disk);
            if disk.spare_bytes() == 0 && former.is_none_or(|it| it.spare_bytes() > 0) {
                // The rest of the plan may count on space that is gone.
                self.moves.planned.clear();
                self.phase = Phase::Idle;
            }
        }
    }

    /// Does a bounded amount of work, and returns the records to append. The whole log must be applied.
    pub fn step(&mut self, cx: &mut Context<'_>) -> Vec<MetadataRecord> {
        let (now, mut records) = (cx.now, Vec::new());
        self.note_rejections(cx);
        self.applicants
            .step(cx.core, now, &self.findings, &mut records);
        self.note_nodes(cx.core, now, &mut records);
        self.note_outages(cx.core, now);
        // Each source of records has a step of its own, so that no batch changes anything twice.
        if records.is_empty() {
            self.moves.start(&cx.core.image, &mut records);
            self.transfer_pause = if records.is_empty() {
                self.transfer_pause
            } else {
                (0, 0)
            };
        }
        if records.is_empty() {
            self.continue_phase(cx, &mut records);
        }
        self.step_at_ns = now.plus_ms(if matches!(self.phase, Phase::Idle) {
            STEP_MS
        } else {
            SLICE_MS
        });
        records
    }

    fn note_rejections(&mut self, cx: &mut Context<'_>) {
        self.rejections
            .retain(|_, until_ns| !cx.now.reached(*until_ns));
        for why in cx.core.replicator_mut().links().take_rejections() {
            if self.rejections.len() < REJECTIONS_MAX {
                self.rejections
                    .insert(why.to_owned(), cx.now.plus_ms(REJECTION_MS));
            }
        }
    }

    fn present_nodes(
        &self,
        core: &Core,
        now: Now,
    ) -> impl Iterator<Item = (Incarnation, NodeState)> {
        core.image.cluster.nodes().map(move |it| {
            (
                it.incarnation,
                self.state_of(core, now, it.incarnation.node),
            )
        })
    }

    fn is_current(&self, core: &Core, now: Now) -> bool {
        self.present_nodes(core, now).eq(self.nodes.iter().copied())
            && self.is_on == (switch(core) == Some(true))
    }

    /// Starts over if a node has changed.
    fn note_nodes(&mut self, core: &Core, now: Now, records: &mut Vec<MetadataRecord>) {
        for node in core.image.cluster.nodes().map(|it| it.incarnation.node) {
            // It is back with its disk, and must not be replaced at its next restart.
            if core.image.mode_of(node) == NodeMode::Replacing && core.is_up(node.0) {
                records.extend(core.image.activation(node));
            }
        }
        if !self.is_current(core, now) {
            self.nodes = self.present_nodes(core, now).collect();
            (self.is_on, self.changed_at) = (switch(core) == Some(true), now);
            (self.phase, self.is_balanced, self.act_at_ns) = (Phase::Idle, false, None);
            (
                self.survey_at_ns,
                self.transfer_pause,
                self.findings.is_current,
            ) = (0, (0, 0), false);
            self.moves.forget_queued();
            self.disks
                .retain(|node, _| core.image.cluster.is_current(*node));
            for it in core.image.cluster.nodes().map(|it| &it.registration) {
                self.holds
                    .note_address(it.node, it.address.ip(), after(core, now, PATIENCE));
            }
        }
    }

    fn continue_phase(&mut self, cx: &mut Context<'_>, records: &mut Vec<MetadataRecord>) {
        let (core, now) = (&*cx.core, cx.now);
        let is_quiet = (self.is_balanced || !self.is_on)
            && self.findings.is_current
            && self.findings.short + self.findings.lost_replicas == 0
            && self.surveyed == core.image.placement_version();
        let has_repairs = self.findings.stranded.all + self.findings.due_leaders > 0;
        let survey_at_ns = if is_quiet && !has_repairs && self.survey_at_ns > 0 {
            self.idle_until_ns
        } else {
            self.survey_at_ns
        };
        if matches!(self.phase, Phase::Idle) && now.reached(survey_at_ns) {
            self.is_balanced &= is_quiet;
            self.surveyed = core.image.placement_version();
            self.phase = Phase::Surveying(Box::new(self.begin_survey(core, now)));
        }
        match std::mem::take(&mut self.phase) {
            Phase::Idle => {}
            Phase::Surveying(mut survey) => match survey.step(core, &mut self.loads, records) {
                Poll::Pending => self.phase = Phase::Surveying(survey),
                Poll::Ready(()) => self.end_survey(cx, *survey, records),
            },
            Phase::Planning(mut planning) => match planning.step() {
                Poll::Pending => self.phase = Phase::Planning(planning),
                Poll::Ready(plan) => self.adopt(core, now, plan),
            },
        }
    }

    fn begin_survey(&mut self, core: &Core, now: Now) -> Survey {
        let is_steady = now.reached(after(core, self.changed_at, 1));
        let is_calm = is_steady && self.absentee().is_none() && self.moves.left(&core.image) == 0;
        let layout = self.layout(core, now);

        let mut leaders = Leaders::default();
        leaders.transfers = is_steady && now.reached(self.transfer_pause.1);
        leaders.balances = self.is_on;
        leaders.held = self.holds.nodes(&core.image, now);

        let nodes = core.image.cluster.nodes();
        Survey {
            plans: is_calm && self.is_on,
            vacates: self.findings.is_current && self.findings.blockers.is_empty(),
            gives_up: now.reached(after(core, self.changed_at, PATIENCE)),
            leaders,
            repairs: self.begin_repairs(core, now, &layout, is_calm),
            findings: Findings {
                replicas: nodes.map(|it| (it.incarnation.node, 0)).collect(),
                ..Findings::default()
            },
            layout,
            ..Survey::default()
        }
    }

    /// A node that is expected back. A plan without it would have to be undone.
    fn absentee(&self) -> Option<&(Incarnation, NodeState)> {
        self.nodes.iter().find(|(it, state)| match state {
            NodeState::Active | NodeState::Drained => false,
            NodeState::Down => !self.is_given_up(it.node),
            NodeState::Unhealthy | NodeState::Maintenance | NodeState::Replacing => true,
        })
    }

    fn end_survey(
        &mut self,
        cx: &mut Context<'_>,
        mut survey: Survey,
        records: &mut Vec<MetadataRecord>,
    ) {
        let now = cx.now;
        let found = Findings {
            misled: survey.leaders.misled,
            held: survey.leaders.waiting,
            due_leaders: survey.leaders.due,
            stranded: survey.repairs.stranded,
            ..survey.findings
        };
        let replaced = self
            .nodes
            .iter()
            .find(|it| it.1 == NodeState::Replacing)
            .map(|it| it.0);
        if let Some(node) = replaced.filter(|_| found.lost_replicas == 0) {
            self.applicants.remove(cx.core, node, records);
        }
        let core = &*cx.core;
        if survey.leaders.transfers {
            let delays = if found.due_leaders == 0 {
                0
            } else {
                (2 * self.transfer_pause.0).clamp(1, REST)
            };
            self.transfer_pause = (delays, after(core, now, delays));
        }
        let partitions = core.image.partition_count() as u64;
        let is_urgent = replaced.is_some() && found.blockers.is_empty();
        self.survey_at_ns = if is_urgent {
            0
        } else {
            now.plus_ms(SURVEY_MS + partitions / 20)
        };
        self.idle_until_ns = now.plus_ms(SURVEY_MS + partitions);
        self.moves.refills = survey.refills;
        self.moves.reorders = survey.leaders.reorders;
        survey.repairs.relieve_disks(core, &survey.layout);
        self.queue_repairs(core, now, survey.repairs);
        if found.overflowing > 0 {
            tracing::warn!(
                partitions = found.overflowing,
                "cancelled moves to a full disk; the balancer pauses"
            );
            self.paused_until_ns = after(core, now, REST);
        }
        let is_idle = found.moving + found.short + self.moves.left(&core.image) == 0;
        if survey.plans && is_idle && now.reached(self.paused_until_ns) {
            self.phase = Phase::Planning(Planning::new(survey.layout));
        } else {
            self.is_balanced = false;
        }
        self.findings = Findings {
            is_current: true,
            ..found
        };
    }

    fn adopt(&mut self, core: &Core, now: Now, plan: Plan) {
        self.is_balanced = plan.moves.is_empty() && self.findings.misled + self.findings.held == 0;
        let act_at_ns = self
            .act_at_ns
            .take()
            .unwrap_or(after(core, now, PATIENCE).max(self.rest_until_ns));
        if plan.moves.is_empty() {
            return;
        } else if plan.is_for_load && !now.reached(act_at_ns) {
            self.act_at_ns = Some(act_at_ns);
            return;
        } else if plan.is_for_load {
            self.rest_until_ns = after(core, now, REST);
        }
        let bytes = plan
            .moves
            .iter()
            .map(|it| it.bytes)
            .fold(0, u64::saturating_add);
        tracing::info!(
            partitions = plan.moves.len(),
            bytes,
            for_load = plan.is_for_load,
            "the balancer starts a plan"
        );
        (self.moves.planned, self.survey_at_ns) = (plan.moves.into(), 0);
    }

    fn activity(&self, core: &Core, now: Now) -> String {
        let text = match self.absentee() {
            _ if self.moves.left(&core.image) > 0 => "moving partitions",
            _ if !self.is_on => "idle",
            Some((node, state)) => {
                return format!("waiting, because node {} is {}", node.node.0, state.words());
            }
            None if self.findings.short > 0 => "waiting for a node that replaces a lost one",
            None if self.findings.moving > 0 => "waiting for reassignments to end",
            None if !now.reached(self.paused_until_ns) => "pausing, because a move filled a disk",
            None if self.findings.held > 0 => "waiting for clients to learn a new address",
            None if self.act_at_ns.is_some() => "waiting to see whether the uneven load lasts",
            None if self.is_balanced && self.surveyed == core.image.placement_version() => {
                "balanced"
            }
            None => "waiting for nodes and leaders to settle",
        };
        text.to_owned()
    }

    fn rejections(&self) -> Vec<String> {
        let links = self.rejections.keys().cloned();
        links.chain(self.applicants.rejections()).collect()
    }

    /// What only the controller knows of the cluster's health.
    pub fn figures(&self, core: &Core) -> ControllerFigures {
        let (cluster, healing) = (&core.image.cluster, self.healing_report(core));
        let in_service = || {
            cluster
                .nodes()
                .filter(|it| !cluster.is_drained(it.incarnation.node))
        };
        let racks = in_service().filter_map(|it| it.registration.rack.as_deref());
        // With fewer racks, one of them has to hold a majority.
        let has_racks = BTreeSet::from_iter(racks).len() >= 3;
        let voters = core
            .control()
            .map(|it| it.voters().nodes())
            .unwrap_or_default();
        let never_joined = voters.iter().filter(|it| cluster.node(**it).is_none());

        ControllerFigures {
            voters_never_joined: never_joined.map(|it| it.0).collect(),
            rack_of_majority: rack_of_majority(&core.image, &voters)
                .filter(|_| has_racks)
                .map(str::to_owned),
            crowded_partitions: if has_racks { self.findings.crowded } else { 0 },
            empty_leader_racks: self.findings.empty_racks.iter().cloned().collect(),
            weak_internal_partitions: match in_service().count() {
                INTERNAL_REPLICAS.. => weak_internal_partitions(&core.image),
                _ => 0,
            },
            rejections: self.rejections(),
            is_healing_held_back: healing.is_held_back,
            unhealable_without_leader: healing.without_leader,
            unhealable_without_space: healing.without_space,
        }
    }

    /// The state, and the partitions from `page` on.
    pub fn report(&self, core: &Core, now: Now, page: Option<Cursor>) -> Report {
        let (mut layout, cluster) = (self.layout(core, now), &core.image.cluster);
        let page = page.map(|(topic, index)| (TopicId(topic), PartitionIndex(index)));
        let mut partitions = page.into_iter().flat_map(|it| cluster.partitions_from(it));
        for (partition, assignment) in partitions.by_ref().take(PAGE_PARTITIONS) {
            survey::describe(&core.image, partition, assignment, &self.loads, &mut layout);
        }
        Report {
            is_on: switch(core) == Some(true),
            is_undecided: switch(core).is_none(),
            activity: self.activity(core, now),
            is_balanced: self.is_balanced
                && self.is_current(core, now)
                && self.surveyed == core.image.placement_version(),
            moves_left: self.moves.left(&core.image),
            moves_started: self.moves.started,
            refills_left: cluster.refills_left(),
            healing: Some(self.healing_report(core)),
            blockers: self.findings.blockers.clone(),
            rejections: self.rejections(),
            disks: cluster
                .nodes()
                .map(|it| (it.registration.node.0, it.registration.disk.0))
                .collect(),
            layout,
            next: partitions
                .next()
                .map(|((topic, index), _)| (topic.0, index.0)),
        }
    }
}
