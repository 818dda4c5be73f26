//! An application's file means here what it means to that application.

use super::*;
use crate::Isolation;
use crate::partitioner::Partitioner;

#[test]
fn a_file_for_librdkafka_gets_its_defaults() {
    let of_java = (Partitioner::Murmur2, Isolation::ReadUncommitted);
    let of_librdkafka = (Partitioner::ConsistentRandom, Isolation::ReadCommitted);
    let chosen = "partitioner=murmur2_random\nisolation.level=read_uncommitted";
    for (texts, expected) in [
        (&["metadata.broker.list=a"][..], of_librdkafka),
        (&["queue.buffering.max.messages=9"], of_librdkafka),
        (&["topic.acks=all"], of_librdkafka),
        (&["bootstrap.servers=a\nacks=all"], of_java),
        (&["debug=all\nbuffer.memory=9"], of_java),
        (&["spring.kafka.properties.debug=all"], of_java),
        (&[chosen], of_java),
        (&[chosen, "debug=all"], of_java),
        (&["debug=all", "acks=all"], of_librdkafka),
        (&["debug=all", "buffer.memory=9"], of_java),
    ] {
        let sources = Vec::from_iter(texts.iter().map(|text| file(text, Role::Admin)));
        let config = apply(&sources, Role::Admin).expect("it is valid");
        let found = (config.producer.partitioner, config.consumer.isolation);
        assert_eq!(found, expected, "{texts:?}");
    }
}

#[test]
fn no_key_is_dropped_for_its_role() {
    let plain = "acks=1\nisolation.level=read_committed\nenable.auto.commit=false";
    for text in [plain, SPRING] {
        for role in [Role::Admin, Role::Producer, Role::Consumer] {
            let config = read(text, role).expect(text);
            assert_eq!(config.producer.acks, Acks::Leader, "{role:?}");
            assert_eq!(
                config.consumer.isolation,
                Isolation::ReadCommitted,
                "{role:?}"
            );
            assert_eq!(config.commit_interval_ms, None, "{role:?}");
            assert_eq!(
                config.check_producer().and(config.check_consumer(true)),
                Ok(())
            );
        }
    }
}

#[test]
fn a_value_for_another_role_is_rejected_when_that_role_starts() {
    let rejected = |text| {
        let config = read(text, Role::Admin).expect(text);
        let checks = [
            config.check_producer(),
            config.check_consumer(false),
            config.check_consumer(true),
        ];
        checks.map(|it| it.is_err())
    };
    assert_eq!(
        rejected("partitioner.class=com.acme.Ours"),
        [true, false, false]
    );
    assert_eq!(rejected("isolation.level=x"), [false, true, true]);
    assert_eq!(
        rejected("partition.assignment.strategy=x"),
        [false, false, true]
    );
    assert_eq!(rejected("auto.offset.reset=none"), [false, false, true]);
    assert_eq!(
        rejected("spring.kafka.consumer.group-id=${UNSET_NAME}"),
        [false, true, true]
    );
    assert_eq!(
        rejected("spring.kafka.consumer.isolation-levle=x"),
        [false, true, true]
    );
    let elsewhere = "spring.kafka.bootstrap-servers=a\nspring.kafka.producer.bootstrap-servers=b";
    assert_eq!(rejected(elsewhere), [true, false, false]);
}

#[test]
fn keys_that_depend_on_each_other_may_have_any_order() {
    let in_both_orders = |one: &str, other: &str| {
        [format!("{one}\n{other}"), format!("{other}\n{one}")].map(|it| read(&it, Role::Producer))
    };
    for config in in_both_orders("enable.auto.offset.store=false", "enable.auto.commit=true") {
        assert_eq!(config.unwrap().commit_interval_ms, None);
    }
    for config in in_both_orders(
        "topic.metadata.refresh.interval.ms=7",
        "metadata.max.age.ms=21",
    ) {
        assert_eq!(config.unwrap().metadata_age_ms_max, 7);
    }
    for needs_all in ["enable.idempotence=true", "enable.gapless.guarantee=true"] {
        for config in in_both_orders(needs_all, "acks=1") {
            assert!(config.unwrap_err().contains("needs acks=all"));
        }
    }
    let overridden = [
        file("enable.idempotence=true", Role::Producer),
        pair("acks", "1"),
    ];
    assert_eq!(
        apply(&overridden, Role::Producer).unwrap().producer.acks,
        Acks::Leader
    );
}

#[test]
fn a_commit_interval_of_zero_means_never_to_librdkafka_alone() {
    let interval = |text| read(text, Role::Consumer).unwrap().commit_interval_ms;
    assert_eq!(interval("auto.commit.interval.ms=0"), Some(0));
    assert_eq!(interval("auto.commit.interval.ms=0\ndebug=all"), None);
}

#[test]
fn a_file_without_a_known_setting_is_never_just_a_warning() {
    let lenient = |text| {
        apply(
            &[file(text, Role::Admin).warning_of_unknown_keys()],
            Role::Admin,
        )
    };
    for text in [
        "",
        "# a\n",
        "version: 7\ndebug: true\n  brokers:\n  - a:1",
        "spring.main.banner=a",
    ] {
        let error = lenient(text).expect_err(text);
        assert!(error.contains("has no setting"), "{error}");
    }
    assert!(
        lenient("akcs=1")
            .unwrap_err()
            .contains("did you mean acks?")
    );
    for text in [
        "acks=1\nversion=7",
        "schema.registry.url=a",
        "spring.kafka.producer.acks=1",
    ] {
        assert!(lenient(text).is_ok(), "{text}");
    }
}
