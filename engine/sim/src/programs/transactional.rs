//! Payers write transactions, processors copy each payment to a receipt exactly once, and watchers and a
//! final audit read both with `read_committed`.

use std::ops::ControlFlow;
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::calls::{OffsetFetch, OffsetSpec};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::any_runtime::{
    Client, ConsumerHandle, GroupConsumer, TransactionalProducer,
};
use highwater_client::driver::{
    GroupConsumerSettings, GroupProtocol, Runtime, TransactionSettings,
};
use highwater_client::group::{Assignor, TopicPartition};
use highwater_client::{
    ClientError, ErrorCode, ErrorKind, FetchedRecord, Isolation, RecordToSend, TransactionProtocol,
};

use super::{connect_from, is_busy, make_topic, patiently, pause, producer_settings};
use crate::client::new_topic;
use crate::lan::Lan;
use crate::oracle::transactions::{Fate, Payment};
use crate::scene::Shared;
use crate::shape::pick;

pub(super) const PAYMENTS: &str = "payments";
pub(super) const RECEIPTS: &str = "receipts";
pub(super) const LETTERS: &str = "dead-letters";
/// The transaction coordinator's log.
pub const STATE_TOPIC: &str = "__transaction_state";
/// The topics that only worlds with transactions have.
pub const TOPICS: [&str; 4] = [PAYMENTS, LETTERS, RECEIPTS, STATE_TOPIC];
const PARTITIONS: [i32; 2] = [0, 1];
pub(super) const GROUP: &str = "processors";
const SHORT_TIMEOUT_MS: i32 = 600;

type Producer = TransactionalProducer<Lan>;

/// How a payer behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Habit {
    /// It has an id of its own and a long timeout, so nothing may make a transaction fail.
    Reliable,
    /// It shares its id, stalls beyond its timeout, and disappears.
    Erratic,
}

pub(super) fn payment_of(record: &FetchedRecord) -> Payment {
    payment_of_key(record.key.as_deref())
}

pub(super) fn payment_of_key(key: Option<&[u8]>) -> Payment {
    let key = u64::from_be_bytes(
        key.and_then(|it| it.try_into().ok())
            .expect("a key of 8 bytes"),
    );
    ((key >> 32) as u32, key as u32)
}

async fn send(
    producer: &Producer,
    topic: &str,
    payment: Payment,
    prng: &mut Prng,
) -> Result<u64, ClientError> {
    let (key, value) = (
        (u64::from(payment.0) << 32 | u64::from(payment.1)).to_be_bytes(),
        vec![7; pick(prng, &[1, 100, 9000])],
    );
    let record = RecordToSend {
        key: Some(&key),
        value: Some(&value),
        partition: Some(pick(prng, &PARTITIONS)),
        ..RecordToSend::default()
    };
    producer.send(topic, &record).await
}

pub(super) async fn connect_with_topics(scene: &Shared, first: usize) -> Client<Lan> {
    let client = connect_from(scene, first).await;
    for name in [PAYMENTS, RECEIPTS, LETTERS] {
        let mut create = new_topic(&scene.borrow(), name, PARTITIONS.len() as i32);
        let is_compacted = name == RECEIPTS
            && scene
                .borrow()
                .shape
                .transactions
                .is_some_and(|it| it.is_compacted);
        let settings = [
            ("retention.ms", "-1"),
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "200"),
        ];
        create.configs.extend(
            settings[..if is_compacted { 3 } else { 1 }]
                .iter()
                .map(|it| (it.0.to_owned(), it.1.to_owned())),
        );
        make_topic(scene, &client, &create).await;
    }
    client
}

pub(super) async fn start(
    client: &Client<Lan>,
    id: &str,
    timeout_ms: i32,
    prng: &mut Prng,
) -> Producer {
    let mut settings = TransactionSettings::new(id);
    (settings.timeout_ms, settings.protocol) = (
        timeout_ms,
        Some(pick(
            prng,
            &[TransactionProtocol::V1, TransactionProtocol::V2],
        )),
    );
    patiently("starting transactions", async || {
        Producer::start(client, settings.clone(), producer_settings(), |_| {}).await
    })
    .await
}

pub async fn pay(scene: Shared, habit: Habit, mut prng: Prng) {
    let client = connect_with_topics(&scene, prng.below(15) as usize).await;
    while is_busy(&scene) {
        let (id, timeout_ms) = match habit {
            // Longer than any jump of a clock.
            Habit::Reliable => ("reliable", i32::MAX),
            Habit::Erratic => (pick(&mut prng, &["a", "b", "c"]), SHORT_TIMEOUT_MS),
        };
        let mut producer = start(&client, id, timeout_ms, &mut prng).await;
        while is_busy(&scene) {
            match pay_once(&scene, &mut producer, habit, &mut prng).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => break,
                Err(error) => {
                    let is_of_metadata = error.kind() == ErrorKind::Retriable
                        || matches!(error, ClientError::UnknownTopic { .. });
                    assert!(
                        habit == Habit::Erratic || is_of_metadata,
                        "a healthy producer is told {error}"
                    );
                    if producer.abort().await.is_err() {
                        scene.borrow_mut().counts.fenced_producers += 1;
                        break;
                    }
                }
            }
            if prng.chance(1, 2) {
                pause(&mut prng, 150).await;
            }
        }
    }
}

async fn pay_once(
    scene: &Shared,
    producer: &mut Producer,
    habit: Habit,
    prng: &mut Prng,
) -> Result<ControlFlow<()>, ClientError> {
    let records = 1 + prng.below(4) as u32;
    let number = scene.borrow_mut().oracle.transactions.begin(records);
    let note = |fate| scene.borrow_mut().oracle.transactions.note(number, fate);
    for record in 0..records {
        send(producer, PAYMENTS, (number, record), prng).await?;
        match prng.below(40) {
            0 if habit == Habit::Erratic => return Ok(ControlFlow::Break(())),
            1 if habit == Habit::Erratic => pause(prng, 2 * SHORT_TIMEOUT_MS as u64).await,
            ..20 => pause(prng, 30).await,
            _ => {}
        }
    }
    if prng.chance(1, 3) {
        producer.abort().await?;
        scene.borrow_mut().counts.aborted_transactions += 1;
    } else {
        note(Fate::CommitRequested);
        // A producer that is fenced may have lost the response to an earlier attempt.
        producer.commit().await.inspect_err(|it| {
            if it.code() == Some(ErrorCode::InvalidTxnState) {
                note(Fate::Aborted);
            }
        })?;
        note(Fate::Committed);
        scene.borrow_mut().counts.committed_transactions += 1;
    }
    Ok(ControlFlow::Continue(()))
}

/// Each life has its own group protocol, so the group migrates in both directions.
pub async fn process(scene: Shared, mut prng: Prng) {
    let client = connect_with_topics(&scene, prng.below(15) as usize).await;
    while is_busy(&scene) {
        // With a new id in each life, only the group fences the former one (KIP-447).
        let mut producer = start(
            &client,
            &format!("processor-{}", prng.next_u64()),
            SHORT_TIMEOUT_MS,
            &mut prng,
        )
        .await;
        let consumer = join(&client, &mut prng);
        while is_busy(&scene) && !prng.chance(1, 30) {
            let goes_on = match process_once(&scene, &consumer, &mut producer, &mut prng).await {
                Ok(true) => true,
                Ok(false) | Err(_) => {
                    prng.chance(3, 4)
                        && producer.abort().await.is_ok()
                        && consumer.rewind().await.is_ok()
                }
            };
            if !goes_on {
                break;
            }
        }
        if prng.chance(4, 5) {
            let _ = consumer.close().await;
        }
    }
}

fn join(client: &Client<Lan>, prng: &mut Prng) -> GroupConsumer<Lan> {
    let mut settings = GroupConsumerSettings::new(GROUP);
    settings.group.session_timeout_ms = 1_000;
    settings.group.heartbeat_interval_ms = 50;
    settings.group.poll_interval_max_ms = 400;
    settings.group.assignors = vec![Assignor::CooperativeSticky];
    settings.consumer = reading(None);
    settings.start = OffsetSpec::Beginning;
    settings.commit_interval_ms = None;
    settings.protocol = match pick(prng, &["", "uniform", "range"]) {
        "" => GroupProtocol::Classic,
        name => GroupProtocol::Consumer {
            assignor: Some(name.to_owned()),
        },
    };
    GroupConsumer::subscribe(client, settings, &[PAYMENTS.to_owned()])
}

/// False if the transaction is to be aborted.
async fn process_once(
    scene: &Shared,
    consumer: &GroupConsumer<Lan>,
    producer: &mut Producer,
    prng: &mut Prng,
) -> Result<bool, ClientError> {
    let Some(fetched) = consumer.poll(Duration::from_millis(50)).await? else {
        return Ok(true);
    };
    let offsets = consumer.offsets_for_transaction()?;
    for payment in fetched.records.iter().map(payment_of) {
        scene.borrow_mut().oracle.transactions.read(payment);
        send(producer, RECEIPTS, payment, prng).await?;
    }
    let stall = prng.below(50);
    if stall == 0 {
        Lan::sleep(Duration::from_millis(520)).await;
    }
    producer.send_offsets(offsets).await?;
    pause(prng, 20).await;
    if stall == 1 {
        Lan::sleep(Duration::from_millis(520)).await;
    }
    if prng.chance(1, 8) {
        return Ok(false);
    }
    producer.commit().await?;
    scene.borrow_mut().counts.processed_records += fetched.records.len() as u64;
    Ok(true)
}

fn reading(rack: Option<String>) -> ConsumerSettings {
    let mut settings = ConsumerSettings::default();
    settings.rack = rack;
    settings.partition_max_bytes = 10_000;
    settings.max_wait_ms = 200;
    settings.isolation = Isolation::ReadCommitted;
    settings
}

pub(super) async fn reader(
    client: &Client<Lan>,
    topic: &str,
    rack: Option<String>,
) -> ConsumerHandle<Lan> {
    reader_from(client, topic, rack, Start::Offset(0)).await
}

pub(super) async fn reader_from(
    client: &Client<Lan>,
    topic: &str,
    rack: Option<String>,
    from: Start,
) -> ConsumerHandle<Lan> {
    let start = async || {
        ConsumerHandle::start(client, reading(rack.clone()), topic, &PARTITIONS, from).await
    };
    patiently("consuming", start).await
}

/// Reads the replicas of a rack, and sometimes starts over.
pub async fn watch(scene: Shared, rack: String, mut prng: Prng) {
    let client = connect_with_topics(&scene, 0).await;
    while is_busy(&scene) {
        let consumer = reader(&client, PAYMENTS, Some(rack.clone())).await;
        while is_busy(&scene) && !prng.chance(1, 100) {
            if let Some(fetched) = Lan::timeout(Duration::from_millis(50), consumer.next()).await {
                let fetched = fetched.unwrap_or_else(|error| panic!("a consumer is told {error}"));
                fetched
                    .records
                    .iter()
                    .for_each(|it| scene.borrow_mut().oracle.transactions.read(payment_of(it)));
            }
        }
    }
}

/// When no transaction is open: the receipts are exactly the payments before the group's offsets.
pub async fn audit(scene: Shared) {
    let client = connect_with_topics(&scene, 0).await;
    let call = OffsetFetch {
        group: GROUP.to_owned(),
        partitions: Some(
            PARTITIONS
                .map(|it| TopicPartition::new(PAYMENTS, it))
                .into(),
        ),
        require_stable: true,
    };
    let offsets = patiently("fetching offsets", async || {
        client.call_coordinator(GROUP, &call).await
    })
    .await;
    let (mut payments, mut processed, mut receipts) = (Vec::new(), Vec::new(), Vec::new());
    for (topic, found) in [(PAYMENTS, &mut payments), (RECEIPTS, &mut receipts)] {
        let consumer = reader(&client, topic, None).await;
        while let Some(fetched) = consumer.next_before_end().await.expect("all can be read") {
            let end = offsets
                .get(&TopicPartition::new(topic, fetched.partition))
                .map_or(0, |it| it.offset);
            found.extend(fetched.records.iter().map(payment_of));
            processed.extend(
                fetched
                    .records
                    .iter()
                    .filter(|it| it.offset < end)
                    .map(payment_of),
            );
        }
    }
    let oracle = &mut scene.borrow_mut().oracle.transactions;
    payments.iter().for_each(|it| oracle.read(*it));
    oracle.verify(payments);
    processed.sort_unstable();
    receipts.sort_unstable();
    assert_eq!(
        receipts, processed,
        "each processed payment has one receipt"
    );
}
