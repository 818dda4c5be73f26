//! Whether a node is fit to lead. One whose disk is full or takes nothing, one of whose cores stands still,
//! or that is about to stop says so with its lease, and others lead if they can.
//!
//! Every core looks at itself ten times a second and tells core 0. Core 0 counts its own looks, and not the
//! time: when the whole process has stood still, no core has more than another.

use highwater_base::{CoreId, Now};
use highwater_store::Store;

use crate::replicator::Replicator;
use crate::step::{Effect, Mail, Step};

const LOOK_MS: u64 = 100;
/// A core stands still when it has said nothing during so many looks of core 0.
const SILENT_LOOKS_MAX: u32 = 10;
/// A disk takes nothing when a write is under way for so long.
const WRITE_NS_MAX: u64 = 3_000_000_000;
/// An ailment of the disk is over when it was not seen for so long.
const CONVALESCENCE_MS: u64 = 3_000;

/// Why a node had better not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ailment {
    DiskFull,
    DiskStalled,
    CoreStalled,
}

impl Ailment {
    /// For people.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Ailment::DiskFull => "its disk is full",
            Ailment::DiskStalled => "its disk has not completed a write for 3 s",
            Ailment::CoreStalled => "one of its cores has been unresponsive for 1 s",
        }
    }

    fn of(now: Now, store: &Store) -> Option<Ailment> {
        let since_ns = store.writing_since_ns();
        match since_ns.is_some_and(|since_ns| now.reached(since_ns + WRITE_NS_MAX)) {
            true => Some(Ailment::DiskStalled),
            false => store.lacks_room().then_some(Ailment::DiskFull),
        }
    }
}

/// What a core says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    ailment: Option<Ailment>,
    /// It is to stop, and no producer waits for it any more.
    is_leaving: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    own: Condition,
    ails_until_ns: u64,
    look_at_ns: u64,
    /// On core 0: what each other core said last, and how many looks ago.
    others: Vec<(Condition, u32)>,
    /// On core 0: that of the node.
    pub ailment: Option<Ailment>,
}

impl Fitness {
    pub fn new(cores: u16) -> Fitness {
        let others = vec![Default::default(); usize::from(cores) - 1];
        Fitness {
            others,
            ..Fitness::default()
        }
    }

    /// Another core has looked at itself.
    pub fn note(&mut self, core: CoreId, condition: Condition) {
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

    fn conditions(&self) -> impl Iterator<Item = Condition> {
        self.others.iter().map(|it| it.0).chain([self.own])
    }

    pub fn is_fit(&self) -> bool {
        self.ailment.is_none() && !self.conditions().all(|it| it.is_leaving)
    }

    pub fn deadline_ns(&self) -> u64 {
        self.look_at_ns
    }
}

impl Replicator {
    /// This core is to stop, and no producer waits for it. When all say so, other nodes lead.
    pub fn leave(&mut self) {
        if !std::mem::replace(&mut self.fitness.own.is_leaving, true) {
            self.fitness.look_at_ns = 0;
        }
    }

    /// Why this node had better not lead. Only core 0 knows.
    #[must_use]
    pub fn ailment(&self) -> Option<Ailment> {
        self.fitness.ailment
    }

    /// Looks at this core, if it is time, and on core 0 at the node.
    pub(crate) fn look_at_fitness<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        let (now, fitness) = (step.now, &mut self.fitness);
        if !now.reached(fitness.look_at_ns) {
            return;
        }
        let is_early = std::mem::replace(&mut fitness.look_at_ns, now.plus_ms(LOOK_MS)) == 0;
        let seen = Ailment::of(now, step.store);
        if seen.is_some() || now.reached(fitness.ails_until_ns) {
            (fitness.own.ailment, fitness.ails_until_ns) = (seen, now.plus_ms(CONVALESCENCE_MS));
        }
        let Some(control) = &mut self.local.control else {
            let mail = Mail::Condition(self.local.me.core, fitness.own);
            return step.out.mail(CoreId(0), mail.into());
        };
        for (_, looks) in &mut fitness.others {
            *looks = looks.saturating_add(u32::from(!is_early));
        }
        let stalled = (fitness.stalled_cores() > 0).then_some(Ailment::CoreStalled);
        let ailment = stalled.or(fitness.conditions().find_map(|it| it.ailment));
        if std::mem::replace(&mut fitness.ailment, ailment) != ailment {
            step.effects.push(Effect::Ails(ailment));
        }
        if ailment.is_some() {
            control.stand_back(now, step.store, &mut self.local.out);
        }
    }
}
