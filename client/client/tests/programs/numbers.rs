//! The workload of `tests/matrix/workloads/rust_clients.py`: `numbers ADDRESS TOPIC PARTITIONS [FILE]`.
//!
//! A polling and an async producer write numbered values until the input ends. A polling consumer and a
//! member of a group read them. Each prints `ROLE PARTITION OFFSET VALUE` for a record, and a producer
//! prints `ROLE done` in the end. Any error ends the process.

#![allow(
    clippy::disallowed_methods,
    reason = "a test program has threads and clocks"
)]

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use highwater_client::RecordToSend;
use highwater_client::async_api::{ClientBuilder, Record, Start};
use highwater_client::config::{Config, Role};
use highwater_client::polling::{Consumer, Producer, SendError};

type Outcome = Result<(), Box<dyn Error>>;

const INTERVAL: Duration = Duration::from_millis(10);
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

struct Load {
    config: Config,
    topic: String,
    partitions: u64,
}

fn print(role: &str, partition: i32, offset: i64, value: Option<&[u8]>) {
    let value = String::from_utf8_lossy(value.unwrap_or_default());
    println!("{role} {partition} {offset} {value}");
}

fn polling_producer(load: &Load) -> Outcome {
    let mut producer = Producer::with_config(&load.config)?;
    let (mut number, mut due) = (0, Instant::now());
    while !IS_STOPPING.load(Ordering::Relaxed) || producer.outstanding() > 0 {
        if !IS_STOPPING.load(Ordering::Relaxed) && Instant::now() >= due {
            let value = format!("polling-{number}");
            let record = RecordToSend {
                partition: Some((number % load.partitions) as i32),
                ..RecordToSend::default()
            };
            match producer.claim_with(&load.topic, &record, value.len()) {
                Ok(mut claim) => {
                    claim.value().copy_from_slice(value.as_bytes());
                    number = claim.commit() + 1;
                    due = Instant::now() + INTERVAL;
                }
                Err(SendError::Full | SendError::NotReady) => {}
                Err(error) => return Err(error.into()),
            }
        }
        for delivery in producer.poll_waiting(INTERVAL) {
            let (offset, value) = (
                delivery.offset.clone()?,
                format!("polling-{}", delivery.token),
            );
            print(
                "polling-producer",
                delivery.partition,
                offset.unwrap_or(-1),
                Some(value.as_bytes()),
            );
        }
    }
    println!("polling-producer done");
    Ok(())
}

fn polling_consumer(load: &Load) -> Outcome {
    let mut consumer = Consumer::with_config(&load.config)?;
    for partition in 0..load.partitions {
        consumer.assign(&load.topic, partition as i32, Start::BEGINNING);
    }
    loop {
        if let Some(batch) = consumer.poll_waiting(Duration::from_secs(1))? {
            for record in batch.records() {
                print(
                    "polling-consumer",
                    batch.partition,
                    record.offset,
                    record.value,
                );
            }
        }
    }
}

async fn async_producer(load: &Load) -> Outcome {
    let client = ClientBuilder::from(load.config.clone()).connect().await?;
    let producer = client.producer().build().await?;
    let mut reports = tokio::task::JoinSet::new();
    for number in (0..).take_while(|_| !IS_STOPPING.load(Ordering::Relaxed)) {
        let value = format!("async-{number}");
        let record = Record::new(&*value).partition((number % load.partitions) as i32);
        let delivery = producer.send(&load.topic, record).await?;
        reports.spawn(async move {
            let receipt = delivery.await?;
            print(
                "async-producer",
                receipt.partition,
                receipt.offset.unwrap_or(-1),
                Some(value.as_bytes()),
            );
            Ok::<_, highwater_client::ClientError>(())
        });
        tokio::time::sleep(INTERVAL).await;
    }

    reports
        .join_all()
        .await
        .into_iter()
        .collect::<Result<(), _>>()?;
    println!("async-producer done");
    Ok(())
}

async fn async_consumer(load: &Load) -> Outcome {
    let client = ClientBuilder::from(load.config.clone()).connect().await?;
    let builder = client
        .consumer()
        .start(Start::BEGINNING)
        .commit_interval(Duration::from_millis(200));
    let builder = builder.session_timeout(Duration::from_secs(6));
    let mut consumer = builder.subscribe("numbers", [&load.topic]).await?;
    loop {
        let message = consumer.recv().await?;
        print(
            "async-consumer",
            message.partition(),
            message.offset(),
            message.value(),
        );
    }
}

fn block_on(role: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    runtime.block_on(role)
}

fn main() -> Outcome {
    let words = Vec::from_iter(std::env::args());
    let [_, address, topic, partitions, file @ ..] = &words[..] else {
        return Err("usage: numbers ADDRESS TOPIC PARTITIONS [FILE]".into());
    };
    let mut config = match file.first() {
        Some(file) => Config::from_file(file, Role::Admin)?,
        None => Config::new(Role::Admin),
    };
    config.bootstrap_servers.clone_from(address);
    let load = Load {
        config,
        topic: topic.clone(),
        partitions: partitions.parse()?,
    };

    let roles: [fn(&Load) -> Outcome; 4] = [
        polling_producer,
        polling_consumer,
        |load| block_on(async_producer(load)),
        |load| block_on(async_consumer(load)),
    ];
    std::thread::scope(|scope| {
        for (number, role) in roles.into_iter().enumerate() {
            let load = &load;
            scope.spawn(move || {
                if let Err(error) = role(load) {
                    eprintln!("role {number} has failed: {error}");
                    std::process::exit(1);
                }
            });
        }
        std::io::stdin().lines().for_each(drop);
        IS_STOPPING.store(true, Ordering::Relaxed);
    });
    Ok(())
}
