//! Transfers of leadership to the preferred replica.

use highwater_base::{Epoch, NodeId};
use highwater_membership::{Controller, Output, Record, Report, Timing};

use super::{Nodes, partition};

#[test]
fn whoever_hands_over_is_followed_by_the_preferred_replica() {
    let mut nodes = Nodes::new();
    let (leader, other) = (nodes.incarnation(1), nodes.incarnation(2));
    nodes.apply(&Record::Elect {
        partition: partition(0),
        epoch: Epoch(2),
        leader,
        counted: vec![leader, other],
        version: 0,
    });
    let (partition, epoch) = (partition(0), Epoch(2));
    nodes.apply(&Record::TransferLeadership { partition, epoch });
    nodes.report(Report::Abandoned {
        partition,
        epoch,
        promised: epoch,
    });
    nodes.tick();
    nodes.answer(&[2, 1, 0]);
    let assignment = nodes.cluster.partition(partition).expect("exists");
    assert_eq!(assignment.leader, Some(nodes.incarnation(0)));
}

#[derive(Clone, Copy, PartialEq)]
enum Obstacle {
    SlowReplica,
    /// For the first 1.5 s.
    UnhealthyReplica,
    LeaderStays,
    /// The first election also takes 5 s.
    SlowVoters,
    /// A user also asks again, just after the last repeat has failed.
    SecondRequest,
}

/// Asks for a transfer from node 1 to node 0, whose first `misses` attempts meet the obstacle.
/// Returns the number of attempts and the last leader.
fn transfer_despite(obstacle: Obstacle, misses: usize) -> (usize, NodeId) {
    let mut nodes = Nodes::new();
    let (partition, epoch) = (partition(0), Epoch(2));
    let leader = nodes.incarnation(1);
    nodes.apply(&Record::Elect {
        partition,
        epoch,
        leader,
        counted: vec![leader, nodes.incarnation(2)],
        version: 0,
    });
    nodes.unwritten = Some(vec![Record::TransferLeadership { partition, epoch }]);

    let mut transfers = 0;
    for step in 0..400 {
        if obstacle == Obstacle::SecondRequest && step == 75 {
            assert_eq!(transfers, 4, "the first request has used its repeats");
            let epoch = nodes.cluster.partition(partition).expect("exists").epoch;
            nodes.carry_out(vec![Output::Write(Record::TransferLeadership {
                partition,
                epoch,
            })]);
        }
        for record in nodes.unwritten.replace(Vec::new()).expect("it is set") {
            nodes.apply(&record);
            if let Record::TransferLeadership { epoch, .. } = record {
                transfers += 1;
                if obstacle == Obstacle::LeaderStays && transfers <= misses {
                    continue;
                }
                nodes.report(Report::Abandoned {
                    partition,
                    epoch,
                    promised: epoch,
                });
            }
        }

        nodes.now_ns += 50_000_000;
        let is_ill = obstacle == Obstacle::UnhealthyReplica && step < 30;
        (0..3).for_each(|node| nodes.beat(node, node != 0 || !is_ill));
        nodes.tick();
        if transfers <= misses {
            nodes.fences.remove(&NodeId(0));
        }
        if obstacle != Obstacle::SlowVoters || step >= 100 {
            nodes.answer(&[2, 1, 0]);
        }
    }
    let leader = nodes.cluster.partition(partition).expect("exists").leader;
    (transfers, leader.expect("one is elected").node)
}

#[test]
fn a_failed_transfer_is_repeated_three_times() {
    for obstacle in [Obstacle::SlowReplica, Obstacle::LeaderStays] {
        assert_eq!(transfer_despite(obstacle, 0), (1, NodeId(0)));
        assert_eq!(transfer_despite(obstacle, 2), (3, NodeId(0)));
        assert_eq!(transfer_despite(obstacle, usize::MAX), (4, NodeId(1)));
    }
}

#[test]
fn a_new_request_for_a_transfer_has_repeats_of_its_own() {
    assert_eq!(transfer_despite(Obstacle::SecondRequest, 6), (7, NodeId(0)));
}

#[test]
fn a_long_election_does_not_use_up_the_repeats_of_a_transfer() {
    assert_eq!(transfer_despite(Obstacle::SlowVoters, 3), (4, NodeId(0)));
}

#[test]
fn a_transfer_outlasts_a_short_failure_of_the_preferred_replica() {
    assert_eq!(
        transfer_despite(Obstacle::UnhealthyReplica, 1),
        (2, NodeId(0))
    );
}

#[test]
fn preferred_replicas_lead_again_after_a_while() {
    let mut nodes = Nodes::new();
    nodes.controller.lost(NodeId(0));
    nodes.tick();
    nodes.answer(&[1, 2]);
    assert_eq!(nodes.led(), [0, 20, 10]);
    nodes.now_ns += Timing::default().rebalance_ns;
    (0..3).for_each(|node| nodes.beat(node, true));
    let mut out = Vec::new();
    nodes
        .controller
        .tick(nodes.now_ns, &nodes.cluster, &mut out);
    let is_wanted =
        |output: &&Output| matches!(output, Output::Write(Record::TransferLeadership { .. }));
    assert_eq!(out.iter().filter(is_wanted).count(), 10);
}

#[test]
fn preferred_replicas_are_restored_a_slice_at_a_time() {
    let mut nodes = Nodes::new();
    nodes.controller.lost(NodeId(0));
    nodes.tick();
    nodes.answer(&[1, 2]);
    let timing = Timing {
        partitions_per_turn: 4,
        ..Timing::default()
    };
    nodes.controller = Controller::new(nodes.now_ns, &nodes.cluster, timing);
    nodes.now_ns += timing.rebalance_ns;
    (0..3).for_each(|node| nodes.beat(node, true));

    let transfers = Vec::from_iter((0..40).map(|_| {
        let mut out = Vec::new();
        nodes.now_ns += 1_000_000;
        nodes
            .controller
            .tick(nodes.now_ns, &nodes.cluster, &mut out);
        out.retain(|it| matches!(it, Output::Write(Record::TransferLeadership { .. })));
        out.len()
    }));
    assert_eq!(transfers.iter().max(), Some(&1));
    assert_eq!(transfers.iter().sum::<usize>(), 10);
}
