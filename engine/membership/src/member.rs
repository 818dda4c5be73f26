//! A node as a member of its cluster: it registers, says that it is there, and knows when it was up to
//! date.
//!
//! It takes part in nothing before it has applied the metadata log up to its own registration: then it
//! knows the last epochs that were decided before it, and promises to follow no earlier ones.

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Offset};
use highwater_consensus::Incarnation;

use crate::cluster::Cluster;
use crate::message::{Order, Rejection, Report};
use crate::record::Registration;

/// A node says this often that it is there, in nanoseconds.
const HEARTBEAT_NS: u64 = 100_000_000;

/// What a process is to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// Its registration is not written, or not applied here.
    Joining,
    Joined(Incarnation),
    /// Another process has registered for the same node. This one has to end.
    Replaced,
    /// An operator has removed the node from its cluster. A process that starts joins anew.
    Removed,
    /// The controller does not let it in.
    Refused(Rejection),
}

/// See the module.
#[derive(Debug)]
pub struct Member {
    registration: Registration,
    state: MemberState,
    /// Who leads the metadata log, as far as this node knows.
    controller: Option<NodeId>,
    next_at_ns: u64,
    /// When this node spoke that the controller heard last, and what it has to apply to know as much.
    heard: Option<(u64, Offset)>,
    /// It may ask to be registered.
    may_ask: bool,
    /// What the controller was told last.
    was_healthy: bool,
    /// For its next heartbeat: the nodes that it has no link to.
    pub unreachable: Vec<NodeId>,
}

impl Member {
    /// A process that has just started.
    #[must_use]
    pub fn new(registration: Registration) -> Member {
        Member {
            registration,
            state: MemberState::Joining,
            controller: None,
            next_at_ns: 0,
            heard: None,
            may_ask: false,
            was_healthy: true,
            unreachable: Vec::new(),
        }
    }

    /// Whether the metadata know of a later start on this disk than `last_start`, which the disk itself
    /// takes for the last one that has joined. Then it is an old copy, and this process is refused.
    pub fn reject_old_copy(&mut self, cluster: &Cluster, last_start: u64) -> bool {
        let known = cluster
            .node(self.registration.node)
            .map(|it| &it.registration);
        let is_old =
            known.is_some_and(|it| it.disk == self.registration.disk && it.starts > last_start);
        if is_old && !mutant("C12") {
            self.state = MemberState::Refused(Rejection::Outdated);
        }
        self.state != MemberState::Joining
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
    pub fn state(&self) -> MemberState {
        self.state
    }

    /// When this node spoke, by its own clock, that the controller heard last. None before it has joined.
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
    pub fn follow(&mut self, controller: Option<NodeId>) {
        if self.controller != controller {
            self.controller = controller;
            self.next_at_ns = 0;
        }
    }

    /// The next record of the metadata log was applied.
    pub fn applied(&mut self, cluster: &Cluster) -> MemberState {
        let Some(known) = cluster.node(self.registration.node) else {
            if let MemberState::Joined(_) = self.state {
                self.state = MemberState::Removed;
            }
            return self.state;
        };
        let is_me = known.registration.disk == self.registration.disk
            && (known.registration.starts == self.registration.starts || mutant("C04"));
        self.state = match self.state {
            MemberState::Joining if is_me && self.may_ask => MemberState::Joined(known.incarnation),
            MemberState::Joined(me) if known.incarnation != me => MemberState::Replaced,
            state => state,
        };
        self.state
    }

    /// The controller has sent something; fences are the business of the replicas.
    pub fn receive(&mut self, order: &Order) {
        match order {
            Order::Heard { sent_at_ns, upto } => {
                if self.heard.is_none_or(|heard| heard.0 < *sent_at_ns) {
                    self.heard = Some((*sent_at_ns, *upto));
                }
            }
            Order::Refuse(refusal) => {
                if self.state == MemberState::Joining {
                    self.state = MemberState::Refused(*refusal);
                }
            }
            Order::Fence(_) => {}
        }
    }

    /// What the controller is told now, if it is time. `is_healthy`: see [`Report::Heartbeat`].
    pub fn tick(&mut self, now_ns: u64, is_healthy: bool) -> Option<(NodeId, Report)> {
        let has_news = std::mem::replace(&mut self.was_healthy, is_healthy) != is_healthy;
        if now_ns < self.next_at_ns && !has_news || !self.may_ask {
            return None;
        }
        let controller = self.controller?;
        let report = match self.state {
            MemberState::Joining => Report::Register(self.registration.clone()),
            MemberState::Joined(from) => {
                // Its registration was heard, and it has applied that.
                self.heard.get_or_insert((now_ns, Offset::ZERO));
                Report::Heartbeat {
                    from,
                    sent_at_ns: now_ns,
                    is_healthy,
                    unreachable: self.unreachable.clone(),
                }
            }
            MemberState::Replaced | MemberState::Removed | MemberState::Refused(_) => return None,
        };
        self.next_at_ns = now_ns + HEARTBEAT_NS;
        Some((controller, report))
    }

    /// When [`Member::tick`] has something to say.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let speaks = matches!(self.state, MemberState::Joining | MemberState::Joined(_));
        (speaks && self.may_ask && self.controller.is_some()).then_some(self.next_at_ns)
    }
}
