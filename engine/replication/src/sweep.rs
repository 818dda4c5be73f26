//! A link that comes or goes, a registration and a new controller each concern every log of a core. With
//! 100,000 logs, telling them all at once would stall the core for longer than a lease.
//!
//! So each change only increments a *generation*, and a sweep refreshes some logs in each turn. A log that
//! gets input is refreshed first. Until then it has merely not noticed the change, which the protocol
//! allows at any time, and what it sends on a link that it does not know is dropped.

use std::collections::BTreeMap;

use highwater_base::{NodeId, Now};
use highwater_links::Peer;

/// How far ahead the deadline of an incomplete sweep lies.
const SLICE_NS: u64 = 100_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct Sweep {
    generation: u64,
    /// The generation of the last change of each link.
    links: BTreeMap<Peer, u64>,
    /// The same of each node's registration. It has every node of `links`.
    pub registrations: BTreeMap<NodeId, u64>,
    /// The same of the controller, which needs the replicas' reports again.
    pub controller: u64,
    logs_per_turn: usize,
    /// Logs that may still be refreshed in this slice.
    budget: usize,
    /// The number of the next log, and when it is due.
    next: Option<(usize, u64)>,
}

impl Sweep {
    pub fn new(logs_per_turn: usize) -> Sweep {
        Sweep {
            generation: 1,
            links: BTreeMap::new(),
            registrations: BTreeMap::new(),
            controller: 0,
            logs_per_turn,
            budget: logs_per_turn,
            next: None,
        }
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Something has changed for all logs. Returns the new generation.
    pub fn begin(&mut self) -> u64 {
        self.next = Some((0, 0));
        self.generation += 1;
        self.generation
    }

    pub fn link_changed(&mut self, peer: Peer) {
        let generation = self.begin();
        self.links.insert(peer, generation);
        self.registrations.entry(peer.node).or_default();
    }

    /// Whether a log of generation `seen` has missed a change of a node, or of its link to `peer` there.
    pub fn has_missed(&self, seen: u64, node: NodeId, peer: Option<Peer>) -> bool {
        seen < self.generation
            && (self.registrations.get(&node) > Some(&seen)
                || peer.is_none_or(|peer| self.links.get(&peer) > Some(&seen)))
    }

    /// The next log to refresh in this turn, of so many.
    pub fn take_next(&mut self, now: Now, logs: usize) -> Option<usize> {
        let (log, _) = self.next.take().filter(|it| it.0 < logs)?;
        let is_allowed = self.budget > 0;
        self.budget -= usize::from(is_allowed);
        self.next = Some((log + usize::from(is_allowed), now.monotonic_ns + SLICE_NS));
        is_allowed.then_some(log)
    }

    pub fn renew_budget(&mut self) {
        self.budget = self.logs_per_turn;
    }

    /// When the sweep goes on, unless it is complete.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.next.map(|it| it.1)
    }
}
