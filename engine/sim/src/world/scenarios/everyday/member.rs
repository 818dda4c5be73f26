//! Single members and calls, each in one situation.

use highwater_client::RecordToSend;
use highwater_client::calls::{DescribeCluster, ElectUncleanLeaders};
use highwater_client::consumer::ResetCause;
use highwater_client::driver::GroupConsumerSettings;
use highwater_client::driver::any_runtime::{GroupConsumer, ProducerHandle};
use highwater_client::group::TopicPartition;

use super::service::CALL_LIMIT_MS;
use super::*;

async fn put(count: usize) -> Result<(), ClientError> {
    let producer = ProducerHandle::start(&connect().await, ProducerSettings::default(), |_| ());
    for _ in 0..count {
        producer
            .send_and_wait(TOPIC, &RecordToSend::default())
            .await?;
    }
    Ok(())
}

/// A member that commits only when it is told to.
async fn join(start: OffsetSpec) -> GroupConsumer<Lan> {
    join_with(start, None).await
}

async fn join_with(start: OffsetSpec, commit_interval_ms: Option<u64>) -> GroupConsumer<Lan> {
    let mut settings = GroupConsumerSettings::new(GROUP);
    (settings.start, settings.commit_interval_ms) = (start, commit_interval_ms);
    settings.group.session_timeout_ms = 6_000;
    settings.group.heartbeat_interval_ms = 500;
    GroupConsumer::subscribe(&connect().await, settings, &[TOPIC.to_owned()])
}

#[test]
fn a_member_without_commits_keeps_its_start_through_a_rebalance() {
    Day::quiet(1, 1).run(async {
        let member = join(OffsetSpec::End).await;
        assert_eq!(member.poll(Duration::from_secs(3)).await?, None);
        member.pause(&TopicPartition::new(TOPIC, 0));
        put(1).await?;

        let other = join(OffsetSpec::End).await;
        other.poll(Duration::from_millis(300)).await?;
        drop(other);
        let fetched = member.poll(Duration::from_secs(20)).await?;
        assert_eq!(fetched.map(|it| it.records.len()), Some(1));
        Ok(())
    });
}

#[test]
fn a_late_commit_does_not_count_in_a_later_topic() {
    Day::quiet(1, 1).run(async {
        put(1).await?;
        let member = join(OffsetSpec::Beginning).await;
        assert!(member.poll(Duration::from_secs(9)).await?.is_some());
        member.pause(&TopicPartition::new(TOPIC, 0));

        let (client, name) = (connect().await, TOPIC.to_owned());
        client
            .call(Target::Controller, &DeleteTopic { name })
            .await?;
        client.call(Target::Controller, &topic_of(1)).await?;
        Lan::sleep(Duration::from_secs(1)).await;
        assert!(member.commit().await.is_err());
        Ok(())
    });
}

impl Day {
    /// Runs `work` on what `open` returns, after all connections of clients have gone silent for good.
    fn after_silence<T: 'static>(
        &mut self,
        open: impl Future<Output = T> + 'static,
        work: impl AsyncFnOnce(T) -> Result<(), ClientError> + 'static,
    ) {
        let opened = self.run(async move { Ok(open.await) });

        let (guest, until_ns) = (self.world.guest(), self.world.now_ns() + 3_600 * SECOND);
        (0..3).for_each(|node| self.world.machines.network.hold_back(guest, node, until_ns));
        self.run(work(opened));
    }
}

#[test]
fn a_call_ends_at_its_limit() {
    Day::quiet(1, 1).after_silence(connect(), async |client| {
        let deadline_ns = client.now().plus_ms(CALL_LIMIT_MS + 10);
        assert!(client.call(Target::Any, &DescribeCluster).await.is_err());
        assert!(!client.now().reached(deadline_ns));
        Ok(())
    });
}

#[test]
fn a_question_on_a_silent_connection_is_asked_again() {
    Day::quiet(1, 1).after_silence(connect(), async |client| client.refresh(None).await);
}

#[test]
fn a_member_outlives_a_silent_connection_to_its_coordinator() {
    let placed = async {
        let member = join(OffsetSpec::End).await;
        assert_eq!(member.poll(Duration::from_secs(3)).await, Ok(None));
        member
    };
    Day::quiet(1, 1).after_silence(placed, async |member| {
        let on_rebalance = async |change| panic!("{change:?}");
        member
            .poll_with(Duration::from_secs(20), on_rebalance)
            .await
            .map(drop)
    });
}

#[test]
fn a_look_up_follows_a_leader_that_has_lost_power() {
    for node in 0..3 {
        let mut day = Day::quiet(1, 3);
        let client = day.run(async {
            let client = connect().await;
            client
                .list_offsets(TOPIC, OffsetSpec::End)
                .await
                .map(|_| client)
        });
        day.world.lose_power(node);
        day.run(async move {
            let ends = client.list_offsets(TOPIC, OffsetSpec::End).await?;
            assert!(ends.values().all(|end| *end == Ok(Some(0))), "{ends:?}");
            Ok(())
        });
    }
}

/// The offsets of the next `count` records.
async fn read(member: &GroupConsumer<Lan>, count: usize) -> Result<Vec<i64>, ClientError> {
    let mut offsets = Vec::new();
    while offsets.len() < count
        && let Some(fetched) = member.poll(Duration::from_secs(15)).await?
    {
        offsets.extend(fetched.records.iter().map(|it| it.offset));
    }
    Ok(offsets)
}

#[test]
fn the_next_member_reads_what_an_unclean_election_has_put_below_the_commit() {
    let mut day = Day::quiet(1, 1);
    let partitions = vec![Reassignment {
        topic: TOPIC.to_owned(),
        partition: 0,
        brokers: Some(vec![2, 3]),
    }];
    day.call(ReassignPartitions { partitions });
    day.world.pass(3 * SECOND);
    day.run(put(10));

    day.world.kill(2);
    day.world.pass(5 * SECOND);
    day.run(async {
        put(20).await?;
        let member = join(OffsetSpec::Beginning).await;
        assert_eq!(read(&member, 30).await?.len(), 30);
        member.commit().await?;
        member.close().await
    });

    day.world.kill(1);
    day.world.start(2);
    day.world.pass(10 * SECOND);
    let (topic, partitions) = (TOPIC.to_owned(), vec![0]);
    day.call(ElectUncleanLeaders { topic, partitions });
    day.run(async {
        put(25).await?;
        let member = join(OffsetSpec::End).await;
        assert_eq!(read(&member, 25).await?, Vec::from_iter(10..35));
        assert_eq!(
            member.take_reset().map(|it| it.cause),
            Some(ResetCause::Truncated)
        );
        Ok(())
    });
}

#[test]
fn short_lived_producers_spread_records_without_keys() {
    Day::quiet(1, 7).run(async {
        for _ in 0..20 {
            put(1).await?;
        }
        let ends = connect().await.list_offsets(TOPIC, OffsetSpec::End).await?;
        assert!(
            ends.values().all(|end| matches!(end, Ok(Some(..15)))),
            "{ends:?}"
        );
        Ok(())
    });
}

#[test]
fn a_producer_that_began_without_its_right_goes_on_when_it_comes() {
    let mut day = Day::quiet(1, 1);
    day.deny(ResourceType::Topic, TOPIC, Operation::All);
    let producer = day.run(async {
        let producer = ProducerHandle::start(&connect().await, ProducerSettings::default(), |_| ());
        assert!(
            producer
                .send(TOPIC, &RecordToSend::default())
                .await
                .is_err()
        );
        Ok(producer)
    });

    day.lift_denials();
    day.run(async move {
        producer
            .send_and_wait(TOPIC, &RecordToSend::default())
            .await
    });
}

#[test]
fn a_crash_before_the_first_interval_of_commits_skips_nothing() {
    Day::quiet(1, 1).run(async {
        let member = join_with(OffsetSpec::End, Some(60_000)).await;
        assert_eq!(member.poll(Duration::from_secs(3)).await?, None);
        drop(member);

        put(1).await?;
        assert_eq!(read(&join(OffsetSpec::End).await, 1).await?, [0]);
        Ok(())
    });
}

#[test]
fn a_classic_member_reports_a_topic_that_it_may_not_see() {
    let mut day = Day::quiet(1, 1);
    day.run(put(1));
    day.deny(ResourceType::Topic, TOPIC, Operation::All);
    let member = day.run(async {
        let member = join(OffsetSpec::Beginning).await;
        let denial = member.poll(Duration::from_secs(3)).await.err();
        let code = denial.and_then(|it| it.code());
        assert_eq!(
            code,
            Some(highwater_client::ErrorCode::TopicAuthorizationFailed)
        );
        Ok(member)
    });

    day.lift_denials();
    day.run(async move {
        assert!(member.poll(Duration::from_secs(20)).await?.is_some());
        Ok(())
    });
}

#[test]
fn a_denied_commit_stays_in_doubt_until_the_right_is_back() {
    let mut day = Day::quiet(1, 1);
    let mut producer = day.run(async {
        let (client, transactions) = (connect().await, TransactionSettings::new("writer"));
        let started = TransactionalProducer::start(
            &client,
            transactions,
            ProducerSettings::default(),
            |_| (),
        );
        let producer = started.await?;
        producer.send(TOPIC, &RecordToSend::default()).await?;
        producer.flush().await;
        Ok(producer)
    });

    day.deny(ResourceType::TransactionalId, "writer", Operation::Write);
    let mut producer = day.run(async move {
        assert!(producer.commit().await.is_err());
        assert!(producer.is_in_doubt() && producer.abort().await.is_err());
        Ok(producer)
    });

    day.lift_denials();
    day.run(async move { producer.commit().await });
}
