//! The async API. Each behaviour is spawned on a multi-threaded runtime, so its futures have to be `Send`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::{StreamExt, TryStreamExt};
use highwater_client::async_api::{
    Client, Consumer, ConsumerBuilder, Event, Message, OffsetSpec, Record, Start, TopicPartition,
};
use highwater_client::calls::{AlterConfig, AlterGroupConfigs, ConfigOperation, Target};
use highwater_client::driver::Clock;
use highwater_client::{ClientError, Codec};
use tokio::time::timeout;

use crate::suite::{PATIENCE, assert_contains, bootstrap, name};

pub type Outcome<T = ()> = Result<T, ClientError>;

/// Runs a behaviour with a new topic of `partitions`, whose name also serves for its group.
pub fn run<F>(partitions: i32, behaviour: impl FnOnce(Client, String) -> F)
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let Some(bootstrap) = bootstrap() else { return };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    runtime.expect("a runtime").block_on(async {
        let client = Client::connect(&bootstrap)
            .await
            .expect("the broker responds");
        let topic = name("async", Clock::start().now().wall_ms);
        client
            .create_topic(&topic)
            .partitions(partitions)
            .await
            .expect("a topic");
        let task = tokio::spawn(behaviour(client, topic));
        timeout(3 * PATIENCE, task)
            .await
            .expect("in time")
            .expect("no panic")
            .expect("no error");
    });
}

/// Gives a partition the values 0 to `count`, in few batches.
async fn fill(client: &Client, topic: &str, partition: i32, count: i64) -> Outcome {
    let producer = client
        .producer()
        .linger(Duration::from_millis(50))
        .build()
        .await?;
    let mut deliveries = Vec::new();
    for number in 0..count {
        let record = Record::new(number.to_string()).partition(partition);
        deliveries.push(producer.send(topic, record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

fn from_beginning(client: &Client) -> ConsumerBuilder {
    client
        .consumer()
        .start(Start::BEGINNING)
        .session_timeout(Duration::from_secs(6))
}

fn text(message: &Message) -> String {
    String::from_utf8_lossy(message.value().unwrap_or_default()).into_owned()
}

async fn offsets(consumer: &mut Consumer, count: usize) -> Outcome<Vec<i64>> {
    consumer
        .take(count)
        .map_ok(|message| message.offset())
        .try_collect()
        .await
}

async fn committed(client: &Client, group: &str) -> Outcome<Vec<i64>> {
    Ok(client.group_offsets(group).await?.into_values().collect())
}

#[test]
fn a_record_comes_back_whole() {
    run(2, |client, topic| async move {
        let time = UNIX_EPOCH + Duration::from_millis(1_800_000_000_123 - 86_400_000 * 400);
        let producer = client.producer().compression(Codec::Zstd).build().await?;
        let record = Record::new("")
            .key("k")
            .header("h", "1")
            .header("h", "2")
            .timestamp(time);
        let receipt = producer
            .send(&topic, record.clone().partition(1))
            .await?
            .await?;
        assert_eq!((receipt.partition, receipt.offset), (1, Some(0)));
        producer
            .send(&topic, Record::tombstone("k").partition(1))
            .await?
            .await?;

        let mut consumer = from_beginning(&client).assign_all(&topic).await?;
        let (first, second) = (consumer.recv().await?, consumer.recv().await?);
        assert_eq!((first.to_record(), first.timestamp()), (record, Some(time)));
        assert_eq!(
            (second.key(), second.value(), second.headers().count()),
            (Some(&b"k"[..]), None, 0)
        );
        assert_contains(
            &consumer.commit().await.unwrap_err(),
            &["no group", "subscribe"],
        );
        Ok(())
    });
}

#[test]
fn tasks_of_many_threads_share_a_producer() {
    const TASKS: i32 = 4;
    const RECORDS: i64 = 500;

    run(TASKS, |client, topic| async move {
        let producer = client.producer().build().await?;
        let send_all = |partition| {
            let (producer, topic) = (producer.clone(), topic.clone());
            tokio::spawn(async move {
                let mut deliveries = Vec::new();
                for number in 0..RECORDS {
                    let record = Record::new(number.to_string()).partition(partition);
                    deliveries.push(producer.send(&topic, record).await?);
                }
                for (offset, delivery) in (0..).zip(deliveries) {
                    let receipt = delivery.await?;
                    assert_eq!(
                        (receipt.partition, receipt.offset),
                        (partition, Some(offset))
                    );
                }
                Outcome::Ok(())
            })
        };
        let tasks: Vec<_> = (0..TASKS).map(send_all).collect();
        for task in tasks {
            task.await.expect("no panic")?;
        }

        let mut consumer = from_beginning(&client).assign_all(&topic).await?;
        let mut next_offsets = [0; TASKS as usize];
        while next_offsets != [RECORDS; TASKS as usize] {
            let message = consumer.recv().await?;
            let next = &mut next_offsets[message.partition() as usize];
            assert_eq!(
                (message.offset(), text(&message)),
                (*next, next.to_string())
            );
            *next += 1;
        }
        Ok(())
    });
}

#[test]
fn a_missing_topic_fails_the_delivery_and_not_the_producer() {
    run(1, |client, topic| async move {
        let producer = client.producer().build().await?;
        let missing = producer.send("there is no such topic", "v").await?;
        assert_contains(&missing.await.unwrap_err(), &["there is no such topic"]);

        assert_eq!(producer.send(&topic, "v").await?.await?.offset, Some(0));
        Ok(())
    });
}

#[test]
fn records_of_a_dropped_producer_are_still_delivered() {
    run(1, |client, topic| async move {
        let producer = client.producer().build().await?;
        let delivery = producer.send(&topic, "v").await?;
        drop((producer, client));

        assert_eq!(delivery.await?.offset, Some(0));
        Ok(())
    });
}

#[test]
fn a_waiting_fetch_does_not_delay_a_producer() {
    run(2, |client, topic| async move {
        let builder = from_beginning(&client).wait_for_bytes(1 << 20, Duration::from_secs(35));
        let mut consumer = builder.assign(&topic, [0]).await?;
        assert!(
            timeout(Duration::from_millis(300), consumer.recv())
                .await
                .is_err()
        );
        timeout(PATIENCE, fill(&client, &topic, 1, 1))
            .await
            .expect("before the fetch ends")
    });
}

#[test]
fn only_processed_messages_are_committed() {
    run(1, |client, topic| async move {
        fill(&client, &topic, 0, 100).await?;
        let join = || from_beginning(&client).subscribe(&topic, vec![topic.clone()]);

        let mut consumer = join().await?;
        assert_eq!(offsets(&mut consumer, 3).await?, [0, 1, 2]);
        consumer.commit().await?;
        assert_eq!(committed(&client, &topic).await?, [3]);
        assert_eq!(offsets(&mut consumer, 2).await?, [3, 4]);
        consumer.close().await?;
        assert_eq!(committed(&client, &topic).await?, [5]);

        // Its task may have failed while it worked on the last message.
        let mut consumer = join().await?;
        assert_eq!(offsets(&mut consumer, 2).await?, [5, 6]);
        drop(consumer);
        while !client.describe_group(&topic).await?.members.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(committed(&client, &topic).await?, [6]);
        Ok(())
    });
}

#[test]
fn cancelled_receives_lose_and_repeat_nothing() {
    run(1, |client, topic| async move {
        let mut consumer = from_beginning(&client)
            .subscribe(&topic, vec![topic.clone()])
            .await?;
        let producer = client.producer().build().await?;
        for number in 0..50 {
            drop(producer.send(&topic, "v").await?);
            let message = loop {
                if let Some(message) = futures_util::FutureExt::now_or_never(consumer.recv()) {
                    break message?;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            };
            assert_eq!(message.offset(), number);
        }
        consumer.close().await
    });
}

#[test]
fn seeking_and_pausing_apply_to_messages_that_were_read_ahead() {
    run(2, |client, topic| async move {
        fill(&client, &topic, 0, 10).await?;
        let mut consumer = from_beginning(&client)
            .subscribe(&topic, vec![topic.clone()])
            .await?;
        assert!(
            matches!(consumer.next_event().await?, Event::Assigned(places) if places.len() == 2)
        );
        consumer.seek(&topic, 0, 2).await?;
        assert_eq!(offsets(&mut consumer, 2).await?, [2, 3]);
        consumer.seek(&topic, 0, 1).await?;
        assert_eq!(offsets(&mut consumer, 1).await?, [1]);

        consumer.pause(&topic, 0).await?;
        fill(&client, &topic, 1, 1).await?;
        assert_eq!(consumer.recv().await?.partition(), 1);
        consumer.commit().await?;
        assert_eq!(committed(&client, &topic).await?, [2, 1]);
        consumer.resume(&topic, 0).await?;
        assert_eq!(offsets(&mut consumer, 2).await?, [2, 3]);
        assert_contains(
            &consumer.seek(&topic, 2, 0).await.unwrap_err(),
            &["not assigned"],
        );
        consumer.close().await
    });
}

#[test]
fn a_slow_member_hands_over_in_the_middle_of_a_batch() {
    const RECORDS: i64 = 400;
    run(2, |client, topic| async move {
        fill(&client, &topic, 0, RECORDS).await?;
        fill(&client, &topic, 1, RECORDS).await?;
        let join = || {
            from_beginning(&client)
                .manual_commit()
                .subscribe(&topic, vec![topic.clone()])
        };
        let (mut first, mut second) = (join().await?, join().await?);
        let mut seen = vec![first.recv().await?];

        let mut is_revoked = false;
        while seen.len() < 2 * RECORDS as usize {
            let (consumer, event) = tokio::select! {
                event = second.next_event() => (&mut second, event?),
                event = first.next_event() => (&mut first, event?),
            };
            match event {
                Event::Message(message) => seen.push(message),
                Event::Revoked(_) => {
                    consumer.commit().await?;
                    is_revoked = true;
                }
                _ => {}
            }
            if !is_revoked {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }

        let distinct = BTreeSet::from_iter(seen.iter().map(|it| (it.partition(), it.offset())));
        assert_eq!((distinct.len(), is_revoked), (2 * RECORDS as usize, true));
        Ok(())
    });
}

#[test]
fn a_transaction_takes_the_offsets_of_processed_messages() {
    run(2, |client, topic| async move {
        fill(&client, &topic, 0, 10).await?;
        let builder = from_beginning(&client).read_committed().manual_commit();
        let mut input = builder.subscribe(&topic, vec![topic.clone()]).await?;
        assert!(matches!(input.next_event().await?, Event::Assigned(_)));
        input.pause(&topic, 1).await?;
        let mut producer = client.producer().transactional(&topic).await?;

        for (count, commits) in [(2, true), (3, false), (1, true)] {
            for _ in 0..count {
                let copy = input.recv().await?.to_record().partition(1);
                producer.send(&topic, copy).await?;
            }
            producer.send_offsets(&mut input).await?;
            if commits {
                producer.commit().await?;
            } else {
                producer.abort().await?;
                input.rewind().await?;
            }
        }

        let output = from_beginning(&client)
            .read_committed()
            .assign(&topic, [1])
            .await?;
        let copies: Vec<_> = output.take(3).map_ok(|it| text(&it)).try_collect().await?;
        assert_eq!(copies, ["0", "1", "2"]);
        Ok(())
    });
}

#[test]
fn a_record_that_is_rejected_fails_its_transaction_only() {
    run(1, |client, topic| async move {
        let mut producer = client.producer().transactional(&topic).await?;
        producer.send(&topic, Record::new("v").partition(7)).await?;
        producer.send(&topic, "lost").await?;
        assert_contains(&producer.commit().await.unwrap_err(), &["no partition 7"]);
        producer.abort().await?;

        producer.send(&topic, "kept").await?;
        producer.commit().await?;
        let mut consumer = from_beginning(&client)
            .read_committed()
            .assign_all(&topic)
            .await?;
        assert_eq!(text(&consumer.recv().await?), "kept");
        Ok(())
    });
}

#[test]
fn a_rewind_without_a_commit_returns_to_the_first_message() {
    run(1, |client, topic| async move {
        let mut consumer = client
            .consumer()
            .manual_commit()
            .subscribe(&topic, vec![topic.clone()])
            .await?;
        let first = loop {
            fill(&client, &topic, 0, 2).await?;
            if let Ok(message) = timeout(Duration::from_millis(200), consumer.recv()).await {
                break message?.offset();
            }
        };
        consumer.rewind().await?;
        assert_eq!(offsets(&mut consumer, 2).await?, [first, first + 1]);
        Ok(())
    });
}

#[test]
fn a_transaction_fails_if_a_rebalance_takes_its_messages_away() {
    run(2, |client, topic| async move {
        fill(&client, &topic, 0, 1).await?;
        let join = || {
            from_beginning(&client)
                .manual_commit()
                .subscribe(&topic, vec![topic.clone()])
        };
        let mut producer = client.producer().transactional(&topic).await?;
        let mut first = join().await?;
        first.recv().await?;

        // The classic protocol revokes all partitions, whoever gets them afterwards.
        let mut second = join().await?;
        tokio::spawn(async move { while second.recv().await.is_ok() {} });
        while !matches!(first.next_event().await?, Event::Assigned(_)) {}
        let sent = producer.send_offsets(&mut first).await;
        assert!(
            matches!(sent, Err(ClientError::NotMember { .. })),
            "{sent:?}"
        );
        assert!(producer.commit().await.is_err());

        producer.abort().await?;
        first.rewind().await?;
        producer.send_offsets(&mut first).await?;
        producer.commit().await
    });
}

#[test]
fn the_end_is_known_at_the_start_and_added_partitions_take_records() {
    run(1, |client, topic| async move {
        let producer = client.producer().build().await?;
        producer.send(&topic, "earlier").await?.await?;
        let mut consumer = client.consumer().assign_all(&topic).await?;
        producer.send(&topic, "later").await?.await?;
        assert_eq!(text(&consumer.recv().await?), "later");
        assert_contains(
            &consumer.seek(&topic, 0, -2).await.unwrap_err(),
            &["0 or more"],
        );

        client.grow_topic(&topic, 2).await?;
        producer
            .send(&topic, Record::new("v").partition(1))
            .await?
            .await
            .map(drop)
    });
}

#[test]
fn a_missing_topic_is_the_trouble_of_members_and_workers() {
    run(1, |client, topic| async move {
        let topics = vec![topic.clone(), format!("{topic}-absent")];
        let consumer = client.consumer().subscribe(&topic, topics.clone()).await?;
        let worker = client
            .worker()
            .subscribe(&format!("{topic}-queue"), topics)
            .await?;
        for trouble in [consumer.trouble().await, worker.trouble().await] {
            assert_contains(&trouble.expect("a trouble"), &["-absent"]);
        }
        Ok(())
    });
}

async fn configure_queue(client: &Client, group: &str, key: &str, value: &str) -> Outcome {
    let change = AlterConfig {
        name: key.to_owned(),
        operation: ConfigOperation::Set(value.to_owned()),
    };
    let call = AlterGroupConfigs {
        group: group.to_owned(),
        changes: vec![change],
    };
    client.call(Target::Controller, call).await
}

/// A queue of so many jobs, with locks of two seconds. Apache Kafka allows none that short.
async fn has_short_locks(client: &Client, topic: &str, jobs: i64) -> Outcome<bool> {
    configure_queue(client, topic, "share.auto.offset.reset", "earliest").await?;
    fill(client, topic, 0, jobs).await?;
    let configured = configure_queue(client, topic, "share.record.lock.duration.ms", "2000").await;
    let features = client
        .call(Target::Any, highwater_client::calls::ApiVersions)
        .await?;
    assert_eq!(
        configured.is_ok(),
        features.require_conditional_append().is_ok(),
        "{configured:?}"
    );
    Ok(configured.is_ok())
}

#[test]
fn an_expired_job_does_not_release_its_next_delivery() {
    run(1, |client, topic| async move {
        if !has_short_locks(&client, &topic, 1).await? {
            return Ok(());
        }
        let mut worker = client
            .worker()
            .subscribe(&topic, vec![topic.clone()])
            .await?;
        let (expired, live) = (worker.recv().await?, worker.recv().await?);
        live.accept();
        drop(expired);
        worker.commit().await?;
        assert!(
            timeout(Duration::from_secs(1), worker.recv())
                .await
                .is_err(),
            "the job has returned"
        );
        Ok(())
    });
}

#[test]
fn waiting_jobs_keep_their_locks_while_the_worker_makes_progress() {
    run(1, |client, topic| async move {
        if !has_short_locks(&client, &topic, 16).await? {
            return Ok(());
        }
        let mut worker = client
            .worker()
            .subscribe(&topic, vec![topic.clone()])
            .await?;
        for _ in 0..16 {
            let job = worker.recv().await?;
            tokio::time::sleep(Duration::from_millis(200)).await;
            job.accept();
        }
        worker.close().await
    });
}

#[test]
fn a_job_returns_unless_it_is_accepted_or_rejected() {
    run(1, |client, topic| async move {
        configure_queue(&client, &topic, "share.auto.offset.reset", "earliest").await?;
        fill(&client, &topic, 0, 4).await?;

        let mut worker = client
            .worker()
            .prefetch(2)
            .subscribe(&topic, vec![topic.clone()])
            .await?;
        let mut deliveries = BTreeMap::new();
        for _ in 0..6 {
            let job = worker.recv().await?;
            deliveries.insert(text(&job), job.deliveries());
            match (job.offset(), job.deliveries()) {
                (1, 1) => job.release(),
                (2, 1) => drop(job),
                (3, _) => job.reject(),
                _ => job.accept(),
            }
        }
        assert_eq!(Vec::from_iter(deliveries.into_values()), [1, 2, 2, 1]);
        worker.commit().await?;
        assert!(
            timeout(Duration::from_secs(1), worker.recv())
                .await
                .is_err(),
            "no job is left"
        );
        worker.close().await
    });
}

#[test]
fn topics_and_groups_are_administered() {
    run(1, |client, topic| async move {
        assert!(client.create_topic(&topic).await.is_err());
        client.create_topic(&topic).if_not_exists().await?;
        client.grow_topic(&topic, 2).await?;
        assert_eq!(client.describe_topic(&topic).await?.partitions.len(), 2);
        assert!(client.list_topics().await?.contains(&topic));

        client
            .set_topic_config(&topic, "retention.ms", "7200000")
            .await?;
        let is_set =
            |it: &highwater_client::calls::ConfigEntry| it.value.as_deref() == Some("7200000");
        while !client.topic_config(&topic).await?.iter().any(is_set) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        fill(&client, &topic, 1, 5).await?;
        assert_eq!(client.delete_records(&topic, 1, 2).await?, 2);
        assert_eq!(
            client.offsets(&topic, OffsetSpec::Beginning).await?,
            [(0, 0), (1, 2)].into()
        );
        assert_eq!(
            client.offsets(&topic, OffsetSpec::End).await?,
            [(0, 0), (1, 5)].into()
        );

        client
            .set_group_offsets(&topic, [(TopicPartition::new(&topic, 1), 4)])
            .await?;
        assert_eq!(committed(&client, &topic).await?, [4]);
        assert!(
            client
                .list_groups()
                .await?
                .iter()
                .any(|it| it.group == topic)
        );
        client.delete_group(&topic).await?;
        client.delete_topic(&topic).await
    });
}
