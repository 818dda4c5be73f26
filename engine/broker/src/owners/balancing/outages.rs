//! Decides which nodes are lost, and which disks need relief.
//!
//! The times count from when this controller first saw the fault. A new controller therefore waits anew,
//! which can only delay a repair.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now};

/// Healing holds back while more than one in so many nodes is down, unless that is a single node.
const NODES_PER_OUTAGE: usize = 5;

/// For each node that has some fault, since when it has had it without a break.
#[derive(Debug, Default)]
pub(super) struct Durations(BTreeMap<NodeId, Now>);

impl Durations {
    /// Exactly these nodes have the fault now.
    pub fn note(&mut self, now: Now, nodes: &[NodeId]) {
        self.0.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.0.entry(*node).or_insert(now);
        }
    }

    /// The nodes that have had the fault for at least so long.
    pub fn lasting(&self, now: Now, ms: u64) -> BTreeSet<NodeId> {
        let lasting = self
            .0
            .iter()
            .filter(|(_, since)| now.reached(since.plus_ms(ms)));
        lasting.map(|(node, _)| *node).collect()
    }
}

/// The nodes whose replicas and votes go to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Losses {
    pub nodes: BTreeSet<NodeId>,
    /// Other nodes have been down for as long, but too many are down.
    pub is_held_back: bool,
}

impl Losses {
    /// `down` has the nodes that are down outside maintenance, of `nodes` in all.
    ///
    /// Many nodes that are down at once point to a failed rack or network, which comes back with its data.
    /// Copying all of that would load the survivors just when they carry the most. A node whose replicas
    /// have been rebuilt does not count any more.
    pub fn of(
        down: &Durations,
        (now, delay_ms): (Now, u64),
        nodes: usize,
        has_replicas: impl Fn(NodeId) -> bool,
    ) -> Losses {
        let mut lost = down.lasting(now, if mutant("B80") { 0 } else { delay_ms });
        let needed = down.0.keys().filter(|node| has_replicas(**node)).count();
        let are_many = needed > (nodes / NODES_PER_OUTAGE).max(1) && !mutant("B81");

        let overdue = lost.len();
        lost.retain(|node| !are_many || !has_replicas(*node));
        Losses {
            is_held_back: lost.len() < overdue,
            nodes: lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY_MS: u64 = 1_000;

    fn at(ms: u64) -> Now {
        Now {
            monotonic_ns: ms * 1_000_000,
            ..Now::default()
        }
    }

    fn lost(down: &Durations, ms: u64, nodes: usize, empty: &[i32]) -> (Vec<i32>, bool) {
        let losses = Losses::of(down, (at(ms), DELAY_MS), nodes, |it| !empty.contains(&it.0));
        (
            losses.nodes.iter().map(|it| it.0).collect(),
            losses.is_held_back,
        )
    }

    #[test]
    fn a_node_is_lost_only_after_the_whole_delay_without_a_break() {
        let mut down = Durations::default();
        down.note(at(0), &[NodeId(4)]);
        assert_eq!(lost(&down, 999, 6, &[]), (vec![], false));

        down.note(at(999), &[]);
        down.note(at(1_000), &[NodeId(4)]);
        assert_eq!(lost(&down, 1_999, 6, &[]), (vec![], false));
        assert_eq!(lost(&down, 2_000, 6, &[]), (vec![4], false));
    }

    #[test]
    fn nothing_is_rebuilt_while_more_than_a_fifth_of_the_nodes_is_down() {
        let mut down = Durations::default();
        down.note(at(0), &[NodeId(1)]);
        down.note(at(900), &[1, 2, 3].map(NodeId));
        assert_eq!(lost(&down, 1_000, 15, &[]), (vec![1], false));
        assert_eq!(lost(&down, 1_000, 14, &[]), (vec![], true));

        // The replicas of the first two have been rebuilt.
        assert_eq!(lost(&down, 2_000, 6, &[1, 2]), (vec![1, 2, 3], false));
        assert_eq!(lost(&down, 2_000, 6, &[1]), (vec![1], true));
    }
}
