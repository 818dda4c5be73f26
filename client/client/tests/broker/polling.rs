//! The polling client. `tests/clients/c` has the counts of a steady producer.

use std::time::Duration;

use highwater_client::config::{Config, Role};
use highwater_client::consumer::Start;
use highwater_client::driver::Clock;
use highwater_client::polling::{Consumer, Delivery, Producer, SendError};
use highwater_client::{ClientError, ErrorCode, FetchedRecord, RecordToSend};

use crate::suite::{PATIENCE, bootstrap};

const WAIT: Duration = Duration::from_millis(5);

/// Runs a behaviour with the broker's address and a new topic of one partition.
fn run(behaviour: fn(&str, &str)) {
    crate::async_api::run(1, |_, topic| async move {
        behaviour(&bootstrap().expect("it has connected"), &topic);
        Ok(())
    });
}

fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let clock = Clock::start();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(
            clock.now().monotonic_ns < PATIENCE.as_nanos() as u64,
            "not in time"
        );
    }
}

fn look_up(producer: &mut Producer, topic: &str) -> Result<i32, SendError> {
    until(|| {
        producer.poll_waiting(WAIT);
        Some(producer.partitions(topic)).filter(|result| *result != Err(SendError::NotReady))
    })
}

fn ready(address: &str, topic: &str) -> Producer {
    let mut producer = Producer::new(address).expect("an address");
    assert_eq!(look_up(&mut producer, topic), Ok(1));
    producer
}

fn write(producer: &mut Producer, topic: &str, value: &[u8]) -> Result<u64, SendError> {
    let mut claim = producer.claim(topic, value.len())?;
    claim.value().copy_from_slice(value);
    Ok(claim.commit())
}

fn drain(producer: &mut Producer) -> Vec<Delivery> {
    let mut all = Vec::new();
    until(|| {
        all.extend_from_slice(producer.poll_waiting(WAIT));
        (producer.outstanding() == 0).then_some(())
    });
    all
}

fn read(address: &str, topic: &str) -> Vec<FetchedRecord> {
    let mut consumer = Consumer::new(address).expect("an address");
    consumer.assign(topic, 0, Start::BEGINNING);
    let mut all = Vec::new();
    until(|| {
        if let Some(batch) = consumer.poll_waiting(WAIT).expect("records") {
            all.extend(batch.records().map(FetchedRecord::from));
        }
        consumer.reached_end().then_some(())
    });
    all
}

#[test]
fn claimed_and_sent_records_arrive_in_order_and_a_dropped_claim_does_not() {
    run(|address, topic| {
        let mut producer = ready(address, topic);
        assert_eq!(write(&mut producer, topic, b"claimed"), Ok(0));
        producer.claim(topic, 7).unwrap().value().fill(b'x');
        let record = RecordToSend {
            key: Some(b"key"),
            headers: &[("name", None)],
            ..RecordToSend::default()
        };
        assert_eq!(producer.send(topic, &record), Ok(1));
        assert_eq!(producer.claim_with(topic, &record, 2).unwrap().commit(), 2);

        let results = Vec::from_iter(
            drain(&mut producer)
                .into_iter()
                .map(|it| (it.token, it.offset)),
        );
        assert_eq!(
            results,
            [(0, Ok(Some(0))), (1, Ok(Some(1))), (2, Ok(Some(2)))]
        );
        let records = read(address, topic);
        let values = Vec::from_iter(records.iter().map(|it| it.value.as_deref()));
        assert_eq!(values, [Some(&b"claimed"[..]), None, Some(&[0, 0])]);
        assert_eq!(records[2].headers, [("name".to_owned(), None)]);
    });
}

#[test]
fn a_full_buffer_is_a_return_value_and_large_batches_pass_a_full_socket() {
    run(|address, topic| {
        let mut config = Config::new(Role::Producer);
        config.bootstrap_servers = address.to_owned();
        config.producer.buffer_bytes_max = 10_000_000;
        let mut producer = Producer::with_config(&config).unwrap();
        look_up(&mut producer, topic).unwrap();

        let value = vec![7; 900_000];
        let results = Vec::from_iter((0..12).map(|_| write(&mut producer, topic, &value)));
        assert_eq!(results[10..], [Ok(10), Err(SendError::Full)]);
        assert!(drain(&mut producer).iter().all(|it| it.offset.is_ok()));
        assert_eq!(read(address, topic).len(), 11);
    });
}

#[test]
fn a_failed_look_up_is_returned_once() {
    run(|address, _| {
        // A broker that creates topics on demand does not do so for this client.
        let mut producer = Producer::new(&address.replace("127.0.0.1", "localhost")).unwrap();
        let failure = look_up(&mut producer, "absent");
        assert!(
            matches!(
                failure,
                Err(SendError::Failed(ClientError::UnknownTopic { .. }))
            ),
            "{failure:?}"
        );
        assert_eq!(producer.partitions("absent"), Err(SendError::NotReady));

        let closed = std::net::TcpListener::bind("127.0.0.1:0")
            .and_then(|it| it.local_addr())
            .unwrap();
        let failure = look_up(&mut Producer::new(&closed.to_string()).unwrap(), "any");
        assert!(
            matches!(failure, Err(SendError::Failed(ClientError::Connect { .. }))),
            "{failure:?}"
        );
    });
}

#[test]
fn an_added_partition_takes_records() {
    crate::async_api::run(1, |client, topic| async move {
        let runtime = tokio::runtime::Handle::current();
        let behaviour = move || {
            let mut producer = ready(&bootstrap().unwrap(), &topic);
            runtime.block_on(client.grow_topic(&topic, 2)).unwrap();
            let record = RecordToSend {
                partition: Some(1),
                ..RecordToSend::default()
            };
            until(|| {
                producer.poll_waiting(WAIT);
                producer.send(&topic, &record).ok()
            });
            assert_eq!(drain(&mut producer)[0].offset, Ok(Some(0)));
        };
        tokio::task::spawn_blocking(behaviour).await.unwrap();
        Ok(())
    });
}

#[test]
fn a_conditional_record_is_stored_at_its_offset_or_not_at_all() {
    run(|address, topic| {
        let (mut first, mut second) = (ready(address, topic), ready(address, topic));
        let mut results = Vec::new();
        for producer in [&mut first, &mut second] {
            producer.expect_offset(topic, 0, 0).unwrap();
            write(producer, topic, b"mine").unwrap();
            results.push(drain(producer).remove(0).offset);
        }

        // Apache Kafka would ignore the condition, so the client sends it nothing.
        let stored = usize::from(results[0].is_ok());
        let refusal = results[1].clone().unwrap_err();
        assert_eq!(
            refusal.code() == Some(ErrorCode::OffsetOutOfRange),
            stored == 1,
            "{results:?}"
        );
        assert_eq!(read(address, topic).len(), stored);
    });
}
