//! What the metadata says of a partition: who leads it, who votes in it, and who is to have it.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId};

use crate::partition::message::Incarnation;
use crate::partition::quorum::Quorum;

/// The replicas that a partition is to have. They become voters when they have caught up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The preferred leader first.
    pub nodes: Vec<NodeId>,
    /// Kafka's `min.insync.replicas`.
    pub min_insync: usize,
    /// Kafka's `unclean.leader.election.enable`.
    pub allows_unclean: bool,
    /// While a lost replica is being replaced: the nodes before the loss. Their number still decides how
    /// many copies an acknowledgement needs.
    pub restores: Vec<NodeId>,
}

impl Target {
    /// The replication factor, which counts replicas that are being replaced.
    #[must_use]
    pub fn factor(&self) -> usize {
        self.nodes.len().max(if mutant("P53") {
            0
        } else {
            self.restores.len()
        })
    }

    /// What the voters are when nothing is missing.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        Quorum::new(self.nodes.clone(), self.min_insync.min(self.nodes.len()))
    }

    /// Voters that are gone are given up only as long as so many stay: what is acknowledged is on half of
    /// the replicas at least, and never on fewer than `min.insync.replicas`.
    #[must_use]
    pub fn voters_min(&self) -> usize {
        self.factor().div_ceil(2).max(self.min_insync)
    }
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub epoch: Epoch,
    pub leader: Option<Incarnation>,
    pub quorum: Quorum,
    /// It counts changes of the quorum and of the target, as Kafka's partition epoch does.
    pub version: u32,
    pub target: Target,
    /// Where it was to be before an operator has moved it. Empty once it has moved.
    pub former: Vec<NodeId>,
    /// The last epoch whose leader was elected though it may have lacked committed records.
    pub unclean_epoch: Option<Epoch>,
    /// An operator has placed it, so the balancer leaves it alone.
    pub is_pinned: bool,
    /// The controller has started its reassignment, and throttles it.
    pub is_automatic: bool,
}

impl Assignment {
    /// Of a partition whose voters are those that it is to have.
    #[must_use]
    pub fn new(epoch: Epoch, leader: Option<Incarnation>, quorum: Quorum) -> Assignment {
        Assignment {
            epoch,
            leader,
            target: Target {
                nodes: quorum.voters().to_vec(),
                min_insync: quorum.commit_size(),
                allows_unclean: false,
                restores: Vec::new(),
            },
            quorum,
            version: 0,
            former: Vec::new(),
            unclean_epoch: None,
            is_pinned: false,
            is_automatic: false,
        }
    }

    /// An operator wants it on these nodes, and it moves until they are its voters.
    pub fn reassign(&mut self, nodes: &[NodeId]) {
        if self.former.is_empty() {
            self.former.clone_from(&self.target.nodes);
        }
        self.target.nodes = nodes.to_vec();
        self.version += 1;
        self.settle();
    }

    /// It has other voters.
    pub fn change_voters(&mut self, quorum: &Quorum) {
        self.quorum.clone_from(quorum);
        self.version += 1;
        self.settle();
    }

    /// Another replica leads it.
    pub fn elect(&mut self, epoch: Epoch, leader: Incarnation) {
        (self.epoch, self.leader) = (epoch, Some(leader));
        self.settle();
    }

    /// A replica leads it that may lack committed records. It is the only voter until others have its log.
    pub fn elect_uncleanly(&mut self, epoch: Epoch, leader: Incarnation) {
        self.unclean_epoch = Some(epoch);
        self.target.restores.clear();
        self.elect(epoch, leader);
        self.change_voters(&Quorum::new(vec![leader.node], 1));
    }

    /// Whether a node's log, which ends in this epoch, may have committed records that an unclean election
    /// has given up. Nothing can be cut off such a log: the node begins with an empty one.
    #[must_use]
    pub fn supersedes(&self, node: NodeId, last_epoch: Epoch) -> bool {
        Some(last_epoch) < self.unclean_epoch && !self.quorum.voters().contains(&node)
    }

    /// How many voters have to be there for `acks=all`. The quorum may lag behind `min.insync.replicas`:
    /// when that was raised while a voter was gone, after an unclean election, and during a replacement.
    #[must_use]
    pub fn voters_needed(&self) -> usize {
        let wanted = self.target.min_insync.min(self.target.factor());
        let possible = match self.unclean_epoch {
            Some(_) => wanted,
            None if !self.target.restores.is_empty() => wanted,
            None => wanted.min(self.quorum.voters().len()),
        };
        possible.max(self.quorum.commit_size())
    }

    /// It is where it is to be, or is to be where it was: nothing moves any more.
    fn settle(&mut self) {
        let nodes = &self.target.nodes;
        let has_left = self
            .leader
            .is_none_or(|leader| nodes.contains(&leader.node));
        // In the same order: the first one is to lead.
        if nodes == self.quorum.voters() && has_left || self.former == *nodes {
            self.former.clear();
            self.is_automatic = false;
            if nodes.len().min(self.quorum.voters().len()) >= self.target.restores.len() {
                self.target.restores.clear();
            }
        }
    }

    /// The nodes that have the partition's log: those that are to have it first, then those that still
    /// vote, and who leads until somebody else does.
    pub fn replicas(&self) -> impl Iterator<Item = NodeId> + '_ {
        let (wanted, voters) = (&self.target.nodes, self.quorum.voters());
        let leaving = voters.iter().filter(|node| !wanted.contains(node));
        let leader = self.leader.map(|leader| leader.node);
        let leader = leader.filter(|node| !wanted.contains(node) && !voters.contains(node));
        wanted.iter().chain(leaving).copied().chain(leader)
    }

    /// Whether a node is about to get the partition, and has not caught up yet: nothing is missing there.
    #[must_use]
    pub fn is_arriving(&self, node: NodeId) -> bool {
        let has_it = self.former.contains(&node) || self.quorum.voters().contains(&node);
        !self.former.is_empty() && self.target.nodes.contains(&node) && !has_it
    }

    /// Whether a node has the partition's log.
    #[must_use]
    pub fn has_replica(&self, node: NodeId) -> bool {
        let leads = self.leader.is_some_and(|leader| leader.node == node);
        leads || self.target.nodes.contains(&node) || self.quorum.voters().contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_weakens_no_acknowledgement() {
        let all = [1, 2, 3].map(NodeId);
        for (min_insync, needed) in [(1, 2), (3, 3)] {
            let mut it = Assignment::new(Epoch(1), None, Quorum::new(all.to_vec(), min_insync));
            (it.target.min_insync, it.target.restores) = (min_insync, all.to_vec());
            for nodes in [&all[..2], &all] {
                it.reassign(nodes);
                assert_eq!(
                    (it.target.voters_min(), it.voters_needed()),
                    (needed, needed)
                );
                it.change_voters(&it.target.quorum());
                assert_eq!(
                    (it.target.voters_min(), it.voters_needed()),
                    (needed, needed)
                );
                assert_eq!(it.target.restores.is_empty(), nodes == all);
            }
        }
    }
}
