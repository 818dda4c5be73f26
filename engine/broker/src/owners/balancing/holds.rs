//! Finds the nodes that are in sync but should not get their leaders back yet.
//!
//! A node that is being refilled answers slowly. After a change of its IP address, Java clients cache the
//! former one for 30 s, and librdkafka takes as long to give up connecting to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use highwater_base::{NodeId, Now};
use highwater_meta::Image;

/// Removed nodes are remembered for their replacements, until there are this many nodes.
const NODES_MAX: usize = 4096;

/// The last address of each node, and when clients have forgotten the one before.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<NodeId, (IpAddr, u64)>);

impl Holds {
    /// Holds the node until `until_ns` if its address has changed.
    pub fn note_address(&mut self, node: NodeId, address: IpAddr, until_ns: u64) {
        if self.0.len() > NODES_MAX {
            self.0.clear();
        }
        let known = self.0.entry(node).or_insert((address, 0));
        if known.0 != address {
            *known = (address, until_ns);
        }
    }

    fn readdressed(&self, now: Now) -> impl Iterator<Item = NodeId> {
        let held = self.0.iter().filter(move |(_, it)| !now.reached(it.1));
        held.map(|it| *it.0)
    }

    pub fn nodes(&self, image: &Image, now: Now) -> BTreeSet<NodeId> {
        let moves = image.cluster.automatic_moves().map(|it| it.1);
        moves
            .filter(|it| !it.target.restores.is_empty())
            .flat_map(|it| it.replicas().filter(move |node| it.is_arriving(*node)))
            .chain(self.readdressed(now))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_address_holds_a_node_and_only_once() {
        let mut holds = Holds::default();
        for (monotonic_ns, host, held) in [(1, 1, 0), (2, 1, 0), (3, 2, 1), (32, 2, 1), (33, 2, 0)]
        {
            holds.note_address(NodeId(1), [10, 0, 0, host].into(), monotonic_ns + 30);
            let now = Now {
                monotonic_ns,
                ..Now::default()
            };
            assert_eq!(holds.readdressed(now).count(), held, "at {monotonic_ns}");
        }
    }
}
