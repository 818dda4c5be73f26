//! Batches that a topic finds too large.

use highwater_base::prng::Prng;
use highwater_base::transaction::Protocol;
use highwater_wire::compression::Codec;
use highwater_wire::records::RecordBatchBuilder;

use super::broker::Partition;
use super::*;
use crate::calls::TransactionWriter;

const LIMIT: usize = 1_000;

fn story_with(acks: Acks, codec: Codec) -> Story {
    let settings = ProducerSettings {
        acks,
        codec,
        batch_bytes_max: 8 * LIMIT,
        ..ProducerSettings::default()
    };
    Story::new(settings, &[(1, 0)])
}

/// A producer that pipelines, because the partition has stored its first record.
fn warm(acks: Acks, codec: Codec) -> (Story, Partition) {
    let (mut story, mut partition) = (story_with(acks, codec), Partition::with_limit(LIMIT));
    story.numbered(1, 50);
    story.finish(&mut partition);
    (story, partition)
}

#[test]
fn only_a_record_that_is_too_large_fails_and_the_others_keep_their_order() {
    for acks in [Acks::All, Acks::Leader] {
        for codec in [Codec::None, Codec::Gzip, Codec::Lz4] {
            let (mut story, mut partition) = warm(acks, codec);
            story.numbered(199, 50);
            story.numbered(1, 2 * LIMIT);
            story.numbered(203, 50);
            story.finish(&mut partition);

            assert_eq!(story.failed(&partition), [201], "{acks:?}, {codec:?}");
            let expected = (1..=404).filter(|number| *number != 201);
            assert_eq!(
                partition.log,
                expected.collect::<Vec<_>>(),
                "{acks:?}, {codec:?}"
            );
            let codecs = partition.batches.iter().map(BatchHeader::codec);
            assert!(codecs.into_iter().all(|it| it == codec as u8));
        }
    }
}

#[test]
fn without_idempotence_no_batch_overtakes_one_of_a_new_size() {
    let (mut story, mut partition) = warm(Acks::Leader, Codec::None);
    story.numbered(40, 50);
    let mut requests = story.requests();
    story.numbered(1, 50);
    requests.extend(story.requests());
    for (plan, request) in requests {
        story.respond(plan, partition.append(&request));
    }
    story.finish(&mut partition);
    assert_eq!(partition.log, (1..=42).collect::<Vec<_>>());
}

#[test]
fn the_limit_is_learned_and_followed_when_it_falls_and_rises() {
    let (mut story, mut partition) = warm(Acks::All, Codec::None);
    let mut burst = |story: &mut Story, bytes_max| {
        (partition.bytes_max, partition.rejected_as_too_large) = (bytes_max, 0);
        partition.batches.clear();
        story.numbered(1_000, 50);
        story.finish(&mut partition);
        assert_eq!(story.failed(&partition), [0; 0]);
        let largest = partition.batches.iter().map(BatchHeader::total_bytes).max();
        (partition.rejected_as_too_large, largest.expect("a batch"))
    };

    for limit in [2 * LIMIT, LIMIT] {
        assert!(burst(&mut story, limit).0 > 0);
        let (rejections, largest) = burst(&mut story, limit);
        assert!(
            rejections == 0 && largest > limit / 3,
            "{rejections}, {largest}"
        );
    }
    for _ in 0..4 {
        story.later(30_000);
        burst(&mut story, 100 * LIMIT);
    }
    assert!(burst(&mut story, 100 * LIMIT).1 > 7 * LIMIT);
}

#[test]
fn parts_keep_their_expected_offsets() {
    let (mut story, mut partition) = warm(Acks::All, Codec::None);
    let expected = story.producer.expect_offset(&story.metadata, ("t", 0), 1);
    expected.expect("nothing is outstanding");
    story.numbered(400, 50);
    story.finish(&mut partition);
    assert_eq!(story.failed(&partition), [0; 0]);
    assert_eq!(partition.log.len(), 401);
}

#[test]
fn parts_stay_in_their_transaction() {
    let (mut story, mut partition) = (
        story_with(Acks::All, Codec::None),
        Partition::with_limit(LIMIT),
    );
    let writer = TransactionWriter {
        id: "id".to_owned(),
        producer: ProducerIdentity { id: 9, epoch: 4 },
    };
    story.producer.begin_transaction(writer, Protocol::V2);
    story.numbered(400, 50);
    story.finish(&mut partition);

    assert_eq!(
        (story.producer.transaction_failure(), partition.log.len()),
        (None, 400)
    );
    for batch in partition.batches {
        assert!(batch.is_transactional() && (batch.producer_id, batch.producer_epoch) == (9, 4));
    }
}

#[test]
fn a_whole_batch_is_split_with_its_own_codec() {
    let (mut story, mut partition) = warm(Acks::All, Codec::None);
    let mut builder = RecordBatchBuilder::new();
    for number in 2..500u64 {
        builder.append(
            number as i64,
            Some(b"k"),
            Some(&number.to_be_bytes()),
            &[("h", None)],
        );
    }
    let bytes = builder.finish_compressed(Codec::Lz4).expect("compresses");
    let queued = story
        .producer
        .send_batch(story.now, &story.metadata, ("t", 0), &bytes, 2);
    assert_eq!(queued, Ok(2..500));
    story.finish(&mut partition);

    assert_eq!(story.failed(&partition), [0; 0]);
    assert!(partition.batches.len() > 2 && partition.batches[1].codec() == Codec::Lz4 as u8);
}

#[test]
fn parts_do_not_push_an_older_batch_out_of_the_brokers_window() {
    let (mut story, mut partition) = warm(Acks::All, Codec::None);
    story.numbered(1, 50);
    let (oldest, request) = story.requests().remove(0);
    partition.append(&request).expect("it is stored");
    story.numbered(100, 50);
    let (large, request) = story.requests().remove(0);
    story.respond(oldest, Err(ErrorCode::RequestTimedOut));
    story.respond(large, partition.append(&request));

    // The oldest batch times out again and again, while parts behind it are acknowledged.
    for _ in 0..20 {
        story.later(1_000);
        for (index, (plan, request)) in story.requests().into_iter().enumerate() {
            let result = partition.append(&request);
            let timeout = Err(ErrorCode::RequestTimedOut);
            story.respond(plan, if index == 0 { timeout } else { result });
        }
    }
    story.finish(&mut partition);
    assert_eq!(story.failed(&partition), [0; 0]);
}

#[test]
fn a_batch_that_was_stored_before_the_limit_fell_is_not_stored_again_in_parts() {
    let (mut story, mut partition) = warm(Acks::All, Codec::None);
    story.numbered(10, 50);
    let (plan, request) = story.requests().remove(0);
    partition.append(&request).expect("it is stored");
    story.producer.handle_failure(story.now, plan.request);

    partition.bytes_max = LIMIT / 2;
    story.finish(&mut partition);
    story.numbered(1, 50);
    story.finish(&mut partition);
    assert_eq!(partition.log, (1..=12).collect::<Vec<_>>());
}

#[test]
fn lost_responses_and_changing_limits_neither_repeat_nor_reorder_a_record() {
    for seed in 0..200 {
        let mut random = Prng::new(seed);
        let (mut story, mut partition) = warm(Acks::All, Codec::None);
        for _ in 0..30 {
            if random.chance(1, 5) {
                partition.bytes_max = 300 + random.below(4 * LIMIT as u64) as usize;
            }
            story.numbered(random.below(60) as usize, 50);
            story.numbered(usize::from(random.chance(1, 6)), LIMIT);

            let mut is_lost = false;
            for (plan, request) in story.requests() {
                let result = partition.append(&request);
                is_lost |= random.chance(1, 8);
                if is_lost {
                    story.producer.handle_failure(story.now, plan.request);
                } else {
                    story.respond(plan, result);
                }
            }
            story.later(random.below(1_500));
        }
        story.finish(&mut partition);

        assert!(
            partition.log.is_sorted_by(|one, next| one < next),
            "seed {seed}"
        );
        // This checks that each record that was reported as delivered is in its place.
        story.failed(&partition);
    }
}
