//! What the metadata log says of nodes and leaders, up to some record.
//!
//! Every node applies the same records in the same order, so all of them come to the same state. Whether a
//! record has an effect depends on nothing else.

mod partition_map;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, DiskId, Epoch, NodeId, PartitionIndex, TopicId};
use highwater_consensus::{Assignment, Incarnation, Partition, Quorum};

use self::partition_map::PartitionMap;
pub use self::partition_map::Row as PartitionRow;
use crate::record::{Record, Registration};
use crate::slots::{SlotKinds, core_of_slot, is_modulo};
use crate::spreading::CoreLoads;
use crate::version;

/// A node as it registered last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub incarnation: Incarnation,
    pub registration: Registration,
}

/// What a record has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Controller(NodeId),
    Registered(NodeId),
    Removed(NodeId),
    Elected(Partition),
    /// Its voters are others, or the nodes that are to have it.
    Reassigned(Partition),
    /// Its preferred replica is to lead it.
    TransferRequested(Partition),
    /// The cluster has a later version.
    Finalized,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The last controller, and its term.
    controller: Option<(NodeId, Epoch)>,
    nodes: BTreeMap<NodeId, Node>,
    removed_disks: BTreeMap<NodeId, Vec<DiskId>>,
    drained: BTreeSet<NodeId>,
    partitions: PartitionMap<Assignment>,
    /// How many partitions that others could lead as well each node leads.
    led: BTreeMap<NodeId, usize>,
    /// The last version that was finalized.
    finalized: Option<u16>,
    /// Some partition has had an unclean election.
    had_unclean_election: bool,
    balances_by_default: bool,
    heals_by_default: bool,
    /// The partitions that the controller is moving.
    automatic: BTreeSet<Partition>,
    /// The number of partitions that lack the replica of a replaced node.
    refills_left: usize,
    /// The number of partitions with a modulo slot.
    modulo_slots: usize,
    /// New partitions begin after this epoch, which a restore sets beyond those of the lost cluster.
    pub first_epoch: Epoch,
}

/// Who leads a partition that others could lead as well.
fn replaceable_leader(assignment: &Assignment) -> Option<NodeId> {
    let leader = assignment.leader?;
    (assignment.quorum.voters().len() > 1).then_some(leader.node)
}

impl Cluster {
    /// Applies a record, which has this offset in the metadata log. `None` when it changes nothing, because
    /// what it rests on is not so any more.
    pub fn apply(&mut self, offset: u64, record: &Record) -> Option<Change> {
        match record {
            Record::ControllerElected { node, term } => {
                self.controller = Some((*node, *term));
                Some(Change::Controller(*node))
            }
            Record::Register {
                registration,
                replaces,
            } => {
                let node = registration.node;
                if self.incarnation(node) != *replaces && !mutant("C01") {
                    return None;
                }
                let incarnation = Incarnation {
                    node,
                    registration: offset,
                };
                let registration = registration.clone();
                let known = Node {
                    incarnation,
                    registration,
                };
                self.nodes.insert(node, known);
                Some(Change::Registered(node))
            }
            Record::Elect {
                partition,
                epoch,
                leader,
                counted,
                version,
            } => {
                let is_as_fenced =
                    counted.iter().all(|replica| self.is_current(*replica)) || mutant("C02");
                let assignment = self.partition(*partition)?;
                let is_later = *epoch > assignment.epoch || mutant("C03");
                let is_of_voters = *version == assignment.version || mutant("C06");
                if !is_as_fenced || !is_later || !is_of_voters {
                    return None;
                }
                self.change(*partition, |assignment| assignment.elect(*epoch, *leader));
                Some(Change::Elected(*partition))
            }
            Record::BalanceByDefault => {
                self.balances_by_default = true;
                None
            }
            Record::HealByDefault => {
                self.heals_by_default = true;
                None
            }
            Record::Finalize { version } => (*version > self.version()).then(|| {
                self.finalized = Some(*version);
                Change::Finalized
            }),
            Record::ElectUncleanly { .. }
            | Record::ChangeVoters { .. }
            | Record::Reassign { .. }
            | Record::TransferLeadership { .. }
            | Record::Remove(_) => self.rearrange(record),
        }
    }

    /// Other voters, other places, other leaders, or a node less.
    fn rearrange(&mut self, record: &Record) -> Option<Change> {
        match record {
            Record::ChangeVoters {
                partition,
                epoch,
                version,
                quorum,
            } => {
                let known = self.partition(*partition)?;
                let is_led = known.epoch == *epoch || mutant("C07");
                if !is_led || known.version != *version && !mutant("C08") {
                    return None;
                }
                self.change(*partition, |assignment| assignment.change_voters(quorum));
                Some(Change::Reassigned(*partition))
            }
            Record::ElectUncleanly {
                partition,
                epoch,
                leader,
                version,
                ..
            } => {
                let known = self.partition(*partition)?;
                if *epoch <= known.epoch || *version != known.version || !self.is_current(*leader) {
                    return None;
                }
                self.had_unclean_election = true;
                self.change(*partition, |it| it.elect_uncleanly(*epoch, *leader));
                Some(Change::Elected(*partition))
            }
            Record::Remove(incarnation) => {
                let node = incarnation.node;
                if !self.is_current(*incarnation) || self.has_replicas(node) {
                    return None;
                }
                self.nodes.remove(&node);
                Some(Change::Removed(node))
            }
            Record::TransferLeadership { partition, epoch } => {
                let known = self.partition(*partition)?;
                (known.epoch == *epoch).then_some(Change::TransferRequested(*partition))
            }
            Record::Reassign { partition, nodes } => {
                let known = self.partition(*partition)?;
                if nodes.is_empty() || known.target.nodes == *nodes {
                    return None;
                }
                self.change(*partition, |assignment| assignment.reassign(nodes));
                Some(Change::Reassigned(*partition))
            }
            Record::ControllerElected { .. }
            | Record::Register { .. }
            | Record::Elect { .. }
            | Record::BalanceByDefault
            | Record::HealByDefault
            | Record::Finalize { .. } => None,
        }
    }

    fn change(&mut self, partition: Partition, change: impl FnOnce(&mut Assignment)) {
        let Some(assignment) = self.partitions.get_mut(partition) else {
            return;
        };
        let former = replaceable_leader(assignment);
        self.refills_left -= usize::from(!assignment.target.restores.is_empty());
        change(assignment);
        self.refills_left += usize::from(!assignment.target.restores.is_empty());
        let later = replaceable_leader(assignment);
        match assignment.is_automatic {
            true => self.automatic.insert(partition),
            false => self.automatic.remove(&partition),
        };
        self.count_leader(former, later);
    }

    /// Sets `min.insync.replicas` and `unclean.leader.election.enable` of partitions of a topic. Their
    /// leaders then change the quorums.
    pub fn configure(
        &mut self,
        topic: TopicId,
        partitions: Range<u32>,
        min_insync: usize,
        allows_unclean: bool,
    ) {
        let min_insync = min_insync.max(1);
        let is_outdated = |Assignment { target, .. }: &Assignment| {
            (target.min_insync, target.allows_unclean) != (min_insync, allows_unclean)
        };
        self.partitions
            .change_range(topic, partitions, is_outdated, |assignment| {
                assignment.target.min_insync = min_insync;
                assignment.target.allows_unclean = allows_unclean;
            });
    }

    /// Notes new and changed assignments from now on, until [`Cluster::share_changes`].
    pub fn note_changes(&mut self) {
        self.partitions.note_changes();
    }

    /// Lets the copies of a cluster that have made the same changes keep one instance of each changed
    /// assignment. `agree` gets those of this copy, and returns those that all copies should use.
    pub fn share_changes<'a>(
        &mut self,
        agree: impl FnOnce(Vec<Arc<Assignment>>) -> &'a [Arc<Assignment>],
    ) {
        self.partitions.share_changes(agree);
    }

    /// A partition that a snapshot has created is in this state.
    pub fn restore(
        &mut self,
        partition: Partition,
        (version, quorum): (u32, Quorum),
        [nodes, former]: [Vec<NodeId>; 2],
    ) {
        self.change(partition, |assignment| {
            (assignment.version, assignment.quorum) = (version, quorum);
            (assignment.target.nodes, assignment.former) = (nodes, former);
        });
    }

    /// A snapshot says that a partition had its last unclean election in this epoch.
    pub fn restore_unclean_epoch(&mut self, partition: Partition, epoch: Epoch) {
        self.had_unclean_election = true;
        self.change(partition, |it| it.unclean_epoch = Some(epoch));
    }

    /// Sets the fields of these names in a partition's [`Assignment`].
    pub fn note_placement(
        &mut self,
        partition: Partition,
        [is_pinned, is_automatic]: [bool; 2],
        restores: Vec<NodeId>,
    ) {
        self.change(partition, |it| {
            (it.is_pinned, it.is_automatic, it.target.restores) =
                (is_pinned, is_automatic, restores)
        });
    }

    /// The partitions that the controller is moving.
    pub fn automatic_moves(&self) -> impl ExactSizeIterator<Item = (Partition, &Assignment)> {
        self.automatic
            .iter()
            .map(|it| (*it, self.partition(*it).expect("a moving partition exists")))
    }

    /// The number of partitions that lack the replica of a replaced node.
    #[must_use]
    pub fn refills_left(&self) -> usize {
        self.refills_left
    }

    /// The disks of nodes with this id that an operator has removed, newest first. They may not register.
    #[must_use]
    pub fn removed_disks(&self, node: NodeId) -> &[DiskId] {
        self.removed_disks.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Replaces [`Cluster::removed_disks`] of a node.
    pub fn set_removed_disks(&mut self, node: NodeId, disks: Vec<DiskId>) {
        self.removed_disks.insert(node, disks);
    }

    /// Whether an operator has drained a node, which then gives up its vote too.
    #[must_use]
    pub fn is_drained(&self, node: NodeId) -> bool {
        self.drained.contains(&node)
    }

    /// Sets [`Cluster::is_drained`] of a node.
    pub fn set_drained(&mut self, node: NodeId, is_drained: bool) {
        if is_drained {
            self.drained.insert(node);
        } else {
            self.drained.remove(&node);
        }
    }

    /// See [`Record::HealByDefault`].
    #[must_use]
    pub fn heals_by_default(&self) -> bool {
        self.heals_by_default
    }

    /// See [`Record::BalanceByDefault`].
    #[must_use]
    pub fn balances_by_default(&self) -> bool {
        self.balances_by_default
    }

    /// Whether any partition has had an unclean election.
    #[must_use]
    pub fn had_unclean_election(&self) -> bool {
        self.had_unclean_election
    }

    /// Whether a partition of this topic has had one.
    #[must_use]
    pub fn had_unclean_election_in(&self, topic: TopicId) -> bool {
        self.had_unclean_election
            && self
                .partitions_from((topic, PartitionIndex(0)))
                .take_while(|((id, _), _)| *id == topic)
                .any(|(_, assignment)| assignment.unclean_epoch.is_some())
    }

    /// The [`version`] that is finalized.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.finalized.unwrap_or(version::UNNAMED)
    }

    /// There is a new partition. Nothing was ever written to it, so any of its replicas may lead first.
    pub fn create(
        &mut self,
        partition: Partition,
        (core_slot, quorum): (u32, Quorum),
        leader: Option<Incarnation>,
    ) {
        let (topic, index) = partition;
        let row = PartitionRow {
            index,
            core_slot,
            value: 0,
        };
        self.create_all(topic, &[row], vec![(quorum, leader)]);
    }

    /// [`Cluster::create`] for many partitions of a topic. Each row selects its quorum and leader.
    pub fn create_all(
        &mut self,
        topic: TopicId,
        rows: &[PartitionRow],
        values: Vec<(Quorum, Option<Incarnation>)>,
    ) {
        let assignments = values.into_iter().map(|(quorum, leader)| {
            let epoch = Epoch(self.first_epoch.0 + u32::from(leader.is_some()));
            Assignment::new(epoch, leader, quorum)
        });
        for (assignment, partitions) in self.partitions.insert(topic, rows, assignments) {
            if let Some(node) = replaceable_leader(assignment) {
                *self.led.entry(node).or_default() += partitions;
            }
        }
        self.modulo_slots += rows.iter().filter(|it| is_modulo(it.core_slot)).count();
    }

    /// A topic was deleted.
    pub fn remove_topic(&mut self, topic: TopicId) {
        let Some(removed) = self.partitions.remove_topic(topic) else {
            return;
        };
        let all = (topic, PartitionIndex(i32::MIN))..=(topic, PartitionIndex(i32::MAX));
        self.automatic.extract_if(all, |_| true).for_each(drop);
        self.modulo_slots -= removed.core_slots().filter(|it| is_modulo(*it)).count();

        for (assignment, partitions) in removed.into_values() {
            if !assignment.target.restores.is_empty() {
                self.refills_left -= partitions;
            }
            if let Some(led) = replaceable_leader(&assignment).and_then(|it| self.led.get_mut(&it))
            {
                *led -= partitions;
            }
        }
    }

    fn count_leader(&mut self, former: Option<NodeId>, later: Option<NodeId>) {
        if let Some(led) = former.and_then(|node| self.led.get_mut(&node)) {
            *led -= 1;
        }
        if let Some(node) = later {
            *self.led.entry(node).or_default() += 1;
        }
    }

    /// Whether a node has any replica.
    #[must_use]
    pub fn has_replicas(&self, node: NodeId) -> bool {
        self.partitions().any(|(_, it)| it.has_replica(node))
    }

    /// Whether a node leads any partition that others could lead as well.
    #[must_use]
    pub fn leads_replaceably(&self, node: NodeId) -> bool {
        self.led.get(&node).is_some_and(|led| *led > 0)
    }

    /// The last controller that the log knows, and its term.
    #[must_use]
    pub fn controller(&self) -> Option<(NodeId, Epoch)> {
        self.controller
    }

    /// The last registration of a node.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&Node> {
        self.nodes.get(&node)
    }

    /// All nodes that ever registered.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// The process that runs on a node, as far as the log knows.
    #[must_use]
    pub fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.node(node).map(|node| node.incarnation)
    }

    /// Whether no later process has registered on the same node.
    #[must_use]
    pub fn is_current(&self, incarnation: Incarnation) -> bool {
        self.incarnation(incarnation.node) == Some(incarnation)
    }

    /// Who has a partition, and who leads it.
    #[must_use]
    pub fn partition(&self, partition: Partition) -> Option<&Assignment> {
        self.partitions
            .get(partition)
            .map(|(_, assignment)| assignment)
    }

    /// Looks a topic up once, for the core slots and assignments of many of its partitions.
    pub fn placements<'a>(
        &'a self,
        topic: TopicId,
    ) -> impl Fn(PartitionIndex) -> Option<(u32, &'a Assignment)> {
        let rows = self.partitions.topic(topic);
        move |index| rows?.get(index)
    }

    /// The slot that selects a partition's core on each node: see [`core_of_slot`].
    #[must_use]
    pub fn core_slot(&self, partition: Partition) -> Option<u32> {
        self.partitions.get(partition).map(|(slot, _)| slot)
    }

    /// The core that a partition belongs to on a node, if both are known.
    #[must_use]
    pub fn core_of(&self, partition: Partition, node: NodeId) -> Option<CoreId> {
        let core_slot = self.core_slot(partition)?;
        let cores = self.node(node)?.registration.cores;
        Some(core_of_slot(core_slot, cores.max(1).into()))
    }

    /// The chooser of the slots of new partitions.
    #[must_use]
    pub fn core_loads(&self) -> CoreLoads {
        let cores = self
            .nodes
            .iter()
            .map(|(id, node)| (*id, node.registration.cores));
        let partitions = self
            .partitions
            .iter()
            .map(|(_, (slot, it))| (slot, &it.target.nodes[..]));
        CoreLoads::new(cores, self.partitions.count(), partitions)
    }

    /// The kinds of core slots that the links between nodes have to serve.
    #[inline]
    #[must_use]
    pub fn slot_kinds(&self) -> SlotKinds {
        if self.modulo_slots > 0 {
            SlotKinds::Both
        } else {
            SlotKinds::Range
        }
    }

    /// The partitions from this one on, in order.
    pub fn partitions_from(
        &self,
        first: Partition,
    ) -> impl Iterator<Item = (Partition, &Assignment)> {
        self.partitions
            .iter_from(first)
            .map(|(partition, (_, assignment))| (partition, assignment))
    }

    /// All partitions.
    pub fn partitions(&self) -> impl Iterator<Item = (Partition, &Assignment)> {
        self.partitions
            .iter()
            .map(|(partition, (_, assignment))| (partition, assignment))
    }
}
