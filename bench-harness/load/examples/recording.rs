//! Highwater's own client as `tests/matrix` wants one: it writes down what it does and what it is
//! told. tests/recording/__init__.py has the arguments and the form of the history.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use highwater_base::prng::Prng;
use highwater_bench::now_ns;
use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::{ConsumerSettings, Fetched, Start};
use highwater_client::driver::on_monoio::{
    Client, ConsumerHandle, GroupConsumer, ProducerHandle, block_on,
};
use highwater_client::driver::{ClientSettings, GroupConsumerSettings};
use highwater_client::producer::{Acks, ProducerSettings};
use highwater_client::{ClientError, RecordToSend};

const RECORDS_MAX: u64 = 8;
const PADDING_BYTES_MAX: u64 = 500;
const PAUSE_MS_MAX: u64 = 20;
/// Some records are given up before a fault is over: nobody knows what became of them.
const DELIVERY_LIMITS_MS: [u64; 2] = [3_000, 60_000];
const POLL: Duration = Duration::from_millis(100);

static IS_ENDING: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, ValueEnum)]
enum Role {
    Producer,
    Reader,
    Member,
}

/// Records its history; tests/matrix starts it.
#[derive(Parser)]
struct Arguments {
    role: Role,
    #[arg(long)]
    bootstrap_server: String,
    #[arg(long)]
    topic: String,
    #[arg(long)]
    partitions: i32,
    #[arg(long)]
    history: String,
    #[arg(long)]
    process: u64,
    #[arg(long)]
    processes: u64,
    #[arg(long)]
    seed: u64,
    #[arg(long)]
    group: String,
    #[arg(long)]
    acks: String,
}

struct Recorder {
    arguments: Arguments,
    client: Client,
    random: Prng,
    history: File,
    process: u64,
}

impl Recorder {
    fn note(&mut self, kind: &str, f: &str, value: &str, more: &str) {
        let (process, time) = (self.process, now_ns());
        let line = format!(
            "{{\"type\": \"{kind}\", \"f\": \"{f}\", \"process\": {process}, \"time\": {time}, \
             \"value\": {value}{more}}}\n"
        );
        let written = self.history.write_all(line.as_bytes());
        written.expect("the history can be written");
    }

    async fn produce(&mut self) -> Result<(), ClientError> {
        let limits = DELIVERY_LIMITS_MS;
        let mut settings = ProducerSettings::default();
        settings.acks = match self.arguments.acks.as_str() {
            "all" => Acks::All,
            _ => Acks::Leader,
        };
        settings.delivery_timeout_ms = limits[self.process as usize % limits.len()];
        let producer = ProducerHandle::start(&self.client, settings, |_| {});
        let mut number = self.process;
        while !IS_ENDING.load(Ordering::Relaxed) {
            let mut records = Vec::new();
            for _ in 0..=self.random.below(RECORDS_MAX) {
                let partition = self.random.below(self.arguments.partitions as u64) as i32;
                records.push((partition, number));
                number += self.arguments.processes;
            }
            let begun = records.iter();
            let begun =
                begun.map(|(partition, number)| format!("[\"send\", {partition}, {number}]"));
            self.note("invoke", "send", &list(begun), "");
            self.send(&producer, &records).await;
            let pause = Duration::from_millis(self.random.below(PAUSE_MS_MAX));
            monoio::time::sleep(pause).await;
        }
        Ok(())
    }

    async fn send(&mut self, producer: &ProducerHandle, records: &[(i32, u64)]) {
        let mut sent = Vec::new();
        for (partition, number) in records {
            let padding = " ".repeat(self.random.below(PADDING_BYTES_MAX) as usize);
            let value = format!("{number}{padding}");
            let record = RecordToSend {
                value: Some(value.as_bytes()),
                partition: Some(*partition),
                ..RecordToSend::default()
            };
            let topic = &self.arguments.topic;
            sent.push(producer.send_with_delivery(topic, &record).await);
        }
        let (mut told, mut error) = (Vec::new(), None);
        for ((partition, number), sent) in records.iter().zip(sent) {
            let delivered = match sent {
                Ok(delivery) => delivery.await,
                Err(refused) => Err(refused),
            };
            let value = match delivered {
                Ok((_, Some(offset))) => format!("[{offset}, {number}]"),
                // The broker had it already, and does not say where.
                Ok((_, None)) => format!("[null, {number}]"),
                Err(failure) => {
                    error = Some(failure);
                    number.to_string()
                }
            };
            told.push(format!("[\"send\", {partition}, {value}]"));
        }
        let told = list(told.into_iter());
        match error {
            None => self.note("ok", "send", &told, ""),
            Some(error) => {
                self.note("info", "send", &told, &field("error", &error.to_string()));
                self.process += self.arguments.processes;
            }
        }
    }

    fn note_poll(&mut self, fetched: Option<&Fetched>, more: &str) {
        let mut given = BTreeMap::new();
        if let Some(fetched) = fetched {
            let pairs = fetched.records.iter().map(|record| {
                let value = record.value.as_deref().unwrap_or_default();
                let value = String::from_utf8_lossy(value);
                format!("[{}, {}]", record.offset, value.trim_end())
            });
            given.insert(fetched.partition, list(pairs));
        }
        let mut value = String::from("[[\"poll\", {");
        for (partition, pairs) in given {
            let _ = write!(value, "\"{partition}\": {pairs}");
        }
        value.push_str("}]]");
        self.note("ok", "poll", &value, more);
    }

    async fn read(&mut self) -> Result<(), ClientError> {
        let all: Vec<i32> = (0..self.arguments.partitions).collect();
        let keys = format!("{all:?}");
        self.note("invoke", "assign", &keys, "");
        let (settings, topic) = (ConsumerSettings::default(), &self.arguments.topic);
        // It never has to ask where a partition begins: a position that is out of range is an error.
        let start = Start::Offset(0);
        let consumer = ConsumerHandle::start(&self.client, settings, topic, &all, start).await?;
        self.note("ok", "assign", &keys, "");
        while !IS_ENDING.load(Ordering::Relaxed) {
            self.note("invoke", "poll", "[[\"poll\"]]", "");
            let fetched = monoio::time::timeout(POLL, consumer.next()).await;
            self.note_poll(fetched.ok().transpose()?.as_ref(), "");
        }
        Ok(())
    }

    async fn take_part(&mut self) -> Result<(), ClientError> {
        let mut settings = GroupConsumerSettings::new(&self.arguments.group);
        settings.group.session_timeout_ms = 6_000;
        settings.group.heartbeat_interval_ms = 300;
        settings.group.poll_interval_max_ms = 10_000;
        settings.start = OffsetSpec::Beginning;
        settings.commit_interval_ms = None;
        let all: Vec<i32> = (0..self.arguments.partitions).collect();
        let (keys, group) = (format!("{all:?}"), field("group", &self.arguments.group));
        self.note("invoke", "subscribe", &keys, &group);
        let topics = [self.arguments.topic.clone()];
        let member = GroupConsumer::subscribe(&self.client, settings, &topics);
        self.note("ok", "subscribe", &keys, &group);
        while !IS_ENDING.load(Ordering::Relaxed) {
            self.note("invoke", "poll", "[[\"poll\"]]", "");
            let fetched = member.poll(POLL).await?;
            let committed = match fetched {
                Some(_) => member.commit().await,
                None => Ok(()),
            };
            // What was read is read; others will be given it again.
            let trouble = committed.err();
            let more = trouble.map(|error| field("commit-error", &error.to_string()));
            self.note_poll(fetched.as_ref(), &more.unwrap_or_default());
        }
        Ok(())
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

fn field(name: &str, text: &str) -> String {
    format!(", \"{name}\": {text:?}")
}

async fn run() -> Result<(), ClientError> {
    let arguments = Arguments::parse();
    let settings = ClientSettings::default();
    let client = Client::connect(&arguments.bootstrap_server, settings).await?;
    let history = File::create(&arguments.history).expect("the history can be made");
    let (role, process) = (arguments.role, arguments.process);
    let mut recorder = Recorder {
        random: Prng::new(arguments.seed),
        arguments,
        client,
        history,
        process,
    };
    match role {
        Role::Producer => recorder.produce().await,
        Role::Reader => recorder.read().await,
        Role::Member => recorder.take_part().await,
    }
}

fn main() {
    let waiting = std::thread::Builder::new().name("end".to_owned());
    let waiting = waiting.spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        IS_ENDING.store(true, Ordering::Relaxed);
    });
    waiting.expect("the system has a thread to give");
    let ended = block_on(run()).expect("the kernel has an io_uring");
    if let Err(error) = ended {
        eprintln!("{error}");
        std::process::exit(1);
    }
    // Nothing waits for nodes that are gone.
    std::process::exit(0);
}
