//! A queue whose workers are slow, freeze, and crash on poison jobs. Its topic gets further partitions and
//! large jobs, and loses some to deletions. After restarts its backlog is on disk only.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::RecordToSend;
use highwater_client::calls::{
    Acknowledge, CreatePartitions, DeleteRecords, FetchShareOffsets, QueueStanding, Target,
};
use highwater_client::driver::any_runtime::{Client, ProducerHandle, ShareConsumer};
use highwater_client::driver::{Runtime, ShareSettings, SharedRecord};
use highwater_client::record::FetchedRecord;

use super::transactional::{LETTERS, RECEIPTS as TOPIC, connect_with_topics, reader};
use super::workers::configure;
use super::{is_busy, patiently, pause, producer_settings};
use crate::lan::Lan;
use crate::oracle::jobs::{Job, Turns};
use crate::scene::Shared;
use crate::shape::pick;

const GROUP: &str = "jobs";
const POLL: Duration = Duration::from_millis(50);
const PARTITIONS_MAX: i32 = 5;
const POISON: &[u8] = b"poison";
/// A large job fits a response only as its first batch.
const RESPONSE_BYTES: i32 = 2000;
const LARGE_BYTES: usize = 9000;
/// The group starts at the end of the partitions that it finds.
const SETTINGS: [(&str, &str); 5] = [
    ("share.delivery.count.limit", "3"),
    ("share.partition.max.record.locks", "16"),
    ("share.session.timeout.ms", "1000"),
    ("share.heartbeat.interval.ms", "200"),
    ("errors.deadletterqueue.topic.name", LETTERS),
];
const LOCK_KEY: &str = "share.record.lock.duration.ms";

fn job_of(record: &SharedRecord) -> Job {
    (record.partition, record.record.offset)
}

fn is_poison(record: &SharedRecord) -> bool {
    record.record.value.as_deref() == Some(POISON)
}

fn subscribe(client: &Client<Lan>, max_records: i32) -> ShareConsumer<Lan> {
    let mut settings = ShareSettings::new(GROUP);
    settings.max_records = max_records;
    settings.max_bytes = RESPONSE_BYTES;
    settings.max_wait_ms = 100;
    ShareConsumer::subscribe(client, settings, &[TOPIC.into()])
}

async fn poll(worker: &ShareConsumer<Lan>) -> Vec<SharedRecord> {
    let polled = worker.poll(POLL).await;
    polled.unwrap_or_else(|error| panic!("a worker is told {error}"))
}

async fn accept(scene: &Shared, worker: &ShareConsumer<Lan>, records: &[SharedRecord]) {
    for record in records {
        scene
            .borrow_mut()
            .oracle
            .jobs
            .accepted
            .insert(job_of(record));
        worker.acknowledge(record, Acknowledge::Accept);
    }
    if worker.commit().await.is_ok() {
        scene.borrow_mut().counts.acknowledged_by_workers += records.len() as u64;
    }
}

async fn standings(client: &Client<Lan>) -> BTreeMap<i32, QueueStanding> {
    let call = FetchShareOffsets {
        group: GROUP.into(),
    };
    let all = patiently("describing a queue", async || {
        client.call_coordinator(GROUP, &call).await
    })
    .await;
    all.into_iter().map(|(at, it)| (at.partition, it)).collect()
}

async fn write(
    scene: &Shared,
    producer: &ProducerHandle<Lan>,
    partition: i32,
    value: Vec<u8>,
) -> Job {
    let record = RecordToSend {
        value: Some(&value),
        partition: Some(partition),
        ..RecordToSend::default()
    };
    let delivered = producer.send_and_wait(TOPIC, &record).await;
    let (_, offset) = delivered.unwrap_or_else(|error| panic!("a producer is told {error}"));
    let job = (
        partition,
        offset.expect("the broker knows the producer's last batch"),
    );
    scene.borrow_mut().oracle.jobs.written.insert(job, value);
    job
}

/// Returns once this client knows so many partitions.
async fn grow(client: &Client<Lan>, total: i32) {
    let call = CreatePartitions {
        topic: TOPIC.into(),
        total,
    };
    while client
        .topic_partitions(TOPIC)
        .await
        .map_or(true, |it| it < total)
    {
        // An error may follow a success whose response was lost.
        let _ = client.call(Target::Controller, &call).await;
        let _ = client.refresh(Some(vec![TOPIC.into()])).await;
        Lan::sleep(POLL / 10).await;
    }
}

/// Writes jobs, also to partitions that no worker has heard of, and deletes some.
pub async fn produce(scene: Shared, mut prng: Prng) {
    let client = connect_with_topics(&scene, 0).await;
    let mut partitions = 2;
    while standings(&client).await.len() < partitions as usize {
        if !is_busy(&scene) {
            return;
        }
        Lan::sleep(POLL).await;
    }

    let producer = ProducerHandle::start(&client, producer_settings(), |_| {});
    while is_busy(&scene) {
        let mut partition = prng.below(partitions as u64) as i32;
        if partitions < PARTITIONS_MAX && prng.chance(1, 15) {
            partition = partitions;
            partitions += 1;
            grow(&client, partitions).await;
        }
        let value = match prng.below(30) {
            0 => POISON.to_vec(),
            1..4 => vec![7; LARGE_BYTES],
            _ => vec![7; 10],
        };
        let (_, before) = write(&scene, &producer, partition, value).await;

        if prng.chance(1, 25) {
            scene
                .borrow_mut()
                .oracle
                .jobs
                .cuts
                .insert(partition, before);
            let call = DeleteRecords {
                topic: TOPIC.into(),
                partition,
                before,
            };
            let leader = client.with_metadata(|it| it.leader(TOPIC, partition));
            if let Ok((leader, _)) = leader {
                // The account allows for a deletion that fails.
                let _ = Lan::timeout(20 * POLL, client.call(Target::Broker(leader), &call)).await;
            }
        }
        pause(&mut prng, 20).await;
    }
}

/// A worker while the faults last.
pub async fn work(scene: Shared, mut prng: Prng) {
    let client = connect_with_topics(&scene, prng.below(15) as usize).await;
    let own = [
        (LOCK_KEY, "300"),
        ("share.redelivery.backoff.ms", pick(&mut prng, &["0", "30"])),
    ];
    configure(&client, GROUP, &[&SETTINGS[..], &own].concat()).await;

    while is_busy(&scene) {
        let worker = subscribe(&client, pick(&mut prng, &[1, 4, 100]));
        while is_busy(&scene) {
            let records = poll(&worker).await;
            if records.iter().any(is_poison) {
                break;
            }
            // A frozen worker keeps its connections, and its locks expire.
            let pause_ms = pick(&mut prng, &[1, 1, 1, 100, 100, 100, 1500]);
            if !records.is_empty() {
                pause(&mut prng, pause_ms).await;
            }
            accept(&scene, &worker, &records).await;
        }
    }
}

/// One worker empties the queue, and starts again after each poison job.
async fn drain(scene: &Shared, client: &Client<Lan>, partitions: usize) {
    let mut worker = subscribe(client, 100);
    loop {
        let records = poll(&worker).await;
        if records.iter().any(is_poison) {
            drop(worker);
            worker = subscribe(client, 100);
            continue;
        }
        accept(scene, &worker, &records).await;

        if records.is_empty() {
            let all = standings(client).await;
            if all.len() == partitions && all.values().all(|it| it.backlog == Some(0)) {
                return;
            }
        }
    }
}

/// A slow worker that takes one batch at a time gets the backlog of every partition in turns.
async fn take_turns(scene: &Shared, client: &Client<Lan>, partitions: usize, prng: &mut Prng) {
    let producer = ProducerHandle::start(client, producer_settings(), |_| {});
    let mut backlog = BTreeSet::new();
    for partition in (0..partitions as i32).cycle().take(20 * partitions) {
        let bytes = pick(prng, &[10, 10, 10, LARGE_BYTES]);
        backlog.insert(write(scene, &producer, partition, vec![7; bytes]).await);
    }

    let mut turns = Turns::new(backlog, partitions, scene.borrow().shape.nodes);
    let worker = subscribe(client, pick(prng, &[1, 3]));
    while !turns.are_over() {
        let records = poll(&worker).await;
        turns.polled(&Vec::from_iter(records.iter().map(job_of)));
        Lan::sleep(POLL).await;
        accept(scene, &worker, &records).await;
    }
}

/// A poison job among others exhausts only itself. Returns the others.
async fn add_poison(
    scene: &Shared,
    client: &Client<Lan>,
    partitions: usize,
    prng: &mut Prng,
) -> Vec<Job> {
    let producer = ProducerHandle::start(client, producer_settings(), |_| {});
    let mut others = Vec::new();
    let poison_at = prng.below(2 * partitions as u64) as usize;
    for at in 0..2 * partitions {
        let value = if at == poison_at { POISON } else { b"job" };
        let job = write(scene, &producer, (at % partitions) as i32, value.to_vec()).await;
        others.extend((at != poison_at).then_some(job));
    }
    others
}

fn origin_of(letter: &FetchedRecord) -> Job {
    let number = |name: &str| -> Option<i64> {
        let (_, value) = letter.headers.iter().find(|(key, _)| key.ends_with(name))?;
        str::from_utf8(value.as_deref()?).ok()?.parse().ok()
    };
    let origin = number(".partition").zip(number(".offset"));
    let (partition, offset) = origin.expect("a letter names its origin");
    (partition as i32, offset)
}

/// After the faults: checks the turns and the poison job, and accounts for every job.
pub async fn audit(scene: Shared, mut prng: Prng) {
    let client = connect_with_topics(&scene, 0).await;
    let partitions =
        patiently("counting", async || client.topic_partitions(TOPIC).await).await as usize;
    // The locks of the earlier workers are still short.
    configure(
        &client,
        GROUP,
        &[&SETTINGS[..], &[(LOCK_KEY, "10000")]].concat(),
    )
    .await;
    drain(&scene, &client, partitions).await;

    take_turns(&scene, &client, partitions, &mut prng).await;
    drain(&scene, &client, partitions).await;
    let innocent = add_poison(&scene, &client, partitions, &mut prng).await;
    drain(&scene, &client, partitions).await;

    let (consumer, mut letters) = (reader(&client, LETTERS, None).await, BTreeMap::new());
    while let Some(fetched) = consumer.next_before_end().await.expect("all can be read") {
        letters.extend(
            fetched
                .records
                .iter()
                .map(|it| (origin_of(it), it.value.clone())),
        );
    }
    let exhausted = Vec::from_iter(innocent.iter().filter(|it| letters.contains_key(it)));
    assert!(
        exhausted.is_empty(),
        "a poison job has exhausted {exhausted:?}"
    );

    let removed = standings(&client).await.into_iter();
    let removed = removed.map(|(partition, it)| (partition, it.removed.expect("it is counted")));
    scene
        .borrow()
        .oracle
        .jobs
        .verify(&letters, &removed.collect());
}
