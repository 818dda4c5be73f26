//! Checks of producing and consuming.

use std::time::Duration;

use super::Outcome;
use super::broker::{Broker, LIMIT, OFFSET_OUT_OF_RANGE, fails, is_disturbed, read_all};
use super::client::{Client, Consumer, Position, Sending};
use super::records::{Record, compressible, incompressible, now_ms, numbered, verify};

const KIB: usize = 1024;

/// Runs the check of that name, if it is one of these.
pub fn check(broker: &Broker<impl Client>, name: &str) -> Option<Outcome> {
    match name {
        "create" => assert_eq!(
            broker.leaders(&broker.create(name, 3, &[])),
            3,
            "partitions"
        ),
        "acks-all" => acks(broker, "all"),
        "acks-1" => acks(broker, "1"),
        "acks-0" => acks(broker, "0"),
        "idempotence" => idempotence(broker),
        "content" => round_trip(broker, name, 1, &contents()),
        "partitions" => round_trip(broker, name, 3, &spread(&[100, 101, 102])),
        "many-records" => round_trip(broker, name, 3, &spread(&[7000, 7000, 6000])),
        "large-record" => large_record(broker),
        "from-start" => from_start(broker),
        "compacted" => compacted(broker),
        "from-end" => from_end(broker),
        "from-timestamp" => from_timestamp(broker, "none"),
        "from-timestamp-gzip" => from_timestamp(broker, "gzip"),
        "offset-out-of-range" => offset_out_of_range(broker),
        _ => codec(broker, name.strip_prefix("codec-")?),
    }
    Some(Outcome::Shown)
}

/// That many records for each partition.
pub fn spread(counts: &[usize]) -> Vec<Record> {
    let parts = counts.iter().zip(0..);
    parts
        .flat_map(|(&count, partition)| numbered(count, partition, "value"))
        .collect()
}

fn round_trip(broker: &Broker<impl Client>, name: &str, partitions: i32, records: &[Record]) {
    let topic = broker.create(name, partitions, &[]);
    broker.send(&topic, records);
    let read = broker.read(&topic, partitions, Position::Beginning, records.len());
    verify(&read, records, 0);
}

fn stored_in_order(broker: &Broker<impl Client>, name: &str, count: usize, how: Sending<'_>) {
    let topic = broker.create(name, 1, &[]);
    let records = numbered(count, 0, "value");
    let offsets = broker
        .client
        .produce(&topic, &records, how)
        .expect("produced");
    if how.acks != "0" {
        let expected: Vec<_> = (0..count as i64).map(Some).collect();
        assert_eq!(offsets, expected, "acknowledged offsets");
    }
    verify(
        &broker.read(&topic, 1, Position::Beginning, count),
        &records,
        0,
    );
}

fn acks(broker: &Broker<impl Client>, acks: &str) {
    let how = Sending {
        acks,
        ..Sending::USUAL
    };
    stored_in_order(broker, &format!("acks-{acks}"), 100, how);
}

fn idempotence(broker: &Broker<impl Client>) {
    let how = Sending {
        has_small_batches: true,
        ..Sending::USUAL
    };
    stored_in_order(broker, "idempotence", 1000, how);
}

fn codec(broker: &Broker<impl Client>, codec: &str) {
    let topic = broker.create(&format!("codec-{codec}"), 1, &[]);
    let value = |size| Record {
        value: Some(compressible(size)),
        ..Record::default()
    };
    let mut records = vec![value(2 * KIB); 50];
    let how = Sending {
        codec,
        record_bytes_max: Some(4 * KIB * KIB),
        ..Sending::USUAL
    };
    broker
        .client
        .produce(&topic, &records, how)
        .expect("produced");

    if codec != "none" {
        // Above the default max.message.bytes unless the client compressed it.
        records.push(value(2 * KIB * KIB));
        broker
            .client
            .produce(&topic, &records[50..], how)
            .expect("produced, compressed");
    }
    verify(
        &broker.read(&topic, 1, Position::Beginning, records.len()),
        &records,
        0,
    );
}

/// Keys, values and headers that are null, empty and binary.
fn contents() -> Vec<Record> {
    let record = |key: Option<&[u8]>, value: Option<&[u8]>| Record {
        key: key.map(<[u8]>::to_vec),
        value: value.map(<[u8]>::to_vec),
        ..Record::default()
    };
    let every: Vec<u8> = (0..=255).collect();
    let mut headed = record(Some(b"key"), Some(b"value"));
    headed.headers = vec![
        ("a".into(), Some(b"1".to_vec())),
        ("a".into(), Some(b"2".to_vec())),
        ("empty".into(), Some(Vec::new())),
        ("null".into(), None),
        ("schl\u{fc}ssel".into(), Some(vec![0, 255])),
    ];
    vec![
        headed,
        record(None, Some(b"null key")),
        record(Some(b""), Some(b"empty key")),
        record(Some(b"null value"), None),
        record(Some(b"empty value"), Some(b"")),
        record(Some(&every), Some(&every)),
        record(
            Some("\u{448}\u{43b}\u{44e}\u{437}".as_bytes()),
            Some("\u{1f30a}".as_bytes()),
        ),
    ]
}

fn variable(name: &str) -> String {
    std::env::var(name).expect(name)
}

fn large_record(broker: &Broker<impl Client>) {
    let size: usize = variable("LARGE_RECORD_BYTES").parse().expect("a number");
    let limit = (2 * size).to_string();
    let topic = broker.create("large-record", 1, &[("max.message.bytes", &limit)]);
    let large = Record {
        value: Some(incompressible(size)),
        ..Record::default()
    };
    let records = [large, numbered(1, 0, "after").remove(0)];

    let how = Sending {
        record_bytes_max: Some(2 * size),
        ..Sending::USUAL
    };
    broker
        .client
        .produce(&topic, &records, how)
        .expect("produced");
    verify(&broker.read(&topic, 1, Position::Beginning, 2), &records, 0);
}

/// Reads the topic that compacted.py has written.
fn compacted(broker: &Broker<impl Client>) {
    let numbers_in = |name| -> Vec<i64> {
        let parse = |text: &str| text.parse().expect("a number");
        variable(name).split(',').map(parse).collect()
    };
    let topic = variable("COMPACTED_TOPIC");
    for start in numbers_in("COMPACTED_STARTS") {
        let mut kept = numbers_in("COMPACTED_OFFSETS");
        kept.retain(|offset| *offset >= start);
        let read = broker.read(&topic, 1, Position::Offset(start), kept.len());
        assert_eq!(read.len(), kept.len(), "records from {start}");
        for ((offset, record), expected) in read.into_iter().zip(kept) {
            assert_eq!(offset, expected, "from {start}");
            assert_eq!(record.value, Some(format!("value {offset}").into_bytes()));
        }
    }
}

fn from_start(broker: &Broker<impl Client>) {
    let topic = broker.create("from-start", 1, &[]);
    let records = [numbered(10, 0, "first"), numbered(10, 0, "second")].concat();
    broker.send(&topic, &records[..10]);
    broker.send(&topic, &records[10..]);

    verify(
        &broker.read(&topic, 1, Position::Beginning, 20),
        &records,
        0,
    );
    verify(
        &broker.read(&topic, 1, Position::Offset(13), 7),
        &records[13..],
        13,
    );
}

fn from_end(broker: &Broker<impl Client>) {
    let topic = broker.create("from-end", 1, &[]);
    broker.send(&topic, &numbered(10, 0, "before"));
    let mut consumer = broker
        .client
        .assign(&topic, 1, Position::End)
        .expect("assigned");
    // Until it is positioned, the end would be wherever the log ends by then.
    let early = consumer.poll(Duration::from_secs(1)).expect("read");
    assert!(early.is_none(), "a record before the end");

    let after = numbered(10, 0, "after");
    broker.send(&topic, &after);
    verify(&read_all(&mut consumer, 10), &after, 10);
}

fn from_timestamp(broker: &Broker<impl Client>, codec: &str) {
    let topic = broker.create(&format!("from-timestamp-{codec}"), 1, &[]);
    // A minute old: what is older than its topic's retention is deleted at any time.
    let base = now_ms() - 60_000;
    let mut records = numbered(20, 0, "value");
    for (record, at) in records.iter_mut().zip(0..) {
        record.timestamp_ms = Some(base + 1000 * at);
    }
    for part in records.chunks(10) {
        let how = Sending {
            codec,
            ..Sending::USUAL
        };
        broker.client.produce(&topic, part, how).expect("produced");
    }

    for (age, offset) in [
        (-1, Some(0)),
        (7000, Some(7)),
        (12_500, Some(13)),
        (19_001, None),
    ] {
        let found = broker
            .client
            .offset_at(&topic, 0, base + age)
            .expect("looked up");
        assert_eq!(found, offset, "offset for base{age:+}");
    }
    verify(
        &broker.read(&topic, 1, Position::Offset(7), 13),
        &records[7..],
        7,
    );
}

fn offset_out_of_range(broker: &Broker<impl Client>) {
    let topic = broker.create("offset-out-of-range", 1, &[]);
    broker.send(&topic, &numbered(5, 0, "value"));
    let mut consumer = broker
        .client
        .assign(&topic, 1, Position::Offset(1000))
        .expect("assigned");
    fails(consumer.poll(LIMIT), OFFSET_OUT_OF_RANGE, "beyond the end");
}

/// Checks what `read_committed` returns after the steps of transaction_checks.py.
pub fn verify_transactions(read: &[(i64, Record)]) {
    let values: Vec<_> = read.iter().map(|it| it.1.value.as_deref()).collect();
    assert_eq!(values, [Some(&b"first"[..]), Some(&b"last"[..])]);
    // After a failover, a repeated marker may shift the offsets.
    if !is_disturbed() {
        assert_eq!([read[0].0, read[1].0], [0, 6], "offsets");
    }
}
