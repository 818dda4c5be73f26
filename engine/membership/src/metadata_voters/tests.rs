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

fn voter_set(cluster: &Cluster, voters: &[i32]) -> VoterSet {
    let known = voters.iter().map(|node| cluster.node(NodeId(*node)));
    let known = known.map(|node| voter_of(node.expect("it has registered")));
    VoterSet::founding(known.collect())
}

/// The nodes of the sets that follow each other until nothing is better. Node 1 is the controller until
/// it steps down.
fn changes_with(
    cluster: &Cluster,
    voters: &[i32],
    leaving: Option<i32>,
    presence: impl Fn(NodeId) -> Presence,
) -> Vec<Vec<i32>> {
    let (mut set, mut me, mut seen) = (voter_set(cluster, voters), NodeId(1), Vec::new());
    for _ in 0..12 {
        match next_voters(&set, me, cluster, leaving.map(NodeId), &presence) {
            None => return seen,
            Some(VoterChange::StepDown) => {
                let mut others = set.nodes().into_iter();
                me = others.find(|it| !cluster.is_drained(*it)).unwrap();
            }
            Some(VoterChange::To(next)) => {
                assert!(set.is_next_to(&next), "{set:?} to {next:?}");
                seen.push(next.iter().map(|voter| voter.node.0).collect());
                set.voters = next;
            }
        }
    }
    panic!("the changes do not end: {seen:?}");
}

fn changes(cluster: &Cluster, voters: &[i32], leaving: Option<i32>, down: &[i32]) -> Vec<Vec<i32>> {
    changes_with(cluster, voters, leaving, all_fit_but(down, Presence::Down))
}

fn all_fit_but(nodes: &[i32], theirs: Presence) -> impl Fn(NodeId) -> Presence {
    move |node| match nodes.contains(&node.0) {
        true => theirs,
        false => Presence::Fit,
    }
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
    assert!(changes(&four, &[2, 3, 4, 1], None, &[]).ends_with(&[vec![3, 4, 1]]));
    assert!(changes(&four, &[1, 3, 4], None, &[]).is_empty());
    assert!(
        changes(&four, &[1, 3, 4], None, &[3]).is_empty(),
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
    let next = next_voters(&set, NodeId(1), &cluster(&["a", "b"]), None, |_| {
        Presence::Fit
    });
    assert_eq!(next, Some(VoterChange::To(set.voters[..2].to_vec())));
}

#[test]
fn disks_and_addresses_are_known_when_nodes_have_joined() {
    let cluster = cluster(&["a", "b", "c"]);
    let founders = [1, 2, 3].map(|node| Voter {
        disk: None,
        ..voter_of(cluster.node(NodeId(node)).expect("registered"))
    });
    let set = VoterSet::founding(founders.to_vec());
    let next = next_voters(&set, NodeId(1), &cluster, None, |_| Presence::Fit);
    let known = cluster.nodes().map(voter_of).collect();
    assert_eq!(next, Some(VoterChange::To(known)));
}

#[test]
fn the_seeds_of_one_rack_give_up_votes() {
    let six = cluster(&["a", "a", "a", "b", "b", "c"]);
    let last = changes(&six, &[1, 2, 3], None, &[]).pop();
    assert_eq!(last, Some(vec![1, 2, 4, 6, 5]));

    // Five voters would have three in rack a.
    let five = cluster(&["a", "a", "a", "b", "c"]);
    let last = changes(&five, &[1, 2, 3, 4, 5], None, &[]).pop();
    assert_eq!(last, Some(vec![1, 4, 5]));

    // No choice survives either of two racks, so nodes count.
    let two_racks = cluster(&["a", "a", "a", "a", "b", "b"]);
    let last = changes(&two_racks, &[1, 2, 3], None, &[]).pop();
    assert_eq!(last, Some(vec![1, 2, 3, 5, 6]));
}

#[test]
fn any_cluster_in_three_racks_comes_to_survive_each() {
    for size in 3..=7 {
        for code in 0..3_usize.pow(size) {
            let racks =
                Vec::from_iter((0..size).map(|at| ["a", "b", "c"][code / 3_usize.pow(at) % 3]));
            if !["a", "b", "c"].iter().all(|it| racks.contains(it)) {
                continue;
            }

            let grown = Vec::from_iter(1..=size.min(5) as i32);
            for first in [&[1][..], &[1, 2, 3], &grown] {
                let last = changes(&cluster(&racks), first, None, &[]).pop();
                let voters = last.unwrap_or(first.to_vec());
                for rack in ["a", "b", "c"] {
                    let inside = voters.iter().filter(|it| racks[**it as usize - 1] == rack);
                    assert!(2 * inside.count() < voters.len(), "{racks:?}: {voters:?}");
                }
            }
        }
    }
}

#[test]
fn a_rack_that_is_down_keeps_its_votes() {
    let nine = cluster(&["a", "b", "c", "a", "b", "c", "a", "b", "c"]);
    assert!(changes(&nine, &[1, 2, 3, 4, 5], None, &[2, 5, 8]).is_empty());
    assert!(changes(&nine, &[1, 2, 3, 4, 5], None, &[3, 6, 9]).is_empty());
}

#[test]
fn a_lost_node_gives_its_vote_to_its_rack() {
    let nine = cluster(&["a", "b", "c", "a", "b", "c", "a", "b", "c"]);
    let steps = changes_with(
        &nine,
        &[1, 2, 3, 4, 5],
        None,
        all_fit_but(&[3], Presence::Lost),
    );
    assert_eq!(steps, [vec![1, 2, 3, 4, 5, 6], vec![1, 2, 4, 5, 6]]);

    let three = cluster(&["a", "b", "c"]);
    let steps = changes_with(&three, &[1, 2, 3], None, all_fit_but(&[3], Presence::Lost));
    assert!(steps.is_empty(), "no other node can have the vote");
}

#[test]
fn a_node_that_is_up_loses_no_vote_to_one_that_is_down() {
    let five = cluster(&["b", "b", "a", "a", "c"]);
    let presence = |node: NodeId| match node.0 {
        4 => Presence::Lost,
        5 => Presence::Down,
        _ => Presence::Fit,
    };
    let steps = changes_with(&five, &[1, 2, 3, 4, 5], None, presence);
    assert_eq!(steps, [vec![1, 2, 3, 5], vec![1, 2, 3]]);
}

#[test]
fn an_unfit_node_gets_no_vote_and_loses_none() {
    let four = cluster(&["a", "a", "b", "c"]);
    let unfit = all_fit_but(&[4], Presence::Unfit);
    assert!(changes_with(&four, &[1, 2, 3], None, &unfit).is_empty());
    assert!(changes_with(&four, &[1, 3, 4], None, &unfit).is_empty());
}

#[test]
fn drained_nodes_give_up_their_votes_even_as_the_controller() {
    let mut five = cluster(&["a", "b", "c", "d", "e"]);
    five.set_drained(NodeId(1), true);
    five.set_drained(NodeId(5), true);
    let last = changes(&five, &[1, 2, 3, 4, 5], None, &[]).pop();
    assert_eq!(last, Some(vec![2, 3, 4]));

    five.set_drained(NodeId(4), true);
    assert!(
        changes(&five, &[1, 2, 3], None, &[]).is_empty(),
        "three voters are better than two"
    );
}

#[test]
fn no_change_leaves_the_voters_without_a_majority() {
    // Nodes 1, 4 and 5 are the better voters, but would survive no further failure now.
    let five = cluster(&["a", "a", "a", "b", "c"]);
    assert!(changes(&five, &[1, 2, 3, 4, 5], None, &[4]).is_empty());

    let three = cluster(&["a", "b", "c"]);
    assert!(changes(&three, &[1, 2, 3], Some(2), &[3]).is_empty());
}
