//! The workers of a share group take the payments or receipts of `transactional` with `read_committed`.
//! They accept, release, reject, renew, stall and crash.

use std::collections::BTreeSet;
use std::time::Duration;

use Acknowledge::{Accept, Reject, Release, Renew};
use highwater_base::prng::Prng;
use highwater_client::calls::{
    Acknowledge, AlterConfig, AlterGroupConfigs, ConfigOperation, FetchShareOffsets,
    ResetShareOffsets, Target,
};
use highwater_client::driver::any_runtime::{Client, ShareConsumer};
use highwater_client::driver::{Runtime, ShareSettings, SharedRecord};
use highwater_client::group::TopicPartition;

use super::transactional::{LETTERS, PAYMENTS, RECEIPTS, connect_with_topics, payment_of, reader};
use super::{is_busy, patiently, pause};
use crate::lan::Lan;
use crate::oracle::transactions::Payment;
use crate::scene::Shared;
use crate::shape::pick;

const GROUP: &str = "workers";
const POLL: Duration = Duration::from_millis(50);
const SETTINGS: [(&str, &str); 8] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
    ("share.record.lock.duration.ms", "300"),
    ("share.delivery.count.limit", "4"),
    ("share.partition.max.record.locks", "10"),
    ("share.session.timeout.ms", "1000"),
    ("share.heartbeat.interval.ms", "200"),
    ("errors.deadletterqueue.topic.name", LETTERS),
];

fn topic(scene: &Shared) -> &'static str {
    if scene
        .borrow()
        .shape
        .transactions
        .is_some_and(|it| it.is_compacted)
    {
        RECEIPTS
    } else {
        PAYMENTS
    }
}

pub(super) async fn configure(client: &Client<Lan>, group: &str, settings: &[(&str, &str)]) {
    let changes = settings.iter().map(|(name, value)| AlterConfig {
        name: name.to_string(),
        operation: ConfigOperation::Set(value.to_string()),
    });
    let call = AlterGroupConfigs {
        group: group.into(),
        changes: changes.collect(),
    };
    patiently("configuring a group", async || {
        client.call(Target::Controller, &call).await
    })
    .await;
}

async fn connect(scene: &Shared, first: usize) -> Client<Lan> {
    let client = connect_with_topics(scene, first).await;
    configure(&client, GROUP, &SETTINGS).await;
    client
}

async fn poll(scene: &Shared, worker: &ShareConsumer<Lan>, since: u64) -> Vec<SharedRecord> {
    let records = worker
        .poll(POLL)
        .await
        .unwrap_or_else(|error| panic!("a worker is told {error}"));
    let oracle = &mut scene.borrow_mut().oracle;
    for payment in records.iter().map(|it| payment_of(&it.record)) {
        oracle.transactions.read(payment);
        oracle.queues.delivered(payment, since);
    }
    records
}

async fn finish(
    scene: &Shared,
    worker: &ShareConsumer<Lan>,
    records: &[SharedRecord],
    kind: Acknowledge,
) {
    let payments = || records.iter().map(|it| payment_of(&it.record));
    let accepts = kind == Acknowledge::Accept;
    records.iter().for_each(|it| worker.acknowledge(it, kind));
    payments()
        .filter(|_| accepts)
        .for_each(|it| scene.borrow_mut().oracle.queues.accepting(it));
    if worker.commit().await.is_ok() && (accepts || kind == Acknowledge::Reject) {
        let scene = &mut *scene.borrow_mut();
        scene.counts.acknowledged_by_workers += records.len() as u64;
        BTreeSet::from_iter(payments())
            .into_iter()
            .for_each(|it| scene.oracle.queues.confirmed(it, accepts));
    }
}

pub async fn work(scene: Shared, mut prng: Prng) {
    let client = connect(&scene, prng.below(15) as usize).await;
    while is_busy(&scene) {
        let mut settings = ShareSettings::new(GROUP);
        settings.max_records = pick(&mut prng, &[1, 3, 100]);
        settings.is_exact = prng.chance(1, 2);
        settings.max_bytes = pick(&mut prng, &[1, 1 << 20]);
        settings.max_wait_ms = 200;
        let since = scene.borrow().oracle.queues.clock;
        let worker = ShareConsumer::subscribe(&client, settings, &[topic(&scene).into()]);
        while is_busy(&scene) {
            let records = poll(&scene, &worker, since).await;
            match prng.below(20) {
                0 => break,
                1 => pause(&mut prng, 600).await,
                2 => finish(&scene, &worker, &records, Renew).await,
                _ => {}
            }
            for some in records.chunks(2).rev() {
                finish(
                    &scene,
                    &worker,
                    some,
                    pick(&mut prng, &[Accept, Accept, Release, Reject]),
                )
                .await;
            }
        }
    }
}

/// Returns the backlog of each partition.
async fn check_starts(scene: &Shared, client: &Client<Lan>) -> Vec<Option<i64>> {
    let call = FetchShareOffsets {
        group: GROUP.into(),
    };
    let all = patiently("describing a queue", async || {
        client.call_coordinator(GROUP, &call).await
    })
    .await;
    for (at, it) in &all {
        scene
            .borrow_mut()
            .oracle
            .queues
            .starts_at(at.partition, it.start);
    }
    all.values().map(|it| it.backlog).collect()
}

pub async fn watch_starts(scene: Shared, mut prng: Prng) {
    let client = connect_with_topics(&scene, 0).await;
    while is_busy(&scene) {
        check_starts(&scene, &client).await;
        pause(&mut prng, 400).await;
    }
}

/// Empties the queue, and accounts for every record.
pub async fn drain(scene: Shared) {
    let client = connect(&scene, 0).await;
    let since = scene.borrow().oracle.queues.clock;
    let worker =
        ShareConsumer::subscribe(&client, ShareSettings::new(GROUP), &[topic(&scene).into()]);
    while check_starts(&scene, &client).await != [Some(0); 2] {
        let records = poll(&scene, &worker, since).await;
        finish(&scene, &worker, &records, Acknowledge::Accept).await;
    }
    let mut found = [Vec::new(), Vec::new()];
    for (topic, found) in [topic(&scene), LETTERS].into_iter().zip(&mut found) {
        let consumer = reader(&client, topic, None).await;
        while let Some(fetched) = consumer.next_before_end().await.expect("all can be read") {
            found.extend(fetched.records.iter().map(payment_of));
        }
    }
    scene.borrow().oracle.queues.verify(&found[0], &found[1]);
    drop(worker);
    rewind(&client, topic(&scene), &found[0]).await;
}

/// After a reset every record returns, although the leaders still have the former state.
async fn rewind(client: &Client<Lan>, topic: &str, all: &[Payment]) {
    let call = ResetShareOffsets {
        group: GROUP.into(),
        offsets: [0, 1].map(|it| (TopicPartition::new(topic, it), 0)).into(),
    };
    // It fails until the sessions of all members have expired.
    while client.call_coordinator(GROUP, &call).await.is_err() {
        Lan::sleep(4 * POLL).await;
    }
    let worker = ShareConsumer::subscribe(client, ShareSettings::new(GROUP), &[topic.into()]);
    let mut missing = BTreeSet::from_iter(all.iter().copied());
    while !missing.is_empty() {
        for it in worker.poll(POLL).await.expect("no fault is left") {
            missing.remove(&payment_of(&it.record));
            worker.acknowledge(&it, Accept);
        }
    }
}
