//! Which nodes keep the metadata log: three as soon as there are three, and five as soon as there are five.
//! So the metadata survives as many losses as a partition with that many replicas.

use highwater_base::NodeId;
use highwater_consensus::{Voter, VoterSet};

use crate::cluster::{Cluster, Node};

fn voter_of(node: &Node) -> Voter {
    Voter {
        node: node.incarnation.node,
        disk: Some(node.registration.disk),
        address: node.registration.address,
    }
}

/// An even number survives no more losses than one less does.
fn voters_wanted(nodes: usize) -> usize {
    if nodes >= 5 { 5 } else { 3 }
}

/// The voters that the controller `me` had better change to, if others are better than the present ones:
/// one more, one less, or the same ones with the disks and addresses that are known by now. `leaving` is a
/// node that is to vote no more.
///
/// A node that cannot be reached keeps its vote until an operator removes it: it may be back soon, and with
/// every change a cluster survives less for a moment.
#[must_use]
pub fn next_voters(
    present: &VoterSet,
    me: NodeId,
    cluster: &Cluster,
    leaving: Option<NodeId>,
    is_up: impl Fn(NodeId) -> bool,
) -> Option<Vec<Voter>> {
    // The controller asks at every tick, so the usual case does not allocate.
    let is_current = |it: &Voter| cluster.node(it.node).map(voter_of).as_ref() == Some(it);
    let nodes = cluster.nodes().map(|it| it.incarnation.node);
    let available = nodes.filter(|it| present.voter(*it).is_some() || is_up(*it));
    if leaving.is_none()
        && present.voters.iter().all(is_current)
        && present.voters.len() == voters_wanted(available.count())
    {
        return None;
    }
    let mut voters = present.voters.clone();
    for voter in &mut voters {
        if let Some(node) = cluster.node(voter.node)
            && voter.disk.is_none_or(|disk| disk == node.registration.disk)
        {
            *voter = voter_of(node);
        }
    }
    if voters != present.voters {
        return Some(voters);
    }
    // A node may have become a voter just while it was removed.
    let is_removed = |voter: &&Voter| {
        let registered = cluster.node(voter.node).map(|node| node.registration.disk);
        voter.node != me && voter.disk.is_some() && voter.disk != registered
    };
    let leaving = voters
        .iter()
        .find(is_removed)
        .map(|voter| voter.node)
        .or(leaving);
    let rack = |node: NodeId| cluster.node(node)?.registration.rack.as_ref();
    let staying = voters.iter().map(|voter| voter.node);
    let staying: Vec<NodeId> = staying.filter(|node| Some(*node) != leaving).collect();
    let can_vote = |node: &&Node| {
        let id = node.incarnation.node;
        present.voter(id).is_none() && Some(id) != leaving && is_up(id)
    };
    let others: Vec<&Node> = cluster.nodes().filter(can_vote).collect();
    let wanted = voters_wanted(staying.len() + others.len());
    if staying.len() < wanted && staying.len() + others.len() >= wanted {
        let shares_rack = |node: &&&Node| {
            let own = node.registration.rack.as_ref();
            let mut racks = staying.iter().filter_map(|voter| rack(*voter));
            racks.any(|rack| Some(rack) == own)
        };
        let best = others
            .iter()
            .min_by_key(|it| (shares_rack(it), it.incarnation.node));
        voters.extend(best.map(|node| voter_of(node)));
        return Some(voters);
    }
    let is_spare = |voter: &Voter| voter.node != me && Some(voter.node) == leaving;
    let is_lost = |voter: &Voter| voter.node != me && !is_up(voter.node);
    let spare = voters.iter().position(is_spare).or_else(|| {
        let are_many = voters.len() > wanted;
        let lost = voters.iter().position(is_lost);
        let last = || voters.iter().rposition(|voter| voter.node != me);
        lost.or_else(last).filter(|_| are_many)
    })?;
    voters.remove(spare);
    Some(voters)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use highwater_base::DiskId;

    use super::*;
    use crate::record::{Record, Registration};

    fn cluster(racks: &[&str]) -> Cluster {
        let mut cluster = Cluster::default();
        for (node, rack) in (1..).zip(racks) {
            let registration = Registration {
                node: NodeId(node),
                disk: DiskId([node as u8; 16]),
                starts: 1,
                cores: 1,
                rack: Some((*rack).to_owned()),
                address: SocketAddr::from(([10, 0, 0, node as u8], 9093)),
                client_address: ("localhost".into(), 9092),
            };
            let record = Record::Register {
                registration,
                replaces: None,
            };
            cluster.apply(node as u64, &record);
        }
        cluster
    }

    /// The nodes of the sets that follow each other until nothing is better.
    fn changes(
        cluster: &Cluster,
        voters: &[i32],
        leaving: Option<i32>,
        lost: &[i32],
    ) -> Vec<Vec<i32>> {
        let known = voters.iter().map(|node| cluster.node(NodeId(*node)));
        let known = known.map(|node| voter_of(node.expect("it has registered")));
        let mut set = VoterSet::founding(known.collect());
        let mut seen = Vec::new();
        let there = |node: NodeId| !lost.contains(&node.0);
        while let Some(next) = next_voters(&set, NodeId(1), cluster, leaving.map(NodeId), there) {
            assert!(set.is_next_to(&next), "{set:?} to {next:?}");
            seen.push(next.iter().map(|voter| voter.node.0).collect());
            set.voters = next;
            assert!(seen.len() < 9, "it comes to an end: {seen:?}");
        }
        seen
    }

    #[test]
    fn three_nodes_keep_the_metadata_as_soon_as_there_are_three() {
        let two = cluster(&["a", "b"]);
        assert!(changes(&two, &[1], None, &[]).is_empty());
        let four = cluster(&["a", "a", "b", "c"]);
        assert_eq!(
            changes(&four, &[1], None, &[]),
            [vec![1, 3], vec![1, 3, 4]],
            "on different racks"
        );
        assert!(changes(&four, &[1, 2, 3], None, &[]).is_empty());
        assert!(
            changes(&four, &[1, 2, 3], None, &[2]).is_empty(),
            "it may come back"
        );
    }

    #[test]
    fn five_nodes_keep_the_metadata_while_there_are_five() {
        let six = cluster(&["a", "b", "c", "d", "e", "f"]);
        assert_eq!(
            changes(&six, &[1, 2, 3], None, &[4]).pop(),
            Some(vec![1, 2, 3, 5, 6])
        );
        assert!(changes(&six, &[1, 2, 3], None, &[4, 5]).is_empty());
        assert!(
            changes(&six, &[1, 2, 3, 4, 5], None, &[4, 5]).is_empty(),
            "they may come back"
        );
        assert_eq!(
            changes(&six, &[1, 2, 3, 4, 5], Some(2), &[2]).pop(),
            Some(vec![1, 3, 4, 5, 6])
        );
        assert_eq!(
            changes(&six, &[1, 2, 3, 4, 5], Some(2), &[2, 6]).pop(),
            Some(vec![1, 3, 4])
        );
    }

    #[test]
    fn whoever_leaves_is_replaced_first_where_there_is_another_one() {
        let four = cluster(&["a", "b", "c", "d"]);
        let replaced = [vec![1, 2, 3, 4], vec![1, 3, 4]];
        assert_eq!(changes(&four, &[1, 2, 3], Some(2), &[2]), replaced);
        assert_eq!(changes(&four, &[1, 2, 3], Some(2), &[2, 4]), [vec![1, 3]]);
        assert!(
            changes(&four, &[1, 2, 3], Some(1), &[4]).is_empty(),
            "not itself"
        );
        assert_eq!(changes(&four, &[1, 3], None, &[]), [vec![1, 3, 2]]);
        // The controller has changed in between.
        assert_eq!(changes(&four, &[1, 2, 3, 4], None, &[2]), [vec![1, 3, 4]]);
    }

    #[test]
    fn a_node_that_was_removed_loses_the_vote_that_it_got_meanwhile() {
        let set = VoterSet::founding(cluster(&["a", "b", "c"]).nodes().map(voter_of).collect());
        let next = next_voters(&set, NodeId(1), &cluster(&["a", "b"]), None, |_| true);
        assert_eq!(next.as_deref(), Some(&set.voters[..2]));
    }

    #[test]
    fn disks_and_addresses_are_known_when_nodes_have_joined() {
        let cluster = cluster(&["a", "b", "c"]);
        let founders = [1, 2, 3].map(|node| Voter {
            disk: None,
            ..voter_of(cluster.node(NodeId(node)).expect("registered"))
        });
        let set = VoterSet::founding(founders.to_vec());
        let next = next_voters(&set, NodeId(1), &cluster, None, |_| true);
        let disks = next.expect("something is new").into_iter();
        assert!(disks.map(|voter| voter.disk).all(|disk| disk.is_some()));
    }
}
