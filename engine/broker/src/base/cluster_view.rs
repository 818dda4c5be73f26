//! Which nodes this core can reach, and which are in sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::{NodeId, Now};
use highwater_consensus::{Assignment, Partition};
use highwater_membership::SyncState;
use highwater_replication::NodeSync;

/// A node that was lost is listed for so long as a broker, as long as Kafka takes to miss one. librdkafka
/// ends its connection to a broker that is listed no more, and a partition whose new leader the same answer
/// names is without a broker then until it asks again, up to a second later.
pub(crate) const LISTED_MS: u64 = 9_000;
/// Others lead in place of a lost node long before. One that leads nevertheless is lost to this node alone.
pub(crate) const REPLACED_MS: u64 = 2_000;

/// The nodes that this core can speak to.
#[derive(Clone, Debug)]
pub struct ClusterView {
    reachable: BTreeSet<NodeId>,
    /// Which replicas each node has in sync; none if the node is missing here.
    in_sync: BTreeMap<NodeId, Arc<SyncState>>,
    /// Those that were lost, and when.
    pub(crate) lost: BTreeMap<NodeId, Now>,
    /// When this core has looked at its clock last.
    now: Now,
    /// Those that the log has as reachable.
    reported: BTreeSet<NodeId>,
    pub(crate) me: NodeId,
    /// Gossip says that no other node reaches these either.
    pub(crate) down: Vec<NodeId>,
    /// This node is cut off: its metadata may be stale.
    pub(crate) is_isolated: bool,
    /// Counts changes of the links and of the replicas in sync.
    pub(crate) changes: u64,
}

impl ClusterView {
    /// Of a node that has reached nobody yet.
    #[must_use]
    pub fn new(me: NodeId) -> ClusterView {
        ClusterView {
            reachable: BTreeSet::from([me]),
            in_sync: BTreeMap::new(),
            lost: BTreeMap::new(),
            now: Now::default(),
            reported: BTreeSet::from([me]),
            me,
            down: Vec::new(),
            is_isolated: false,
            changes: 0,
        }
    }

    pub(crate) fn reach(&mut self, node: NodeId) {
        self.reachable.insert(node);
        self.changes += 1;
        self.lost.remove(&node);
    }

    pub(crate) fn lose(&mut self, now: Now, node: NodeId) {
        if self.reachable.remove(&node) {
            self.lost.insert(node, now);
            self.changes += 1;
        }
    }

    pub(crate) fn note_in_sync(&mut self, node: NodeId, state: NodeSync) {
        self.changes += u64::from(self.in_sync.get(&node) != state.as_ref());
        match state {
            Some(state) => self.in_sync.insert(node, state),
            None => self.in_sync.remove(&node),
        };
    }

    /// Whether a node's replica belongs to the ISR of a partition, provided that the node is up.
    pub(crate) fn is_in_sync(
        &self,
        node: NodeId,
        partition: Partition,
        placed: &Assignment,
    ) -> bool {
        let is_voter = placed.quorum.voters().contains(&node);
        let leads = placed.leader.is_some_and(|it| it.node == node);
        let has_caught_up = || {
            self.in_sync
                .get(&node)
                .is_some_and(|it| it.has(partition, is_voter))
        };
        (is_voter || placed.is_arriving(node)) && (leads || has_caught_up())
    }

    /// Whether all replicas of this node are in sync.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.in_sync
            .get(&self.me)
            .is_some_and(|it| it.behind.is_empty())
    }

    /// Time has passed.
    pub(crate) fn tick(&mut self, now: Now) {
        self.now = now;
    }

    /// Whether a node was lost, and so long ago.
    pub(crate) fn is_down_for(&self, node: NodeId, ms: u64) -> bool {
        let lost_at = self.lost.get(&node);
        lost_at.is_some_and(|lost_at| self.now.reached(lost_at.plus_ms(ms)))
    }

    /// Whether clients are sent to the leader of a partition. A client may know this node alone, and ask it
    /// again and again: it has to hear of a leader that others reach.
    pub(crate) fn leads(&self, replicas: &Assignment) -> Option<NodeId> {
        let leader = replicas.leader?.node;
        let is_replaceable = replicas.quorum.voters().len() > 1;
        let is_up = match leader == self.me {
            true => !self.is_isolated || !is_replaceable,
            false => self.has(leader) || is_replaceable && self.is_up_for_others(leader),
        };
        is_up.then_some(leader)
    }

    /// Whether a node would have been replaced as a leader by now if others could not reach it either. On
    /// a node that reaches no majority that means nothing, nor where too few replicas are left to elect
    /// another one: gossip tells.
    pub(crate) fn is_up_for_others(&self, node: NodeId) -> bool {
        self.is_down_for(node, REPLACED_MS) && !self.is_isolated && !self.down.contains(&node)
    }

    /// Whether a record can be on as many disks as it has to be. A node that was lost just now may be back
    /// sooner than a client asks again.
    pub(crate) fn has_enough(&self, replicas: &Assignment) -> bool {
        let voters = replicas.quorum.voters().iter();
        let there = voters.filter(|node| !self.is_down_for(**node, REPLACED_MS));
        there.count() >= replicas.voters_needed()
    }

    /// Tells what has changed since the last call. One connection that replaces another is no news.
    pub(crate) fn report_changes(&mut self, report: impl Fn(NodeId, bool)) {
        if self.reported != self.reachable {
            self.reported
                .difference(&self.reachable)
                .for_each(|node| report(*node, false));
            self.reachable
                .difference(&self.reported)
                .for_each(|node| report(*node, true));
            self.reported.clone_from(&self.reachable);
        }
    }

    /// The other nodes that can be reached.
    pub(crate) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.reachable
            .iter()
            .copied()
            .filter(|node| *node != self.me)
    }

    /// Whether a node can be reached, or is this one.
    #[must_use]
    pub fn has(&self, node: NodeId) -> bool {
        self.reachable.contains(&node)
    }
}
