//! Where the replicas of new partitions go: leaders round the nodes, the replicas of one partition to
//! different racks as far as there are so many, and the partitions of one node round its cores.

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_base::NodeId;

/// The place of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The preferred leader first.
    pub replicas: Rc<[NodeId]>,
    /// Selects its core on each node: see [`crate::core_of_slot`].
    pub core_slot: u32,
}

/// Nodes in an order in which neighbours stand in different racks, as far as that goes.
fn alternate_racks<'a>(nodes: &[(NodeId, Option<&'a str>)]) -> Vec<(NodeId, Option<&'a str>)> {
    let mut racks: BTreeMap<Option<&str>, Vec<NodeId>> = BTreeMap::new();
    for (node, rack) in nodes {
        racks.entry(*rack).or_default().push(*node);
    }
    let mut places: Vec<(usize, Option<&str>, NodeId)> = Vec::new();
    for (rack, nodes) in racks {
        let nodes = nodes.into_iter().enumerate();
        places.extend(nodes.map(|(row, node)| (row, rack, node)));
    }
    places.sort_unstable();
    places.into_iter().map(|it| (it.2, it.1)).collect()
}

/// Places the partitions from number `first` to before `end`. Partitions with one number go to the same
/// place whenever the nodes are the same, so topics begin where the last one ended.
///
/// `None` when there are fewer nodes than replicas.
#[must_use]
pub fn place(
    nodes: &[(NodeId, Option<&str>)],
    replication_factor: usize,
    (first, end): (u32, u32),
) -> Option<Vec<Placed>> {
    if replication_factor == 0 || replication_factor > nodes.len() {
        return None;
    }
    let nodes = alternate_racks(nodes);

    // The replicas repeat once every node has led with each other one as its first follower.
    let period = nodes.len() * (nodes.len() - 1).max(1);
    let mut placed: Vec<Placed> = Vec::with_capacity((first..end).len());
    for number in first..end {
        let (round, leader) = (number as usize / nodes.len(), number as usize % nodes.len());
        let replicas = match placed.len().checked_sub(period) {
            Some(earlier) => Rc::clone(&placed[earlier].replicas),
            None => replicas(&nodes, replication_factor, leader, round),
        };
        placed.push(Placed {
            replicas,
            core_slot: round as u32,
        });
    }
    Some(placed)
}

/// The position of a rack among the `preferred` ones. All other racks share the position after the last.
#[must_use]
pub fn rack_rank(preferred: &[String], rack: Option<&str>) -> usize {
    let position = preferred.iter().position(|it| Some(it.as_str()) == rack);
    position.unwrap_or(preferred.len())
}

/// Gives new partitions a replica in each preferred rack, as far as they have replicas, and puts those
/// first. No partition ends up in fewer racks than before.
pub fn prefer_racks(placed: &mut [Placed], nodes: &[(NodeId, Option<&str>)], preferred: &[String]) {
    if preferred.is_empty() {
        return;
    }
    let racks = BTreeMap::from_iter(nodes.iter().copied());
    let rank = |node: &NodeId| rack_rank(preferred, racks[node]);
    let mut by_rank = vec![Vec::new(); preferred.len() + 1];
    racks
        .keys()
        .for_each(|node| by_rank[rank(node)].push(*node));
    by_rank.truncate(preferred.len());
    by_rank.retain(|rack| !rack.is_empty());

    let mut turns = vec![placed.first().map_or(0, |it| it.core_slot as usize); by_rank.len()];
    for placed in placed {
        let mut replicas = placed.replicas.to_vec();
        replicas.sort_by_key(rank);

        // If a rack lacks a replica, all replicas are in different racks, and the last is the least wanted.
        for (rack, turn) in by_rank.iter().zip(&mut turns).take(replicas.len()) {
            if !replicas.iter().any(|node| rack.contains(node)) {
                replicas.pop();
                replicas.push(rack[*turn % rack.len()]);
                replicas.sort_by_key(rank);
                *turn += 1;
            }
        }
        placed.replicas = replicas.into();
    }
}

/// The leader, and followers behind it. Who comes first of them changes with each round, so that what a
/// node led goes to all others when it dies.
fn replicas(
    nodes: &[(NodeId, Option<&str>)],
    count: usize,
    leader: usize,
    round: usize,
) -> Rc<[NodeId]> {
    let others = nodes.len() - 1;
    let behind = (0..others).map(|it| (leader + 1 + (it + round) % others) % nodes.len());
    let mut left: Vec<usize> = behind.collect();
    let mut chosen = vec![nodes[leader]];
    while chosen.len() < count {
        let is_elsewhere = |at: &usize| {
            let rack = nodes[*at].1;
            rack.is_none() || chosen.iter().all(|it| it.1 != rack)
        };
        let next = left.iter().position(is_elsewhere).unwrap_or(0);
        chosen.push(nodes[left.remove(next)]);
    }
    chosen.into_iter().map(|it| it.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_of(placed: &[Placed], counts: impl Fn(&Placed, NodeId) -> bool) -> Vec<usize> {
        let nodes = 0..12;
        let counts = nodes.map(|node| placed.iter().filter(|it| counts(it, NodeId(node))).count());
        counts.filter(|count| *count > 0).collect()
    }

    #[test]
    fn every_node_leads_and_follows_as_much_as_any_other() {
        for size in 1..=7 {
            let nodes: Vec<(NodeId, Option<&str>)> =
                (0..size).map(|it| (NodeId(it), None)).collect();
            for factor in 1..=size as usize {
                let numbers = (0, (size * (size - 1).max(1)) as u32);
                let placed = place(&nodes, factor, numbers).expect("there are enough nodes");
                let leaders = count_of(&placed, |it, node| it.replicas[0] == node);
                let replicas = count_of(&placed, |it, node| it.replicas.contains(&node));
                for counts in [leaders, replicas] {
                    assert_eq!(counts.len(), size as usize);
                    assert!(
                        counts.iter().all(|it| *it == counts[0]),
                        "{size} {factor} {counts:?}"
                    );
                }
            }
        }
        assert_eq!(place(&[(NodeId(1), None)], 2, (0, 1)), None);
    }

    #[test]
    fn a_partition_has_the_same_place_alone_and_among_many() {
        for size in 1..=5 {
            let nodes = Vec::from_iter((0..size).map(|it| (NodeId(it), None)));
            let placed = |numbers| place(&nodes, nodes.len(), numbers).unwrap();
            let alone = Vec::from_iter((7..70).flat_map(|it| placed((it, it + 1))));
            assert_eq!(placed((7, 70)), alone);
        }
    }

    #[test]
    fn what_a_node_leads_goes_round_its_cores() {
        let nodes: Vec<(NodeId, Option<&str>)> = (0..3).map(|it| (NodeId(it), None)).collect();
        let placed = place(&nodes, 3, (0, 36)).expect("there are enough nodes");
        for cores in 1..=4 {
            for core in 0..cores {
                let is_up =
                    |it: &Placed, node| it.replicas[0] == node && it.core_slot % cores == core;
                assert_eq!(count_of(&placed, is_up), [12 / cores as usize; 3]);
            }
        }
    }

    #[test]
    fn preferred_racks_get_the_first_replicas_and_share_them_evenly() {
        let racks = ["a", "a", "b", "b", "c", "c", "d", "d", "e", "e"];
        let nodes = Vec::from_iter((0..).map(NodeId).zip(racks.map(Some)));
        let preferred = ["d", "unknown", "b"].map(str::to_owned);
        for factor in 1..=6 {
            let mut placed = place(&nodes, factor, (0, 90)).unwrap();
            prefer_racks(&mut placed, &nodes, &preferred);

            for placed in &placed {
                let mut found =
                    Vec::from_iter(placed.replicas.iter().map(|it| racks[it.0 as usize]));
                found.dedup();
                assert!(
                    found.iter().zip(["d", "b"]).all(|(a, b)| *a == b),
                    "{found:?}"
                );
                found.sort_unstable();
                found.dedup();
                assert_eq!(found.len(), factor.min(5), "{placed:?}");
            }
            let leaders = count_of(&placed, |it, node| it.replicas[0] == node);
            assert!(
                leaders.iter().all(|it| it.abs_diff(45) <= 10),
                "{factor}: {leaders:?}"
            );
        }
    }

    #[test]
    fn replicas_stand_in_as_many_racks_as_there_are() {
        let racks = ["a", "a", "a", "b", "b", "c"];
        let nodes = (0..).map(NodeId).zip(racks.map(Some));
        let nodes: Vec<(NodeId, Option<&str>)> = nodes.collect();
        for placed in place(&nodes, 4, (0, 60)).expect("there are enough nodes") {
            let mut in_racks: Vec<&str> = Vec::new();
            in_racks.extend(placed.replicas.iter().map(|it| racks[it.0 as usize]));
            let (mut first, all) = (in_racks[..3].to_vec(), placed.replicas);
            first.sort_unstable();
            assert_eq!(first, ["a", "b", "c"], "{all:?}");
            assert!((1..4).all(|at| !all[..at].contains(&all[at])), "{all:?}");
        }
    }
}
