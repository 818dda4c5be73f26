//! A client that deletes records of a topic of its own: once it is told that they are gone they stay so,
//! whoever leads. Only where clocks are wrong may a former leader still answer, and tell an older start.

use std::cell::Cell;
use std::rc::Rc;

use highwater_base::prng::Prng;
use highwater_client::calls::{CreateTopic, DeleteRecords, OffsetSpec};
use highwater_client::driver::any_runtime::{Client, ProducerHandle};
use highwater_client::{ClientError, ErrorKind, RecordToSend};

use super::guests::{Scene, connect, make_topic, pause, producer_settings, reconnect_sometimes};
use super::lan::Lan;

const TOPIC: &str = "expiring";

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

async fn log_start(client: &Client<Lan>) -> Option<i64> {
    let offsets = answered(client.list_offsets(TOPIC, OffsetSpec::Beginning).await)?;
    answered(offsets.into_values().next()?)?
}

fn leader_epoch(client: &Client<Lan>) -> Option<i32> {
    client.with_metadata(|metadata| Some(metadata.leader(TOPIC, 0).ok()?.1))
}

/// Sends records and deletes some, for as long as it may.
pub async fn delete_records(scene: Rc<Scene>, mut prng: Prng) {
    let mut client = connect(&scene).await;
    let create = CreateTopic {
        name: TOPIC.to_owned(),
        partitions: 1,
        replication_factor: scene.replication_factor,
        ..CreateTopic::default()
    };
    make_topic(&client, &create).await;
    let end = Rc::new(Cell::new(0));
    let known = Rc::clone(&end);
    let producer = ProducerHandle::start(&client, producer_settings(), move |delivery| {
        let receipt = delivery.outcome.as_ref();
        if let Ok(Some(base)) = receipt.map(|receipt| receipt.base_offset) {
            known.set(known.get().max(base + delivery.tokens.len() as i64));
        }
    });
    let (mut deleted, mut deleted_in) = (0, None);
    while !scene.is_over() {
        for _ in 0..prng.below(5) {
            let record = RecordToSend {
                value: Some(b"soon gone"),
                partition: Some(0),
                ..RecordToSend::default()
            };
            let _ = producer.send(TOPIC, &record).await;
        }
        pause(&mut prng, 30).await;
        if prng.chance(1, 3) {
            let call = DeleteRecords {
                topic: TOPIC.to_owned(),
                partition: 0,
                before: prng.below(end.get() as u64 + 1) as i64,
            };
            if let Some(start) = answered(client.call_leader(TOPIC, 0, &call).await) {
                assert!(start >= call.before, "{start} for {}", call.before);
                deleted = deleted.max(start);
                deleted_in = deleted_in.max(leader_epoch(&client));
                scene.promises.borrow_mut().deletions += 1;
            }
        }
        if let Some(start) = log_start(&client).await {
            let is_former = leader_epoch(&client).is_some_and(|epoch| Some(epoch) < deleted_in);
            assert!(
                start >= deleted || (is_former && *scene.has_wrong_clocks.borrow()),
                "records in front of {deleted} were deleted, and the log starts at {start}"
            );
        }
        reconnect_sometimes(&scene, &mut client, &mut prng).await;
    }
    producer.flush().await;
    scene.end_one();
}
