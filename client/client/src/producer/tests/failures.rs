//! Silent connections, throttles and failures that concern one partition.

use super::*;

#[test]
fn a_record_in_flight_times_out_and_its_late_response_is_ignored() {
    let mut story = Story::acknowledged();
    let silent = story.leaves_alone(1);
    assert_eq!(
        story.producer.next_deadline_ns(story.now),
        Some(story.now.plus_ms(120_000))
    );
    story.later(120_000);
    story.producer.handle_timeouts(story.now);
    assert_eq!(story.delivered(), [(vec![2], Err(None))]);

    let next = story.leaves_alone(0);
    story.answer(silent, ErrorCode::None, 1);
    story.answer(next, ErrorCode::None, 2);
    assert_eq!(story.delivered(), [(vec![3], Ok(Some(2)))]);
}

#[test]
fn the_backoff_doubles_once_for_all_batches_in_flight() {
    let mut story = Story::acknowledged();
    let mut plans = [1, 2, 3, 4, 5].map(|sequence| story.leaves_alone(sequence));

    for backoff_ms in [50, 100, 200] {
        for plan in plans {
            story.answer(plan, ErrorCode::NotLeaderOrFollower, -1);
        }
        story.later(backoff_ms - 1);
        assert!(story.poll().is_none(), "the backoff lasts");
        story.later(1);
        plans = [1, 2, 3, 4, 5].map(|sequence| story.resends(7, sequence));
    }
}

#[test]
fn only_the_first_record_of_a_batch_is_news_for_the_driver() {
    let mut story = Story::idempotent();
    for _ in 0..2 {
        story.value();
        assert!(story.producer.take_new_batch());
        story.value();
        assert!(!story.producer.take_new_batch());
        let (plan, _) = story.poll().expect("a request");
        story.answer(plan, ErrorCode::None, 0);
    }
}

fn to_partition(story: &mut Story, partition: i32) {
    let record = RecordToSend {
        partition: Some(partition),
        ..RecordToSend::default()
    };
    story.send(&record).expect("room");
}

#[test]
fn a_broker_gets_no_request_during_its_throttle_time() {
    let mut story = Story::new(ProducerSettings::default(), &[(1, 0), (2, 0)]);
    let plan = story.leaves_alone(0);
    story.throttle_ms = 700;
    story.answer(plan, ErrorCode::None, 0);

    story.value();
    to_partition(&mut story, 1);
    assert_eq!(story.poll().map(|it| it.0.broker), Some(2));
    assert_eq!(
        story.producer.next_deadline_ns(story.now),
        Some(story.now.plus_ms(700))
    );
    story.later(699);
    assert!(story.poll().is_none());
    story.later(1);
    story.resends(7, 1);
}

#[test]
fn a_partition_that_is_gone_does_not_keep_another_from_a_new_identity() {
    let mut story = Story::new(ProducerSettings::default(), &[(1, 0), (2, 0)]);
    let denied = story.leaves_alone(0);
    to_partition(&mut story, 1);
    let (lost, _) = story.poll().expect("a request");
    story.producer.handle_failure(story.now, lost.request);
    story.metadata.update(answer("t", &[(1, 0)]));

    story.answer(denied, ErrorCode::TopicAuthorizationFailed, -1);
    to_partition(&mut story, 0);
    assert!(story.identify(8));
    story.resends(8, 0);
}

#[test]
fn a_denied_identity_fails_only_the_records_that_need_it() {
    let mut story = Story::new(ProducerSettings::default(), &[(1, 0), (2, 0)]);
    let denied = story.leaves_alone(0);
    to_partition(&mut story, 1);
    story.poll().expect("a request");
    story.answer(denied, ErrorCode::TopicAuthorizationFailed, -1);

    to_partition(&mut story, 0);
    assert!(story.producer.poll_identity(story.now));
    let code = ErrorCode::ClusterAuthorizationFailed.code();
    let denial = ClientError::from_code("producer id", code, None).expect("an error");
    story.producer.handle_identity(story.now, Err(denial));
    let failed = story.delivered().into_iter().flat_map(|it| it.0);
    assert!(failed.eq([1, 3]));

    story.later(100);
    story.leaves_alone(0);
}

#[test]
fn without_retries_only_an_idempotent_producer_repeats_a_batch_that_may_be_stored() {
    for (acks, outstanding) in [(Acks::Leader, 0), (Acks::All, 1)] {
        let settings = ProducerSettings {
            acks,
            may_duplicate: false,
            ..ProducerSettings::default()
        };
        let mut story = Story::new(settings, &[(1, 0)]);
        story.value();
        let (plan, _) = story.poll().expect("a request");
        story.producer.handle_failure(story.now, plan.request);
        assert_eq!(
            story.producer.outstanding_records(),
            outstanding,
            "{acks:?}"
        );
    }
}
