//! Programs that delete records. Once a deletion is acknowledged the records stay deleted, whichever node
//! leads. Only where clocks run at wrong rates may a former leader still report an older log start.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::calls::{DeleteRecords, OffsetSpec};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::{Client, ProducerHandle};
use highwater_client::{ClientError, ErrorKind, RecordToSend};

use super::{
    connect, follow, is_busy, make_topic, patiently, pause, producer_settings, reconnect_sometimes,
};
use crate::client::{TOPIC, new_topic};
use crate::lan::Lan;
use crate::scene::Shared;

/// A failure that passes is as good as no answer.
fn answered<T>(answer: Result<T, ClientError>) -> Option<T> {
    let passes = |error: &ClientError| {
        error.kind() == ErrorKind::Retriable || matches!(error, ClientError::UnknownTopic { .. })
    };
    match answer {
        Err(error) if !passes(&error) => panic!("who deletes records is told {error}"),
        answer => answer.ok(),
    }
}

async fn log_start(client: &Client<Lan>, topic: &str) -> Option<i64> {
    let offsets = answered(client.list_offsets(topic, OffsetSpec::Beginning).await)?;
    answered(offsets.into_values().next()?)?
}

fn leader_epoch(client: &Client<Lan>, topic: &str) -> Option<i32> {
    client.with_metadata(|metadata| Some(metadata.leader(topic, 0).ok()?.1))
}

/// Sends records to a topic of its own and deletes some, for as long as it may.
pub async fn delete_records(scene: Shared, number: usize, mut prng: Prng) {
    let mut client = connect(&scene).await;
    let topic = &format!("expiring-{number}");
    let create = new_topic(&scene.borrow(), topic, 1);
    make_topic(&scene, &client, &create).await;
    let end = Rc::new(Cell::new(0));
    let known = Rc::clone(&end);
    let producer = ProducerHandle::start(&client, producer_settings(), move |delivery| {
        let receipt = delivery.outcome.as_ref();
        if let Ok(Some(base)) = receipt.map(|receipt| receipt.base_offset) {
            known.set(known.get().max(base + delivery.tokens.len() as i64));
        }
    });
    let (mut deleted, mut deleted_in) = (0, None);
    while is_busy(&scene) {
        for _ in 0..prng.below(5) {
            let record = RecordToSend {
                value: Some(b"soon gone"),
                partition: Some(0),
                ..RecordToSend::default()
            };
            let _ = producer.send(topic, &record).await;
        }
        pause(&mut prng, 80).await;
        if prng.chance(1, 3) {
            let call = DeleteRecords {
                topic: topic.to_owned(),
                partition: 0,
                before: prng.below(end.get() as u64 + 1) as i64,
            };
            if let Some(start) = answered(client.call_leader(topic, 0, &call).await) {
                assert!(start >= call.before, "{start} for {}", call.before);
                deleted = deleted.max(start);
                deleted_in = deleted_in.max(leader_epoch(&client, topic));
                scene.borrow_mut().counts.deletions += 1;
            }
        }
        if let Some(start) = log_start(&client, topic).await {
            let is_former =
                leader_epoch(&client, topic).is_some_and(|epoch| Some(epoch) < deleted_in);
            assert!(
                start >= deleted || (is_former && scene.borrow().has_wrong_clocks),
                "records in front of {deleted} were deleted, and the log starts at {start}"
            );
        }
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
    }
    producer.flush().await;
}

/// Sends two records that do not fit into one segment, so that all earlier ones are in sealed segments.
async fn roll_segment(scene: &Shared, client: &Client<Lan>) {
    let (first_token, told) = (scene.borrow_mut().new_producer(), Rc::clone(scene));
    let producer = ProducerHandle::start(client, producer_settings(), move |delivery| {
        let records = &mut told.borrow_mut().oracle.records;
        records.delivered(first_token, delivery);
    });
    for token in first_token..first_token + 2 {
        let at = (0, client.now().wall_ms);
        let content = scene
            .borrow_mut()
            .oracle
            .records
            .compose(token, at, 530_000);
        let headers = content.headers();
        let record = content.record(0, &headers);
        patiently("sending", async || producer.send(TOPIC, &record).await).await;
    }
    producer.flush().await;
}

/// Reads the first partition of the shared topic, so that the oracle knows its records, and deletes them
/// with their segments.
pub async fn read_and_delete_all(scene: Shared) {
    let client = connect(&scene).await;
    roll_segment(&scene, &client).await;
    let consumer = follow(&client, &[0], None).await;
    let mut before = 0;
    while !consumer.reached_end() {
        if let Some(fetched) = Lan::timeout(Duration::from_millis(20), consumer.next()).await {
            let fetched = fetched.unwrap_or_else(|error| panic!("a consumer is told {error}"));
            scene.borrow_mut().oracle.records.read(&fetched);
            before = fetched.records.last().map_or(before, |it| it.offset + 1);
        }
    }
    scene.borrow_mut().oracle.records.deletion_begins(0, before);
    let call = DeleteRecords {
        topic: TOPIC.to_owned(),
        partition: 0,
        before,
    };
    if answered(client.call_leader(TOPIC, 0, &call).await).is_some() {
        scene.borrow_mut().oracle.records.deleted(0, before);
    }
}
