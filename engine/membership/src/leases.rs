//! Who was heard lately. Nothing is safe or unsafe because of it: it says when to look for another leader.

use std::collections::BTreeMap;

use highwater_base::NodeId;

#[derive(Debug)]
struct Lease {
    until_ns: u64,
    is_healthy: bool,
    /// Its end was told.
    has_lapsed: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    nodes: BTreeMap<NodeId, Lease>,
}

impl Leases {
    /// A node was heard.
    pub fn extend(&mut self, node: NodeId, until_ns: u64, is_healthy: bool) {
        let lease = Lease {
            until_ns,
            is_healthy,
            has_lapsed: false,
        };
        self.nodes.insert(node, lease);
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
