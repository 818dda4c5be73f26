//! One walk over all partitions, in slices. It collects the layout for a plan, and handles what needs none.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::task::Poll;

use highwater_balancer::{Disk, INTERNAL_REPLICAS, Layout, Move, NodeState};
use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_consensus::{Assignment, Partition};
use highwater_meta::image::is_internal;
use highwater_meta::{Image, MetadataRecord};

use super::leaders::Leaders;
use super::loads::KnownLoad;
use super::moves::{ids, move_to, reassignment};
use super::repairs::{Found, Repairs, Stranded};
use crate::core::Core;

const SLICE_PARTITIONS: usize = 128;
const BLOCKERS_MAX: usize = 1_000;
const EMPTY_RACKS_MAX: usize = 16;

/// The numbers count partitions.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// No node has changed since.
    pub is_current: bool,
    pub moving: usize,
    /// With a move that was cancelled because its destination is full.
    pub overflowing: usize,
    /// Led by another replica than the preferred one, which is in sync.
    pub misled: usize,
    /// The same, but the preferred one is on a node in [`Leaders::held`].
    pub held: usize,
    /// With a leader that the controller is to change.
    pub due_leaders: usize,
    /// By node: with a replica there, and one elsewhere.
    pub replicas: BTreeMap<NodeId, usize>,
    pub stranded: Stranded,
    /// With at least three replicas, of which a majority is in one rack.
    pub crowded: usize,
    /// Racks in `leader.racks` that have no node.
    pub empty_racks: BTreeSet<String>,
    /// With a replica on a node that is being replaced.
    pub lost_replicas: usize,
    /// Those of them that cannot elect a leader without that node.
    pub blockers: Vec<(String, i32)>,
    /// Waiting for the replacement of a replica.
    pub short: usize,
    /// The removed nodes that they wait for.
    pub vacancies: BTreeSet<NodeId>,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// It gets the partitions only if `plans`.
    pub layout: Layout,
    pub plans: bool,
    /// Whether replicas are taken off the nodes that are being replaced.
    pub vacates: bool,
    pub leaders: Leaders,
    pub repairs: Repairs,
    /// Whether absent nodes have been waited for long enough.
    pub gives_up: bool,
    pub next: Option<Partition>,
    pub findings: Findings,
    pub refills: VecDeque<Move>,
}

/// Adds a partition to a layout.
pub(super) fn describe(
    image: &Image,
    partition: Partition,
    assignment: &Assignment,
    loads: &BTreeMap<Partition, KnownLoad>,
    layout: &mut Layout,
) {
    let topic = name_of(image, partition);
    let load = loads.get(&partition).copied().unwrap_or_default();
    let grows = is_internal(topic)
        && !assignment.is_pinned
        && layout.active_nodes().count() >= INTERNAL_REPLICAS;
    let described = highwater_balancer::Partition {
        index: partition.1.0,
        replicas: ids(&assignment.target.nodes),
        factor: assignment
            .target
            .factor()
            .max(if grows { INTERNAL_REPLICAS } else { 1 }),
        core_slot: image.cluster.core_slot(partition).unwrap_or_default(),
        bytes: load.bytes,
        peak_bytes: load.peak.bytes(),
        traffic: load.traffic.unwrap_or(0),
        is_pinned: assignment.is_pinned,
    };

    let is_first = layout.topics.last().is_none_or(|(last, _)| last != topic);
    let config = image.topic(partition.0).map(|it| &it.config);
    if let Some(config) = config.filter(|it| is_first && !it.leader_racks.is_empty()) {
        let racks = config.leader_racks.clone();
        layout.leader_racks.insert(topic.to_owned(), racks);
    }
    layout.push(topic, described);
}

/// The rack whose failure would leave no majority of these nodes, if it has several of them.
pub(super) fn rack_of_majority<'a>(image: &'a Image, nodes: &[NodeId]) -> Option<&'a str> {
    let rack = |node: &NodeId| image.cluster.node(*node)?.registration.rack.as_deref();
    // Such a rack has at least one of the first half.
    let mut candidates = nodes.iter().take(nodes.len() / 2 + 1).filter_map(rack);
    candidates.find(|candidate| {
        let inside = nodes
            .iter()
            .filter(|it| rack(it) == Some(candidate))
            .count();
        inside > 1 && 2 * inside >= nodes.len()
    })
}

fn name_of(image: &Image, partition: Partition) -> &str {
    image.topic(partition.0).map_or("", |it| &it.name)
}

impl Survey {
    /// Looks at the next slice, and forgets the loads of deleted partitions in it.
    pub fn step(
        &mut self,
        core: &Core,
        loads: &mut BTreeMap<Partition, KnownLoad>,
        records: &mut Vec<MetadataRecord>,
    ) -> Poll<()> {
        let (image, first) = (&core.image, self.next.unwrap_or_default());
        let mut partitions = image.cluster.partitions_from(first);
        for (partition, assignment) in partitions.by_ref().take(SLICE_PARTITIONS) {
            if let Some(topic) = image.topic(partition.0) {
                let found = Found {
                    partition,
                    topic,
                    known: assignment,
                    bytes: loads.get(&partition).map_or(0, KnownLoad::weight_bytes),
                };
                self.count(image, assignment);
                if partition.1.0 == 0 {
                    self.note_empty_racks(&topic.config.leader_racks);
                }
                self.handle(core, found, records);
            }
            if self.plans {
                describe(image, partition, assignment, loads, &mut self.layout);
            }
        }
        self.next = partitions.next().map(|it| it.0);
        let slice = (
            Bound::Included(first),
            self.next.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let deleted = loads.extract_if(slice, |it, _| image.topic(it.0).is_none());
        deleted.take(8 * SLICE_PARTITIONS).for_each(drop);
        self.next.map_or(Poll::Ready(()), |_| Poll::Pending)
    }

    fn count(&mut self, image: &Image, known: &Assignment) {
        let (nodes, findings) = (&known.target.nodes, &mut self.findings);
        findings.moving += usize::from(!known.former.is_empty());
        for node in nodes.iter().filter(|_| nodes.len() > 1) {
            *findings.replicas.entry(*node).or_default() += 1;
        }
        findings.crowded +=
            usize::from(nodes.len() >= 3 && rack_of_majority(image, nodes).is_some());
    }

    fn note_empty_racks(&mut self, preferred: &[String]) {
        let (nodes, empty) = (&self.layout.nodes, &mut self.findings.empty_racks);
        for rack in preferred {
            let has_node = nodes.iter().any(|it| it.rack.as_ref() == Some(rack));
            if !has_node && empty.len() < EMPTY_RACKS_MAX {
                empty.insert(rack.clone());
            }
        }
    }

    fn handle(&mut self, core: &Core, found: Found<'_>, records: &mut Vec<MetadataRecord>) {
        let Found {
            partition, known, ..
        } = found;
        let is_replaced = known.replicas().any(|it| self.is(it, NodeState::Replacing));
        if is_replaced {
            self.vacate(&core.image, partition, known, records);
        }

        // One partition can block a replacement for good, and the others should not wait for that.
        let is_vacated = is_replaced && self.vacates;
        let is_rebuilt = !is_vacated && self.repairs.rebuild(core, found);
        if is_replaced || is_rebuilt {
            return;
        }

        if !known.target.restores.is_empty() {
            self.refill(found);
        } else if known.is_automatic {
            self.cancel_if_stuck(partition, known, records);
        } else {
            self.leaders.check(core, &self.layout, found, records);
            if known.former.is_empty() {
                self.repairs.consider(core, found);
            }
        }
    }

    fn is(&self, node: NodeId, state: NodeState) -> bool {
        self.layout.state_of(node.0) == Some(state)
    }

    /// Takes a lost replica out of its partition, and notes that it is to be refilled.
    fn vacate(
        &mut self,
        image: &Image,
        partition: Partition,
        known: &Assignment,
        records: &mut Vec<MetadataRecord>,
    ) {
        self.findings.lost_replicas += 1;
        let survives = |node: &NodeId| !self.is(*node, NodeState::Replacing);
        let [nodes, voters] = [&known.target.nodes, known.quorum.voters()]
            .map(|it| Vec::from_iter(it.iter().copied().filter(survives)));
        let has_leader = known
            .leader
            .is_some_and(|it| voters.contains(&it.node) && image.cluster.is_current(it));
        if !has_leader && voters.len() < known.quorum.election_size() && !mutant("B59") {
            if self.findings.blockers.len() < BLOCKERS_MAX {
                self.findings
                    .blockers
                    .push((name_of(image, partition).to_owned(), partition.1.0));
            }
        } else if self.vacates && nodes != known.target.nodes {
            let restores = if known.target.factor() > known.target.nodes.len() {
                &known.target.restores
            } else {
                &known.target.nodes
            };
            let nodes = if nodes.is_empty() { voters } else { nodes };
            records.extend(reassignment(partition, known, nodes, restores));
        }
    }

    /// Gives a lost replica to the node that has replaced its own, or after a while to any other.
    fn refill(&mut self, found: Found<'_>) {
        let (target, mut nodes) = (&found.known.target, found.known.target.nodes.clone());
        self.findings.short += 1;
        for (at, lost) in target
            .restores
            .iter()
            .enumerate()
            .filter(|it| !target.nodes.contains(it.1))
        {
            let state = self.layout.state_of(lost.0);
            self.findings
                .vacancies
                .extend(state.is_none().then_some(lost));
            let successor = match state {
                Some(NodeState::Active | NodeState::Maintenance) => Some(*lost),
                _ if self.gives_up => {
                    let racks = &found.topic.config.leader_racks;
                    let substitutes = &self.repairs.substitutes;
                    let best = substitutes.best(&ids(&nodes), None, found.bytes, racks);
                    best.map(|it| NodeId(it.node))
                }
                _ => None,
            };
            if let Some(node) =
                successor.filter(|it| nodes.len() < target.factor() && !nodes.contains(it))
            {
                nodes.insert(at.min(nodes.len()), node);
                self.repairs.substitutes.add(node.0, found.bytes);
            }
        }
        if nodes != target.nodes {
            self.refills.push_back(move_to(found, ids(&nodes), 0));
        }
    }

    /// A move to a node that stays down or unhealthy would never end. A move to a full disk would also harm
    /// the other replicas there, so it ends at once, unless it raises the replication factor.
    fn cancel_if_stuck(
        &mut self,
        partition: Partition,
        known: &Assignment,
        records: &mut Vec<MetadataRecord>,
    ) {
        let is_stuck = |it| {
            known.is_arriving(it)
                && (self.is(it, NodeState::Down) || self.is(it, NodeState::Unhealthy))
        };
        let is_full = |it: NodeId| {
            known.is_arriving(it) && self.layout.disk_of(it.0).is_some_and(Disk::is_full)
        };
        let overflows = known.target.nodes.len() == known.former.len()
            && known.replicas().any(is_full)
            && !mutant("B73");
        if (overflows || self.gives_up && known.replicas().any(is_stuck))
            && known.former.iter().all(|it| known.has_replica(*it))
        {
            self.findings.overflowing += usize::from(overflows);
            records.extend(reassignment(partition, known, known.former.clone(), &[]));
        }
    }
}
