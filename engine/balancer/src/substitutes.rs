//! Chooses nodes for replicas that have to leave their own, one partition after another.

use std::collections::BTreeMap;

use highwater_membership::rack_rank;

use crate::layout::space_for;
use crate::{Layout, Node, NodeState};

/// The nodes, with what earlier choices have added to them.
#[derive(Debug, Default)]
pub struct Substitutes(BTreeMap<i32, Share>);

#[derive(Debug)]
struct Share {
    node: Node,
    spare_bytes: u64,
    replicas: usize,
}

/// A node for one more replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Substitute {
    pub node: i32,
    pub has_space: bool,
    /// How many of the other replicas are in its rack.
    pub rack_mates: usize,
}

impl Substitutes {
    /// `replicas` has the present number of replicas of each node.
    #[must_use]
    pub fn new(layout: &Layout, replicas: impl Fn(i32) -> usize) -> Substitutes {
        let share = |node: &Node| Share {
            node: node.clone(),
            spare_bytes: node.spare_bytes(),
            replicas: replicas(node.id),
        };
        Substitutes(layout.nodes.iter().map(|it| (it.id, share(it))).collect())
    }

    /// How many of the `others` are in the rack of a node.
    #[must_use]
    pub fn rack_mates(&self, node: i32, others: &[i32]) -> usize {
        let rack = |node: &i32| self.0.get(node)?.node.rack.as_deref();
        rack(&node).map_or(0, |own| {
            let is_mate = |other: &&i32| **other != node && rack(other) == Some(own);
            others.iter().filter(is_mate).count()
        })
    }

    /// The best active node beside the `staying` replicas of a partition of this size, except `leaving`:
    /// with space, in another rack, in a rack of `leader_racks`, and with few replicas, in this order.
    #[must_use]
    pub fn best(
        &self,
        staying: &[i32],
        leaving: Option<i32>,
        bytes: u64,
        leader_racks: &[String],
    ) -> Option<Substitute> {
        let holders = staying.iter().filter_map(|node| self.0.get(node));
        let taken = Vec::from_iter(holders.filter_map(|share| share.node.rack.as_deref()));
        let free = self.0.values().filter(|Share { node, .. }| {
            node.state == NodeState::Active
                && !staying.contains(&node.id)
                && Some(node.id) != leaving
        });

        let rated = free.map(|share| {
            let rack = share.node.rack.as_deref();
            let found = Substitute {
                node: share.node.id,
                has_space: share.spare_bytes > space_for(bytes),
                rack_mates: taken.iter().filter(|it| Some(**it) == rack).count(),
            };
            let rank = rack_rank(leader_racks, rack);
            (
                (!found.has_space, found.rack_mates, rank, share.replicas),
                found,
            )
        });
        rated.min_by_key(|(cost, _)| *cost).map(|(_, found)| found)
    }

    /// A node gets a replica of a partition of this size.
    pub fn add(&mut self, node: i32, bytes: u64) {
        if let Some(share) = self.0.get_mut(&node) {
            share.spare_bytes = share.spare_bytes.saturating_sub(space_for(bytes));
            share.replicas += 1;
        }
    }
}
