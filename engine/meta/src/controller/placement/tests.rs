use highwater_base::DiskId;
use highwater_membership::{Record, Registration, SlotKinds};

use super::*;
use crate::change::{
    Assignments, Change, ChangeOutcome, Changed, ConfigChange, ConfigOperation, ConfigTarget,
    Origin,
};
use crate::config::broker::Layer;
use crate::controller::{ControllerConfig, Step};

fn cluster_of(nodes: i32) -> (Controller, Image) {
    let config = ControllerConfig {
        broker_ids: vec![1],
        num_partitions: 1,
        internal_partitions: [50; _],
        cores: 1,
        is_cluster: true,
        metadata_nodes: Vec::new(),
        topics_max: 100,
        partitions_max: 1000,
        partition_memory_bytes: usize::MAX,
    };
    let mut image = Image::new(1, TopicConfig::default());
    for node in 1..=nodes {
        let registration = Registration {
            node: NodeId(node),
            disk: DiskId([node as u8; 16]),
            starts: 1,
            cores: 2,
            rack: None,
            address: "127.0.0.1:9093".parse().expect("an address"),
            client_address: ("localhost".to_owned(), 9092),
        };
        let record = Record::Register {
            registration,
            replaces: None,
        };
        image.apply_at(node as u64 - 1, &MetadataRecord::from(&record));
    }
    (Controller::new(config, 42), image)
}

fn run(controller: &mut Controller, image: &mut Image, change: Change) -> ChangeOutcome {
    let origin = Origin {
        node: None,
        core: highwater_base::CoreId(0),
        ticket: 1,
    };
    assert!(controller.submit(origin, change).is_none());
    match controller.step(image) {
        Step::Answer(_, outcome) => outcome,
        Step::Log(records) => {
            records.iter().for_each(|record| drop(image.apply(record)));
            controller.applied().expect("it has one core").1
        }
        Step::Idle => panic!("a queued change is work"),
    }
}

fn create(name: &str, replication_factor: i32, assignments: &[&[i32]]) -> Change {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: if assignments.is_empty() { 4 } else { -1 },
        replication_factor,
        assignments: (0..)
            .zip(assignments.iter().map(|it| it.to_vec()))
            .collect(),
        ..NewTopic::default()
    };
    Change::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    }
}

fn voters(image: &Image, topic: &str, partition: u32) -> Vec<i32> {
    let topic = image.topic_by_name(topic).expect("created");
    let replicas = image.cluster.partition(topic.partition(partition));
    let voters = replicas.expect("placed").quorum.voters().iter();
    voters.map(|node| node.0).collect()
}

#[test]
fn partitions_have_three_replicas_where_there_are_three_nodes() {
    let (mut controller, mut image) = cluster_of(3);
    let outcome = run(&mut controller, &mut image, create("a", -1, &[]));
    let Ok(Changed::Created {
        replication_factor, ..
    }) = outcome[0]
    else {
        panic!("{outcome:?}");
    };
    assert_eq!(replication_factor, 3);
    assert_eq!(voters(&image, "a", 1), [2, 3, 1]);
    let leaders: Vec<i32> = (0..4).map(|it| voters(&image, "a", it)[0]).collect();
    assert_eq!(leaders, [1, 2, 3, 1]);
    let more: Option<Assignments> = None;
    let grow = Change::CreatePartitions {
        topics: vec![("a".to_owned(), 6, more)],
        validate_only: false,
    };
    assert_eq!(run(&mut controller, &mut image, grow), [Ok(Changed::Done)]);
    assert_eq!(voters(&image, "a", 5).len(), 3);
    assert_eq!(
        voters(&image, "a", 5)[0],
        3,
        "leaders go on round the nodes"
    );
}

#[test]
fn new_partitions_avoid_a_filling_disk_while_enough_nodes_remain() {
    let (mut controller, mut image) = cluster_of(4);
    controller.know_filling_nodes(vec![2]);
    for (topic, factor, uses_it) in [("a", 3, false), ("b", 4, true)] {
        run(&mut controller, &mut image, create(topic, factor, &[]));
        let found = (0..4).any(|it| voters(&image, topic, it).contains(&2));
        assert_eq!(found, uses_it, "with {factor} replicas");
    }
}

#[test]
fn while_too_few_nodes_are_up_each_of_them_gets_every_new_partition() {
    let (mut controller, mut image) = cluster_of(5);
    controller.know_unfit_nodes(vec![1, 3, 4]);
    controller.know_lost_nodes(vec![1, 3]);
    run(&mut controller, &mut image, create("a", 3, &[]));
    for partition in 0..4 {
        let voters = voters(&image, "a", partition);
        assert!([2, 4, 5].iter().all(|it| voters.contains(it)), "{voters:?}");
    }
}

#[test]
fn a_topic_waits_for_the_third_node_instead_of_having_one_replica() {
    let (mut controller, mut image) = cluster_of(2);
    controller.config.metadata_nodes = vec![1, 2, 3];
    let outcome = run(&mut controller, &mut image, create("a", -1, &[]));
    let error = outcome[0].as_ref().expect_err("refused");
    assert_eq!(error.code, ErrorCode::InvalidReplicationFactor);
    assert!(error.message.contains("only 2 of 3 nodes"), "{error:?}");
    let outcome = run(&mut controller, &mut image, create("a", 2, &[]));
    assert!(outcome[0].is_ok(), "{outcome:?}");
}

fn set_default(factor: &str) -> Change {
    let key = "default.replication.factor".to_owned();
    Change::Configure {
        changes: vec![ConfigChange {
            target: ConfigTarget::Broker(String::new()),
            operations: vec![(key, ConfigOperation::Set, Some(factor.to_owned()))],
            replace: false,
        }],
        validate_only: false,
        by_super_user: false,
    }
}

/// One of three nodes was removed to replace its disk: two nodes, two voters.
#[test]
fn a_removed_node_does_not_lower_the_default_replication_factor() {
    let (mut controller, mut image) = cluster_of(2);
    controller.config.metadata_nodes = vec![1, 2];
    let mut is_done = |change| run(&mut controller, &mut image, change)[0].is_ok();
    assert!(!is_done(create("a", -1, &[])));
    assert!(!is_done(Change::CreateInternalTopic(
        crate::internal_topics::OFFSETS
    )));
    assert!(is_done(create("manual", -1, &[&[2, 1]])));
    assert!(is_done(set_default("2")));
    assert!(
        is_done(create("a", -1, &[]))
            && is_done(Change::CreateInternalTopic(crate::internal_topics::OFFSETS))
    );
    for topic in ["a", "manual", highwater_groups::OFFSETS_TOPIC] {
        assert_eq!(voters(&image, topic, 0).len(), 2, "{topic}");
    }
}

#[test]
fn the_default_replication_factor_can_be_set() {
    let (mut controller, mut image) = cluster_of(3);
    let mut is_done = |change| run(&mut controller, &mut image, change)[0].is_ok();
    assert!(!is_done(set_default("-2")));
    assert!(is_done(set_default("4")) && !is_done(create("a", -1, &[])));
    assert!(is_done(set_default("1")) && is_done(create("a", -1, &[])));
    assert!(is_done(Change::CreateInternalTopic(
        crate::internal_topics::OFFSETS
    )));
    assert_eq!(voters(&image, "a", 0).len(), 1);
    assert_eq!(voters(&image, highwater_groups::OFFSETS_TOPIC, 0).len(), 3);
}

#[test]
fn published_settings_survive_a_replacement_of_the_layer() {
    let (mut controller, mut image) = cluster_of(3);
    let publication = image.shared().publication(image.dynamic(), 3, false);
    let publication = publication.expect("nothing is published yet");
    assert!(run(&mut controller, &mut image, publication)[0].is_ok());
    let replace = Change::Configure {
        changes: vec![ConfigChange {
            target: ConfigTarget::Broker("1".to_owned()),
            operations: Vec::new(),
            replace: true,
        }],
        validate_only: false,
        by_super_user: false,
    };
    assert!(run(&mut controller, &mut image, replace)[0].is_ok());
    assert_eq!(image.shared().publication(image.dynamic(), 3, false), None);
}

#[test]
fn what_cannot_be_placed_is_refused_in_a_sentence() {
    let (mut controller, mut image) = cluster_of(3);
    let wrong: [(i32, &[&[i32]]); 5] = [
        (0, &[]),
        (4, &[]),
        (-1, &[&[]]),
        (-1, &[&[1, 1, 2]]),
        (-1, &[&[1, 2, 4]]),
    ];
    for (factor, assignments) in wrong {
        let outcome = run(
            &mut controller,
            &mut image,
            create("a", factor, assignments),
        );
        let error = outcome[0].as_ref().expect_err("refused");
        assert!(error.message.contains("allowed is"), "{error:?}");
    }
    let by_hand = create("a", -1, &[&[3, 1, 2], &[2, 1, 3]]);
    assert!(run(&mut controller, &mut image, by_hand)[0].is_ok());
    assert_eq!(voters(&image, "a", 0), [3, 1, 2]);
    assert_eq!(voters(&image, "a", 1), [2, 1, 3]);
}

#[test]
fn assigned_partitions_have_equally_many_replicas() {
    let (mut controller, mut image) = cluster_of(3);
    let grow = |brokers: &[i32]| Change::CreatePartitions {
        topics: vec![("a".to_owned(), 3, Some(vec![brokers.to_vec()]))],
        validate_only: false,
    };
    let rejected = Some(ErrorCode::InvalidReplicaAssignment);
    for (change, expected) in [
        (create("a", -1, &[&[1, 2], &[3]]), rejected),
        (create("a", -1, &[&[1], &[2, 3]]), rejected),
        (create("a", -1, &[&[1, 2], &[2, 3]]), None),
        (grow(&[1]), rejected),
        (grow(&[1, 2, 3]), rejected),
        (grow(&[3, 1]), None),
    ] {
        let result = run(&mut controller, &mut image, change.clone()).remove(0);
        assert_eq!(result.err().map(|it| it.code), expected, "{change:?}");
    }
}

#[test]
fn the_disk_of_a_removed_node_is_remembered() {
    let (mut controller, mut image) = cluster_of(3);
    assert!(
        run(
            &mut controller,
            &mut image,
            Change::Unregister { broker: 3 }
        )[0]
        .is_ok()
    );
    assert_eq!(image.cluster.removed_disks(NodeId(3)), [DiskId([3; 16])]);
    assert_eq!(image.cluster.removed_disks(NodeId(2)), []);
}

/// They went to the coordinator, whichever broker was named.
#[test]
fn settings_of_a_broker_of_a_cluster_reach_that_broker() {
    let (mut controller, mut image) = cluster_of(3);
    let changes = ["2", "3", "9"].map(|broker| ConfigChange {
        target: ConfigTarget::Broker(broker.to_owned()),
        operations: vec![(
            "log.retention.ms".to_owned(),
            ConfigOperation::Set,
            Some(format!("{broker}000")),
        )],
        replace: false,
    });
    let change = Change::Configure {
        changes: changes.to_vec(),
        validate_only: false,
        by_super_user: false,
    };
    let outcome = run(&mut controller, &mut image, change);
    assert_eq!(
        outcome.iter().map(Result::is_ok).collect::<Vec<_>>(),
        [true, true, false]
    );
    let retention = |node| {
        let dynamic = image.dynamic();
        dynamic.value(Layer::Node(node), "log.retention.ms")
    };
    assert_eq!([1, 2, 3].map(retention), [None, Some("2000"), Some("3000")]);
}

#[test]
fn stored_partitions_keep_their_modulo_slots_and_new_ones_get_range_slots() {
    let (mut controller, mut image) = cluster_of(3);
    let slots = |image: &Image, name| {
        let topic = image.topic_by_name(name).expect("created");
        [0, 1, 2, 3].map(|it| image.core_slot(topic, it).expect("placed"))
    };
    let stored = [0, 0, 0, 1].map(|core_slot| PlacedPartition {
        nodes: [1, 2, 3].into_iter().collect(),
        core_slot,
    });
    image.apply(&MetadataRecord::Replicas {
        topic_id: [7; 16],
        first: 0,
        min_insync: 2,
        partitions: stored.into_iter().collect(),
    });
    image.apply(&MetadataRecord::Topic {
        topic_id: [7; 16],
        name: "old".to_owned(),
        partitions: 4,
        core_slot_base: 0,
        config: Vec::new(),
    });

    run(&mut controller, &mut image, create("new", 3, &[]));
    assert_eq!(slots(&image, "old"), [0, 0, 0, 1]);
    assert_eq!(slots(&image, "new").map(|slot| slot >> 31), [1; 4]);
    assert_eq!(image.cluster.slot_kinds(), SlotKinds::Both);
    let topic_id = image.topic_by_name("old").expect("created").id.0;
    image.apply(&MetadataRecord::TopicDeleted { topic_id });
    assert_eq!(image.cluster.slot_kinds(), SlotKinds::Range);
}

#[test]
fn a_wide_topic_is_placed_without_a_gap_between_its_records() {
    let (mut controller, mut image) = cluster_of(3);
    controller.config.partitions_max = 10_000;
    let mut change = create("a", 3, &[]);
    if let Change::CreateTopics { topics, .. } = &mut change {
        topics[0].partitions = 2500;
    }
    run(&mut controller, &mut image, change);
    for partition in 3..2500 {
        assert_eq!(
            voters(&image, "a", partition)[0],
            voters(&image, "a", partition - 3)[0]
        );
    }
}

#[test]
fn partitions_are_rejected_once_the_fullest_node_has_no_memory_for_them() {
    let (mut controller, mut image) = cluster_of(4);
    controller.config.partition_memory_bytes =
        crate::image::metadata_bytes(9, 36, 1) + 10 * crate::image::REPLICA_BYTES;
    let mut create_next = |number: usize, assignments: &[&[i32]]| {
        let factor = if assignments.is_empty() { 1 } else { -1 };
        let change = create(&format!("t{number}"), factor, assignments);
        run(&mut controller, &mut image, change).remove(0).map(drop)
    };

    // Each of these puts one replica on each node.
    for number in 0..8 {
        create_next(number, &[]).expect("a node has at most eight replicas");
    }
    let error = create_next(8, &[&[1], &[1], &[1]]).expect_err("node 1 would have eleven");
    assert_eq!(error.code, ErrorCode::PolicyViolation);
    assert!(
        error.message.contains("partition_memory_bytes="),
        "{}",
        error.message
    );
    create_next(8, &[]).expect("each node has nine");
}
