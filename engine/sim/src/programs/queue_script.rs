//! The steps of a scripted scenario with one job in a queue.

use std::time::Duration;

use highwater_client::calls::{
    Acknowledge, CreateTopic, FetchShareOffsets, OffsetSpec, ProduceBatch,
};
use highwater_client::driver::ShareSettings;
use highwater_client::driver::any_runtime::ShareConsumer;
use highwater_wire::records::RecordBatchBuilder;

use super::{connect, create_topic, make_topic, patiently, workers};
use crate::client::TOPIC;
use crate::scene::Shared;

const GROUP: &str = "workers";
/// The dead-letter topic. It has one replica.
pub const LETTERS: &str = "letters";

/// Creates both topics, and writes the job.
pub async fn prepare(scene: Shared) {
    create_topic(scene.clone()).await;
    let client = connect(&scene).await;
    let create = CreateTopic {
        name: LETTERS.into(),
        partitions: 1,
        replication_factor: 1,
        configs: Vec::new(),
    };
    make_topic(&scene, &client, &create).await;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", LETTERS),
    ];
    workers::configure(&client, GROUP, &settings).await;

    let mut batch = RecordBatchBuilder::new();
    batch.append(client.now().wall_ms, None, Some(b"job"), &[]);
    let call = ProduceBatch {
        topic: TOPIC,
        partition: 0,
        batch: &batch.finish(),
    };
    patiently("writing", async || {
        client.call_leader(TOPIC, 0, &call).await
    })
    .await;

    // This creates the topic of the coordinators while all nodes are up.
    queue_start(scene).await;
}

/// A worker takes the job and rejects it.
pub async fn reject(scene: Shared) {
    let client = connect(&scene).await;
    let worker = ShareConsumer::subscribe(&client, ShareSettings::new(GROUP), &[TOPIC.into()]);
    loop {
        let records = worker.poll(Duration::from_millis(50)).await;
        if let Some(job) = records.expect("the queue has a leader").first() {
            worker.acknowledge(job, Acknowledge::Reject);
            worker.commit().await.expect("the worker holds the job");
            return;
        }
    }
}

/// The first unfinished offset of the queue, once it has begun.
pub async fn queue_start(scene: Shared) -> Option<i64> {
    let client = connect(&scene).await;
    let call = FetchShareOffsets {
        group: GROUP.into(),
    };
    let partitions = patiently("describing a queue", async || {
        client.call_coordinator(GROUP, &call).await
    });
    partitions.await.values().next().map(|it| it.start)
}

/// The end of the dead-letter topic.
pub async fn letters(scene: Shared) -> Option<i64> {
    patiently("reading an end", async || {
        let client = connect(&scene).await;
        client.list_offsets(LETTERS, OffsetSpec::End).await?[&0].clone()
    })
    .await
}
