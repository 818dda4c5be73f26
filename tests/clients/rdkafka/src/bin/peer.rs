//! The loads of `perf/clients` on rdkafka, with the same arguments. It prints JSON.
//!
//! `ping` polls without sleeping. It yields between polls, because librdkafka's own thread shares its CPU.

use std::future::{pending, Future, Pending};
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_executor::block_on;
use rdkafka::consumer::{Consumer, DefaultConsumerContext, StreamConsumer};
use rdkafka::producer::{
    BaseProducer, BaseRecord, DeliveryResult, FutureProducer, FutureRecord, Producer,
    ProducerContext,
};
use rdkafka::util::AsyncRuntime;
use rdkafka::{ClientConfig, ClientContext, Message, Offset, TopicPartitionList};
use serde_json::{json, Value};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

const PATIENCE: Duration = Duration::from_secs(30);
const WARM_UP: Duration = Duration::from_secs(1);

/// The consumer's only task is a timer for groups, which these loads do not need.
struct NoRuntime;

impl AsyncRuntime for NoRuntime {
    type Delay = Pending<()>;

    fn spawn<T: Future<Output = ()> + Send + 'static>(_: T) {}

    fn delay_for(_: Duration) -> Pending<()> {
        pending()
    }
}

/// Counts the delivered records.
#[derive(Default)]
struct Counter(AtomicU64);

impl ClientContext for Counter {}

impl ProducerContext for Counter {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        assert!(result.is_ok(), "a record has failed");
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn ping(config: &ClientConfig, topic: &str, time: Duration) -> Outcome<Value> {
    let producer: BaseProducer<Counter> = config.create_with_context(Counter::default())?;
    let (began, mut taken_ns, mut records) = (Instant::now(), Vec::new(), 0);
    while began.elapsed() < WARM_UP + time {
        let sent = Instant::now();
        let record = BaseRecord::<(), _>::to(topic)
            .partition(0)
            .payload(&[7_u8; 1024]);
        producer.send(record).map_err(|it| it.0)?;
        records += 1;
        while producer.context().0.load(Ordering::Relaxed) < records {
            std::thread::yield_now();
            producer.poll(Duration::ZERO);
        }

        if sent - began >= WARM_UP {
            taken_ns.push(sent.elapsed().as_nanos());
        }
    }
    taken_ns.sort_unstable();
    let at = |percent: usize| taken_ns[taken_ns.len() * percent / 100] as f64 / 1e3;
    Ok(json!({"records": taken_ns.len(), "p50_us": at(50), "p99_us": at(99)}))
}

async fn produce(
    config: &ClientConfig,
    topic: &str,
    time: Duration,
    [rate, burst, bytes]: [u32; 3],
) -> Outcome<Value> {
    let producer: FutureProducer<_, NoRuntime> = config.create()?;
    let (value, mut deliveries) = (vec![7_u8; bytes as usize], Vec::new());
    let (began, mut records) = (Instant::now(), 0);
    while began.elapsed() < time {
        let due = Duration::from_secs(records) / rate;
        std::thread::sleep(due.saturating_sub(began.elapsed()));

        for _ in 0..burst {
            let record = FutureRecord::<(), _>::to(topic).payload(&value);
            deliveries.push(producer.send_result(record).map_err(|it| it.0)?);
        }
        for delivery in deliveries.drain(..) {
            delivery.await?.map_err(|it| it.0)?;
        }
        records += u64::from(burst);
    }
    Ok(json!({"records": records}))
}

async fn consume(config: &mut ClientConfig, topic: &str, time: Duration) -> Outcome<Value> {
    let consumer: StreamConsumer<DefaultConsumerContext, NoRuntime> = config
        .set("group.id", "load")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.wait.max.ms", "5")
        .set("check.crcs", "true")
        .create()?;
    let (_, end) = consumer.fetch_watermarks(topic, 0, PATIENCE)?;
    let mut start = TopicPartitionList::new();
    start.add_partition_offset(topic, 0, Offset::Offset(0))?;

    let (began, mut records) = (Instant::now(), 0);
    while began.elapsed() < time {
        consumer.assign(&start)?;
        for _ in 0..end {
            black_box(consumer.recv().await?.payload());
        }
        records += end;
    }
    Ok(json!({"records": records}))
}

fn main() -> Outcome<()> {
    let words: Vec<String> = std::env::args().collect();
    let (topic, time) = (&words[3], Duration::try_from_secs_f64(words[4].parse()?)?);
    let numbers: Vec<u32> = words[5..]
        .iter()
        .map(|it| it.parse())
        .collect::<Result<_, _>>()?;
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &words[2])
        .set("socket.nagle.disable", "true");
    if words[1] != "consume" {
        config
            .set("enable.idempotence", "true")
            .set("linger.ms", "0");
    }

    let figures = match words[1].as_str() {
        "ping" => ping(&config, topic, time)?,
        "produce" => block_on(produce(&config, topic, time, numbers[..].try_into()?))?,
        "consume" => block_on(consume(&mut config, topic, time))?,
        other => return Err(format!("there is no load {other}").into()),
    };
    println!("{figures}");
    Ok(())
}
