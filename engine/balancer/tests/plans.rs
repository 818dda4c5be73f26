//! What plans achieve, for chosen layouts and for random ones.

use std::collections::BTreeSet;

use highwater_balancer::{
    Disk, Layout, Move, Node, NodeState, Partition, Peak, Planning, drain, plan,
};
use highwater_base::prng::Prng;

const MIB: u64 = 1 << 20;

fn cluster(racks: &[&str], partitions: &[&[i32]]) -> Layout {
    let node = |(id, rack): (i32, &&str)| Node {
        id,
        rack: Some(rack.to_string()).filter(|it| !it.is_empty()),
        cores: 1,
        state: NodeState::Active,
        disk: None,
    };
    let mut layout = Layout {
        nodes: (1..).zip(racks).map(node).collect(),
        ..Layout::default()
    };
    for (index, replicas) in (0..).zip(partitions) {
        let (replicas, factor) = (replicas.to_vec(), replicas.len());
        layout.push(
            "t",
            Partition {
                index,
                replicas,
                factor,
                ..Partition::default()
            },
        );
    }
    layout
}

fn balance(layout: &mut Layout) -> Vec<Move> {
    let moves = plan(layout.clone()).moves;
    for one in &moves {
        let topic = layout
            .topics
            .iter_mut()
            .find(|it| it.0 == one.topic)
            .expect("it exists");
        let partition = &mut topic.1[one.partition as usize];
        assert!(!partition.is_pinned && partition.replicas == one.from);
        assert_eq!(BTreeSet::from_iter(&one.to).len(), partition.factor);
        partition.replicas.clone_from(&one.to);
    }
    moves
}

/// The least and the most that a node has, counting the first `holders` replicas of each partition.
fn range(
    nodes: usize,
    partitions: &[Partition],
    holders: usize,
    weight: fn(&Partition) -> u64,
) -> (u64, u64) {
    let of_node = |node| {
        partitions
            .iter()
            .filter(move |it| it.replicas.iter().take(holders).any(|it| *it == node))
    };
    let sums = (1..=nodes as i32).map(|node| of_node(node).map(weight).sum::<u64>());
    (
        sums.clone().min().expect("a node"),
        sums.max().expect("a node"),
    )
}

fn random(prng: &mut Prng) -> Layout {
    let nodes = 1 + prng.below(8);
    let mut layout = cluster(&vec![""; nodes as usize], &[]);
    layout
        .nodes
        .iter_mut()
        .for_each(|it| it.cores = 1 + prng.below(4) as u16);
    for topic in 0..1 + prng.below(6) {
        let used = 1 + prng.below(nodes);
        let factor = 1 + prng.below(used.min(3)) as usize;
        for index in 0..=(prng.below(24) >> prng.below(4)) as i32 {
            let mut free = Vec::from_iter(1..=used as i32);
            let partition = Partition {
                index,
                replicas: (0..factor)
                    .map(|_| free.remove(prng.below(free.len() as u64) as usize))
                    .collect(),
                factor,
                core_slot: prng.below(12) as u32,
                bytes: prng.next_u64() >> (16 + prng.below(30)),
                traffic: prng.below(100 * MIB) >> prng.below(10),
                is_pinned: false,
                peak_bytes: 0,
            };
            layout.push(&topic.to_string(), partition);
        }
    }
    layout
}

#[test]
fn one_plan_evens_out_every_topic() {
    for seed in 0..300 {
        let mut layout = random(&mut Prng::new(seed));
        balance(&mut layout);
        let all = Vec::from_iter(layout.topics.iter().flat_map(|it| it.1.clone()));
        let topics = layout.topics.iter().flat_map(|it| [(&it.1, 1), (&it.1, 3)]);
        for (partitions, holders) in topics.chain([(&all, 3)]) {
            let (least, most) = range(layout.nodes.len(), partitions, holders, |_| 1);
            assert!(
                most - least <= 1,
                "seed {seed}: {holders} of {partitions:?}"
            );
        }
    }
}

#[test]
fn plans_end_and_spare_pinned_partitions_and_inactive_nodes() {
    for seed in 0..300 {
        let prng = &mut Prng::new(seed);
        let mut layout = random(prng);
        layout
            .nodes
            .iter_mut()
            .for_each(|it| it.rack = Some(prng.below(3).to_string()));
        layout.nodes[0].state = NodeState::Drained;
        layout
            .topics
            .iter_mut()
            .flat_map(|it| &mut it.1)
            .for_each(|it| it.is_pinned = prng.chance(1, 5));
        let racks = layout.nodes.clone();
        let racks = |ids: &[i32]| {
            BTreeSet::from_iter(ids.iter().map(|it| &racks[*it as usize - 1].rack)).len()
        };
        for one in (0..5).flat_map(|_| balance(&mut layout)) {
            assert_eq!(one.from.contains(&1), one.to.contains(&1), "seed {seed}");
            assert!(racks(&one.to) >= racks(&one.from), "seed {seed}");
        }
        assert_eq!(balance(&mut layout), [], "seed {seed}");
    }
}

#[test]
fn a_new_node_gets_its_share_and_nothing_else_is_copied() {
    let mut layout = cluster(
        &[""; 4],
        &[&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(8),
    );
    layout.topics[0].1.iter_mut().for_each(|it| it.bytes = 1);
    assert_eq!(
        balance(&mut layout).iter().map(|it| it.bytes).sum::<u64>(),
        18
    );
    assert_eq!(range(4, &layout.topics[0].1, 1, |_| 1), (6, 6));
    assert_eq!(balance(&mut cluster(&[""; 4], &[&[1], &[2], &[3]])), []);
}

#[test]
fn racks_come_before_even_counts() {
    let mut layout = cluster(&["a", "a", "a", "b", "c"], &[&[1, 2, 3][..]; 6]);
    balance(&mut layout);
    assert!(
        layout.topics[0]
            .1
            .iter()
            .all(|it| it.replicas.contains(&4) && it.replicas.contains(&5))
    );
    assert_eq!(range(3, &layout.topics[0].1, 3, |_| 1), (2, 2));
}

#[test]
fn bytes_are_evened_out_only_beyond_the_tolerance() {
    let mut layout = cluster(&[""; 2], &[&[1][..], &[2]].repeat(6));
    for (large, moves) in [(115, false), (300, true)] {
        layout.topics[0]
            .1
            .iter_mut()
            .for_each(|it| it.bytes = [large, 100][it.index as usize % 2] * MIB);
        assert!(plan(layout.clone()).is_for_load);
        assert_eq!(!balance(&mut layout).is_empty(), moves);
        let (least, most) = range(2, &layout.topics[0].1, 1, |it| it.bytes);
        assert!(10 * most <= 12 * least);
    }
}

#[test]
fn leadership_leaves_a_busy_node_but_a_single_busy_partition_stays() {
    let mut layout = cluster(
        &[""; 3],
        &[&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(3),
    );
    layout.topics[0].1[0].traffic = 50 * MIB;
    assert_eq!(balance(&mut layout), []);
    layout.topics[0]
        .1
        .iter_mut()
        .step_by(3)
        .for_each(|it| it.traffic = 50 * MIB);
    balance(&mut layout);
    assert_eq!(
        range(3, &layout.topics[0].1, 1, |it| it.traffic),
        (50 * MIB, 50 * MIB)
    );
    assert_eq!(range(3, &layout.topics[0].1, 1, |_| 1), (3, 3));
}

#[test]
fn leadership_leaves_a_busy_core() {
    let mut layout = cluster(&[""; 2], &[&[1, 2][..], &[2, 1]].repeat(2));
    layout.nodes.iter_mut().for_each(|it| it.cores = 2);
    layout.topics[0]
        .1
        .iter_mut()
        .for_each(|it| (it.core_slot, it.traffic) = (it.index as u32 % 2, 50 * MIB));
    balance(&mut layout);
    assert_eq!(
        BTreeSet::from_iter(
            layout.topics[0]
                .1
                .iter()
                .map(|it| (it.replicas[0], it.core_slot))
        )
        .len(),
        4
    );
}

#[test]
fn partitions_get_their_replication_factor() {
    let mut layout = cluster(&["a", "b", "b", "c"], &[&[1, 2], &[2, 1], &[1, 2, 3]]);
    for factor in [3, 1] {
        layout.topics[0]
            .1
            .iter_mut()
            .for_each(|it| it.factor = factor);
        assert_eq!(balance(&mut layout).len(), 3);
    }
}

#[test]
fn a_drained_node_keeps_nothing() {
    let targets = |layout| Vec::from_iter(drain(layout, 3).into_iter().map(|it| it.to));
    let four = cluster(&["a", "b", "c", "b"], &[&[1, 2, 3], &[4, 3, 1], &[2, 4, 1]]);
    assert_eq!(targets(four), [[1, 2, 4], [4, 2, 1]]);
    assert_eq!(targets(cluster(&[""; 3], &[&[1, 3, 2]])), [[1, 2]]);
    assert_eq!(targets(cluster(&[""; 3], &[&[3], &[1]])), [[2]]);
}

#[test]
fn a_large_plan_is_computed_in_slices() {
    let mut planning = Planning::new(cluster(&[""; 4], &vec![&[1, 2, 3][..]; 10_000]));
    let slices = (1..).take_while(|_| planning.step().is_pending()).count();
    assert!((100..2_000).contains(&slices), "{slices}");
}

/// Gives a node a disk of 1,000 MiB.
fn set_free(layout: &mut Layout, node: usize, free_mib: u64) {
    layout.nodes[node - 1].disk = Some(Disk {
        total_bytes: 1_000 * MIB,
        free_bytes: free_mib * MIB,
        rejects_writes: false,
    });
}

#[test]
fn a_plan_leaves_the_reserve_of_a_disk_free() {
    for (free_mib, expected) in [(0, 0), (150, 0), (215, 3), (1_000, 9)] {
        let mut layout = cluster(&[""; 4], &[&[1, 2, 3][..]; 12]);
        layout.topics[0]
            .1
            .iter_mut()
            .for_each(|it| it.bytes = 10 * MIB);
        set_free(&mut layout, 4, free_mib);
        let gained = balance(&mut layout)
            .iter()
            .filter(|it| it.to.contains(&4))
            .count();
        assert_eq!(gained, expected, "with {free_mib} MiB free");
    }
}

#[test]
fn a_drain_prefers_free_space_but_keeps_the_replication_factor() {
    let mut layout = cluster(&[""; 3], &[&[3], &[3, 2]]);
    set_free(&mut layout, 1, 100);
    let targets = Vec::from_iter(drain(layout, 3).into_iter().map(|it| it.to));
    assert_eq!(targets, [vec![2], vec![1, 2]]);
}

#[test]
fn a_node_without_space_does_not_make_the_others_trade() {
    let mut layout = cluster(&[""; 3], &[&[1][..], &[2]].repeat(20));
    set_free(&mut layout, 3, 100);
    for partition in &mut layout.topics[0].1 {
        partition.bytes = if partition.index < 3 && partition.replicas == [1] {
            150
        } else {
            100
        } * MIB;
    }
    assert_eq!(balance(&mut layout), []);
}

#[test]
fn the_sawtooth_of_compaction_causes_no_moves() {
    const FADE_MINUTES: u64 = 30;
    let plans_in_a_day = |uses_peaks: bool| {
        let mut layout = cluster(&[""; 3], &[&[1][..], &[2], &[3]].repeat(3));
        let mut peaks = [Peak::default(); 9];
        let has_plan = |minute: &u64| {
            for (partition, peak) in layout.topics[0].1.iter_mut().zip(&mut peaks) {
                partition.bytes = (1 + minute * (20 + partition.index as u64) % 1_024) * MIB;
                peak.note(*minute, FADE_MINUTES, partition.bytes);
                partition.peak_bytes = if uses_peaks { peak.bytes() } else { 0 };
            }
            !balance(&mut layout).is_empty()
        };
        (0..24 * 60).filter(has_plan).count()
    };
    assert!(plans_in_a_day(false) > 10);
    assert_eq!(plans_in_a_day(true), 0);
}

#[test]
fn a_peak_fades_when_a_partition_stays_small() {
    let mut peak = Peak::default();
    peak.note(0, 1, 100 * MIB);
    (1..=22).for_each(|step| peak.note(step, 1, MIB));
    assert_eq!(peak.bytes() / MIB, 49);
    peak.note(22, 1, 0);
    assert_eq!(peak.bytes(), 0);
}

#[test]
fn a_large_disk_has_a_smaller_share_in_reserve() {
    for (total_gib, reserve_gib) in [(100, 15), (300, 15), (3_000, 150)] {
        let total_bytes = total_gib << 30;
        let disk = Disk {
            total_bytes,
            free_bytes: total_bytes,
            rejects_writes: false,
        };
        assert_eq!(total_bytes - disk.spare_bytes(), reserve_gib << 30);
    }
}

#[test]
fn plans_end_with_each_leader_in_the_best_rack_of_its_topic() {
    for seed in 0..300 {
        let prng = &mut Prng::new(seed);
        let mut layout = random(prng);
        for node in &mut layout.nodes {
            node.rack = Some(prng.below(4).to_string());
        }
        let preferred = vec!["2".to_owned(), "0".to_owned()];
        layout
            .leader_racks
            .insert("0".to_owned(), preferred.clone());

        let rounds = (0..20).position(|_| balance(&mut layout).is_empty());
        assert!(rounds.is_some(), "seed {seed}: the plans do not end");

        let rack = |node: &i32| layout.nodes[*node as usize - 1].rack.as_ref();
        let present = preferred.iter().filter(|it| {
            layout
                .nodes
                .iter()
                .any(|node| node.rack.as_ref() == Some(it))
        });
        for partition in &layout.topics[0].1 {
            let racks = Vec::from_iter(partition.replicas.iter().filter_map(rack));
            let mut wanted = present.clone().take(racks.len());
            assert!(
                wanted.next().is_none_or(|it| it == racks[0])
                    && wanted.all(|it| racks.contains(&it)),
                "seed {seed}: {racks:?}"
            );
        }
    }
}
