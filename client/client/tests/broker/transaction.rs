//! Transactions, and a member of the consumer protocol that reads them.

use std::time::Duration;

use highwater_client::calls::{CommittedOffset, OffsetSpec};
use highwater_client::driver::any_runtime::{GroupConsumer, TransactionalProducer};
use highwater_client::driver::{
    GroupConsumerSettings, GroupProtocol, Rebalance, Runtime, TransactionSettings,
};
use highwater_client::group::TopicPartition;
use highwater_client::{Isolation, RecordToSend, TransactionProtocol};

use crate::suite::{Suite, values};

const WAIT: Duration = Duration::from_millis(100);

fn member<R: Runtime>(suite: &Suite<R>, topic: &str) -> GroupConsumer<R> {
    let mut settings = GroupConsumerSettings::new(topic);
    settings.protocol = GroupProtocol::Consumer { assignor: None };
    settings.consumer.isolation = Isolation::ReadCommitted;
    settings.start = OffsetSpec::Beginning;
    settings.commit_interval_ms = None;
    GroupConsumer::subscribe(&suite.client, settings, &[topic.to_owned()])
}

async fn reads<R: Runtime>(suite: &Suite<R>, member: &GroupConsumer<R>, wanted: &[&str]) {
    let mut read = Vec::new();
    suite
        .until("all is read", async || {
            read.extend(
                member
                    .poll(WAIT)
                    .await
                    .expect("it succeeds")
                    .iter()
                    .flat_map(|it| values(&it.records)),
            );
            read.len() >= wanted.len()
        })
        .await;
    assert_eq!(read, wanted);
}

pub async fn only_committed_records_are_read<R: Runtime>(suite: Suite<R>) {
    let topic = suite.topic("transactions", 1).await;
    for protocol in [TransactionProtocol::V1, TransactionProtocol::V2] {
        let mut settings = TransactionSettings::new(&topic);
        settings.protocol = Some(protocol);
        let mut producer =
            TransactionalProducer::start(&suite.client, settings, Default::default(), |_| ())
                .await
                .expect("it succeeds");
        for value in ["aborted", "committed", "open"] {
            producer
                .send(
                    &topic,
                    &RecordToSend {
                        value: Some(value.as_bytes()),
                        ..RecordToSend::default()
                    },
                )
                .await
                .expect("it succeeds");
            producer.flush().await;
            match value {
                "aborted" => producer.abort().await.expect("it succeeds"),
                "committed" => producer.commit().await.expect("it succeeds"),
                _ => {}
            }
        }
    }
    reads(&suite, &member(&suite, &topic), &["committed", "committed"]).await;
}

pub async fn a_callback_pauses_and_a_chosen_offset_is_committed<R: Runtime>(suite: Suite<R>) {
    let topic = suite.topic("paused", 1).await;
    suite.fill(&topic, 0, &["a", "b"]).await;
    let (first, at, mut polls) = (member(&suite, &topic), TopicPartition::new(&topic, 0), 0);
    let mut is_assigned = false;
    suite
        .until("it has polled a paused partition", async || {
            let pause = async |event| {
                if let Rebalance::Assigned(all) = event {
                    all.iter().for_each(|it| first.pause(it));
                    is_assigned |= !all.is_empty();
                }
            };
            assert!(
                first
                    .poll_with(WAIT, pause)
                    .await
                    .expect("it succeeds")
                    .is_none()
            );
            polls += u32::from(is_assigned);
            polls == 3
        })
        .await;
    first.resume(&at);
    reads(&suite, &first, &["a", "b"]).await;
    first
        .commit_offsets([(at, CommittedOffset::at(1))].into())
        .await
        .expect("it succeeds");
    first.close().await.expect("it succeeds");
    reads(&suite, &member(&suite, &topic), &["b"]).await;
}
