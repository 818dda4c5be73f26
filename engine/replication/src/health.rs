//! Whether a node is fit to lead. One whose disk is full or takes nothing, one of whose cores stands still,
//! or that is about to stop says so with its lease, and others lead if they can.
//!
//! Every core looks at itself ten times a second and tells core 0. Core 0 counts its own looks, and not the
//! time: when the whole process has stood still, no core has more than another.

use highwater_base::{CoreId, NodeId, Now};
use highwater_store::Store;

use crate::effect::{Effect, Mail, Step};
use crate::replicator::Replicator;

const LOOK_MS: u64 = 100;
/// For so many node timeouts a controller bears a bad link. Probes extend leases for longer than that.
const BAD_LINK_TIMEOUTS: u64 = 3;
/// A timer that fires later than this shows that the core has stalled.
const STALL_NS: u64 = 20_000_000;
/// A core stands still when it has said nothing during so many looks of core 0.
const SILENT_LOOKS_MAX: u32 = 10;
/// A disk takes nothing when a write is under way for so long.
const WRITE_NS_MAX: u64 = 3_000_000_000;
/// An condition of the disk is over when it was not seen for so long.
const RECOVERY_MS: u64 = 3_000;

/// Why a node had better not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCondition {
    DiskFull,
    DiskStalled,
    CoreStalled,
    OutOfMemory,
    /// The host has found this fault in its settings.
    Misconfigured(&'static str),
}

impl HealthCondition {
    /// For people.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            HealthCondition::Misconfigured(why) => why,
            HealthCondition::DiskFull => "its disk is full",
            HealthCondition::DiskStalled => "its disk has not completed a write for 3 s",
            HealthCondition::CoreStalled => "one of its cores has been unresponsive for 1 s",
            HealthCondition::OutOfMemory => {
                "one of its cores has had no memory for appends for 3 s"
            }
        }
    }

    fn of(now: Now, store: &Store) -> Option<HealthCondition> {
        let since_ns = store.writing_since_ns();
        match since_ns.is_some_and(|since_ns| now.reached(since_ns + WRITE_NS_MAX)) {
            true => Some(HealthCondition::DiskStalled),
            false if store.lacks_memory(now) => Some(HealthCondition::OutOfMemory),
            false => store.lacks_room().then_some(HealthCondition::DiskFull),
        }
    }
}

/// What a core says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreHealth {
    condition: Option<HealthCondition>,
    /// It is to stop, and no producer waits for it any more.
    is_leaving: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Health {
    own: CoreHealth,
    unhealthy_until_ns: u64,
    look_at_ns: u64,
    /// When the next look was due after the last one, even if it is brought forward.
    planned_ns: Option<u64>,
    /// On core 0: the nodes without a control lane at the last look.
    unlinked: Vec<NodeId>,
    /// On the controller: when it steps down for a voter with better links.
    yield_ns: Option<u64>,
    /// On core 0: what each other core said last, and how many looks ago.
    others: Vec<(CoreHealth, u32)>,
    /// On core 0: that of the node.
    pub condition: Option<HealthCondition>,
    is_in_maintenance: bool,
    misconfiguration: Option<&'static str>,
}

impl Health {
    pub fn new(cores: u16) -> Health {
        let others = vec![Default::default(); usize::from(cores) - 1];
        Health {
            others,
            ..Health::default()
        }
    }

    /// Another core has looked at itself.
    pub fn note(&mut self, core: CoreId, condition: CoreHealth) {
        let former = std::mem::replace(&mut self.others[usize::from(core.0) - 1], (condition, 0));
        if former.0 != condition {
            self.look_at_ns = 0;
        }
    }

    pub fn stalled_cores(&self) -> u16 {
        self.others
            .iter()
            .filter(|it| it.1 > SILENT_LOOKS_MAX)
            .count() as u16
    }

    fn conditions(&self) -> impl Iterator<Item = CoreHealth> {
        self.others.iter().map(|it| it.0).chain([self.own])
    }

    pub fn is_healthy(&self) -> bool {
        self.condition.is_none()
            && !self.is_in_maintenance
            && !self.conditions().all(|it| it.is_leaving)
    }

    pub fn deadline_ns(&self) -> u64 {
        self.look_at_ns
    }
}

impl Replicator {
    /// This core is to stop, and no producer waits for it. When all say so, other nodes lead.
    pub fn leave(&mut self) {
        if !std::mem::replace(&mut self.health.own.is_leaving, true) {
            self.health.look_at_ns = 0;
        }
    }

    /// In maintenance this node keeps its replicas up to date, and others lead where they can.
    pub fn set_maintenance(&mut self, is_in_maintenance: bool) {
        self.health.is_in_maintenance = is_in_maintenance;
    }

    /// While this node lacks a setting that its partitions need, others lead where they can.
    pub fn set_misconfiguration(&mut self, why: Option<&'static str>) {
        self.health.misconfiguration = why;
    }

    /// Why this node had better not lead. Only core 0 knows.
    #[must_use]
    pub fn condition(&self) -> Option<HealthCondition> {
        self.health.condition
    }

    /// Lifeguard's local health: time in which this core did not run counts against no other node.
    pub(crate) fn excuse_stall(&mut self, now: Now) {
        let late_ns = self
            .health
            .planned_ns
            .map_or(0, |at_ns| now.monotonic_ns.saturating_sub(at_ns));
        if late_ns > STALL_NS {
            self.links.excuse(now, late_ns);
            self.local
                .control
                .iter_mut()
                .for_each(|it| it.excuse(now, late_ns));
            self.rumours
                .iter_mut()
                .for_each(|it| it.gossip.excuse(late_ns));
        }
    }

    /// Looks at this core, if it is time, and on core 0 at the node.
    pub(crate) fn check_health<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        let (now, health) = (step.now, &mut self.health);
        if !now.reached(health.look_at_ns) {
            return;
        }
        let is_early = std::mem::replace(&mut health.look_at_ns, now.plus_ms(LOOK_MS)) == 0;
        health.planned_ns = Some(health.look_at_ns);
        let seen = HealthCondition::of(now, step.store);
        if seen.is_some() || now.reached(health.unhealthy_until_ns) {
            (health.own.condition, health.unhealthy_until_ns) = (seen, now.plus_ms(RECOVERY_MS));
        }
        let Some(control) = &mut self.local.control else {
            let mail = Mail::CoreHealth(self.local.me.core, health.own);
            return step.out.mail(CoreId(0), mail.into());
        };
        for (_, looks) in &mut health.others {
            *looks = looks.saturating_add(u32::from(!is_early));
        }
        let stalled = (health.stalled_cores() > 0).then_some(HealthCondition::CoreStalled);
        let condition = stalled
            .or(health.conditions().find_map(|it| it.condition))
            .or(health.misconfiguration.map(HealthCondition::Misconfigured));
        if std::mem::replace(&mut health.condition, condition) != condition {
            step.effects.push_back(Effect::Health(condition));
        }
        // A controller can elect no leader among nodes that it does not reach.
        let down = self.rumours.as_ref().map_or(&[][..], |it| &it.down);
        let is_outdone = control.has_better_successor(now, step.cluster, down);
        let patience_ns = BAD_LINK_TIMEOUTS * self.tuning.node_timeout_ns;
        let yield_ns = health.yield_ns.unwrap_or(now.monotonic_ns + patience_ns);
        health.yield_ns = is_outdone.then_some(yield_ns);
        if condition.is_some() || health.is_in_maintenance || is_outdone && now.reached(yield_ns) {
            control.step_down(now, step.store, condition.is_none(), &mut self.local.out);
        }
        control.yield_if_inactive(now, step.store, &mut self.local.out);
        // A link counts as missing from the second look on.
        let others = step.cluster.nodes().map(|it| it.incarnation.node);
        let unlinked =
            others.filter(|node| *node != self.local.me.node && !self.links.reaches(*node));
        control.member.unreachable = std::mem::replace(&mut health.unlinked, unlinked.collect());
        control
            .member
            .unreachable
            .retain(|node| health.unlinked.contains(node));
        if let Some((controller, rumours)) = control.controller().zip(self.rumours.as_mut()) {
            controller
                .overdue(now.monotonic_ns)
                .for_each(|node| rumours.gossip.probe(node));
        }
    }
}
