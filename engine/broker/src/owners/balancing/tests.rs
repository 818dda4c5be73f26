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
