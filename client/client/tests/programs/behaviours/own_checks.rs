//! The checks that need calls which only the async API has in this form.

use std::time::Duration;

use highwater_client::ErrorCode;
use highwater_client::async_api::{Start, TopicPartition, TransactionalProducer};
use highwater_client::calls::{
    CommittedOffset, FindCoordinator, GENERATION_NONE, OffsetCommit, OffsetFetch, Target,
};

use crate::checks::Outcome;
use crate::checks::broker::{Broker, MESSAGE_TOO_LARGE, eventually, fails, read_next};
use crate::checks::client::{Client, Joining, Position};
use crate::checks::data::verify_transactions;
use crate::checks::groups::{committed, resumes, ten_records};
use crate::checks::requests::{list_offsets, produce_big, setting};
use crate::client::{Ours, call};
use crate::consumer::Reader;

/// Runs the check of that name, if it is one of these.
pub fn check(broker: &Broker<Ours>, name: &str) -> Option<Outcome> {
    match name {
        "list-offsets" => {
            list_offsets(broker);
            return Some(Outcome::Skipped(
                "all shown but the max timestamp, which `OffsetSpec` lacks",
            ));
        }
        "alter-configs" => alter_configs(broker),
        "commit-async" => commit_async(broker),
        "metadata-commit" => metadata_commit(broker),
        "transactions" => transactions(broker),
        _ => return None,
    }
    Some(Outcome::Shown)
}

fn alter_configs(broker: &Broker<Ours>) {
    let topic = broker.create("alter-configs", 1, &[("retention.ms", "7200000")]);
    let set = |key, value| call(broker.client.inner.set_topic_config(&topic, key, value));
    let limit = || setting(broker, &topic, "max.message.bytes");
    let default = limit();
    set("max.message.bytes", "34567").expect("altered");
    eventually("altered", || limit() == "34567");
    assert_eq!(
        setting(broker, &topic, "retention.ms"),
        "7200000",
        "the setting left alone"
    );
    fails(
        produce_big(broker, &topic),
        MESSAGE_TOO_LARGE,
        "above the new limit",
    );

    call(
        broker
            .client
            .inner
            .unset_topic_config(&topic, "max.message.bytes"),
    )
    .expect("unset");
    eventually("back at the default", || limit() == default);
    produce_big(broker, &topic).expect("below the limit again");

    for (key, value) in [("retention.ms", "soon"), ("no.such.config", "1")] {
        fails(set(key, value), ErrorCode::InvalidConfig.code(), key);
    }
}

/// The commits that an application does not wait for are the automatic ones.
fn commit_async(broker: &Broker<Ours>) {
    let topic = ten_records(broker, "commit-async");
    let builder = broker.client.member(Joining::default()).expect("connected");
    let builder = builder.commit_interval(Duration::from_millis(50));
    let mut member = Reader::new(call(builder.subscribe(&topic, [&topic])).expect("subscribed"));

    // The fifth record is still being processed, until `close` commits it too.
    read_next(&mut member, 5);
    eventually("committed", || committed(broker, &topic) == Some(4));
    drop(member);
    resumes(broker, &topic, 5);
}

/// `Consumer::commit` takes no metadata, so this commits with `Client::call`, from outside the group.
fn metadata_commit(broker: &Broker<Ours>) {
    let (topic, client) = (ten_records(broker, "metadata-commit"), &broker.client.inner);
    let place = TopicPartition::new(&topic, 0);
    // `call` does not wait for a coordinator that is still loading, as this look-up does.
    assert_eq!(committed(broker, &topic), None, "before any commit");
    let find = FindCoordinator {
        group: topic.clone(),
    };
    let coordinator = Target::Broker(call(client.call(Target::Any, find)).expect("found").id);

    for metadata in ["r\u{e9}sum\u{e9} at \u{1f30a}", ""] {
        let mut offset = CommittedOffset::at(5);
        offset.metadata = Some(metadata.to_owned());
        let commit = OffsetCommit {
            group: topic.clone(),
            generation: GENERATION_NONE,
            member_id: String::new(),
            instance_id: None,
            offsets: [(place.clone(), offset)].into(),
        };
        call(async { client.call(coordinator, commit).await?[&place].clone() }).expect("committed");

        let fetch = OffsetFetch {
            group: topic.clone(),
            partitions: None,
            require_stable: false,
        };
        let stored = call(client.call(coordinator, fetch)).expect("looked up");
        // The client reports empty metadata as none.
        let note = stored[&place].metadata.as_deref().unwrap_or_default();
        assert_eq!((stored[&place].offset, note), (5, metadata), "committed");
    }
}

/// The steps of transaction_checks.py. The offsets are those of a member that reads another topic.
fn transactions(broker: &Broker<Ours>) {
    let topic = broker.create("transactions", 1, &[]);
    let input = ten_records(broker, "transactions-input");
    let mut member = broker
        .client
        .join(&input, &input, Joining::default())
        .expect("subscribed");
    let start = || call(broker.client.inner.producer().transactional(&topic)).expect("started");
    let uncommitted = broker
        .client
        .inner
        .consumer()
        .start(Start::BEGINNING)
        .assign_all(&topic);
    let mut uncommitted = Reader::new(call(uncommitted).expect("assigned"));
    let mut write = |producer: &TransactionalProducer, value: &str| {
        call(producer.send(&topic, value)).expect("sent");
        // An abort drops a record that is still queued, so wait until the broker has it.
        let stored = read_next(&mut uncommitted, 1).remove(0).1;
        assert_eq!(stored.value, Some(value.into()), "with read_uncommitted");
        read_next(&mut member, 1);
        call(producer.send_offsets(member.inner())).expect("offsets sent");
    };

    let mut first = start();
    write(&first, "first");
    call(first.commit()).expect("committed");
    write(&first, "aborted");
    call(first.abort()).expect("aborted");
    write(&first, "fenced");

    let mut second = start();
    fails(
        call(first.commit()),
        ErrorCode::ProducerFenced.code(),
        "the earlier producer",
    );
    call(second.send(&topic, "last")).expect("sent");
    call(second.commit()).expect("committed");

    verify_transactions(&broker.read(&topic, 1, Position::Beginning, 2));
    assert_eq!(committed(broker, &input), Some(1), "the group's offset");
}
