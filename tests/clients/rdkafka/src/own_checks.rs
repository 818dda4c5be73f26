//! The checks that need calls which only rdkafka has in this form.

use std::time::Duration;

use futures_executor::block_on;
use rdkafka::Offset;
use rdkafka::admin::{AlterConfig, ResourceSpecifier};
use rdkafka::consumer::{CommitMode, Consumer as _};

use crate::checks::Outcome;
use crate::checks::broker::{Broker, LIMIT, MESSAGE_TOO_LARGE, eventually, fails, read_all};
use crate::checks::client::{Called, Client, Consumer, Joining, is_consumer_protocol};
use crate::checks::groups::{attend, committed, reader_of, resumes, shared, ten_records};
use crate::checks::records::{numbered, verify};
use crate::checks::requests::{list_offsets, produce_big, setting};
use crate::client::{Rdkafka, at, only, options};
use crate::transactions;

/// Runs the check of that name, if it is one of these.
pub fn check(broker: &Broker<Rdkafka>, name: &str) -> Option<Outcome> {
    match name {
        "list-groups" | "describe-group" if is_consumer_protocol() => {
            return Some(Outcome::Skipped(
                "fetch_group_list describes only classic groups",
            ));
        }
        "list-offsets" => {
            list_offsets(broker);
            return Some(Outcome::Skipped(
                "all shown but the max timestamp: rdkafka 0.39 has no ListOffsets in its AdminClient \
                 (src/admin.rs), and a consumer asks for earliest, latest and timestamps alone",
            ));
        }
        "alter-configs" => {
            alter_configs(broker);
            return Some(Outcome::Skipped(
                "all shown by AlterConfigs, which replaces a topic's configurations; rdkafka 0.39 has no \
                 IncrementalAlterConfigs, and drops the errors of the answer (src/admin.rs)",
            ));
        }
        "commit-async" => commit_async(broker),
        "metadata-commit" => metadata_commit(broker),
        "regex-subscription" => regex_subscription(broker),
        "transactions" => transactions::check(broker),
        _ => return None,
    }
    Some(Outcome::Shown)
}

/// rdkafka has only the older request, which replaces all configurations of a topic. Of its answer
/// it drops the errors (`AlterConfigsFuture` makes every one an `Ok`), so what is refused shows only
/// in what the topic has afterwards.
fn alter(broker: &Broker<Rdkafka>, topic: &str, set: &[(&str, &str)]) -> Called<()> {
    let mut new = AlterConfig::new(ResourceSpecifier::Topic(topic));
    for (name, value) in set {
        new = new.set(name, value);
    }
    only(block_on(
        broker.client.admin.alter_configs([&new], &options()),
    ))
}

fn alter_configs(broker: &Broker<Rdkafka>) {
    let retention = ("retention.ms", "7200000");
    let topic = broker.create("alter-configs", 1, &[retention]);
    let limit = || setting(broker, &topic, "max.message.bytes");
    let original = limit();
    alter(broker, &topic, &[("max.message.bytes", "34567"), retention]).expect("altered");
    eventually("altered", || limit() == "34567");
    fails(
        produce_big(broker, &topic),
        MESSAGE_TOO_LARGE,
        "the new limit",
    );

    alter(broker, &topic, &[retention]).expect("altered");
    eventually("back at the default", || limit() == original);
    produce_big(broker, &topic).expect("below the limit again");
    assert_eq!(
        setting(broker, &topic, retention.0),
        retention.1,
        "the one given again"
    );

    for refused in [("retention.ms", "soon"), ("no.such.config", "1")] {
        let _ = alter(broker, &topic, &[refused]);
        assert_eq!(
            setting(broker, &topic, retention.0),
            retention.1,
            "{refused:?}"
        );
    }
}

fn commit_async(broker: &Broker<Rdkafka>) {
    let topic = ten_records(broker, "commit-async");
    let mut member = reader_of(broker, &topic, 1);
    let list = at(&topic, 0, Offset::Offset(4));
    member.inner.commit(&list, CommitMode::Async).expect("sent");

    // rdkafka's commit_callback is never called: librdkafka passes the outcome on only where an
    // offset_commit_cb is configured, and the crate configures none.
    eventually("committed", || {
        member.poll(Duration::from_millis(20)).expect("polled");
        committed(broker, &topic) == Some(4)
    });
    drop(member);
    resumes(broker, &topic, 4);
}

fn metadata_commit(broker: &Broker<Rdkafka>) {
    let topic = ten_records(broker, "metadata-commit");
    let member = reader_of(broker, &topic, 1);
    for metadata in ["r\u{e9}sum\u{e9} at \u{1f30a}", ""] {
        let list = at(&topic, 0, Offset::Offset(5));
        if !metadata.is_empty() {
            list.find_partition(&topic, 0)
                .expect("added")
                .set_metadata(metadata);
        }
        member
            .inner
            .commit(&list, CommitMode::Sync)
            .expect("committed");

        let asked = at(&topic, 0, Offset::Invalid);
        let found = broker
            .client
            .outsider(&topic)
            .committed_offsets(asked, LIMIT);
        let found = found.expect("looked up");
        let stored = &found.elements()[0];
        assert_eq!(
            (stored.offset(), stored.metadata()),
            (Offset::Offset(5), metadata)
        );
    }
}

fn regex_subscription(broker: &Broker<Rdkafka>) {
    let first = broker.create("regex-a", 1, &[]);
    broker.create("not-regex", 1, &[]);
    let (group, pattern) = (
        broker.name("regex-subscription"),
        format!("^{}.*", broker.name("regex-")),
    );
    let mut member = broker
        .client
        .join(&group, &pattern, Joining::default())
        .expect("subscribed");
    shared(&mut [&mut member], 1);

    let second = broker.create("regex-b", 1, &[]);
    let expected = [(first, 0), (second.clone(), 0)];
    eventually("the new topic is found", || {
        attend(&mut member);
        member.owned() == expected
    });
    let records = numbered(3, 0, "value");
    broker.send(&second, &records);
    verify(&read_all(&mut member, 3), &records, 0);
}
