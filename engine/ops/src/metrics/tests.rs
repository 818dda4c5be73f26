//! The exposition of a node with one of everything.

use super::*;
use crate::catalog::ALL;
use crate::figures::{ApiRequests, ClosedConnections, CommittedOffset, SoftwareConnections};
use crate::node::MemoryPool;

fn bound(name: &'static str, scope: BoundScope) -> BoundFigure {
    BoundFigure {
        name,
        limit: 10,
        used: Some(3),
        met: Some(2),
        scope,
    }
}

fn core(core: u16) -> CoreFigures {
    CoreFigures {
        core,
        topics_of_node: 5,
        tier: crate::figures::tier::CoreTier {
            checkpoint: Some(Default::default()),
            node_requests: [("get", 3)].into(),
            ..Default::default()
        },
        requests: vec![ApiRequests {
            api: "Produce".to_owned(),
            requests: 7,
        }],
        closed: vec![ClosedConnections {
            reason: "tls".to_owned(),
            connections: 3,
        }],
        holders: vec![crate::figures::Holder {
            party: "User:shop".into(),
            resource: "groups".into(),
            amount: 3,
        }],
        clients: vec![SoftwareConnections {
            software: ClientSoftware {
                name: "librdkafka".to_owned(),
                version: "2.0".to_owned(),
            },
            connections: 2,
        }],
        bounds: vec![
            bound("connections", BoundScope::Process),
            bound("open_files", BoundScope::Core),
        ],
        ..CoreFigures::default()
    }
}

fn exposed() -> String {
    let mut topics = Topics::default();
    let topic = TopicFigures {
        name: "orders".to_owned(),
        records_in: 9,
        compaction: Some(crate::figures::compaction::TopicCompaction {
            purge_waits_for: [(3, 1)].into(),
            ..Default::default()
        }),
        ..TopicFigures::default()
    };
    topics.topics.insert("orders".to_owned(), topic.clone());
    topics.rest = topic;
    let committed = CommittedOffset {
        topic: "orders".to_owned(),
        partition: 1,
        offset: 4,
        lag: Some(5),
        next_timestamp: Some(1000),
        lag_ms: Some(2500),
        queue: Some(crate::figures::QueueFigures {
            finished: 0,
            in_flight: 2,
            redeliveries: 3,
            archived: 1,
            removed: 4,
        }),
        is_uncertain: false,
    };
    let group = GroupFigures {
        group: "billing".to_owned(),
        state: "Stable".to_owned(),
        committed_count: 1,
        committed: vec![committed],
        ..GroupFigures::default()
    };
    let node = NodeFacts {
        memory_budget: vec![MemoryPool {
            pool: "tail_cache",
            bytes_max: 100,
        }],
        ..NodeFacts::default()
    };
    node.mirrors
        .lock()
        .unwrap()
        .push(crate::node::MirrorFigures {
            name: "old".into(),
            partitions: 2,
            failing: 1,
            lag_records: Some(5),
            lag_ms: Some(1500),
            ..Default::default()
        });
    let groups = Groups {
        listed: vec![group],
        states: [("Stable", 3)].into(),
    };
    let damage = DamageFigures {
        offline: 1,
        with_holes: 2,
        hole_offsets: 30,
        unvouched: 4,
        disk_full: 5,
        disk_full_since_ms: Some(6000),
        ..DamageFigures::default()
    };
    expose(
        &Snapshot {
            node: &node,
            uptime_ms: 0,
            is_ready: true,
            certificates: &[crate::access::Expiry {
                listener: "SECURE",
                chain_s: 60,
                lifetime_s: 600,
                authorities_s: Some(90),
                revocations_s: Some(30),
            }],
            process: ProcessFigures {
                cpu_periods: Some(40),
                cpu_throttled_periods: Some(7),
                cpu_throttled_seconds: Some(1.5),
                ..ProcessFigures::default()
            },
            cores: &[core(0), core(1)],
            topics: &topics,
            groups: &groups,
            damage: &[damage.clone(), DamageFigures::default()],
            quarantine: &[QuarantineFigures {
                reason: "unknown",
                topics: 2,
                bytes: 5,
            }],
        },
        &Default::default(),
    )
}

#[test]
fn damage_is_exported_by_core_and_quarantine_by_reason() {
    let text = exposed();
    for line in [
        r#"highwater_partitions_offline{core="0"} 1"#,
        r#"highwater_partitions_with_holes{core="0"} 2"#,
        r#"highwater_hole_offsets{core="0"} 30"#,
        r#"highwater_partitions_unvouched{core="0"} 4"#,
        r#"highwater_partitions_disk_full{core="0"} 5"#,
        r#"highwater_disk_full_since_seconds{core="0"} 6"#,
        r#"highwater_disk_full_since_seconds{core="1"} 0"#,
        r#"highwater_partitions_offline{core="1"} 0"#,
        r#"highwater_quarantine_topics{reason="unknown"} 2"#,
        r#"highwater_quarantine_bytes{reason="unknown"} 5"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

#[test]
fn every_metric_of_the_catalog_is_exported_once_with_a_sample() {
    let text = exposed();
    for metric in ALL {
        let header = format!("# TYPE {} ", metric.name);
        assert_eq!(text.matches(&header).count(), 1, "{}", metric.name);
        let is_sample = |line: &str| {
            line.strip_prefix(metric.name)
                .is_some_and(|rest| rest.starts_with(['{', ' ', '_']))
        };
        assert!(text.lines().any(is_sample), "{} has no sample", metric.name);
    }
    assert_eq!(text.matches("# TYPE ").count(), ALL.len());
}

#[test]
fn topics_beyond_the_bound_are_added_up_and_counted() {
    let text = exposed();
    for line in [
        r#"highwater_topic_records_in_total{topic="orders"} 9"#,
        r#"highwater_topic_records_in_total{topic=""} 9"#,
        "highwater_topics_aggregated 4",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

#[test]
fn bounds_of_the_process_are_exported_once_and_those_of_cores_by_core() {
    let text = exposed();
    let of_process = r#"highwater_bound_limit{bound="connections"} 10"#;
    assert_eq!(text.matches(of_process).count(), 1);
    for core in 0..2 {
        let line = format!(r#"highwater_bound_used{{bound="open_files",core="{core}"}} 3"#);
        assert!(text.contains(&line), "{line}");
    }
    assert!(
        text.contains(r#"highwater_client_connections{software="librdkafka",version="2.0"} 4"#)
    );
    for core in 0..2 {
        let line = format!(r#"highwater_bound_met_total{{bound="connections",core="{core}"}} 2"#);
        assert!(text.contains(&line), "{line}");
    }
    assert!(text.contains("highwater_group_series_left_out 2\n"));
    assert!(text.contains(
        r#"highwater_group_lag_records{group="billing",topic="orders",partition="1"} 5"#
    ));
    assert!(text.contains(
        r#"highwater_group_lag_seconds{group="billing",topic="orders",partition="1"} 2.5"#
    ));
}
