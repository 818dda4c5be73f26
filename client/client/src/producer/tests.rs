//! Stories of a producer and a scripted broker: order, retries, duplicates, identities.

mod broker;
#[cfg(feature = "polling")]
mod claim;
mod condition;
mod failover;
mod failures;
mod gapless;
mod split;

use highwater_base::{BatchHeader, ErrorCode, Now};
use highwater_wire::Array;
use highwater_wire::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};

use super::*;
use crate::calls::ProducerIdentity;
use crate::metadata::tests::answer;
use crate::record::RecordToSend;

const VERSION: i16 = 9;

struct Story {
    producer: Producer,
    metadata: MetadataCache,
    now: Now,
    tokens: u64,
    /// The throttle time of the next responses.
    throttle_ms: i32,
}

/// A base offset, or the code of an error that has one.
type Outcome = Result<Option<i64>, Option<ErrorCode>>;

/// What a request held for one partition.
#[derive(Debug, PartialEq, Eq)]
struct Sent {
    partition: i32,
    producer_id: i64,
    sequence: i32,
    records: i32,
}

impl Story {
    fn new(settings: ProducerSettings, leaders: &[(i32, i32)]) -> Story {
        let mut metadata = MetadataCache::default();
        metadata.update(answer("t", leaders));
        let now = Now {
            monotonic_ns: 1,
            wall_ms: 1000,
        };
        let mut story = Story {
            producer: Producer::new(settings),
            metadata,
            now,
            tokens: 0,
            throttle_ms: 0,
        };
        story.identify(7);
        story
    }

    fn idempotent() -> Story {
        Story::new(ProducerSettings::default(), &[(1, 0)])
    }

    /// An idempotent producer whose identity the broker knows: one record was acknowledged.
    fn acknowledged() -> Story {
        let mut story = Story::idempotent();
        let plan = story.leaves_alone(0);
        story.answer(plan, ErrorCode::None, 0);
        assert_eq!(story.delivered(), [(vec![1], Ok(Some(0)))]);
        story
    }

    /// Gives the producer an id when it requests one.
    fn identify(&mut self, id: i64) -> bool {
        let requested = self.producer.poll_identity(self.now);
        if requested {
            self.producer
                .handle_identity(self.now, Ok(ProducerIdentity { id, epoch: 0 }));
        }
        requested
    }

    fn send(&mut self, record: &RecordToSend<'_>) -> Result<i32, ClientError> {
        self.tokens += 1;
        self.producer
            .send(self.now, &self.metadata, "t", record, self.tokens)
    }

    fn value(&mut self) {
        let record = RecordToSend {
            value: Some(b"v"),
            partition: Some(0),
            ..Default::default()
        };
        self.send(&record).expect("room");
        self.identify(7);
    }

    fn poll(&mut self) -> Option<(ProduceRequestPlan, Vec<Sent>)> {
        let plan = self
            .producer
            .poll_request(self.now, &self.metadata, &mut |_| true)?;
        let mut body = Vec::new();
        self.producer
            .encode_request(&plan, VERSION, &mut body)
            .expect("fits");
        let request = ProduceRequest::parse(VERSION, &body).expect("decodes");
        let partitions = request
            .topic_data
            .iter()
            .flat_map(|topic| topic.partition_data.iter());
        let sent = partitions.map(|partition| {
            let batch = partition.records.expect("records");
            let header = BatchHeader::parse(batch).expect("a batch");
            header.verify_crc(batch).expect("a valid CRC");
            Sent {
                partition: partition.index,
                producer_id: header.producer_id,
                sequence: header.base_sequence,
                records: header.record_count,
            }
        });
        Some((plan, sent.collect()))
    }

    /// Sends one record and expects it to leave alone in its batch.
    fn leaves_alone(&mut self, sequence: i32) -> ProduceRequestPlan {
        self.value();
        self.resends(7, sequence)
    }

    fn resends(&mut self, producer_id: i64, sequence: i32) -> ProduceRequestPlan {
        let (plan, sent) = self.poll().expect("a request");
        assert_eq!(
            sent,
            [Sent {
                partition: 0,
                producer_id,
                sequence,
                records: 1
            }]
        );
        plan
    }

    fn answer(&mut self, plan: ProduceRequestPlan, code: ErrorCode, base_offset: i64) {
        let partition = PartitionProduceResponse {
            index: 0,
            error_code: code.code(),
            base_offset,
            ..Default::default()
        };
        let partitions = [partition];
        let topics = [TopicProduceResponse {
            name: "t",
            partition_responses: Array::from(&partitions),
            ..Default::default()
        }];
        let response = ProduceResponse {
            responses: Array::from(&topics),
            throttle_time_ms: self.throttle_ms,
            ..Default::default()
        };
        let mut body = Vec::new();
        response.encode(VERSION, &mut body).expect("fits");
        self.producer
            .handle_response(self.now, plan.request, VERSION, &body)
            .expect("decodes");
    }

    fn later(&mut self, ms: u64) {
        self.now.monotonic_ns += ms * 1_000_000;
    }

    /// Tokens and base offset, or the error's code, of everything delivered so far.
    fn delivered(&mut self) -> Vec<(Vec<u64>, Outcome)> {
        std::iter::from_fn(|| self.producer.poll_delivery())
            .map(|delivery| {
                let outcome = delivery.outcome.map(|receipt| receipt.base_offset);
                (delivery.tokens, outcome.map_err(|error| error.code()))
            })
            .collect()
    }
}

#[test]
fn a_lone_record_leaves_at_once_and_what_gathers_leaves_together() {
    let mut story = Story::acknowledged();
    let plans: Vec<_> = (1..6)
        .map(|sequence| story.leaves_alone(sequence))
        .collect();
    story.value();
    story.value();
    story.value();
    assert!(story.poll().is_none(), "five batches are in flight");
    story.answer(plans[0], ErrorCode::None, 100);
    let (_, sent) = story.poll().expect("a slot is free");
    assert_eq!(
        sent,
        [Sent {
            partition: 0,
            producer_id: 7,
            sequence: 6,
            records: 3
        }]
    );
    assert_eq!(story.delivered(), [(vec![2], Ok(Some(100)))]);
}

#[test]
fn retries_keep_order_and_sequences() {
    let mut story = Story::acknowledged();
    let first = story.leaves_alone(1);
    let second = story.leaves_alone(2);
    story.answer(first, ErrorCode::NotLeaderOrFollower, -1);
    assert_eq!(story.producer.take_metadata_wanted(), ["t"]);
    story.later(5000);
    story.value();
    assert!(
        story.poll().is_none(),
        "the second batch is still in flight"
    );
    story.answer(second, ErrorCode::OutOfOrderSequenceNumber, -1);
    assert!(story.poll().is_none(), "the backoff lasts");
    story.later(5000);
    let first = story.resends(7, 1);
    let second = story.resends(7, 2);
    let third = story.resends(7, 3);
    for (plan, offset) in [(first, 10), (second, 11), (third, 12)] {
        story.answer(plan, ErrorCode::None, offset);
    }
    let expected = [
        (vec![2], Ok(Some(10))),
        (vec![3], Ok(Some(11))),
        (vec![4], Ok(Some(12))),
    ];
    assert_eq!(story.delivered(), expected);
    assert_eq!(story.producer.outstanding_records(), 0);
    assert_eq!(story.producer.queued_bytes, 0);
}

#[test]
fn a_batch_that_is_sent_again_is_not_pushed_out_of_the_brokers_window() {
    let mut story = Story::acknowledged();
    let plans = [1, 2, 3, 4, 5].map(|sequence| story.leaves_alone(sequence));
    story.answer(plans[0], ErrorCode::NotLeaderOrFollower, -1);
    for (plan, offset) in plans[1..].iter().zip(2..) {
        story.answer(*plan, ErrorCode::None, offset);
    }
    story.later(5000);
    story.value();
    let oldest = story.resends(7, 1);
    assert!(story.poll().is_none(), "the broker remembers five");
    story.answer(oldest, ErrorCode::None, 1);
    story.resends(7, 6);
}

#[test]
fn a_refusal_is_reported_while_it_lasts() {
    let mut story = Story::acknowledged();
    assert_eq!(story.producer.refusal(), None);
    let plan = story.leaves_alone(1);
    story.answer(plan, ErrorCode::KafkaStorageError, -1);
    let refusal = story
        .producer
        .refusal()
        .expect("it is reported")
        .to_string();
    assert!(refusal.contains("disk may be full"), "{refusal}");
    story.later(5000);
    let (plan, _) = story.poll().expect("it is sent again");
    story.answer(plan, ErrorCode::None, 1);
    assert_eq!(story.producer.refusal(), None);
}

#[test]
fn the_rejection_of_the_oldest_batch_is_reported() {
    let mut story = Story::acknowledged();
    let [first, second] = [1, 2].map(|sequence| story.leaves_alone(sequence));
    story.answer(first, ErrorCode::KafkaStorageError, -1);
    story.answer(second, ErrorCode::NotEnoughReplicas, -1);
    let reported = story.producer.refusal().expect("it is reported");
    assert!(reported.to_string().contains("disk may be full"));
}

#[test]
fn a_duplicate_is_a_delivery_without_an_offset() {
    let mut story = Story::idempotent();
    let plan = story.leaves_alone(0);
    story.producer.handle_failure(story.now, plan.request);
    assert_eq!(story.delivered(), [], "its fate is unknown");
    story.later(5000);
    let again = story.resends(7, 0);
    story.answer(again, ErrorCode::DuplicateSequenceNumber, -1);
    assert_eq!(story.delivered(), [(vec![1], Ok(None))]);
}

#[test]
fn after_a_batch_failed_the_later_ones_go_under_a_new_identity() {
    let mut story = Story::acknowledged();
    let first = story.leaves_alone(1);
    let second = story.leaves_alone(2);
    let third = story.leaves_alone(3);
    story.answer(first, ErrorCode::MessageTooLarge, -1);
    assert_eq!(
        story.delivered(),
        [(vec![2], Err(Some(ErrorCode::MessageTooLarge)))]
    );
    story.answer(second, ErrorCode::OutOfOrderSequenceNumber, -1);
    story.producer.handle_failure(story.now, third.request);
    assert!(!story.identify(8), "the third batch may have been written");
    story.later(5000);
    let third = story.resends(7, 3);
    story.answer(third, ErrorCode::OutOfOrderSequenceNumber, -1);
    assert!(story.poll().is_none(), "no identity, no new sequences");
    assert!(story.identify(8));
    let second = story.resends(8, 0);
    assert!(
        story.poll().is_none(),
        "the broker has yet to learn the new identity"
    );
    story.answer(second, ErrorCode::None, 1);
    let third = story.resends(8, 1);
    story.answer(third, ErrorCode::None, 2);
    assert_eq!(
        story.delivered(),
        [(vec![3], Ok(Some(1))), (vec![4], Ok(Some(2)))]
    );
}

/// A broker takes any first sequence of an identity it does not know. One that refused the first batch
/// while it became the leader took the second, and then the first was out of order for ever.
#[test]
fn nothing_overtakes_the_first_batch_of_an_identity() {
    let mut story = Story::idempotent();
    let first = story.leaves_alone(0);
    story.value();
    assert!(story.poll().is_none(), "the first is not acknowledged");
    story.answer(first, ErrorCode::NotLeaderOrFollower, -1);
    story.later(5000);
    let first = story.resends(7, 0);
    assert!(story.poll().is_none(), "still not");
    story.answer(first, ErrorCode::None, 0);
    let second = story.resends(7, 1);
    story.value();
    let third = story.resends(7, 2);
    story.answer(second, ErrorCode::None, 1);
    story.answer(third, ErrorCode::None, 2);
    assert_eq!(story.delivered().len(), 3);
}

#[test]
fn sequences_lost_by_the_broker_are_reported() {
    let mut story = Story::idempotent();
    let plan = story.leaves_alone(0);
    story.answer(plan, ErrorCode::OutOfOrderSequenceNumber, -1);
    let lost = Err(Some(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(story.delivered(), [(vec![1], lost)]);
}

#[test]
fn a_batch_does_not_overtake_one_at_the_former_leader() {
    let mut story = Story::idempotent();
    let plan = story.leaves_alone(0);
    story.metadata.update(answer("t", &[(2, 1)]));
    story.value();
    assert!(story.poll().is_none(), "broker 1 still owes an answer");
    story.answer(plan, ErrorCode::None, 0);
    let plan = story.resends(7, 1);
    assert_eq!(plan.broker, 2);
}

#[test]
fn a_request_that_can_never_be_sent_fails_its_records_at_once() {
    let mut story = Story::idempotent();
    let plan = story.leaves_alone(0);
    let closed = ClientError::Disconnected {
        address: "h:9092".to_string(),
        reason: "closed".to_string(),
    };
    story
        .producer
        .handle_unsendable(story.now, plan.request, &closed);
    assert_eq!(story.delivered(), [], "another link may do");
    story.later(5000);
    let again = story.resends(7, 0);
    let too_old = ClientError::NoCommonVersion {
        api: "Produce".to_string(),
        broker: "0 to 2".to_string(),
        client: "3 to 12".to_string(),
    };
    story
        .producer
        .handle_unsendable(story.now, again.request, &too_old);
    assert_eq!(story.delivered(), [(vec![1], Err(None))]);
    assert_eq!(story.producer.outstanding_records(), 0);
    assert!(story.poll().is_none());
}

#[test]
fn nothing_waits_for_ever() {
    let mut story = Story::idempotent();
    let plan = story.leaves_alone(0);
    story.producer.handle_failure(story.now, plan.request);
    story.later(120_000);
    story.producer.handle_timeouts(story.now);
    assert_eq!(story.delivered(), [(vec![1], Err(None))]);
    story.value();
    story.resends(7, 0);
}

#[test]
fn bounds_hold_and_nothing_is_queued_beyond_them() {
    let settings = ProducerSettings {
        batch_bytes_max: 200,
        buffer_bytes_max: 300,
        ..ProducerSettings::default()
    };
    let mut story = Story::new(settings, &[(1, 0)]);
    let large = [0; 300];
    let large = RecordToSend {
        value: Some(&large),
        ..Default::default()
    };
    assert!(matches!(
        story.send(&large),
        Err(ClientError::RecordTooLarge { max: 200, .. })
    ));
    let elsewhere = RecordToSend {
        partition: Some(3),
        ..Default::default()
    };
    assert!(matches!(
        story.send(&elsewhere),
        Err(ClientError::UnknownPartition { last: 0, .. })
    ));
    let small = [0; 80];
    let small = RecordToSend {
        value: Some(&small),
        ..Default::default()
    };
    story.send(&small).expect("room");
    let full = story.send(&small).and_then(|_| story.send(&small));
    assert_eq!(full, Err(ClientError::BufferFull { max: 300 }));
}

#[test]
fn partitions_of_one_leader_share_a_request_and_keyless_records_rotate() {
    let mut story = Story::new(ProducerSettings::default(), &[(1, 0), (1, 0), (2, 0)]);
    let keyless = RecordToSend {
        value: Some(b"v"),
        ..Default::default()
    };
    assert_eq!(story.send(&keyless), Ok(0));
    assert_eq!(story.send(&keyless), Ok(0));
    story.identify(7);
    let other = RecordToSend {
        partition: Some(1),
        ..keyless
    };
    assert_eq!(story.send(&other), Ok(1));
    let (plan, sent) = story.poll().expect("a request");
    assert_eq!(plan.broker, 1);
    let counts: Vec<_> = sent
        .iter()
        .map(|one| (one.partition, one.records))
        .collect();
    assert_eq!(counts, [(0, 2), (1, 1)]);
    assert_ne!(story.send(&keyless), Ok(0), "a batch left partition 0");
}

#[test]
fn keyless_records_spread_while_no_batch_leaves_and_avoid_a_partition_without_a_leader() {
    let settings = ProducerSettings {
        batch_bytes_max: 1_000,
        ..ProducerSettings::default()
    };
    let mut story = Story::new(settings, &[(1, 0); 4]);
    let mut leaders = answer("t", &[(1, 0); 4]);
    leaders.topics[0].partitions[2].leader = None;
    story.metadata.update(leaders);
    let keyless = RecordToSend {
        value: Some(&[0; 100]),
        ..Default::default()
    };
    let mut counts = [0; 4];
    for _ in 0..900 {
        counts[story.send(&keyless).expect("there is room") as usize] += 1;
    }
    assert!(
        counts[2] == 0
            && [0, 1, 3]
                .iter()
                .all(|at| (280..=320).contains(&counts[*at])),
        "{counts:?}"
    );
    assert!(
        story.producer.metadata_wanted.contains("t"),
        "its leader is looked for"
    );
}

#[test]
fn without_acks_sending_is_all() {
    let settings = ProducerSettings {
        acks: Acks::None,
        ..ProducerSettings::default()
    };
    let mut story = Story::new(settings, &[(1, 0)]);
    story.value();
    let (plan, sent) = story.poll().expect("a request");
    assert_eq!((sent[0].producer_id, plan.answered), (-1, false));
    story.producer.handle_sent(plan.request);
    assert_eq!(story.delivered(), [(vec![1], Ok(None))]);
}

#[test]
fn a_batch_lingers_until_its_time_is_over_or_it_is_flushed() {
    let settings = ProducerSettings {
        acks: Acks::Leader,
        linger: Duration::from_millis(5),
        ..ProducerSettings::default()
    };
    let mut story = Story::new(settings, &[(1, 0)]);
    story.value();
    story.later(4);
    story.value();
    assert!(story.poll().is_none());
    assert_eq!(story.producer.next_deadline_ns(story.now), Some(5_000_001));
    story.later(1);
    let (plan, sent) = story.poll().expect("its time is over");
    assert_eq!(sent[0].records, 2);
    story.answer(plan, ErrorCode::None, 0);
    story.value();
    assert!(story.poll().is_none());
    story.producer.flush(story.now);
    assert_eq!(story.poll().expect("flushed").1[0].records, 1);
}

#[test]
fn a_whole_batch_takes_its_place_in_the_order_and_the_next_sequence() {
    let mut builder = highwater_wire::records::RecordBatchBuilder::new();
    builder.set_producer(99, 3, 500);
    (0..3).for_each(|_| builder.append(1, None, Some(b"v"), &[]));
    let mut bytes = builder.finish();
    let mut story = Story::acknowledged();
    story.value();
    let mut send = |bytes: &[u8]| {
        let (producer, metadata) = (&mut story.producer, &story.metadata);
        producer.send_batch(story.now, metadata, ("t", 0), bytes, 10)
    };
    assert_eq!(send(&bytes), Ok(10..13));
    *bytes.last_mut().expect("not empty") ^= 1;
    assert!(matches!(send(&bytes), Err(ClientError::Usage(_))));
    let sent = std::iter::from_fn(|| story.poll()).flat_map(|(_, sent)| sent);
    let sent: Vec<_> = sent
        .map(|it| (it.producer_id, it.sequence, it.records))
        .collect();
    assert_eq!(sent, [(7, 1, 1), (7, 2, 3)]);
}

#[test]
fn a_linger_may_be_microseconds() {
    let mut story = Story::acknowledged();
    story.producer.set_linger(Duration::from_micros(150));
    story.value();
    assert_eq!(story.producer.next_deadline_ns(story.now), Some(150_001));
    story.now.monotonic_ns = 150_000;
    assert!(story.poll().is_none());
    story.now.monotonic_ns += 1;
    story.resends(7, 1);
}
