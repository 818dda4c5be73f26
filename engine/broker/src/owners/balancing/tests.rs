//! What the controller makes of load reports.

use highwater_balancer::Move;
use highwater_membership::Record;
use highwater_meta::change::{Change, Load};
use highwater_store::StoreConfig;

use super::*;
use crate::test_shard::{TOPIC, TestShard};

const PARTITION: Partition = (TOPIC, PartitionIndex(0));

fn member() -> TestShard {
    let mut test = TestShard::new(StoreConfig::default());
    test.join_cluster(&[1]);
    test
}

fn free(percent: u64) -> LoadReport {
    let disk = Disk {
        total_bytes: 100,
        free_bytes: percent,
        rejects_writes: false,
    };
    LoadReport {
        disk: Some(disk),
        ..LoadReport::default()
    }
}

#[test]
fn a_report_of_an_earlier_release_is_understood() {
    let change = serde_json::from_str(r#"{"ReportLoads":{"loads":[]}}"#);
    assert_eq!(
        change.ok(),
        Some(Change::ReportLoads(LoadReport::default()))
    );
}

#[test]
fn a_peak_outlasts_the_leader_that_reported_it() {
    let test = member();
    let mut balancing = Balancing::default();
    for (leader, bytes, peak_bytes) in [(1, 20, vec![900]), (2, 10, Vec::new())] {
        let report = LoadReport {
            loads: vec![((TOPIC.0, 0), Load(bytes, 0))],
            peak_bytes,
            disk: None,
        };
        balancing.note_loads(&test.shard.core, test.now, NodeId(leader), &report);
    }
    let report = balancing.report(&test.shard.core, test.now, Some(Cursor::default()));
    let partition = &report.layout.topics[0].1[0];
    assert_eq!((partition.bytes, partition.peak_bytes), (10, 900));
}

#[test]
fn a_plan_is_dropped_when_a_disk_reaches_its_reserve() {
    let test = member();
    let mut balancing = Balancing::default();
    for (percent, left) in [(16, 1), (15, 0), (14, 1)] {
        let planned = Move {
            topic: "t".to_owned(),
            partition: 0,
            from: vec![1],
            to: vec![2],
            bytes: 0,
        };
        balancing.moves.planned = [planned].into();
        balancing.note_loads(&test.shard.core, test.now, NodeId(2), &free(percent));
        assert_eq!(balancing.moves.planned.len(), left, "at {percent}%");
    }
}

#[test]
fn a_move_to_a_full_disk_is_cancelled_at_once() {
    let mut test = member();
    let cluster = &mut test.shard.core.image.cluster;
    let [from, to] = [1, 2].map(|it| vec![NodeId(it)]);
    let quorum = highwater_consensus::Quorum::new(from.clone(), 1);
    cluster.restore(PARTITION, (1, quorum), [to, from.clone()]);
    cluster.note_placement(PARTITION, [false, true], Vec::new());
    let cancellation = MetadataRecord::from(&Record::Reassign {
        partition: PARTITION,
        nodes: from,
    });
    for (node, percent, cancels) in [(1, 0, false), (2, 5, false), (2, 4, true)] {
        let core = &test.shard.core;
        let mut balancing = Balancing::default();
        balancing.note_loads(core, test.now, NodeId(node), &free(percent));
        let mut survey = Survey {
            layout: balancing.layout(core, test.now),
            ..Survey::default()
        };
        let mut records = Vec::new();
        assert!(
            survey
                .step(core, &mut balancing.loads, &mut records)
                .is_ready()
        );
        assert_eq!(
            records.contains(&cancellation),
            cancels,
            "node {node} at {percent}%"
        );
    }
}

/// A survey of a partition on the nodes 1, 2 and 3, in which node 3 is lost and further nodes are up.
fn survey_without_node_3(test: &TestShard, further: &[(i32, &str, u64)]) -> Survey {
    let core = &test.shard.core;
    let mut balancing = Balancing {
        is_on: true,
        ..Balancing::default()
    };
    let mut layout = balancing.layout(core, test.now);
    layout.nodes[2].rack = Some("c".to_owned());
    layout
        .nodes
        .extend(further.iter().map(|(id, rack, percent)| Node {
            id: *id,
            rack: Some(rack.to_string()),
            cores: 1,
            state: NodeState::Active,
            disk: free(*percent).disk,
        }));

    let mut repairs = balancing.begin_repairs(core, test.now, &layout, false);
    repairs.lost.insert(NodeId(3));
    let mut survey = Survey {
        layout,
        repairs,
        ..Survey::default()
    };
    let mut records = Vec::new();
    assert!(
        survey
            .step(core, &mut balancing.loads, &mut records)
            .is_ready()
    );
    assert_eq!(records, []);
    survey
}

fn rebuilt(survey: &Survey) -> Vec<&[i32]> {
    survey
        .repairs
        .rebuilds
        .iter()
        .map(|it| &it.to[..])
        .collect()
}

#[test]
fn a_lost_replica_goes_to_a_node_with_space_in_another_rack() {
    let test = member();
    let survey = survey_without_node_3(&test, &[(4, "a", 90), (5, "c", 15), (6, "c", 50)]);
    assert_eq!(rebuilt(&survey), [[1, 2, 6]]);

    let survey = survey_without_node_3(&test, &[(4, "a", 90), (5, "c", 15)]);
    assert_eq!(
        rebuilt(&survey),
        [[1, 2, 4]],
        "a third copy is worth more than a third rack"
    );
}

#[test]
fn a_pinned_partition_gives_up_no_rack() {
    let mut test = member();
    let pin = MetadataRecord::placement_note(PARTITION, [true, false], &[]);
    test.shard.core.image.apply(&pin);

    assert!(rebuilt(&survey_without_node_3(&test, &[(4, "a", 90)])).is_empty());
    let survey = survey_without_node_3(&test, &[(4, "a", 90), (5, "c", 90)]);
    assert_eq!(rebuilt(&survey), [[1, 2, 5]]);
}

#[test]
fn a_lost_replica_stays_if_no_node_has_space() {
    let survey = survey_without_node_3(&member(), &[(5, "c", 15)]);
    assert!(rebuilt(&survey).is_empty());
    assert_eq!(survey.repairs.stranded.without_space, 1);
}

#[test]
fn a_partition_without_a_leader_is_not_healed() {
    let mut test = TestShard::new(StoreConfig::default());
    test.join_cluster(&[3]);
    let now = test.now;
    test.shard.core.cluster_view().lose(now, NodeId(3));

    let survey = survey_without_node_3(&test, &[(4, "c", 90)]);
    assert!(rebuilt(&survey).is_empty());
    assert_eq!(survey.repairs.stranded.without_leader, 1);
}
