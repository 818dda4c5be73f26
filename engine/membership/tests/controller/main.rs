//! What the controller does about many partitions when a node dies, cannot keep up, or wants to join.
//! That elections lose nothing is tried in the worlds of `highwater-consensus` and `highwater-replication`.

mod races;
mod transfers;

use std::collections::BTreeMap;

use highwater_base::{DiskId, Epoch, NodeId, Offset, PartitionIndex, Position, TopicId};
use highwater_consensus::{Fenced, Incarnation, Partition, Proposal, Quorum};
use highwater_membership::{
    Cluster, Controller, ElectionInDoubt, Fence, Member, MemberState, Order, Output, Record,
    Recovery, Registration, Rejection, Report, Timing,
};

const LEASE_NS: u64 = 600_000_000;
const PARTITIONS: i32 = 30;

fn partition(index: i32) -> Partition {
    (TopicId([1; 16]), PartitionIndex(index))
}

fn registration(node: i32, disk: u8, starts: u64) -> Registration {
    Registration {
        node: NodeId(node),
        disk: DiskId([disk; 16]),
        starts,
        cores: 2,
        rack: None,
        address: ([127, 0, 0, 1], 9093).into(),
        client_address: ("localhost".to_owned(), 9092),
    }
}

/// Three nodes that lead ten partitions each.
struct Nodes {
    now_ns: u64,
    records: u64,
    cluster: Cluster,
    controller: Controller,
    /// Fences that nobody has looked at yet.
    fences: BTreeMap<NodeId, Vec<Fence>>,
    refusals: Vec<Rejection>,
    /// Nodes whose tails are in doubt.
    crashed: Vec<i32>,
    doubts: Vec<ElectionInDoubt>,
    /// What waits for a metadata log that is slow.
    unwritten: Option<Vec<Record>>,
}

impl Nodes {
    fn new() -> Nodes {
        let cluster = Cluster::default();
        let controller = Controller::new(0, &cluster, Timing::default());
        let mut nodes = Nodes {
            now_ns: 1,
            records: 0,
            cluster,
            controller,
            fences: BTreeMap::new(),
            refusals: Vec::new(),
            crashed: Vec::new(),
            doubts: Vec::new(),
            unwritten: None,
        };
        for node in 0..3 {
            nodes.report(Report::Register(registration(node, node as u8, 1)));
        }
        for index in 0..PARTITIONS {
            let voters = (0..3).map(|it| NodeId((index + it) % 3));
            let leader = nodes.cluster.incarnation(NodeId(index % 3));
            let quorum = Quorum::new(voters.collect(), 2);
            let placed = (index as u32, quorum);
            nodes.cluster.create(partition(index), placed, leader);
        }
        nodes
    }

    fn report(&mut self, report: Report) {
        let mut out = Vec::new();
        self.controller
            .receive(self.now_ns, &self.cluster, report, &mut out);
        self.carry_out(out);
    }

    fn carry_out(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Write(record) => match &mut self.unwritten {
                    Some(unwritten) => unwritten.push(record),
                    None => self.apply(&record),
                },
                Output::Send(node, Order::Fence(fences)) => {
                    self.fences.entry(node).or_default().extend(fences);
                }
                Output::Send(_, Order::Refuse(refusal)) => self.refusals.push(refusal),
                Output::ElectedInDoubt(election) => self.doubts.push(election),
                Output::Send(_, Order::Heard { .. }) => {}
            }
        }
    }

    fn apply(&mut self, record: &Record) {
        self.records += 1;
        let change = self.cluster.apply(self.records, record);
        self.controller
            .applied(self.now_ns, &self.cluster, record, change);
    }

    fn beat(&mut self, node: i32, is_healthy: bool) {
        let from = self.incarnation(node);
        self.report(Report::Heartbeat {
            from,
            sent_at_ns: self.now_ns,
            is_healthy,
            unreachable: Vec::new(),
        });
    }

    fn tick(&mut self) {
        let mut out = Vec::new();
        self.controller.tick(self.now_ns, &self.cluster, &mut out);
        self.carry_out(out);
    }

    fn incarnation(&self, node: i32) -> Incarnation {
        let known = self.cluster.incarnation(NodeId(node));
        known.expect("it has registered")
    }

    /// These nodes answer all fences; their logs are equal.
    fn answer(&mut self, nodes: &[i32]) {
        for node in nodes {
            let replica = self.incarnation(*node);
            for fence in self.fences.remove(&NodeId(*node)).unwrap_or_default() {
                let position = Position {
                    epoch: Epoch(1),
                    end: Offset(7),
                };
                let is_complete = true;
                let fenced = Fenced {
                    epoch: fence.epoch,
                    replica,
                    position,
                    is_complete,
                    has_corrupt_tail: false,
                    is_tail_in_doubt: self.crashed.contains(node),
                };
                self.report(Report::Fenced(fence.partition, fenced));
            }
        }
    }

    /// Partitions by who leads them.
    fn led(&self) -> [usize; 3] {
        let mut led = [0; 3];
        for (_, assignment) in self.cluster.partitions() {
            let leader = assignment.leader.expect("every partition has a leader");
            assert!(self.cluster.is_current(leader));
            led[leader.node.0 as usize] += 1;
        }
        led
    }
}

#[test]
fn what_a_dead_node_led_goes_to_the_others() {
    let mut nodes = Nodes::new();
    nodes.now_ns += LEASE_NS / 2;
    nodes.beat(1, true);
    nodes.beat(2, true);
    nodes.tick();
    assert!(nodes.fences.is_empty(), "every lease is valid");
    nodes.now_ns += LEASE_NS / 2;
    nodes.tick();
    let fenced: Vec<usize> = nodes.fences.values().map(Vec::len).collect();
    assert_eq!(fenced, [10, 10], "its partitions, and nobody asks it");
    nodes.answer(&[1, 2]);
    assert_eq!(
        nodes.led(),
        [0, 20, 10],
        "the preferred one of those that are there"
    );
    nodes.tick();
    assert!(nodes.fences.is_empty(), "nothing is left to do");
}

impl Nodes {
    /// A tenth of a lease passes without a heartbeat from node 0, which answers the probes of its peers.
    fn pass_with_probes(&mut self) {
        self.now_ns += LEASE_NS / 10;
        self.beat(1, true);
        self.beat(2, true);
        for node in self.controller.overdue(self.now_ns).collect::<Vec<_>>() {
            self.controller.answered_probe(self.now_ns, node);
        }
        self.tick();
    }
}

#[test]
fn a_node_that_answers_probes_keeps_its_partitions_for_a_limited_time() {
    let mut nodes = Nodes::new();
    (0..79).for_each(|_| nodes.pass_with_probes());
    assert!(nodes.fences.is_empty(), "it is slow, not dead");
    (0..2).for_each(|_| nodes.pass_with_probes());
    nodes.answer(&[1, 2]);
    assert_eq!(nodes.led(), [0, 20, 10]);
}

#[test]
fn a_controller_does_not_blame_others_for_its_own_stall() {
    let mut nodes = Nodes::new();
    nodes.now_ns += 3 * LEASE_NS;
    nodes.controller.excuse(nodes.now_ns, 3 * LEASE_NS);
    nodes.beat(1, true);
    nodes.beat(2, true);
    nodes.tick();
    assert!(nodes.fences.is_empty());
}

#[test]
fn a_process_that_has_ended_is_replaced_at_once() {
    let mut nodes = Nodes::new();
    nodes.controller.lost(NodeId(2));
    nodes.tick();
    nodes.answer(&[0, 1]);
    assert_eq!(nodes.led(), [20, 10, 0]);
}

#[test]
fn a_node_that_cannot_keep_up_leads_nothing_if_others_can() {
    let mut nodes = Nodes::new();
    nodes.beat(0, false);
    nodes.tick();
    assert!(
        !nodes.fences.contains_key(&NodeId(0)),
        "its log may be longer, and must not win"
    );
    nodes.answer(&[1, 2]);
    assert_eq!(nodes.led(), [0, 20, 10]);
    nodes.beat(1, false);
    nodes.tick();
    assert!(
        nodes.fences.is_empty(),
        "one alone elects nobody: a slow leader is better than none"
    );
    nodes.beat(0, true);
    nodes.tick();
    nodes.answer(&[0, 2]);
    assert_eq!(nodes.led(), [10, 0, 20]);
}

#[test]
fn a_process_that_starts_again_leads_nothing_that_its_former_one_led() {
    let mut nodes = Nodes::new();
    let before = nodes.incarnation(1);
    nodes.report(Report::Register(registration(1, 1, 2)));
    assert_ne!(nodes.incarnation(1), before);
    nodes.tick();
    nodes.answer(&[2, 0]);
    assert_eq!(nodes.led()[1], 0);
}

/// The fence of a former controller may arrive when every node has told the next one what it knows. The
/// leader that it stops is there, and nothing else would show that it does not lead.
#[test]
fn a_leader_that_a_former_controller_has_fenced_is_replaced() {
    let mut nodes = Nodes::new();
    let fence = |epoch| Fence {
        partition: partition(0),
        epoch: Epoch(epoch),
        version: 0,
    };
    nodes.fences.insert(NodeId(0), vec![fence(4)]);
    nodes.answer(&[0]);
    nodes.tick();
    assert_eq!(nodes.fences[&NodeId(0)], [fence(5)]);
    nodes.answer(&[0, 1, 2]);
    let assignment = nodes.cluster.partition(partition(0));
    assert_eq!(assignment.expect("exists").epoch, Epoch(5));
}

#[test]
fn an_election_that_rests_on_a_former_process_has_no_effect() {
    let mut nodes = Nodes::new();
    let counted = vec![nodes.incarnation(1), nodes.incarnation(2)];
    let record = Record::Elect {
        partition: partition(0),
        epoch: Epoch(2),
        leader: counted[0],
        counted,
        version: 0,
    };
    nodes.report(Report::Register(registration(2, 2, 2)));
    assert_eq!(nodes.cluster.apply(9, &record), None);
    let assignment = nodes.cluster.partition(partition(0));
    assert_eq!(assignment.expect("exists").epoch, Epoch(1));
}

/// A second controller, which has not read what the first one decided, may propose the same epoch.
#[test]
fn an_epoch_is_decided_once() {
    let mut nodes = Nodes::new();
    let (first, second) = (nodes.incarnation(1), nodes.incarnation(2));
    let elect = |leader| Record::Elect {
        partition: partition(0),
        epoch: Epoch(2),
        leader,
        counted: vec![first, second],
        version: 0,
    };
    assert!(nodes.cluster.apply(8, &elect(first)).is_some());
    assert_eq!(nodes.cluster.apply(9, &elect(second)), None);
    let assignment = nodes.cluster.partition(partition(0));
    assert_eq!(assignment.expect("exists").leader, Some(first));
}

/// What a leader asks for as the one of partition 0, on the metadata that there are.
fn propose(nodes: &mut Nodes, voters: &[i32]) -> Report {
    let assignment = nodes.cluster.partition(partition(0));
    let assignment = assignment.expect("exists");
    Report::Propose {
        partition: partition(0),
        from: assignment.leader.expect("it has one"),
        proposal: Proposal {
            epoch: assignment.epoch,
            version: assignment.version,
            quorum: Quorum::new(voters.iter().copied().map(NodeId).collect(), 1),
        },
    }
}

fn voters(nodes: &Nodes) -> (u32, Vec<i32>) {
    let assignment = nodes.cluster.partition(partition(0));
    let assignment = assignment.expect("exists");
    let voters = assignment.quorum.voters().iter();
    (assignment.version, voters.map(|node| node.0).collect())
}

#[test]
fn voters_change_once_for_what_was_proposed_on_the_same_version() {
    let mut nodes = Nodes::new();
    let (first, second) = (propose(&mut nodes, &[0]), propose(&mut nodes, &[0, 1]));
    nodes.controller.lost(NodeId(1));
    nodes.controller.lost(NodeId(2));
    nodes.report(first.clone());
    assert_eq!(voters(&nodes), (1, vec![0]));
    nodes.report(second);
    nodes.report(first);
    assert_eq!(voters(&nodes), (1, vec![0]), "it comes too late");
}

/// It would be lost silently otherwise: its leader goes on as if it could still be accepted.
#[test]
fn a_proposal_that_is_refused_is_over_for_good() {
    let mut nodes = Nodes::new();
    let with_a_stranger = propose(&mut nodes, &[0, 1, 9]);
    nodes.report(with_a_stranger);
    assert_eq!(voters(&nodes), (1, vec![0, 1, 2]));
}

/// Who was fenced counts among the voters that there were: with others two groups may have nobody in
/// common.
#[test]
fn an_election_among_former_voters_has_no_effect() {
    let mut nodes = Nodes::new();
    let counted = vec![nodes.incarnation(1), nodes.incarnation(2)];
    let elect = Record::Elect {
        partition: partition(0),
        epoch: Epoch(2),
        leader: counted[0],
        counted,
        version: 0,
    };
    let reassign = Record::Reassign {
        partition: partition(0),
        nodes: [0, 1].map(NodeId).to_vec(),
    };
    nodes.apply(&reassign);
    assert_eq!(nodes.cluster.apply(9, &elect), None);
}

/// The next leader does not know what the former one has asked for.
#[test]
fn voters_that_a_former_leader_wanted_are_not_taken() {
    let mut nodes = Nodes::new();
    let (first, second) = (nodes.incarnation(1), nodes.incarnation(2));
    nodes.apply(&Record::Elect {
        partition: partition(0),
        epoch: Epoch(2),
        leader: first,
        counted: vec![first, second],
        version: 0,
    });
    let wanted = Record::ChangeVoters {
        partition: partition(0),
        epoch: Epoch(1),
        version: 0,
        quorum: Quorum::new(vec![NodeId(0)], 1),
    };
    assert_eq!(nodes.cluster.apply(9, &wanted), None);
}

#[test]
fn a_leader_that_is_to_leave_is_replaced() {
    let mut nodes = Nodes::new();
    nodes.apply(&Record::Reassign {
        partition: partition(0),
        nodes: [1, 2].map(NodeId).to_vec(),
    });
    nodes.tick();
    assert!(nodes.fences.is_empty(), "it votes until others can");
    let proposal = propose(&mut nodes, &[1, 2]);
    nodes.report(proposal);
    let assignment = nodes.cluster.partition(partition(0)).expect("exists");
    assert!(!assignment.former.is_empty(), "it is still there");
    nodes.tick();
    nodes.answer(&[1, 2]);
    let assignment = nodes.cluster.partition(partition(0)).expect("exists");
    assert!(assignment.former.is_empty(), "it has moved");
    assert_eq!(assignment.leader, Some(nodes.incarnation(1)));
    assert!(!assignment.has_replica(NodeId(0)));
}

/// Of three the other two could elect one of themselves before the preferred one has answered.
#[test]
fn a_start_is_written_down_once_however_often_it_is_reported() {
    let mut nodes = Nodes::new();
    let request = Report::Register(registration(1, 1, 2));
    let mut out = Vec::new();
    for _ in 0..2 {
        let cluster = &nodes.cluster;
        nodes
            .controller
            .receive(1, cluster, request.clone(), &mut out);
    }
    nodes.carry_out(out);
    let me = nodes.incarnation(1);
    assert_eq!(me.registration, 4, "the second record changed nothing");
    nodes.report(request);
    assert_eq!(nodes.incarnation(1), me);
}

#[test]
fn copies_of_a_disk_and_other_disks_do_not_take_a_node_over() {
    let mut nodes = Nodes::new();
    nodes.report(Report::Register(registration(1, 1, 3)));
    nodes.report(Report::Register(registration(1, 1, 2)));
    nodes.report(Report::Register(registration(1, 9, 1)));
    assert_eq!(nodes.refusals, [Rejection::Outdated, Rejection::Taken]);
    nodes.now_ns += LEASE_NS;
    nodes.report(Report::Register(registration(1, 9, 1)));
    let disk = nodes.cluster.node(NodeId(1)).map(|it| it.registration.disk);
    assert_eq!(
        disk,
        Some(DiskId([1; 16])),
        "an empty disk lacks what the node has acknowledged"
    );
}

#[test]
fn a_member_that_is_replaced_knows_it() {
    let mut nodes = Nodes::new();
    let mut member = Member::new(registration(1, 1, 1));
    member.begin_to_ask();
    assert_eq!(member.tick(0, true), None, "it knows no controller");
    member.follow(Some(NodeId(0)));
    let register = Report::Register(registration(1, 1, 1));
    assert_eq!(member.tick(0, true), Some((NodeId(0), register)));
    let me = nodes.incarnation(1);
    assert_eq!(member.applied(&nodes.cluster), MemberState::Joined(me));
    nodes.report(Report::Register(registration(1, 1, 2)));
    assert_eq!(member.applied(&nodes.cluster), MemberState::Replaced);
    assert_eq!(member.deadline_ns(), None);
}

/// This process does not know what the former one has promised. It takes part when nobody counts on that.
#[test]
fn a_process_joins_by_its_own_registration() {
    let mut nodes = Nodes::new();
    let mut member = Member::new(registration(1, 1, 2));
    member.begin_to_ask();
    assert_eq!(member.applied(&nodes.cluster), MemberState::Joining);
    nodes.report(Report::Register(registration(1, 1, 2)));
    let me = nodes.incarnation(1);
    assert_eq!(member.applied(&nodes.cluster), MemberState::Joined(me));
}

/// What broke: a copy that lacked exactly one start took the registration of that start for its own.
#[test]
fn an_old_copy_of_a_disk_does_not_join_however_often_it_is_started() {
    let mut nodes = Nodes::new();
    nodes.report(Report::Register(registration(1, 1, 2)));
    for starts in 2..5 {
        let mut member = Member::new(registration(1, 1, starts));
        assert_eq!(member.applied(&nodes.cluster), MemberState::Joining);
        assert!(member.reject_old_copy(&nodes.cluster, 1));
        assert_eq!(member.state(), MemberState::Refused(Rejection::Outdated));
    }
    assert!(!Member::new(registration(1, 1, 5)).reject_old_copy(&nodes.cluster, 2));
}

#[test]
fn a_node_with_a_wiped_disk_does_not_join() {
    let mut nodes = Nodes::new();
    nodes.report(Report::Register(registration(1, 9, 1)));
    assert_eq!(nodes.refusals, [Rejection::Taken]);
}

#[test]
fn a_fence_that_is_refused_is_followed_by_one_beyond_the_promise() {
    let mut nodes = Nodes::new();
    nodes.controller.lost(NodeId(0));
    nodes.tick();
    nodes.fences.clear();
    nodes.report(Report::Refused {
        partition: partition(0),
        epoch: Epoch(2),
        promised: Epoch(70),
    });
    nodes.tick();
    assert_eq!(nodes.fences[&NodeId(1)][0].epoch, Epoch(71));
}

/// What broke: with thousands of partitions every leader was deposed before its election was applied.
#[test]
fn nobody_is_fenced_again_while_an_election_is_on_its_way_to_the_log() {
    let mut nodes = Nodes::new();
    nodes.unwritten = Some(Vec::new());
    nodes.controller.lost(NodeId(0));
    nodes.pass_seconds(3, &[1, 2]);
    let records = nodes.unwritten.take().expect("they were kept");
    assert_eq!(records.len(), 10, "one for each partition that it has led");
    records.iter().for_each(|record| nodes.apply(record));
    assert_eq!(nodes.led()[0], 0);
}

#[test]
fn a_node_that_cannot_keep_up_helps_to_replace_one_that_is_gone() {
    let mut nodes = Nodes::new();
    nodes.controller.lost(NodeId(0));
    nodes.beat(1, false);
    nodes.tick();
    nodes.answer(&[1, 2]);
    assert_eq!(nodes.led()[0], 0);
}

impl Nodes {
    /// Only these nodes are there for so long.
    fn pass_seconds(&mut self, seconds: u64, there: &[i32]) {
        for _ in 0..seconds * 10 {
            self.now_ns += 100_000_000;
            there.iter().for_each(|node| self.beat(*node, true));
            self.tick();
            self.answer(there);
        }
    }

    fn recover(&mut self, index: i32) -> Recovery {
        self.controller
            .recover(self.now_ns, &self.cluster, partition(index))
    }
}

#[test]
fn one_of_three_leads_only_where_an_operator_accepts_the_loss() {
    let mut nodes = Nodes::new();
    nodes.pass_seconds(1, &[2]);
    nodes.cluster.configure(partition(1).0, 1..2, 2, true);
    nodes.pass_seconds(8, &[2]);
    assert_eq!(nodes.led(), [10, 10, 10], "they may be back soon");
    nodes.pass_seconds(20, &[2]);
    assert_eq!(nodes.led(), [10, 9, 11], "its topic allows it");
    assert_eq!(nodes.controller.deadlocked(nodes.now_ns).count(), 19);
    assert_eq!(nodes.recover(0), Recovery::Begun);
    nodes.pass_seconds(2, &[2]);
    assert_eq!(nodes.recover(0), Recovery::NotNeeded);
    let recovered = nodes.cluster.partition(partition(0)).expect("it is there");
    assert_eq!(recovered.quorum.voters(), [NodeId(2)]);
    assert_eq!(recovered.voters_needed(), 2);
    assert!(recovered.supersedes(NodeId(0), Epoch(1)));
    assert!(!recovered.supersedes(NodeId(2), Epoch(1)));
    nodes.pass_seconds(1, &[]);
    assert_eq!(nodes.recover(3), Recovery::NoReplica);
}

#[test]
fn an_election_that_can_be_clean_is_so_whatever_an_operator_accepts() {
    let mut nodes = Nodes::new();
    nodes.pass_seconds(1, &[2]);
    nodes.beat(1, true);
    assert_eq!(nodes.recover(0), Recovery::Begun);
    nodes.pass_seconds(3, &[1, 2]);
    assert_eq!(nodes.led()[0], 0);
    assert!(!nodes.cluster.had_unclean_election());
}

#[test]
fn an_election_that_depends_on_a_tail_in_doubt_waits_and_then_reports() {
    let mut nodes = Nodes::new();
    nodes.crashed.push(1);
    nodes.pass_seconds(10, &[1, 2]);
    assert_eq!(nodes.led(), [10, 10, 10]);
    assert_eq!(nodes.doubts, []);
    nodes.pass_seconds(3, &[1, 2]);
    assert_eq!(nodes.led(), [0, 20, 10]);
    assert_eq!(nodes.doubts.len(), 10);
    assert!(nodes.doubts.iter().all(|it| it.absent == [NodeId(0)]));
    assert!(!nodes.cluster.had_unclean_election());
}

#[test]
fn the_last_voter_ends_the_wait_for_a_tail_in_doubt_at_once() {
    let mut nodes = Nodes::new();
    nodes.crashed.extend([0, 1, 2]);
    nodes.pass_seconds(5, &[1, 2]);
    nodes.report(Report::Register(registration(0, 0, 2)));
    nodes.tick();
    nodes.answer(&[0, 1, 2]);
    assert_eq!(nodes.led(), [10, 10, 10]);
    assert_eq!(nodes.doubts, []);
}

#[test]
fn an_operator_ends_the_wait_for_a_tail_in_doubt_without_an_unclean_election() {
    let mut nodes = Nodes::new();
    nodes.crashed.push(1);
    nodes.pass_seconds(1, &[1, 2]);
    assert_eq!(nodes.recover(0), Recovery::Begun);
    nodes.pass_seconds(2, &[1, 2]);
    assert_eq!(nodes.led(), [9, 11, 10]);
    assert_eq!(nodes.doubts.len(), 1);
    assert!(!nodes.cluster.had_unclean_election());
}

#[test]
fn a_removed_node_registers_only_with_a_new_disk() {
    let mut nodes = Nodes::new();
    nodes
        .cluster
        .set_removed_disks(NodeId(7), vec![DiskId([7; 16])]);
    nodes.report(Report::Register(registration(7, 7, 2)));
    assert_eq!(nodes.refusals, [Rejection::Removed]);
    assert!(nodes.cluster.node(NodeId(7)).is_none());
    nodes.report(Report::Register(registration(7, 8, 1)));
    assert!(nodes.cluster.node(NodeId(7)).is_some());
}
