//! Clients written as applications are, on the driver of the client library.

pub mod archive;
pub mod compactor;
pub mod cuts;
pub mod deleter;
pub mod endurance;
pub mod jobs;
pub mod mirroring;
pub mod mover;
#[cfg(test)]
pub mod queue_script;
pub mod replacer;
pub mod restorer;
pub mod transactional;
pub mod workers;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, CreateTopic, OffsetSpec, Target,
};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::any_runtime::{Client, ConsumerHandle, ProducerHandle};
use highwater_client::driver::{ClientSettings, Runtime};
use highwater_client::producer::ProducerSettings;
use highwater_client::{ClientError, ErrorKind, RecordToSend};
use highwater_sim_machines::network::Network;

use crate::client::producer::some_length;
use crate::client::{TOPIC, new_topic};
use crate::lan::Lan;
use crate::node::machine_of;
use crate::scene::Shared;
use crate::shape::rack_name;

/// A topic that is created while a voter is down.
const LATE_TOPIC: &str = "created-later";
const LATE_RECORDS: i64 = 3;

fn is_busy(scene: &Shared) -> bool {
    scene.borrow().is_busy
}

fn settings() -> ClientSettings {
    let mut settings = ClientSettings::default();
    settings.client_id = "program".to_owned();
    settings.connect_timeout_ms = 1_000;
    settings.request_timeout_ms = 4_000;
    settings.call_timeout_ms = 60_000;
    settings
}

/// A producer that never gives a record up.
fn producer_settings() -> ProducerSettings {
    let mut settings = ProducerSettings::default();
    settings.delivery_timeout_ms = u64::from(u32::MAX);
    settings.request_timeout_ms = 2_000;
    settings
}

async fn pause(prng: &mut Prng, ms_max: u64) {
    Lan::sleep(Duration::from_micros(1 + prng.below(ms_max * 1_000))).await;
}

/// Repeats an attempt until it succeeds. An error that no client should ever get ends the run.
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

pub async fn connect(scene: &Shared) -> Client<Lan> {
    connect_from(scene, 0).await
}

/// All nodes as bootstrap servers, beginning with this one.
fn bootstrap_from(scene: &Shared, first: usize) -> String {
    let nodes = scene.borrow().shape.nodes;
    let addresses = (0..nodes).map(|it| Network::address((first + it) % nodes).to_string());
    addresses.collect::<Vec<_>>().join(",")
}

pub async fn connect_from(scene: &Shared, first: usize) -> Client<Lan> {
    let bootstrap = bootstrap_from(scene, first);
    patiently("connecting", async || {
        Client::connect(&bootstrap, settings()).await
    })
    .await
}

/// Now and then a client begins anew and asks another node first, which may have other metadata.
async fn reconnect_sometimes(scene: &Shared, client: &mut Client<Lan>, prng: &mut Prng) {
    if prng.chance(1, 4) {
        *client = connect_from(scene, prng.below(15) as usize).await;
    }
}

/// Asks for a topic until it is there: a lost response may have said that it was created.
async fn make_topic(scene: &Shared, client: &Client<Lan>, create: &CreateTopic) {
    while client.topic_partitions(&create.name).await.is_err() {
        if client.call(Target::Controller, create).await.is_err() {
            Lan::sleep(Duration::from_millis(20)).await;
        }
    }
    let id = client.with_metadata(|it| it.topic(&create.name).map(|topic| topic.id));
    let topics = &mut scene.borrow_mut().oracle.topics;
    topics.exists(&create.name, id.expect("it was found just now"));
}

/// Creates the topic that most clients use.
pub async fn create_topic(scene: Shared) {
    let shape = scene.borrow().shape.clone();
    let mut create = new_topic(&scene.borrow(), TOPIC, shape.partitions);
    let retention = shape.retention_ms.map(|ms| ms.to_string());
    let retention = retention.map(|ms| ("retention.ms".to_owned(), ms));
    create.configs.extend(retention);
    if let Some(racks) = &shape.racks {
        let names = Vec::from_iter(racks.preferred.iter().copied().map(rack_name));
        create
            .configs
            .push(("leader.racks".to_owned(), names.join(",")));
    }
    if let Some(compacted) = &shape.compacted {
        let retention_ms = compacted.delete_retention_ms.to_string();
        let own = [
            ("cleanup.policy", compacted.policy()),
            ("delete.retention.ms", &retention_ms),
        ];
        let settings = own.iter().chain(&compacted.settings);
        create
            .configs
            .extend(settings.map(|it| (it.0.to_owned(), it.1.to_owned())));
    }
    make_topic(&scene, &connect(&scene).await, &create).await;
}

/// Creates so many further topics, which no client uses.
pub async fn create_idle_topics(scene: Shared, topics: usize, partitions: i32) {
    let client = connect(&scene).await;
    for number in 0..topics {
        let create = new_topic(&scene.borrow(), &format!("idle-{number}"), partitions);
        let created = client.call(Target::Controller, &create).await;
        created.expect("nothing fails meanwhile");
    }
}

/// Sets the `node.mode` of a node.
pub async fn set_node_mode(scene: Shared, node: i32, mode: &'static str) {
    let call = AlterConfigs {
        resource: ConfigResource::Broker(node),
        changes: vec![AlterConfig {
            name: highwater_wire::NODE_MODE.to_owned(),
            operation: ConfigOperation::Set(mode.to_owned()),
        }],
        validate_only: false,
    };
    let client = connect(&scene).await;
    patiently("setting a mode", async || {
        client.call(Target::Any, &call).await
    })
    .await;
}

/// Creates [`LATE_TOPIC`] and sends a few records to it, which have to be there when the faults are over.
pub async fn create_late_topic(scene: Shared) {
    let create = new_topic(&scene.borrow(), LATE_TOPIC, 1);
    let client = connect(&scene).await;
    make_topic(&scene, &client, &create).await;
    let producer = ProducerHandle::start(&client, producer_settings(), |delivery| {
        assert!(delivery.outcome.is_ok(), "{delivery:?}");
    });
    let record = RecordToSend {
        value: Some(b"acknowledged"),
        ..RecordToSend::default()
    };
    for _ in 0..LATE_RECORDS {
        patiently("sending", async || producer.send(LATE_TOPIC, &record).await).await;
    }
    producer.flush().await;
    scene.borrow_mut().counts.late_topics += 1;
    while is_busy(&scene) {
        Lan::sleep(Duration::from_millis(100)).await;
    }
    let end = patiently("reading an end", async || {
        let client = connect(&scene).await;
        let mut ends = client.list_offsets(LATE_TOPIC, OffsetSpec::End).await?;
        ends.remove(&0).expect("the topic has a partition")
    });
    assert_eq!(end.await, Some(LATE_RECORDS), "the end of {LATE_TOPIC}");
}

/// Tells the world which node is the controller.
pub async fn find_controller(scene: Shared) {
    let controller = connect(&scene).await.with_metadata(|it| it.controller_id());
    scene.borrow_mut().controller = controller.map(machine_of);
}

async fn wait_for_topic(client: &Client<Lan>) {
    while client.topic_partitions(TOPIC).await.is_err() {
        Lan::sleep(Duration::from_millis(20)).await;
    }
}

/// Sends records for as long as it may, in so many rounds at most, and waits until all are delivered.
pub async fn produce(scene: Shared, rounds: u64, mut prng: Prng) {
    let first_token = scene.borrow_mut().new_producer();
    let shape = scene.borrow().shape.clone();
    let client = connect(&scene).await;
    wait_for_topic(&client).await;
    let told = Rc::clone(&scene);
    let producer = ProducerHandle::start(&client, producer_settings(), move |delivery| {
        let records = &mut told.borrow_mut().oracle.records;
        records.delivered(first_token, delivery);
    });
    let mut next = 0u64;
    for _ in (0..rounds).take_while(|_| is_busy(&scene)) {
        for _ in 0..prng.below(8) {
            let (token, now) = (first_token + next, client.now());
            let partition = prng.below(shape.partitions as u64) as i32;
            let (at, length) = ((partition, now.wall_ms), some_length(&mut prng));
            let content = scene.borrow_mut().oracle.records.compose(token, at, length);
            let headers = content.headers();
            let record = content.record(partition, &headers);
            let mut sent = producer.send(TOPIC, &record).await;
            while matches!(
                sent,
                Err(ClientError::UnknownTopic { .. } | ClientError::Connect { .. })
            ) {
                // A partitioned node has not heard of the topic yet, and no other node may be up.
                Lan::sleep(Duration::from_millis(20)).await;
                sent = producer.send(TOPIC, &record).await;
            }
            assert_eq!(sent, Ok(next), "tokens count from 0");
            next += 1;
        }
        pause(&mut prng, shape.pace_ms).await;
    }
    producer.flush().await;
}

/// Follows all partitions from their beginning. With a rack it may read from followers.
pub async fn consume(scene: Shared, rack: Option<String>) {
    let client = connect(&scene).await;
    wait_for_topic(&client).await;
    let partitions: Vec<i32> = (0..scene.borrow().shape.partitions).collect();
    let consumer = follow(&client, &partitions, rack).await;
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    while is_busy(&scene) {
        let fetched = Lan::timeout(Duration::from_millis(50), consumer.next()).await;
        let Some(fetched) = fetched else { continue };
        let fetched = fetched.unwrap_or_else(|error| panic!("a consumer is told {error}"));
        let (records, partition) = (&mut scene.borrow_mut().oracle.records, fetched.partition);
        for offset in fetched.records.iter().map(|record| record.offset) {
            let wanted = next.insert(partition, offset + 1).unwrap_or(0);
            assert!(
                offset == wanted || records.may_skip(partition, wanted, offset),
                "a consumer wants offset {wanted} of partition {partition}, and gets {offset}"
            );
        }
        records.read(&fetched);
    }
}

async fn follow(
    client: &Client<Lan>,
    partitions: &[i32],
    rack: Option<String>,
) -> ConsumerHandle<Lan> {
    patiently("consuming", async || {
        let start = Start::At(OffsetSpec::Beginning);
        let mut settings = ConsumerSettings::default();
        settings.rack = rack.clone();
        settings.out_of_range = Some(OffsetSpec::Beginning);
        ConsumerHandle::start(client, settings, TOPIC, partitions, start).await
    })
    .await
}
