//! Who was heard lately. Nothing is safe or unsafe because of it: it says when to look for another leader.
//!
//! Heartbeats renew a lease. When they are late, a node that answers a gossip probe is alive, and only slow
//! or behind a bad link. Its lease is extended, but not for ever, because it gets no metadata meanwhile.

use std::collections::BTreeMap;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;

/// Probes keep a lease valid for at most so many durations after the last heartbeat, as in Lifeguard.
const EXTENSION_MAX: u64 = 8;

#[derive(Debug, Default)]
struct Lease {
    until_ns: u64,
    heard_ns: u64,
    is_healthy: bool,
    /// Its end was told.
    has_lapsed: bool,
    /// The nodes that it has no link to.
    unreachable: Vec<NodeId>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Leases {
    duration_ns: u64,
    nodes: BTreeMap<NodeId, Lease>,
}

impl Leases {
    pub fn new(duration_ns: u64) -> Leases {
        Leases {
            duration_ns,
            nodes: BTreeMap::new(),
        }
    }

    /// A node was heard.
    pub fn renew(&mut self, node: NodeId, now_ns: u64, until_ns: u64, is_healthy: bool) {
        let lease = self.nodes.entry(node).or_default();
        (lease.heard_ns, lease.until_ns) = (now_ns, until_ns);
        (lease.is_healthy, lease.has_lapsed) = (is_healthy, false);
    }

    /// Returns whether the list has changed.
    pub fn set_unreachable(&mut self, node: NodeId, unreachable: Vec<NodeId>) -> bool {
        let lease = self.nodes.get_mut(&node);
        lease
            .is_some_and(|it| std::mem::replace(&mut it.unreachable, unreachable) != it.unreachable)
    }

    /// Whether a node has a link to another one, by its last heartbeat.
    pub fn reaches(&self, node: NodeId, other: NodeId) -> bool {
        self.nodes
            .get(&node)
            .is_none_or(|it| !it.unreachable.contains(&other))
    }

    /// The nodes that have used a third of their lease.
    pub fn overdue(&self, now_ns: u64) -> impl Iterator<Item = NodeId> + '_ {
        let ends_soon = now_ns + 1..now_ns + self.duration_ns / 3 * 2;
        let leases = self.nodes.iter();
        leases
            .filter(move |(_, it)| ends_soon.contains(&it.until_ns))
            .map(|(node, _)| *node)
    }

    /// A node has answered a probe. Half a duration never postpones the failover of a node that hangs now.
    pub fn extend(&mut self, node: NodeId, now_ns: u64) {
        if let Some(lease) = self.nodes.get_mut(&node).filter(|it| now_ns < it.until_ns) {
            let limit_ns = match mutant("C26") {
                true => u64::MAX,
                false => lease.heard_ns + EXTENSION_MAX * self.duration_ns,
            };
            lease.until_ns = lease
                .until_ns
                .max(limit_ns.min(now_ns + self.duration_ns / 2));
        }
    }

    /// The controller could not hear anybody for so long.
    pub fn excuse(&mut self, now_ns: u64, stall_ns: u64) {
        for lease in self
            .nodes
            .values_mut()
            .filter(|it| !it.has_lapsed && it.until_ns > 0)
        {
            lease.until_ns = (lease.until_ns + stall_ns).min(now_ns + self.duration_ns);
        }
    }

    /// A node cannot be there any more.
    pub fn end(&mut self, node: NodeId) {
        if let Some(lease) = self.nodes.get_mut(&node) {
            lease.until_ns = 0;
        }
    }

    /// Whether a node is there.
    pub fn is_valid(&self, node: NodeId, now_ns: u64) -> bool {
        let lease = self.nodes.get(&node);
        lease.is_some_and(|lease| now_ns < lease.until_ns)
    }

    /// Whether a node is there and able to lead.
    pub fn may_lead(&self, node: NodeId, now_ns: u64) -> bool {
        let lease = self.nodes.get(&node);
        lease.is_some_and(|lease| now_ns < lease.until_ns && lease.is_healthy)
    }

    /// The nodes whose leases have ended since this was called last.
    pub fn take_lapsed(&mut self, now_ns: u64) -> Vec<NodeId> {
        let mut lapsed = Vec::new();
        for (node, lease) in &mut self.nodes {
            if now_ns >= lease.until_ns && !lease.has_lapsed {
                lease.has_lapsed = true;
                lapsed.push(*node);
            }
        }
        lapsed
    }

    /// When the next one ends.
    pub fn deadline_ns(&self) -> Option<u64> {
        let running = self.nodes.values().filter(|lease| !lease.has_lapsed);
        running.map(|lease| lease.until_ns).min()
    }
}
