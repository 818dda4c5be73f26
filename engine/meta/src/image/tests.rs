//! Topics, nodes and settings as records make them.

use highwater_groups::OFFSETS_TOPIC;

use super::*;
use crate::record::NodeRegistration;
use crate::record::PlacedPartition;

fn topic(id: u8, name: &str, partitions: u32, core_slot_base: u32) -> MetadataRecord {
    MetadataRecord::Topic {
        topic_id: [id; 16],
        name: name.to_string(),
        partitions,
        core_slot_base,
        config: vec![("retention.ms".to_string(), "5".to_string())],
    }
}

#[test]
fn a_snapshot_folds_to_the_same_image() {
    let mut image = Image::new(1, TopicConfig::default());
    image.apply(&topic(1, "a", 3, 0));
    image.apply(&topic(2, "b", 2, 3));
    image.apply(&MetadataRecord::TopicDeleted { topic_id: [1; 16] });
    image.apply(&MetadataRecord::Partitions {
        topic_id: [2; 16],
        total: 4,
    });
    image.apply(&MetadataRecord::ProducerIds { next: 3000 });
    for node_id in [None, Some(1), Some(2)] {
        image.apply(&MetadataRecord::BrokerConfig {
            node_id,
            config: vec![("log.retention.bytes".to_string(), "9".to_string())],
        });
    }
    let mut copy = Image::new(1, TopicConfig::default());
    for record in image.snapshot() {
        copy.apply(&record);
    }
    assert_eq!(copy.snapshot(), image.snapshot());
    assert_eq!((copy.partition_count(), copy.topic_count()), (4, 1));
    assert_eq!(
        copy.topic_by_name("b").expect("kept").config.retention_ms,
        5
    );
    assert!(copy.topic_by_name("a").is_none());
    let b = copy.topic_by_name("b").expect("kept");
    assert_eq!(b.config.retention_bytes, 9);
}

#[test]
fn the_topic_of_offsets_is_not_retained_by_the_configuration_in_its_record() {
    let mut image = Image::new(1, TopicConfig::default());
    image.apply(&topic(1, OFFSETS_TOPIC, 3, 0));
    let found = image.topic_by_name(OFFSETS_TOPIC).expect("exists");
    assert_eq!(found.config.retention_ms, -1);
    image.apply(&MetadataRecord::TopicConfig {
        topic_id: [1; 16],
        config: vec![("retention.ms".to_string(), "5".to_string())],
    });
    let found = image.topic_by_name(OFFSETS_TOPIC).expect("exists");
    assert_eq!(found.config.retention_ms, -1);
}

#[test]
fn partitions_go_round_the_cores() {
    let mut image = Image::new(1, TopicConfig::default());
    image.apply(&topic(1, "a", 3, 0));
    image.apply(&topic(2, "b", 1, image.next_core_slot()));
    let core_of = |topic: &str, partition| {
        let topic = image.topic_by_name(topic).expect("exists");
        image.core_of(topic, partition, 2)
    };
    assert_eq!(core_of("b", 0), Some(CoreId(1)));
    assert_eq!(core_of("a", 2), Some(CoreId(0)));
}

#[test]
fn in_a_cluster_partitions_are_where_they_were_placed() {
    let mut image = Image::new(1, TopicConfig::default());
    let placed = |nodes: &[i32], core_slot| PlacedPartition {
        nodes: nodes.iter().copied().collect(),
        core_slot,
    };
    image.apply(&MetadataRecord::Replicas {
        topic_id: [1; 16],
        first: 0,
        min_insync: 1,
        partitions: vec![placed(&[2, 1, 3], 5), placed(&[3], 0), placed(&[], 0)],
    });
    image.apply(&topic(1, "a", 2, 0));
    let a = image.topic_by_name("a").expect("exists");
    assert_eq!(image.core_of(a, 0, 4), Some(CoreId(1)));
    assert_eq!(image.core_of(a, 1, 4), None, "another node has it");
    image.apply(&MetadataRecord::TopicDeleted { topic_id: [1; 16] });
    assert_eq!(image.cluster.partitions().count(), 0);
}

#[test]
fn topics_of_a_node_that_was_alone_are_led_by_it_when_it_begins_a_cluster() {
    let mut image = Image::new(1, TopicConfig::default());
    image.apply(&topic(1, "a", 3, 2));
    let cores = |image: &Image| {
        let a = image.topic_by_name("a").expect("exists").clone();
        [0, 1, 2].map(|partition| image.core_of(&a, partition, 2))
    };
    let before = cores(&image);
    for node_id in [1, 2] {
        let registered = MetadataRecord::NodeRegistered(Box::new(NodeRegistration {
            node_id,
            disk_id: [node_id as u8; 16],
            starts: 1,
            cores: 2,
            rack: None,
            address: format!("127.0.0.{node_id}:9093"),
            client_host: "h".to_string(),
            client_port: 9092,
            replaces: None,
        }));
        image.apply_at(5 + node_id as u64, &registered);
    }
    assert_eq!(cores(&image), before, "its data are where they were");
    for (_, assignment) in image.cluster.partitions() {
        let leader = assignment.leader.expect("it is led");
        assert_eq!((leader.node.0, leader.registration), (1, 6));
        assert_eq!(assignment.quorum.voters(), [leader.node]);
    }
    assert_eq!(image.cluster.partitions().count(), 3);
}

#[test]
fn equal_overrides_share_a_configuration_except_with_an_internal_topic() {
    let mut image = Image::new(1, TopicConfig::default());
    let names = ["a", OFFSETS_TOPIC, "b"];
    for (id, name) in (1..).zip(names) {
        image.apply(&topic(id, name, 1, 0));
    }
    image.apply_defaults();

    let [a, offsets, b] = names.map(|it| &image.topic_by_name(it).unwrap().config);
    assert!(Arc::ptr_eq(a, b));
    assert_eq!((a.retention_ms, offsets.retention_ms), (5, -1));
}

#[test]
fn a_changed_default_reaches_the_quorums_of_all_partitions() {
    let mut image = Image::new(1, TopicConfig::default());
    let placed = PlacedPartition {
        nodes: (1..=3).collect(),
        core_slot: 0,
    };
    image.apply(&MetadataRecord::Replicas {
        topic_id: [1; 16],
        first: 0,
        min_insync: 1,
        partitions: vec![placed; 2],
    });
    image.apply(&topic(1, "a", 2, 0));

    for (key, value, expected) in [
        ("min.insync.replicas", "3", (3, false)),
        ("log.retention.ms", "1", (1, false)),
        ("unclean.leader.election.enable", "true", (1, true)),
    ] {
        let config = vec![(key.to_owned(), value.to_owned())];
        image.apply(&MetadataRecord::BrokerConfig {
            node_id: None,
            config,
        });
        let targets = image.cluster.partitions().map(|(_, it)| &it.target);
        let found = Vec::from_iter(targets.map(|it| (it.min_insync, it.allows_unclean)));
        assert_eq!(found, [expected; 2], "{key}");
    }
}
