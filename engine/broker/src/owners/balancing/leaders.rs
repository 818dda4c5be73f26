//! Returns leadership to the preferred replicas, and makes a replica in the best available rack of
//! `leader.racks` the preferred one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_balancer::{Layout, Move, NodeState};
use highwater_base::NodeId;
use highwater_membership::{Record, rack_rank};
use highwater_meta::MetadataRecord;

use super::moves::{QUEUED_MAX, ids, move_to};
use super::repairs::Found;
use crate::core::Core;

/// One survey's work on leaders. The numbers count partitions.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// Whether leaders may change now.
    pub transfers: bool,
    /// Whether that includes topics that prefer no rack.
    pub balances: bool,
    /// The nodes that get no leaders yet.
    pub held: BTreeSet<NodeId>,
    /// Led by another replica than the preferred one, which is in sync.
    pub misled: usize,
    /// The same, but the preferred one is on a node in `held`.
    pub waiting: usize,
    /// The misled ones that the controller is to correct.
    pub due: usize,
    /// Moves that only change the order of the replicas.
    pub reorders: VecDeque<Move>,
    /// How many of those each node will lead.
    chosen: BTreeMap<NodeId, usize>,
}

/// Whether a replica could lead now.
fn is_able(core: &Core, layout: &Layout, found: Found<'_>, node: NodeId) -> bool {
    layout.state_of(node.0) == Some(NodeState::Active)
        && found.known.quorum.voters().contains(&node)
        && (core.cluster.as_ref())
            .is_some_and(|it| it.is_in_sync(node, found.partition, found.known))
}

impl Leaders {
    /// Looks at a partition that the controller is not moving.
    pub fn check(
        &mut self,
        core: &Core,
        layout: &Layout,
        found: Found<'_>,
        records: &mut Vec<MetadataRecord>,
    ) {
        let known = found.known;
        let (Some(preferred), Some(leader)) = (known.target.nodes.first().copied(), known.leader)
        else {
            return;
        };
        if known.is_pinned {
            return;
        }

        let has_preference = !found.topic.config.leader_racks.is_empty();
        if has_preference && let Some(better) = self.better_first(core, layout, found, leader.node)
        {
            self.due += 1;
            if self.transfers && self.reorders.len() < QUEUED_MAX {
                *self.chosen.entry(better).or_default() += 1;
                let mut nodes = known.target.nodes.clone();
                nodes.sort_by_key(|node| *node != better);
                self.reorders.push_back(move_to(found, ids(&nodes), 0));
            }
            return;
        }

        let is_misled = leader.node != preferred
            && known.quorum.voters().first() == Some(&preferred)
            && is_able(core, layout, found, preferred);
        if is_misled && self.held.contains(&preferred) {
            self.waiting += 1;
        } else if is_misled {
            self.misled += 1;
            if self.balances || has_preference {
                self.due += 1;
                let transfer = Record::TransferLeadership {
                    partition: found.partition,
                    epoch: known.epoch,
                };
                records.extend(self.transfers.then(|| (&transfer).into()));
            }
        }
    }

    /// The replica that should come first, if another one does and that keeps the leader out of the best
    /// available rack.
    fn better_first(
        &self,
        core: &Core,
        layout: &Layout,
        found: Found<'_>,
        leader: NodeId,
    ) -> Option<NodeId> {
        let (known, first) = (found.known, found.known.target.nodes[0]);
        // The leader can reorder its voters only while it has all of them.
        if !known.former.is_empty() || known.quorum.voters().len() != known.target.nodes.len() {
            return None;
        }
        let rank = |node: NodeId| {
            let rack = core
                .image
                .cluster
                .node(node)
                .and_then(|it| it.registration.rack.as_deref());
            rack_rank(&found.topic.config.leader_racks, rack)
        };
        if rank(first) == 0 && rank(leader) == 0 {
            return None;
        }

        let able = (known.target.nodes.iter().copied()).filter(|node| {
            is_able(core, layout, found, *node) && (*node == leader || !self.held.contains(node))
        });
        let cost = |node: &NodeId| {
            (
                rank(*node),
                *node != first,
                *node != leader,
                self.chosen.get(node),
            )
        };
        let best = able.min_by_key(cost)?;

        // While the leader is as good as possible, a better replica that is away keeps its place.
        let is_content = rank(leader) <= rank(best) && rank(first) <= rank(best);
        (best != first && !is_content).then_some(best)
    }
}
