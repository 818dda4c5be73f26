//! What clients do, written as a program would be: producers, consumers, groups that commit.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::ErrorCode;
use highwater_base::prng::Prng;
use highwater_client::calls::{
    CommittedOffset, CreateTopic, OffsetCommit, OffsetFetch, OffsetSpec, Target,
};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::any_runtime::{Client, ConsumerHandle, ProducerHandle};
use highwater_client::driver::{ClientSettings, Runtime};
use highwater_client::group::TopicPartition;
use highwater_client::producer::ProducerSettings;
use highwater_client::{ClientError, ErrorKind, RecordToSend};

use super::lan::Lan;
use super::promises::{Promises, value_of};

pub const TOPIC: &str = "orders";
/// A client that has no generation commits as this one.
const GENERATION_NONE: i32 = -1;

/// By partition, the offsets and numbers of its records.
pub type Stored = BTreeMap<i32, Vec<(i64, u64)>>;

/// What the world and its clients share.
pub struct Scene {
    pub bootstrap: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// How many nodes there are.
    pub nodes: usize,
    /// The clock of a node has been set wrong.
    pub has_wrong_clocks: RefCell<bool>,
    /// Bits have flipped on a disk.
    pub has_rot: RefCell<bool>,
    pub promises: RefCell<Promises>,
    /// No new record is sent, and no offset committed.
    pub is_over: RefCell<bool>,
    /// Clients that have come to their end.
    pub done: RefCell<usize>,
    /// The numbers of all records that were sent.
    pub sent: RefCell<Vec<u64>>,
    /// A node that has lost its disk, and may join anew now.
    pub may_join: RefCell<Option<i32>>,
    /// What is stored, as the last reader finds it.
    pub stored: RefCell<Option<Stored>>,
}

impl Scene {
    pub(super) fn is_over(&self) -> bool {
        *self.is_over.borrow()
    }

    pub(super) fn end_one(&self) {
        *self.done.borrow_mut() += 1;
    }
}

fn settings() -> ClientSettings {
    ClientSettings {
        client_id: "guest".to_owned(),
        connect_timeout_ms: 1_000,
        request_timeout_ms: 4_000,
        call_timeout_ms: 60_000,
    }
}

/// A producer that never gives a record up.
pub(super) fn producer_settings() -> ProducerSettings {
    ProducerSettings {
        delivery_timeout_ms: u64::from(u32::MAX),
        request_timeout_ms: 2_000,
        ..ProducerSettings::default()
    }
}

pub(super) async fn pause(prng: &mut Prng, ms_max: u64) {
    Lan::sleep(Duration::from_micros(1 + prng.below(ms_max * 1_000))).await;
}

/// Does something until it works. What no client should ever be told ends the run.
async fn patiently<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => {
                // A node that was away may not have heard of the topic yet.
                let passes = error.kind() == ErrorKind::Retriable
                    || matches!(error, ClientError::UnknownTopic { .. });
                assert!(passes, "{what}: a client is told {error}");
                Lan::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

pub(super) async fn connect(scene: &Scene) -> Client<Lan> {
    connect_to(&scene.bootstrap).await
}

async fn connect_to(bootstrap: &str) -> Client<Lan> {
    patiently("connecting", async || {
        Client::connect(bootstrap, settings()).await
    })
    .await
}

/// Now and then a client begins anew, and asks another node first: two of them may have different ones for
/// the coordinator of a group.
pub(super) async fn reconnect_sometimes(scene: &Scene, client: &mut Client<Lan>, prng: &mut Prng) {
    if prng.chance(1, 4) {
        let mut nodes: Vec<&str> = scene.bootstrap.split(',').collect();
        let first = prng.below(nodes.len() as u64) as usize;
        nodes.rotate_left(first);
        *client = connect_to(&nodes.join(",")).await;
    }
}

/// Asks for a topic until it is there: a lost answer may have been that it was made.
pub(super) async fn make_topic(client: &Client<Lan>, create: &CreateTopic) {
    while client.topic_partitions(&create.name).await.is_err() {
        let _ = client.call(Target::Controller, create).await;
        Lan::sleep(Duration::from_millis(20)).await;
    }
}

/// Makes the topic that everybody uses.
pub async fn create_topic(scene: Rc<Scene>) {
    let client = connect(&scene).await;
    let create = CreateTopic {
        name: TOPIC.to_owned(),
        partitions: scene.partitions,
        replication_factor: scene.replication_factor,
        configs: vec![("segment.bytes".to_owned(), "1048576".to_owned())],
    };
    make_topic(&client, &create).await;
    scene.end_one();
}

async fn topic_of(client: &Client<Lan>) {
    while client.topic_partitions(TOPIC).await.is_err() {
        Lan::sleep(Duration::from_millis(20)).await;
    }
}

/// Sends records for as long as it may, in so many rounds at most, and waits until all are delivered.
pub async fn produce(scene: Rc<Scene>, (number, rounds): (u64, u64), mut prng: Prng) {
    let client = connect(&scene).await;
    topic_of(&client).await;
    let told = Rc::clone(&scene);
    let producer = ProducerHandle::start(&client, producer_settings(), move |delivery| {
        told.promises.borrow_mut().delivered(number, delivery);
    });
    let mut next = 0u64;
    for _ in (0..rounds).take_while(|_| !scene.is_over()) {
        for _ in 0..prng.below(8) {
            let length = match prng.below(50) {
                0 => prng.below(60_000),
                _ => prng.below(300),
            };
            let value = value_of(number << 32 | next, length as usize);
            let record = RecordToSend {
                value: Some(&value),
                partition: Some(prng.below(scene.partitions as u64) as i32),
                ..RecordToSend::default()
            };
            let mut token = producer.send(TOPIC, &record).await;
            while matches!(
                token,
                Err(ClientError::UnknownTopic { .. } | ClientError::Connect { .. })
            ) {
                // A node that was cut off has not heard of it yet, and no other one may be there.
                Lan::sleep(Duration::from_millis(20)).await;
                token = producer.send(TOPIC, &record).await;
            }
            assert_eq!(token, Ok(next), "tokens count from 0");
            scene.sent.borrow_mut().push(number << 32 | next);
            next += 1;
        }
        pause(&mut prng, 20).await;
    }
    producer.flush().await;
    scene.end_one();
}

fn all_partitions(scene: &Scene) -> Vec<i32> {
    (0..scene.partitions).collect()
}

/// Follows all partitions from their beginning, and may read followers when it says where it stands.
pub async fn consume(scene: Rc<Scene>, rack: Option<String>) {
    let client = connect(&scene).await;
    topic_of(&client).await;
    let consumer = follow(&client, &scene, rack).await;
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    while !scene.is_over() {
        let fetched = Lan::timeout(Duration::from_millis(50), consumer.next()).await;
        let Some(fetched) = fetched else { continue };
        let fetched = fetched.unwrap_or_else(|error| panic!("a consumer is told {error}"));
        for record in &fetched.records {
            let next = next.entry(fetched.partition).or_default();
            assert_eq!(record.offset, *next, "a consumer reads every record once");
            *next += 1;
        }
        scene.promises.borrow_mut().was_read(&fetched);
    }
    scene.end_one();
}

async fn follow(client: &Client<Lan>, scene: &Scene, rack: Option<String>) -> ConsumerHandle<Lan> {
    let partitions = all_partitions(scene);
    patiently("consuming", async || {
        let start = Start::At(OffsetSpec::Beginning);
        let settings = ConsumerSettings {
            rack: rack.clone(),
            ..ConsumerSettings::default()
        };
        ConsumerHandle::start(client, settings, TOPIC, &partitions, start).await
    })
    .await
}

/// Commits offsets that ascend, and looks at what is committed.
pub async fn commit(scene: Rc<Scene>, number: u64, mut prng: Prng) {
    let mut client = connect(&scene).await;
    topic_of(&client).await;
    let group = group_of(number);
    let at = TopicPartition {
        topic: TOPIC.to_owned(),
        partition: 0,
    };
    let place = (TOPIC.to_owned(), 0);
    let mut offset = 0;
    while !scene.is_over() {
        offset += 1;
        let call = OffsetCommit {
            group: group.clone(),
            generation: GENERATION_NONE,
            member_id: String::new(),
            instance_id: None,
            offsets: BTreeMap::from([(at.clone(), CommittedOffset::at(offset))]),
        };
        patiently("committing", async || {
            let committed = client.call_coordinator(&group, &call).await?;
            committed.into_values().collect::<Result<(), ClientError>>()
        })
        .await;
        scene
            .promises
            .borrow_mut()
            .committed(&group, place.clone(), offset);
        pause(&mut prng, 40).await;
        look_at_offset(&scene, &client, &group).await;
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
    }
    scene.end_one();
}

/// Looks again and again at what another client commits.
pub async fn watch_offsets(scene: Rc<Scene>, number: u64, mut prng: Prng) {
    let mut client = connect(&scene).await;
    topic_of(&client).await;
    while !scene.is_over() {
        look_at_offset(&scene, &client, &group_of(number)).await;
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
        pause(&mut prng, 40).await;
    }
    scene.end_one();
}

fn group_of(committer: u64) -> String {
    format!("group-{committer}")
}

/// What was committed before somebody asks is what he is told, or something later.
async fn look_at_offset(scene: &Scene, client: &Client<Lan>, group: &str) {
    let at = TopicPartition {
        topic: TOPIC.to_owned(),
        partition: 0,
    };
    let call = OffsetFetch {
        group: group.to_owned(),
        partitions: Some(vec![at.clone()]),
        require_stable: true,
    };
    let place = (at.topic.clone(), at.partition);
    let known = scene.promises.borrow().last_committed(group, &place);
    let found = patiently("looking at offsets", async || {
        loop {
            let told = client.call_coordinator(group, &call).await;
            let code = told.as_ref().err().and_then(ClientError::code);
            // Offsets may await a repair.
            if code != Some(ErrorCode::UnstableOffsetCommit) || !*scene.has_rot.borrow() {
                return told;
            }
            Lan::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    let found = found.get(&at).map_or(-1, |found| found.offset);
    let mut promises = scene.promises.borrow_mut();
    promises.is_told(group, place, known, found);
}

/// In the end: reads everything that is stored, as somebody who knows of no promise.
pub async fn read_all(scene: Rc<Scene>) {
    let client = connect(&scene).await;
    let consumer = follow(&client, &scene, None).await;
    let mut stored: Stored = BTreeMap::new();
    let ends = patiently("looking at ends", async || {
        let ends = client.list_offsets(TOPIC, OffsetSpec::End).await?;
        ends.into_iter()
            .map(|(partition, end)| Ok((partition, end?.unwrap_or(0))))
            .collect::<Result<BTreeMap<i32, i64>, ClientError>>()
    })
    .await;
    let has_all = |stored: &Stored| {
        let have = |partition: &i32| stored.get(partition).map_or(0, Vec::len) as i64;
        ends.iter().all(|(partition, end)| have(partition) >= *end)
    };
    while !has_all(&stored) {
        let fetched = consumer.next().await;
        let fetched = fetched.unwrap_or_else(|error| panic!("the last reader is told {error}"));
        scene.promises.borrow_mut().was_read(&fetched);
        let records = stored.entry(fetched.partition).or_default();
        records.extend(fetched.records.iter().map(|record| {
            let value = record.value.as_deref().and_then(<[u8]>::first_chunk::<8>);
            (
                record.offset,
                u64::from_be_bytes(*value.expect("it has a number")),
            )
        }));
    }
    *scene.stored.borrow_mut() = Some(stored);
}
