//! The moves of healing, which one survey collects: replicas leave lost nodes and disks that are filling,
//! and those of internal topics spread over the racks.
//!
//! Each move is an ordinary reassignment, which the partition's leader carries out by copying its log. A
//! partition without a leader is left alone, so healing never gives up a record.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_balancer::{Layout, Move, Substitutes};
use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_consensus::{Assignment, Partition};
use highwater_meta::Topic;
use highwater_meta::image::is_internal;

use super::moves::{QUEUED_MAX, ids, move_to};
use crate::core::Core;

/// The largest partitions of a filling disk that one round considers.
const CANDIDATES_MAX: usize = 16;

/// The partitions with a replica on a lost node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stranded {
    pub all: usize,
    pub without_leader: usize,
    pub without_space: usize,
}

/// One partition, as a survey finds it.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub partition: Partition,
    pub topic: &'a Topic,
    pub known: &'a Assignment,
    /// Its largest recent size.
    pub bytes: u64,
}

impl Found<'_> {
    fn has_leader(&self, core: &Core) -> bool {
        (self.known.leader)
            .is_some_and(|it| core.image.cluster.is_current(it) && core.is_up(it.node.0))
    }

    /// The replicas other than that of one node.
    fn without(&self, node: i32) -> Vec<i32> {
        let mut others = ids(&self.known.target.nodes);
        others.retain(|it| *it != node);
        others
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    pub substitutes: Substitutes,
    pub lost: BTreeSet<NodeId>,
    /// For each node whose disk gets relief in this survey: its largest partitions, the largest first.
    pub filling: BTreeMap<NodeId, Vec<(Reverse<u64>, Partition)>>,
    /// Whether internal topics are spread here, because no plan will do it.
    pub spreads: bool,
    /// Whether the balancer is off, so that nothing would spread other topics again.
    pub keeps_racks: bool,
    pub stranded: Stranded,
    /// These move pinned partitions too.
    pub rebuilds: VecDeque<Move>,
    pub corrections: VecDeque<Move>,
}

impl Repairs {
    /// An operator's move to a lost node waits for it, because the operator has named no other.
    fn has_lost_replica(&self, known: &Assignment) -> bool {
        let is_lost = |node: &NodeId| {
            self.lost.contains(node) && (known.is_automatic || !known.is_arriving(*node))
        };
        known.target.nodes.iter().any(is_lost)
    }

    /// Gives the replicas of lost nodes to others. Returns whether that has queued a move.
    pub fn rebuild(&mut self, core: &Core, found: Found<'_>) -> bool {
        if !self.has_lost_replica(found.known) {
            return false;
        }
        self.stranded.all += 1;
        if !found.has_leader(core) && !mutant("B82") {
            self.stranded.without_leader += 1;
            return false;
        }
        if self.rebuilds.len() >= QUEUED_MAX {
            return false;
        }

        // A third copy is worth a rack only if the controller will win that rack back.
        let is_spread_later =
            !found.known.is_pinned && (!self.keeps_racks || is_internal(&found.topic.name));

        // A substitute goes last, so that a surviving replica becomes the preferred leader.
        let former = ids(&found.known.target.nodes);
        let (mut kept, mut nodes): (Vec<i32>, Vec<i32>) = former
            .iter()
            .partition(|it| self.lost.contains(&NodeId(**it)));
        let racks = &found.topic.config.leader_racks;
        while let Some(lost) = kept.last()
            && let Some(best) = self.substitutes.best(&nodes, None, found.bytes, racks)
            && (best.has_space || mutant("B83"))
            && (is_spread_later || best.rack_mates <= self.substitutes.rack_mates(*lost, &nodes))
        {
            self.substitutes.add(best.node, found.bytes);
            nodes.push(best.node);
            kept.pop();
        }

        // A replica without a substitute stays, because its node may yet return.
        self.stranded.without_space += usize::from(!kept.is_empty());
        let has_substitute = nodes.iter().any(|it| !former.contains(it));
        if has_substitute {
            nodes.extend(kept);
            self.rebuilds.push_back(move_to(found, nodes, 0));
        }
        has_substitute
    }

    /// Looks at a partition that is not moving.
    pub fn consider(&mut self, core: &Core, found: Found<'_>) {
        if found.known.is_pinned || !found.has_leader(core) {
            return;
        }
        for node in &found.known.target.nodes {
            if let Some(largest) = self.filling.get_mut(node).filter(|_| found.bytes > 0) {
                let entry = (Reverse(found.bytes), found.partition);
                largest.insert(largest.partition_point(|it| *it < entry), entry);
                largest.truncate(CANDIDATES_MAX);
            }
        }

        if self.spreads && is_internal(&found.topic.name) {
            let nodes = ids(&found.known.target.nodes);
            let mates = |node: &i32| self.substitutes.rack_mates(*node, &nodes);
            if let Some(crowded) = nodes.iter().copied().max_by_key(mates)
                && let Some(mates_max) = mates(&crowded).checked_sub(1)
            {
                self.replace(found, crowded, mates_max);
            }
        }
    }

    /// Ends the survey: the largest partitions leave each filling disk, until it will have its reserve.
    pub fn relieve_disks(&mut self, core: &Core, layout: &Layout) {
        let mut moved = BTreeSet::new();
        for (node, largest) in std::mem::take(&mut self.filling) {
            let mut excess_bytes = layout.disk_of(node.0).map_or(0, |it| it.excess_bytes());
            for (Reverse(bytes), partition) in largest {
                let image = &core.image;
                let (Some(topic), Some(known)) =
                    (image.topic(partition.0), image.cluster.partition(partition))
                else {
                    continue;
                };
                let is_unchanged = known.former.is_empty() && known.target.nodes.contains(&node);
                if excess_bytes == 0 || !is_unchanged || !moved.insert(partition) {
                    continue;
                }

                // Space is not worth a rack: the failure of that rack could then stop the partition.
                let found = Found {
                    partition,
                    topic,
                    known,
                    bytes,
                };
                let mates_max = self.substitutes.rack_mates(node.0, &found.without(node.0));
                if self.replace(found, node.0, mates_max) {
                    excess_bytes = excess_bytes.saturating_sub(bytes);
                }
            }
        }
    }

    /// Queues a move of one replica to a node with space, and with at most so many replicas in its rack.
    fn replace(&mut self, found: Found<'_>, leaving: i32, mates_max: usize) -> bool {
        let mut nodes = found.without(leaving);
        let racks = &found.topic.config.leader_racks;
        let best = self
            .substitutes
            .best(&nodes, Some(leaving), found.bytes, racks);
        let Some(best) = best.filter(|it| it.has_space && it.rack_mates <= mates_max) else {
            return false;
        };

        self.substitutes.add(best.node, found.bytes);
        nodes.push(best.node);
        self.corrections
            .push_back(move_to(found, nodes, found.bytes));
        true
    }
}
