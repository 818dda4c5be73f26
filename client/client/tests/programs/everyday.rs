//! Hosts our clients for `tests/everyday`: `everyday async` or `everyday polling`.
//!
//! Each reader and writer has a thread. `tests/everyday/hosts.py` describes the commands on standard input
//! and the reports on standard output. Like an application, a client reports an error and goes on.

#![allow(
    clippy::disallowed_methods,
    reason = "a test program has threads and clocks"
)]

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

use highwater_client::async_api::{Client, ClientBuilder, Event, Record, Start};
use highwater_client::config::{Config, Role, Source};
use highwater_client::group::TopicPartition;
use highwater_client::polling::{self, SendError};
use highwater_client::{ClientError, RecordToSend};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

type Outcome = Result<(), Box<dyn Error>>;

/// The longest sleep of a polling client, and the pause after an error.
const PAUSE: Duration = Duration::from_millis(200);

enum Command {
    Assign { partition: i32, start: Start },
    Send { partition: i32, values: Vec<String> },
    Commit,
    Close,
}

/// What a reader or a writer was started with.
struct Task {
    name: String,
    topic: String,
    config: Config,
    commands: UnboundedReceiver<Command>,
}

fn report_record(name: &str, partition: i32, offset: i64, value: Option<&[u8]>) {
    let value = String::from_utf8_lossy(value.unwrap_or_default());
    println!("{name} record {partition} {offset} {value}");
}

fn report_partitions(name: &str, change: &str, places: &BTreeSet<TopicPartition>) {
    let numbers: Vec<_> = places.iter().map(|it| it.partition.to_string()).collect();
    println!("{name} {change} {}", numbers.join(" "));
}

fn report_delivery(name: &str, value: &str, offset: Result<Option<i64>, impl Display>) {
    match offset {
        Ok(offset) => println!("{name} delivered {value} {}", offset.unwrap_or(-1)),
        Err(error) => println!("{name} failed {value} {error}"),
    }
}

async fn connect(task: &Task) -> Client {
    loop {
        match ClientBuilder::from(task.config.clone()).connect().await {
            Ok(client) => return client,
            Err(error) => println!("{} error {error}", task.name),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn async_reader(mut task: Task) -> Outcome {
    let builder = connect(&task).await.consumer();
    let mut consumer = builder.subscribe(&task.topic, [&task.topic]).await?;
    let name = &task.name;

    loop {
        tokio::select! {
            command = task.commands.recv() => {
                let Some(Command::Commit) = command else {
                    return Ok(consumer.close().await?);
                };
                println!("{name} committed {:?}", consumer.commit().await);
            }
            event = consumer.next_event() => match event {
                Ok(Event::Message(it)) => report_record(name, it.partition(), it.offset(), it.value()),
                Ok(Event::Assigned(places)) => report_partitions(name, "assigned", &places),
                Ok(Event::Revoked(places) | Event::Lost(places)) => {
                    report_partitions(name, "released", &places);
                }
                Ok(_) => {}
                Err(error @ ClientError::Ended) => return Err(error.into()),
                Err(error) => {
                    println!("{name} error {error}");
                    tokio::time::sleep(PAUSE).await;
                }
            },
        }
    }
}

async fn async_writer(mut task: Task) -> Outcome {
    let producer = connect(&task).await.producer().build().await?;

    while let Some(Command::Send { partition, values }) = task.commands.recv().await {
        for value in values {
            let record = Record::new(&*value).partition(partition);
            let delivery = producer.send(&task.topic, record).await?;
            let name = task.name.clone();
            tokio::spawn(async move {
                report_delivery(&name, &value, delivery.await.map(|it| it.offset));
            });
        }
    }
    Ok(())
}

fn polling_reader(mut task: Task) -> Outcome {
    let mut consumer = polling::Consumer::with_config(&task.config)?;
    let mut unplaced = BTreeSet::new();
    let (name, topic) = (&task.name, &task.topic);

    loop {
        while let Ok(command) = task.commands.try_recv() {
            let Command::Assign { partition, start } = command else {
                return Ok(());
            };
            consumer.assign(topic, partition, start);
            unplaced.insert(partition);
        }

        let polled = consumer.poll_waiting(PAUSE);
        for partition in unplaced.extract_if(.., |it| consumer.position(topic, *it).is_some()) {
            println!("{name} assigned {partition}");
        }
        match polled {
            Ok(Some(batch)) => {
                for record in batch.records() {
                    report_record(name, batch.partition, record.offset, record.value);
                }
            }
            Ok(None) => {}
            Err(error) => println!("{name} error {error}"),
        }
    }
}

fn polling_writer(mut task: Task) -> Outcome {
    let mut producer = polling::Producer::with_config(&task.config)?;
    let mut waiting = VecDeque::new();
    let mut value_of_token = HashMap::new();

    loop {
        while let Ok(command) = task.commands.try_recv() {
            let Command::Send { partition, values } = command else {
                return Ok(());
            };
            waiting.extend(values.into_iter().map(|value| (partition, value)));
        }

        while let Some((partition, value)) = waiting.pop_front() {
            let record = RecordToSend {
                partition: Some(partition),
                value: Some(value.as_bytes()),
                ..RecordToSend::default()
            };
            match producer.send(&task.topic, &record) {
                Ok(token) => drop(value_of_token.insert(token, value)),
                Err(SendError::Failed(error)) if !matches!(error, ClientError::Connect { .. }) => {
                    report_delivery(&task.name, &value, Err(error));
                }
                // The other producers also wait for room, for a look-up and for a connection.
                Err(_) => {
                    waiting.push_front((partition, value));
                    break;
                }
            }
        }

        for delivery in producer.poll_waiting(PAUSE) {
            let value = value_of_token.remove(&delivery.token);
            let value = value.ok_or("a result for no record, or a second one")?;
            report_delivery(&task.name, &value, delivery.offset.clone());
        }
    }
}

fn block_on(client: impl Future<Output = Outcome>) -> Outcome {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().build()?.block_on(client)
}

fn run(task: Task, is_polling: bool) {
    let name = task.name.clone();
    let outcome = match (is_polling, task.config.role) {
        (true, Role::Consumer) => polling_reader(task),
        (true, _) => polling_writer(task),
        (false, Role::Consumer) => block_on(async_reader(task)),
        (false, _) => block_on(async_writer(task)),
    };

    if let Err(error) = outcome {
        println!("{name} error {error}");
    }
    println!("{name} closed");
}

fn config_of(role: Role, settings: &[&str]) -> Result<Config, ClientError> {
    let pairs = settings.iter().filter_map(|it| it.split_once('='));
    let source = Source::pairs(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    Config::new(role).apply(&[source])
}

fn command_of(words: &[&str]) -> Result<Command, Box<dyn Error>> {
    Ok(match words {
        ["assign", partition, start] => Command::Assign {
            partition: partition.parse()?,
            start: if *start == "latest" {
                Start::END
            } else {
                Start::BEGINNING
            },
        },
        ["send", partition, values @ ..] => Command::Send {
            partition: partition.parse()?,
            values: values.iter().map(ToString::to_string).collect(),
        },
        ["commit"] => Command::Commit,
        ["close"] => Command::Close,
        _ => return Err(format!("unknown command {words:?}").into()),
    })
}

fn main() -> Outcome {
    let is_polling = std::env::args().nth(1).as_deref() == Some("polling");
    let mut clients = HashMap::new();
    println!("ready");

    for line in std::io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            [name, verb @ ("read" | "write"), topic, ref settings @ ..] => {
                let role = if verb == "read" {
                    Role::Consumer
                } else {
                    Role::Producer
                };
                let (sender, commands) = unbounded_channel();
                let task = Task {
                    name: name.to_owned(),
                    topic: topic.to_owned(),
                    config: config_of(role, settings)?,
                    commands,
                };
                clients.insert(name.to_owned(), sender);
                std::thread::spawn(move || run(task, is_polling));
            }
            // A client that has ended has reported that, and takes no command.
            [name, ref words @ ..] => drop(clients[name].send(command_of(words)?)),
            [] => {}
        }
    }
    Ok(())
}
