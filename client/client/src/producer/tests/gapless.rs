//! With `is_gapless`, no record is stored after one that has failed.

use super::broker::Partition;
use super::*;

fn gapless(acks: Acks) -> Story {
    let settings = ProducerSettings {
        acks,
        is_gapless: true,
        batch_bytes_max: 4_000,
        ..ProducerSettings::default()
    };
    Story::new(settings, &[(1, 0)])
}

fn assert_stopped(story: &mut Story, cause: &str) {
    let error = story
        .send(&RecordToSend::default())
        .expect_err("it has stopped");
    let error = error.to_string();
    assert!(
        error.contains("enable.gapless.guarantee") && error.contains(cause),
        "{error}"
    );
}

#[test]
fn a_record_that_the_broker_rejects_stops_the_producer() {
    for before in [0, 100] {
        let (mut story, mut partition) = (gapless(Acks::All), Partition::with_limit(1_000));
        story.numbered(before, 50);
        story.numbered(1, 2_000);
        story.numbered(200, 50);
        story.finish(&mut partition);

        assert_eq!(partition.log, (1..=before as u64).collect::<Vec<_>>());
        assert_eq!(story.failed(&partition).len(), 201);
        assert_stopped(&mut story, "max.message.bytes");
    }
}

#[test]
fn a_timeout_stops_the_producer() {
    let (mut story, mut partition) = (gapless(Acks::All), Partition::with_limit(1_000));
    story.numbered(1, 50);
    assert_eq!(story.requests().len(), 1);
    story.later(119_000);
    story.numbered(1, 50);
    story.later(1_000);
    story.producer.handle_timeouts(story.now);
    story.finish(&mut partition);

    assert_eq!(story.failed(&partition), [1, 2]);
    assert_stopped(&mut story, "120000 ms");
}

#[test]
fn a_record_that_is_not_accepted_stops_the_producer_after_the_earlier_ones() {
    let (mut story, mut partition) = (gapless(Acks::All), Partition::with_limit(1_000));
    story.numbered(2, 50);
    let large = RecordToSend {
        value: Some(&[0; 5_000]),
        ..RecordToSend::default()
    };
    assert!(matches!(
        story.send(&large),
        Err(ClientError::RecordTooLarge { .. })
    ));
    assert_stopped(&mut story, "batch_bytes_max");

    story.finish(&mut partition);
    assert_eq!(partition.log, [1, 2]);
}

#[test]
fn it_needs_idempotence() {
    assert_stopped(&mut gapless(Acks::Leader), "acks=all");
}
