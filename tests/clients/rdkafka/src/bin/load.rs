//! librdkafka's side of `perf/run client`: `load ADDRESS TOPIC SECONDS [RATE BURST BYTES]`.
//!
//! With a rate it produces, and otherwise it reads partition 0 again and again. It prints JSON.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message, Offset, TopicPartitionList};
use serde_json::{json, Value};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

const PATIENCE: Duration = Duration::from_secs(30);

/// Latencies count from when a record was due, in microseconds since `began`.
struct Latencies {
    began: Instant,
    taken_us: Mutex<Vec<usize>>,
}

impl Latencies {
    fn now_us(&self) -> usize {
        self.began.elapsed().as_micros() as usize
    }
}

impl ClientContext for Latencies {}

impl ProducerContext for Latencies {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, due_us: usize) {
        if result.is_ok() && due_us > 0 {
            self.taken_us
                .lock()
                .expect("no panic")
                .push(self.now_us() - due_us);
        }
    }
}

fn produce(
    config: &mut ClientConfig,
    topic: &str,
    [seconds, rate, burst, bytes]: [usize; 4],
) -> Outcome<Value> {
    let context = Latencies {
        began: Instant::now(),
        taken_us: Mutex::default(),
    };
    config
        .set("enable.idempotence", "true")
        .set("linger.ms", "0")
        .set("queue.buffering.max.messages", "0");
    let (producer, value): (ThreadedProducer<Latencies>, _) =
        (config.create_with_context(context)?, vec![7_u8; bytes]);
    let send = |due_us| {
        producer
            .send(BaseRecord::<(), _, _>::with_opaque_to(topic, due_us).payload(&value))
            .map_err(|it| it.0)
    };
    send(0)?;
    producer.flush(PATIENCE)?;
    let (context, count) = (producer.context(), seconds * rate);
    let start_us = context.now_us();
    for index in (0..count).step_by(burst) {
        let due_us = start_us + index * 1_000_000 / rate;
        std::thread::sleep(Duration::from_micros(
            due_us.saturating_sub(context.now_us()) as u64,
        ));
        (0..burst).try_for_each(|_| send(due_us))?;
    }
    producer.flush(PATIENCE)?;
    let mut taken_us = context.taken_us.lock().expect("no panic");
    assert_eq!(taken_us.len(), count, "every record is delivered");
    Ok(
        json!({"records": count, "latency": {"p99_us": taken_us.select_nth_unstable(count * 99 / 100).1}}),
    )
}

fn consume(config: &mut ClientConfig, topic: &str, seconds: usize) -> Outcome<Value> {
    config
        .set("group.id", "load")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false");
    let consumer: BaseConsumer = config
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.wait.max.ms", "5")
        .create()?;
    let (_, end) = consumer.fetch_watermarks(topic, 0, PATIENCE)?;
    let (began, mut records, mut start) = (Instant::now(), 0, TopicPartitionList::new());
    start.add_partition_offset(topic, 0, Offset::Offset(0))?;
    while began.elapsed().as_secs() < seconds as u64 {
        consumer.assign(&start)?;
        while consumer.poll(PATIENCE).ok_or("no record")??.offset() + 1 < end {}
        records += end;
    }
    Ok(json!({"records": records}))
}

fn main() -> Outcome<()> {
    // As `highwater bench` does; the default would add 50 microseconds to each latency.
    std::fs::write("/proc/self/timerslack_ns", "1")?;
    let words: Vec<String> = std::env::args().collect();
    let numbers: Vec<usize> = words[3..]
        .iter()
        .map(|it| it.parse())
        .collect::<Result<_, _>>()?;
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &words[1])
        .set("socket.nagle.disable", "true");
    let figures = match numbers[..] {
        [seconds] => consume(&mut config, &words[2], seconds)?,
        _ => produce(&mut config, &words[2], numbers[..].try_into()?)?,
    };
    println!("{figures}");
    Ok(())
}
