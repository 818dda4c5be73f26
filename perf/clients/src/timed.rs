//! Producers and consumers with default settings that print how long each record waited.
//!
//! `tests/timing/__init__.py` describes their arguments and lines. They run until they are killed.

use std::time::Duration;

use highwater_client::async_api::{Client, Record, Start};
use highwater_client::polling::{Consumer, Producer, SendError};
use highwater_client::{ClientError, RecordToSend};
use rustix::time::{ClockId, clock_gettime};

use crate::{Outcome, USAGE};

const NS_PER_S: u64 = 1_000_000_000;

struct Topic<'a> {
    address: &'a str,
    name: &'a str,
    partitions: u64,
}

/// When each record is due, and what it contains.
#[derive(Clone, Copy)]
struct Schedule {
    began_ns: u64,
    records_per_s: u64,
    record_bytes: usize,
}

impl Schedule {
    fn due_ns(&self, number: u64) -> u64 {
        self.began_ns + number * NS_PER_S / self.records_per_s
    }

    fn time_until(&self, number: u64) -> Duration {
        Duration::from_nanos(self.due_ns(number).saturating_sub(now_ns()))
    }

    fn value(&self, number: u64) -> String {
        format!("{:<1$}", self.due_ns(number), self.record_bytes)
    }

    fn print_delivery(&self, number: u64, offset: Result<Option<i64>, ClientError>) {
        let result = match offset {
            Ok(offset) => offset.unwrap_or(-1).to_string(),
            Err(error) => format!("-1 {error}"),
        };
        println!(
            "record {number} {} {} {result}",
            self.due_ns(number),
            now_ns()
        );
    }
}

/// The clock that all processes of the measurement share.
fn now_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * NS_PER_S + time.tv_nsec as u64
}

pub fn run(words: &[String]) -> Outcome {
    let [api, role, address, name, partitions, pace @ ..] = words else {
        return Err(USAGE.into());
    };
    let topic = Topic {
        address,
        name,
        partitions: partitions.parse()?,
    };
    let schedule = match pace {
        [rate, bytes] => Some(Schedule {
            began_ns: now_ns(),
            records_per_s: rate.parse()?,
            record_bytes: bytes.parse()?,
        }),
        [] => None,
        _ => return Err(USAGE.into()),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;

    println!("ready");
    match (api.as_str(), role.as_str(), schedule) {
        ("async", "producer", Some(schedule)) => runtime.block_on(produce_async(&topic, schedule)),
        ("async", "consumer", None) => runtime.block_on(consume_async(&topic)),
        ("polling", "producer", Some(schedule)) => produce_polling(&topic, schedule),
        ("polling", "consumer", None) => consume_polling(&topic),
        _ => Err(USAGE.into()),
    }
}

async fn produce_async(topic: &Topic<'_>, schedule: Schedule) -> Outcome {
    let client = Client::connect(topic.address).await?;
    let producer = client.producer().build().await?;
    for number in 0.. {
        tokio::time::sleep(schedule.time_until(number)).await;
        let record =
            Record::new(schedule.value(number)).partition((number % topic.partitions) as i32);
        let delivery = producer.send(topic.name, record).await?;
        tokio::spawn(async move {
            schedule.print_delivery(number, delivery.await.map(|receipt| receipt.offset));
        });
    }
    Ok(())
}

fn produce_polling(topic: &Topic<'_>, schedule: Schedule) -> Outcome {
    let mut producer = Producer::new(topic.address)?;
    let mut number = 0;
    loop {
        let mut limit = schedule.time_until(number);
        if limit.is_zero() {
            let value = schedule.value(number);
            let record = RecordToSend {
                value: Some(value.as_bytes()),
                partition: Some((number % topic.partitions) as i32),
                ..RecordToSend::default()
            };
            match producer.send(topic.name, &record) {
                Ok(token) => number = token + 1,
                // The record stays due, and the wait counts.
                Err(SendError::Full | SendError::NotReady) => limit = Duration::from_millis(1),
                Err(error) => return Err(error.into()),
            }
        }

        for delivery in producer.poll_waiting(limit) {
            schedule.print_delivery(delivery.token, delivery.offset.clone());
        }
    }
}

fn print_record(topic: &Topic<'_>, partition: i32, offset: i64, value: Option<&[u8]>) {
    let number = offset as u64 * topic.partitions + partition as u64;
    let due_ns = String::from_utf8_lossy(value.unwrap_or_default());
    println!(
        "record {number} {} {} {offset}",
        due_ns.trim_end(),
        now_ns()
    );
}

async fn consume_async(topic: &Topic<'_>) -> Outcome {
    let client = Client::connect(topic.address).await?;
    let mut consumer = client
        .consumer()
        .start(Start::BEGINNING)
        .assign_all(topic.name)
        .await?;
    loop {
        let message = consumer.recv().await?;
        print_record(
            topic,
            message.partition(),
            message.offset(),
            message.value(),
        );
    }
}

fn consume_polling(topic: &Topic<'_>) -> Outcome {
    let mut consumer = Consumer::new(topic.address)?;
    for partition in 0..topic.partitions {
        consumer.assign(topic.name, partition as i32, Start::BEGINNING);
    }
    loop {
        if let Some(batch) = consumer.poll_waiting(Duration::from_secs(1))? {
            for record in batch.records() {
                print_record(topic, batch.partition, record.offset, record.value);
            }
        }
    }
}
