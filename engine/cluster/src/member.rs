//! A node as a member of its cluster: it registers, says that it is there, and knows when it was up to
//! date.
//!
//! It takes part in nothing before it has applied the metadata log up to its own registration: then it
//! knows the last epochs that were decided before it, and promises to follow no earlier ones.

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Offset};
use highwater_replica::Incarnation;

use crate::cluster::Cluster;
use crate::message::{Order, Refusal, Report};
use crate::record::Registration;

/// A node says this often that it is there, in nanoseconds.
const BEAT_NS: u64 = 100_000_000;

/// What a process is to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Its registration is not written, or not applied here.
    Joining,
    Joined(Incarnation),
    /// Another process has registered for the same node. This one has to end.
    Replaced,
    /// An operator has removed the node from its cluster. A process that starts joins anew.
    Removed,
    /// The coordinator does not let it in.
    Refused(Refusal),
}

/// See the module.
#[derive(Debug)]
pub struct Member {
    registration: Registration,
    standing: Standing,
    /// Who leads the metadata log, as far as this node knows.
    coordinator: Option<NodeId>,
    next_at_ns: u64,
    /// When this node spoke that the coordinator heard last, and what it has to apply to know as much.
    heard: Option<(u64, Offset)>,
    /// It may ask to be registered.
    may_ask: bool,
    /// What the coordinator was told last.
    was_fit: bool,
}

impl Member {
    /// A process that has just started.
    #[must_use]
    pub fn new(registration: Registration) -> Member {
        Member {
            registration,
            standing: Standing::Joining,
            coordinator: None,
            next_at_ns: 0,
            heard: None,
            may_ask: false,
            was_fit: true,
        }
    }

    /// Whether the metadata know of a later start on this disk than `last_start`, which the disk itself
    /// takes for the last one that has joined. Then it is an old copy, and this process is refused.
    pub fn refuse_old_copy(&mut self, cluster: &Cluster, last_start: u64) -> bool {
        let known = cluster
            .node(self.registration.node)
            .map(|it| &it.registration);
        let is_old =
            known.is_some_and(|it| it.disk == self.registration.disk && it.starts > last_start);
        if is_old && !mutant("C12") {
            self.standing = Standing::Refused(Refusal::Outdated);
        }
        self.standing != Standing::Joining
    }

    /// It asks to be registered from now on.
    pub fn begin_to_ask(&mut self) {
        self.may_ask = true;
    }

    /// Whether it asks to be registered. Until then a registration with its disk and its number of starts
    /// is that of another process: this one may run on an old copy of the disk.
    #[must_use]
    pub fn may_ask(&self) -> bool {
        self.may_ask
    }

    /// What this process is to its cluster.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// When this node spoke, by its own clock, that the coordinator heard last. None before it has joined.
    #[must_use]
    pub fn heard_ns(&self) -> Option<u64> {
        self.heard.map(|heard| heard.0)
    }

    /// Whether it knows everything that was decided up to that moment, if it has applied the metadata log
    /// up to `applied`.
    #[must_use]
    pub fn is_informed(&self, applied: Offset) -> bool {
        self.heard.is_some_and(|heard| applied >= heard.1)
    }

    /// Somebody else leads the metadata log, or nobody that is known.
    pub fn follow(&mut self, coordinator: Option<NodeId>) {
        if self.coordinator != coordinator {
            self.coordinator = coordinator;
            self.next_at_ns = 0;
        }
    }

    /// The next record of the metadata log was applied.
    pub fn applied(&mut self, cluster: &Cluster) -> Standing {
        let Some(known) = cluster.node(self.registration.node) else {
            if let Standing::Joined(_) = self.standing {
                self.standing = Standing::Removed;
            }
            return self.standing;
        };
        let is_me = known.registration.disk == self.registration.disk
            && (known.registration.starts == self.registration.starts || mutant("C04"));
        self.standing = match self.standing {
            Standing::Joining if is_me && self.may_ask => Standing::Joined(known.incarnation),
            Standing::Joined(me) if known.incarnation != me => Standing::Replaced,
            standing => standing,
        };
        self.standing
    }

    /// The coordinator has sent something; fences are the business of the replicas.
    pub fn receive(&mut self, order: &Order) {
        match order {
            Order::Heard { sent_at_ns, upto } => {
                if self.heard.is_none_or(|heard| heard.0 < *sent_at_ns) {
                    self.heard = Some((*sent_at_ns, *upto));
                }
            }
            Order::Refuse(refusal) => {
                if self.standing == Standing::Joining {
                    self.standing = Standing::Refused(*refusal);
                }
            }
            Order::Fence(_) => {}
        }
    }

    /// What the coordinator is told now, if it is time. `is_fit`: see [`Report::Beat`].
    pub fn tick(&mut self, now_ns: u64, is_fit: bool) -> Option<(NodeId, Report)> {
        let has_news = std::mem::replace(&mut self.was_fit, is_fit) != is_fit;
        if now_ns < self.next_at_ns && !has_news || !self.may_ask {
            return None;
        }
        let coordinator = self.coordinator?;
        let report = match self.standing {
            Standing::Joining => Report::Register(self.registration.clone()),
            Standing::Joined(from) => {
                // Its registration was heard, and it has applied that.
                self.heard.get_or_insert((now_ns, Offset::ZERO));
                Report::Beat {
                    from,
                    sent_at_ns: now_ns,
                    is_fit,
                }
            }
            Standing::Replaced | Standing::Removed | Standing::Refused(_) => return None,
        };
        self.next_at_ns = now_ns + BEAT_NS;
        Some((coordinator, report))
    }

    /// When [`Member::tick`] has something to say.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let speaks = matches!(self.standing, Standing::Joining | Standing::Joined(_));
        (speaks && self.may_ask && self.coordinator.is_some()).then_some(self.next_at_ns)
    }
}
