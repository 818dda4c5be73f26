//! Which nodes keep the metadata log: three, or five if there are five, in as many racks as possible.
//!
//! Five voters survive two failed nodes. Three are better only where five would put a majority into one
//! rack and three would not. The controller derives the wanted voters from the nodes, and gets there by
//! adding or removing one voter at a time. It keeps no state for that, so any controller can continue.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_consensus::{Voter, VoterSet};

use crate::cluster::{Cluster, Node};

/// An even number of voters survives no more failures than one less.
const FEW: usize = 3;
const MANY: usize = 5;

/// What the controller knows of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// The node is healthy and follows the metadata log, so it can become a voter.
    Fit,
    /// The node follows the metadata log, but is unhealthy or in maintenance.
    Unfit,
    /// The node keeps its vote, because it may be back soon.
    Down,
    /// The node has been down for so long that another one should have its vote.
    Lost,
}

/// The controller's next step towards the wanted voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// One voter more or less, or the same voters with their present disks and addresses.
    To(Vec<Voter>),
    /// The controller's own node should vote no more. Only another controller can remove it.
    StepDown,
}

/// A voter, or a node that can become one.
#[derive(Clone, Copy, Debug)]
struct Candidate<'a> {
    node: NodeId,
    /// A node without a rack counts as a rack of its own.
    rack: Option<&'a str>,
    votes: bool,
    presence: Presence,
    /// The node is drained or lost, and keeps its vote only while too few others can have it.
    is_retiring: bool,
}

impl Candidate<'_> {
    fn rack_mates(&self, others: &[Candidate<'_>]) -> usize {
        let is_mate = |other: &&Candidate<'_>| {
            other.node != self.node && self.rack.is_some() && other.rack == self.rack
        };
        others.iter().filter(is_mate).count()
    }
}

fn voter_of(node: &Node) -> Voter {
    Voter {
        node: node.incarnation.node,
        disk: Some(node.registration.disk),
        address: node.registration.address,
    }
}

/// The next step for the controller `me`, if other voters are better than the present ones. `leaving` is a
/// node that is being removed from the cluster.
#[must_use]
pub fn next_voters(
    present: &VoterSet,
    me: NodeId,
    cluster: &Cluster,
    leaving: Option<NodeId>,
    presence: impl Fn(NodeId) -> Presence,
) -> Option<VoterChange> {
    let mut voters = present.voters.clone();
    for voter in &mut voters {
        if let Some(node) = cluster.node(voter.node)
            && voter.disk.is_none_or(|disk| disk == node.registration.disk)
        {
            *voter = voter_of(node);
        }
    }
    if voters != present.voters {
        return Some(VoterChange::To(voters));
    }

    let wanted = choose(candidates(present, me, cluster, leaving, &presence), me);
    let missing = wanted.iter().find(|node| present.voter(**node).is_none());
    let spare = (present.nodes().into_iter())
        .filter(|node| *node != me && !wanted.contains(node))
        .max_by_key(|node| (presence(*node), *node));

    // A successor joins before its predecessor leaves, so the cluster never has too few voters.
    match (missing, spare) {
        (Some(node), _) if voters.len() <= wanted.len() || spare.is_none() => {
            voters.push(voter_of(cluster.node(*node)?));
        }
        (_, Some(node)) => {
            // Fewer voters in better racks can wait until they are all up. Meanwhile every vote counts.
            let is_optional = presence(node) < Presence::Down
                && Some(node) != leaving
                && !cluster.is_drained(node);
            let absent = wanted.iter().find(|it| presence(**it) >= Presence::Down);
            let removed = match absent.filter(|_| is_optional) {
                None => node,
                // One voter has to go, and without the absent one the others survive more.
                Some(absent) if voters.len().is_multiple_of(2) => *absent,
                Some(_) => return None,
            };
            voters.retain(|voter| voter.node != removed);
        }
        (_, None) => {
            let retires = !wanted.contains(&me) && cluster.is_drained(me);
            return retires.then_some(VoterChange::StepDown);
        }
    }

    // Without a majority of the new voters the cluster would have no controller, and no way back.
    let is_up = |voter: &&Voter| presence(voter.node) < Presence::Down;
    let has_majority = 2 * voters.iter().filter(is_up).count() > voters.len();
    (has_majority || mutant("C41")).then_some(VoterChange::To(voters))
}

/// The voters that may stay, and the nodes that may join them.
fn candidates<'a>(
    present: &VoterSet,
    me: NodeId,
    cluster: &'a Cluster,
    leaving: Option<NodeId>,
    presence: impl Fn(NodeId) -> Presence,
) -> Vec<Candidate<'a>> {
    // A node may have become a voter just while it was removed.
    let is_removed = |voter: &Voter| {
        let registered = cluster.node(voter.node).map(|node| node.registration.disk);
        voter.node != me && voter.disk.is_some() && voter.disk != registered
    };
    let voters = present.voters.iter().filter(|voter| !is_removed(voter));
    let others = cluster.nodes().map(|node| node.incarnation.node);
    let others = others.filter(|node| {
        present.voter(*node).is_none()
            && presence(*node) == Presence::Fit
            && !cluster.is_drained(*node)
    });

    let candidate = |node: NodeId| Candidate {
        node,
        rack: cluster
            .node(node)
            .and_then(|known| known.registration.rack.as_deref()),
        votes: present.voter(node).is_some(),
        presence: presence(node),
        is_retiring: cluster.is_drained(node) || presence(node) == Presence::Lost,
    };
    (voters.map(|voter| voter.node).chain(others))
        .filter(|node| Some(*node) != leaving)
        .map(candidate)
        .collect()
}

/// The best voters among the candidates. Of equally good ones the present voters stay.
fn choose(mut candidates: Vec<Candidate<'_>>, me: NodeId) -> Vec<NodeId> {
    if candidates.len() < FEW {
        // A second voter would only be a second node whose failure stops the cluster.
        candidates.retain(|candidate| candidate.votes);
    }

    let mut chosen: Vec<Candidate<'_>> = Vec::with_capacity(MANY);
    while chosen.len() < MANY {
        let cost = |at: &usize| {
            let it = &candidates[*at];
            let rack_mates = if mutant("C42") {
                0
            } else {
                it.rack_mates(&chosen)
            };
            let is_other = it.node != me;
            (
                it.is_retiring,
                rack_mates,
                is_other,
                !it.votes,
                it.presence,
                it.node,
            )
        };
        let Some(best) = (0..candidates.len()).min_by_key(cost) else {
            break;
        };
        chosen.push(candidates.swap_remove(best));
    }

    let has_many = chosen.len() == MANY && chosen.iter().all(|it| !it.is_retiring);
    if !has_many || !survive_any_rack(&chosen) && survive_any_rack(&chosen[..FEW]) {
        chosen.truncate(FEW);
    }
    chosen.iter().map(|candidate| candidate.node).collect()
}

fn survive_any_rack(voters: &[Candidate<'_>]) -> bool {
    voters
        .iter()
        .all(|voter| 2 * (1 + voter.rack_mates(voters)) < voters.len())
}

#[cfg(test)]
mod tests;
