//! Checks of the admin requests and of errors.

use super::Outcome;
use super::broker::{
    Broker, INVALID_PARTITIONS, INVALID_TOPIC, LEADER_NOT_AVAILABLE, MESSAGE_TOO_LARGE,
    OFFSET_OUT_OF_RANGE, TOPIC_ALREADY_EXISTS, UNKNOWN_TOPIC, eventually, fails,
};
use super::client::{Called, Client, FailedCall, Position, Sending, Source};
use super::data::spread;
use super::records::{Record, compressible, now_ms, numbered, verify};

/// Runs the check of that name, if it is one of these.
pub fn check(broker: &Broker<impl Client>, name: &str) -> Option<Outcome> {
    match name {
        "unknown-topic" => unknown_topic(broker),
        "invalid-topic" => invalid_topic(broker),
        "too-large" => too_large(broker),
        "topic-exists" => topic_exists(broker),
        "describe-topic" => describe_topic(broker),
        "describe-configs" => describe_configs(broker),
        "create-partitions" => create_partitions(broker),
        "delete-records" => delete_records(broker),
        "delete-topic" => delete_topic(broker),
        _ => return None,
    }
    Some(Outcome::Shown)
}

/// The value of one setting of a topic.
pub fn setting(broker: &Broker<impl Client>, topic: &str, name: &str) -> String {
    let mut configs = broker.client.topic_config(topic).expect("described");
    configs.remove(name).expect(name).0
}

/// Sends a record of 40,000 bytes.
pub fn produce_big(broker: &Broker<impl Client>, topic: &str) -> Called<()> {
    let big = Record {
        value: Some(compressible(40_000)),
        ..Record::default()
    };
    broker
        .client
        .produce(topic, &[big], Sending::USUAL)
        .map(drop)
}

fn unknown_topic(broker: &Broker<impl Client>) {
    let topic = broker.name("never-created");
    fails(broker.client.delete_topic(&topic), UNKNOWN_TOPIC, "delete");
    fails(
        broker.client.grow_topic(&topic, 3),
        UNKNOWN_TOPIC,
        "create partitions",
    );
    fails(
        broker.client.describe_topic(&topic),
        UNKNOWN_TOPIC,
        "describe",
    );
}

fn invalid_topic(broker: &Broker<impl Client>) {
    for name in ["bad/name", "bad name", "..", &"x".repeat(250)] {
        fails(
            broker.client.create_topic(name, 1, &[]),
            INVALID_TOPIC,
            name,
        );
    }
}

fn too_large(broker: &Broker<impl Client>) {
    let topic = broker.create("too-large", 1, &[("max.message.bytes", "20000")]);
    fails(produce_big(broker, &topic), MESSAGE_TOO_LARGE, "produce");

    let small = numbered(1, 0, "value");
    broker.send(&topic, &small);
    verify(&broker.read(&topic, 1, Position::Beginning, 1), &small, 0);
}

fn topic_exists(broker: &Broker<impl Client>) {
    let topic = broker.create("topic-exists", 1, &[]);
    fails(
        broker.client.create_topic(&topic, 1, &[]),
        TOPIC_ALREADY_EXISTS,
        "create",
    );
}

fn describe_topic(broker: &Broker<impl Client>) {
    let topic = broker.create("describe-topic", 3, &[]);
    let partitions = broker.client.describe_topic(&topic).expect("described");
    let brokers = broker.client.broker_ids().expect("listed");
    let mut indexes: Vec<i32> = partitions.iter().map(|it| it.index).collect();
    indexes.sort_unstable();
    assert_eq!(indexes, [0, 1, 2], "partitions");

    for partition in partitions {
        // During an election there is nothing to compare, as after any failed call.
        let leader = partition.leader.ok_or(FailedCall {
            code: Some(LEADER_NOT_AVAILABLE),
            text: format!("partition {} has no leader", partition.index),
        });
        let leader = leader.expect("described");
        assert!(
            partition.replicas.iter().all(|id| brokers.contains(id)),
            "unknown replica"
        );
        assert!(partition.replicas.contains(&leader), "leader is no replica");
        assert!(partition.in_sync.contains(&leader), "leader is not in sync");
    }
}

fn describe_configs(broker: &Broker<impl Client>) {
    let topic = broker.create("describe-configs", 1, &[("retention.ms", "7200000")]);
    let configs = broker.client.topic_config(&topic).expect("described");
    assert_eq!(
        configs["retention.ms"],
        ("7200000".to_owned(), Source::Topic)
    );
    assert_eq!(
        configs["cleanup.policy"],
        ("delete".to_owned(), Source::Default)
    );
    for name in ["retention.bytes", "segment.bytes", "max.message.bytes"] {
        configs[name].0.parse::<i64>().expect(name);
    }
}

fn create_partitions(broker: &Broker<impl Client>) {
    let topic = broker.create("create-partitions", 1, &[]);
    let records = spread(&[3, 5, 5, 5]);
    broker.send(&topic, &records[..3]);
    broker.client.grow_topic(&topic, 4).expect("grown");
    eventually("four partitions", || broker.leaders(&topic) == 4);

    broker.send(&topic, &records[3..]);
    verify(
        &broker.read(&topic, 4, Position::Beginning, records.len()),
        &records,
        0,
    );
    fails(
        broker.client.grow_topic(&topic, 2),
        INVALID_PARTITIONS,
        "fewer than there are",
    );
}

/// All of `list-offsets` but the max timestamp.
pub fn list_offsets(broker: &Broker<impl Client>) {
    let topic = broker.create("list-offsets", 2, &[]);
    let base = now_ms() - 60_000;
    let mut records = numbered(3, 0, "value");
    for (record, age) in records.iter_mut().zip([1000, 5000, 2000]) {
        record.timestamp_ms = Some(base + age);
    }
    broker.send(&topic, &records);

    let range = |partition| {
        broker
            .client
            .offset_range(&topic, partition)
            .expect("looked up")
    };
    assert_eq!(range(0), (0, 3), "earliest and latest");
    assert_eq!(range(1), (0, 0), "of an empty partition");
    let by_time = |partition| {
        broker
            .client
            .offset_at(&topic, partition, base + 1500)
            .expect("looked up")
    };
    assert_eq!([by_time(0), by_time(1)], [Some(1), None], "by timestamp");
}

fn delete_records(broker: &Broker<impl Client>) {
    let topic = broker.create("delete-records", 1, &[]);
    let records = numbered(20, 0, "value");
    broker.send(&topic, &records);
    let start = broker.client.delete_records(&topic, 12).expect("deleted");
    assert_eq!(start, 12, "low watermark");

    eventually("earliest is 12", || {
        broker.client.offset_range(&topic, 0).expect("looked up").0 == 12
    });
    verify(
        &broker.read(&topic, 1, Position::Beginning, 8),
        &records[12..],
        12,
    );
    fails(
        broker.client.delete_records(&topic, 21),
        OFFSET_OUT_OF_RANGE,
        "beyond the end",
    );
}

fn delete_topic(broker: &Broker<impl Client>) {
    let topic = broker.create("delete-topic", 1, &[]);
    broker.send(&topic, &numbered(5, 0, "old"));
    broker.client.delete_topic(&topic).expect("deleted");
    eventually("the topic is gone", || {
        !broker
            .client
            .list_topics()
            .expect("listed")
            .contains(&topic)
    });

    broker.create("delete-topic", 1, &[]);
    let new = numbered(3, 0, "new");
    broker.send(&topic, &new);
    verify(&broker.read(&topic, 1, Position::Beginning, 3), &new, 0);
}
