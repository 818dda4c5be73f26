//! Stories of a consumer and a scripted broker: start offsets, skipping, prefetching, failures.

mod positions;

use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{Epoch, ErrorCode, Offset};
use highwater_wire::Array;
use highwater_wire::compression::Codec;
use highwater_wire::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use highwater_wire::records::RecordBatchBuilder;

use super::*;
use crate::calls::OffsetAt;
use crate::metadata::tests::answer;

const VERSION: i16 = 12;

struct Story {
    consumer: Consumer,
    metadata: MetadataCache,
    now: Now,
}

/// A batch of `count` records from `base` on, values `v<offset>`.
fn batch(base: i64, count: i64, codec: Codec) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new();
    for offset in base..base + count {
        builder.append(
            1000 + offset,
            None,
            Some(format!("v{offset}").as_bytes()),
            &[],
        );
    }
    let mut bytes = builder.finish_compressed(codec).expect("compresses");
    patch_offset_and_epoch(&mut bytes, Offset(base), Epoch(0));
    bytes
}

impl Story {
    fn new(start: Start) -> Story {
        let mut metadata = MetadataCache::default();
        metadata.update(answer("t", &[(1, 3)]));
        let mut consumer = Consumer::new(ConsumerSettings::default());
        consumer.assign("t", 0, start);
        Story {
            consumer,
            metadata,
            now: Now {
                monotonic_ns: 1,
                wall_ms: 0,
            },
        }
    }

    fn poll_request(&mut self) -> Option<ConsumerRequest> {
        self.consumer
            .poll_request(self.now, &self.metadata, &mut |_| true)
    }

    /// Expects a fetch from `offset` on.
    fn fetches(&mut self, offset: i64) -> u64 {
        self.fetches_from(1, offset)
    }

    fn fetches_from(&mut self, wanted: i32, offset: i64) -> u64 {
        let request = match self.poll_request() {
            Some(ConsumerRequest::Fetch { request, broker }) if broker == wanted => request,
            other => panic!("a fetch from broker {wanted}, not {other:?}"),
        };
        let mut body = Vec::new();
        self.consumer
            .encode_fetch(request, VERSION, &mut body)
            .expect("fits");
        let decoded = FetchRequest::parse(VERSION, &body).expect("decodes");
        let topics: Vec<_> = decoded.topics.iter().collect();
        assert_eq!(topics.len(), 1);
        let partitions: Vec<_> = topics[0].partitions.iter().collect();
        assert_eq!((partitions.len(), partitions[0].fetch_offset), (1, offset));
        assert_eq!(
            partitions[0].current_leader_epoch, 3,
            "so that an old leader refuses"
        );
        request
    }

    fn answers(&mut self, request: u64, code: ErrorCode, high_watermark: i64, records: &[u8]) {
        let data = PartitionData {
            error_code: code.code(),
            high_watermark,
            records: Some(records),
            ..Default::default()
        };
        self.answers_with(request, data);
    }

    /// The leader names another replica.
    fn sends_to(&mut self, request: u64, broker: i32) {
        let data = PartitionData {
            high_watermark: 9,
            preferred_read_replica: broker,
            ..Default::default()
        };
        self.answers_with(request, data);
    }

    fn answers_with(&mut self, request: u64, data: PartitionData<'_>) {
        let partitions = [data];
        let responses = [FetchableTopicResponse {
            topic: "t",
            partitions: Array::from(&partitions),
            ..Default::default()
        }];
        let response = FetchResponse {
            responses: Array::from(&responses),
            ..Default::default()
        };
        let mut body = Vec::new();
        response.encode(VERSION, &mut body).expect("fits");
        self.consumer
            .handle_fetch(self.now, request, VERSION, &body)
            .expect("decodes");
    }

    fn offsets(&mut self) -> Vec<i64> {
        let mut offsets = Vec::new();
        while let Some(fetched) = self.consumer.poll().expect("goes on") {
            for record in fetched.records {
                let value = format!("v{}", record.offset).into_bytes();
                assert_eq!(record.value, Some(value));
                assert_eq!(record.timestamp, 1000 + record.offset);
                offsets.push(record.offset);
            }
        }
        offsets
    }
}

#[test]
fn a_topic_is_missing_only_once_a_broker_has_said_so() {
    let mut story = Story::new(Start::Offset(0));
    story.metadata.forget_all();
    assert!(story.poll_request().is_none());
    assert_eq!(story.consumer.trouble(), None);

    let mut absent = answer("t", &[]);
    absent.topics[0].error_code = ErrorCode::UnknownTopicOrPartition.code();
    story.metadata.update(absent);
    story.now.monotonic_ns += 1_000_000_000;
    assert!(story.poll_request().is_none());
    assert!(matches!(
        story.consumer.trouble(),
        Some(ClientError::UnknownTopic { .. })
    ));
}

#[test]
fn a_position_does_not_carry_over_to_a_later_topic_of_the_same_name() {
    let mut story = Story::new(Start::Offset(10));
    let with_id = |id| {
        let mut metadata = answer("t", &[(1, 3)]);
        metadata.topics[0].id = highwater_base::TopicId([id; 16]);
        metadata
    };
    story.metadata.update(with_id(1));
    let request = story.fetches(10);
    story.answers(request, ErrorCode::UnknownTopicOrPartition, -1, &[]);

    story.metadata.update(with_id(2));
    story.now.monotonic_ns += 1_000_000_000;
    assert!(story.poll_request().is_none());
    assert_eq!(
        story.consumer.poll().unwrap_err().code(),
        Some(ErrorCode::OffsetOutOfRange)
    );
}

#[test]
fn an_election_ends_the_backoff() {
    let mut story = Story::new(Start::Offset(0));
    let request = story.fetches(0);
    story.answers(request, ErrorCode::NotLeaderOrFollower, -1, &[]);
    story.metadata.update(answer("t", &[(1, 3)]));
    assert!(story.poll_request().is_none(), "nothing has changed");

    story.metadata.update(answer("t", &[(2, 4)]));
    let request = story.poll_request();
    assert!(
        matches!(request, Some(ConsumerRequest::Fetch { broker: 2, .. })),
        "{request:?}"
    );
}

#[test]
fn every_codec_is_unpacked_and_records_below_the_start_are_skipped() {
    for codec in Codec::ALL {
        let mut story = Story::new(Start::Offset(12));
        let request = story.fetches(12);
        let mut records = batch(10, 5, codec);
        records.extend(batch(15, 2, codec));
        let cut = batch(17, 4, codec);
        records.extend(&cut[..cut.len() - 1]);
        story.answers(request, ErrorCode::None, 21, &records);
        assert_eq!(story.offsets(), [12, 13, 14, 15, 16], "{}", codec.name());
        assert!(!story.consumer.reached_end());
        let request = story.fetches(17);
        story.answers(request, ErrorCode::None, 21, &cut);
        assert_eq!(story.offsets(), [17, 18, 19, 20]);
        assert!(story.consumer.reached_end());
    }
}

#[test]
fn one_fetch_is_prefetched_and_not_more() {
    let mut story = Story::new(Start::Offset(0));
    let request = story.fetches(0);
    assert!(story.poll_request().is_none(), "one fetch per broker");
    story.answers(request, ErrorCode::None, 9, &batch(0, 3, Codec::None));
    let request = story.fetches(3);
    story.answers(request, ErrorCode::None, 9, &batch(3, 3, Codec::None));
    assert!(
        story.poll_request().is_none(),
        "two answers wait for the caller"
    );
    assert_eq!(story.offsets(), [0, 1, 2, 3, 4, 5]);
    story.fetches(6);
}

#[test]
fn a_start_in_time_falls_back_to_the_end() {
    let mut story = Story::new(Start::At(OffsetSpec::Timestamp(5)));
    let found = |offset| {
        vec![OffsetAt {
            partition: 0,
            offset: Ok(offset),
            timestamp: -1,
            leader_epoch: -1,
        }]
    };
    let Some(ConsumerRequest::Offsets {
        request,
        broker: 1,
        call,
    }) = story.poll_request()
    else {
        panic!("a look-up");
    };
    assert_eq!(
        (call.spec, call.partitions),
        (OffsetSpec::Timestamp(5), vec![0])
    );
    assert!(story.poll_request().is_none(), "it is requested once");
    story
        .consumer
        .handle_offsets(story.now, request, found(None));
    let Some(ConsumerRequest::Offsets { request, call, .. }) = story.poll_request() else {
        panic!("a look-up of the end");
    };
    assert_eq!(call.spec, OffsetSpec::End);
    story
        .consumer
        .handle_offsets(story.now, request, found(Some(42)));
    story.fetches(42);
    assert_eq!(story.consumer.position("t", 0), Some(42));
}

#[test]
fn a_moved_leader_is_looked_up_again_and_a_lost_offset_is_an_error() {
    let mut story = Story::new(Start::Offset(5));
    let request = story.fetches(5);
    story.answers(request, ErrorCode::NotLeaderOrFollower, -1, &[]);
    assert_eq!(story.consumer.take_metadata_wanted(), ["t"]);
    assert!(story.poll_request().is_none(), "the backoff lasts");
    story.now.monotonic_ns += 5_000_000_000;
    let request = story.fetches(5);
    let lost = ClientError::Timeout {
        what: "Fetch",
        timeout_ms: 1,
    };
    story.consumer.handle_failure(story.now, request, &lost);
    story.now.monotonic_ns += 5_000_000_000;
    let request = story.fetches(5);
    story.answers(request, ErrorCode::OffsetOutOfRange, -1, &[]);
    let error = story.consumer.poll().expect_err("an error");
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
    assert_eq!(story.consumer.poll(), Ok(None), "returned once");
    assert!(story.poll_request().is_none());
}

#[test]
fn a_partition_is_read_from_the_replica_that_the_leader_names_until_something_is_wrong_there() {
    for error in [
        ErrorCode::OffsetOutOfRange,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::TopicAuthorizationFailed,
    ] {
        let mut story = Story::new(Start::Offset(0));
        let request = story.fetches(0);
        story.sends_to(request, 7);
        let request = story.fetches_from(7, 0);
        story.answers(request, ErrorCode::None, 3, &batch(0, 3, Codec::None));
        assert_eq!(story.offsets(), [0, 1, 2]);
        assert!(!story.consumer.reached_end(), "the leader knows of more");
        let request = story.fetches_from(7, 3);
        story.answers(request, error, -1, &[]);
        assert_eq!(story.consumer.poll(), Ok(None), "only the leader decides");
        story.now.monotonic_ns += 5_000_000_000;
        story.fetches(3);
    }
}

#[test]
fn the_leader_is_read_when_the_nearest_replica_cannot_be_reached_or_was_named_long_ago() {
    let mut story = Story::new(Start::Offset(0));
    let request = story.fetches(0);
    story.sends_to(request, 7);
    let is_leader = &mut |broker| broker == 1;
    let (consumer, metadata) = (&mut story.consumer, &story.metadata);
    assert!(
        consumer
            .poll_request(story.now, metadata, is_leader)
            .is_none(),
        "it is being connected"
    );
    let deadline_ns = consumer.next_deadline_ns(story.now).expect("it ends");
    story.now.monotonic_ns = deadline_ns;
    let request = consumer.poll_request(story.now, metadata, is_leader);
    let Some(ConsumerRequest::Fetch { request, broker: 1 }) = request else {
        panic!("a fetch from the leader, not {request:?}");
    };
    story.sends_to(request, 7);
    let request = story.fetches_from(7, 0);
    story.answers(request, ErrorCode::None, 9, &[]);
    story.now.monotonic_ns += 300_000_000_000;
    story.fetches(0);
}

#[test]
fn damage_is_an_error_with_its_place() {
    let mut story = Story::new(Start::Offset(0));
    let request = story.fetches(0);
    let mut records = batch(0, 3, Codec::None);
    let last = records.len() - 1;
    records[last] ^= 1;
    story.answers(request, ErrorCode::None, 3, &records);
    let error = story.consumer.poll().expect_err("an error");
    let is_it = matches!(&error, ClientError::CorruptBatch { offset: 0, reason, .. }
        if reason.contains("CRC"));
    assert!(is_it, "{error}");
}

#[test]
fn a_failure_that_needs_a_person_is_returned_and_retried() {
    let fatal = [
        ClientError::NoCommonVersion {
            api: "Fetch".to_string(),
            broker: "none".to_string(),
            client: "4 to 12".to_string(),
        },
        ClientError::Protocol {
            address: "h:9092".to_string(),
            reason: "no frame".to_string(),
        },
        ClientError::from_code("t-0", ErrorCode::TopicAuthorizationFailed.code(), None)
            .expect("an error"),
    ];
    for error in fatal {
        for start in [Start::Offset(5), Start::At(OffsetSpec::End)] {
            let mut story = Story::new(start);
            let request = match story.poll_request().expect("a request") {
                ConsumerRequest::Fetch { request, .. }
                | ConsumerRequest::Offsets { request, .. } => request,
            };
            story.consumer.handle_failure(story.now, request, &error);
            assert_eq!(story.consumer.poll(), Err(error.clone()));
            story.now.monotonic_ns += 5_000_000_000;
            assert!(story.poll_request().is_some(), "the cause may have passed");
        }
    }
}

#[test]
fn waiting_has_a_reason_until_an_attempt_succeeds() {
    let mut story = Story::new(Start::Offset(5));
    let request = story.fetches(5);
    assert_eq!(story.consumer.trouble(), None);
    let lost = ClientError::Disconnected {
        address: "h:9092".to_string(),
        reason: "reset".to_string(),
    };
    story.consumer.handle_failure(story.now, request, &lost);
    assert_eq!(story.consumer.trouble(), Some(&lost));
    assert_eq!(story.consumer.poll(), Ok(None), "it may pass");
    story.now.monotonic_ns += 5_000_000_000;
    let request = story.fetches(5);
    assert_eq!(story.consumer.trouble(), Some(&lost), "until an answer");
    story.answers(request, ErrorCode::None, 5, &[]);
    assert_eq!(story.consumer.trouble(), None);
}

#[test]
fn a_partition_that_an_answer_leaves_out_is_not_fetched_again_at_once() {
    let mut story = Story::new(Start::Offset(5));
    let request = story.fetches(5);
    let mut body = Vec::new();
    FetchResponse::default()
        .encode(VERSION, &mut body)
        .expect("fits");
    story
        .consumer
        .handle_fetch(story.now, request, VERSION, &body)
        .expect("decodes");
    assert!(story.poll_request().is_none(), "the backoff lasts");
    story.now.monotonic_ns += 5_000_000_000;
    story.fetches(5);
}

#[test]
fn what_was_fetched_before_a_failure_is_seen_before_it() {
    let mut story = Story::new(Start::Offset(0));
    let request = story.fetches(0);
    story.answers(request, ErrorCode::None, 9, &batch(0, 3, Codec::None));
    let request = story.fetches(3);
    let mut damaged = batch(3, 3, Codec::None);
    damaged.truncate(20);
    story.answers(request, ErrorCode::None, 9, &damaged);
    assert!(story.poll_request().is_none(), "it cannot go on");
    let first = story.consumer.poll().expect("records").expect("a batch");
    assert_eq!(first.records.len(), 3);
    assert_eq!(story.consumer.position("t", 0), Some(3));
    let error = story.consumer.poll().expect_err("an error");
    assert!(
        matches!(error, ClientError::CorruptBatch { offset: 3, .. }),
        "a consumer that starts behind it misses nothing: {error}"
    );
    assert_eq!(story.consumer.poll(), Ok(None), "returned once");
    assert!(!story.consumer.reached_end());
    assert_eq!(story.consumer.failure_before_end(), Some(&error));
}

/// Returns the next fetch's epoch, partitions and forgotten partitions. The response has `records` of
/// partition 0.
fn in_session(story: &mut Story, code: ErrorCode, records: &[u8]) -> (i32, Vec<i32>, Vec<i32>) {
    let Some(ConsumerRequest::Fetch { request, .. }) = story.poll_request() else {
        panic!("no fetch")
    };
    let (mut sent, mut body) = (Vec::new(), Vec::new());
    story
        .consumer
        .encode_fetch(request, VERSION, &mut sent)
        .expect("fits");
    let sent = FetchRequest::parse(VERSION, &sent).expect("decodes");
    let named = Vec::from_iter(
        sent.topics
            .iter()
            .flat_map(|it| it.partitions)
            .map(|it| it.partition),
    );
    let partitions = Vec::from_iter(named.iter().map(|it| PartitionData {
        partition_index: *it,
        records: (*it == 0).then_some(records),
        ..Default::default()
    }));
    let responses = [FetchableTopicResponse {
        topic: "t",
        partitions: Array::from(&partitions),
        ..Default::default()
    }];
    let response = FetchResponse {
        error_code: code.code(),
        session_id: 9,
        responses: Array::from(&responses),
        ..Default::default()
    };
    response.encode(VERSION, &mut body).expect("fits");
    story
        .consumer
        .handle_fetch_in_place(story.now, request, VERSION, &mut body)
        .expect("decodes");
    (
        sent.session_epoch,
        named,
        sent.forgotten_topics_data
            .iter()
            .flat_map(|it| it.partitions)
            .collect(),
    )
}

#[test]
fn a_session_names_only_changes() {
    let (story, ok) = (&mut Story::new(Start::Offset(0)), ErrorCode::None);
    story.metadata.update(answer("t", &[(1, 3), (1, 3)]));
    story.consumer.assign("t", 1, Start::Offset(0));
    assert_eq!(
        in_session(story, ok, &batch(0, 2, Codec::None)),
        (0, vec![0, 1], vec![])
    );
    assert_eq!(in_session(story, ok, &[]), (1, vec![0], vec![]));
    story.consumer.set_paused("t", 1, true);
    assert_eq!(in_session(story, ok, &[]), (2, vec![], vec![1]));
    story.consumer.set_paused("t", 1, false);
    assert_eq!(
        in_session(story, ErrorCode::FetchSessionIdNotFound, &[]),
        (3, vec![1], vec![])
    );
    assert_eq!(in_session(story, ok, &[]), (0, vec![0, 1], vec![]));
    story.consumer.unassign("t", 1);
    story.consumer.assign("t", 1, Start::Offset(0));
    assert_eq!(in_session(story, ok, &[]), (0, vec![0, 1], vec![]));
    assert_eq!(story.offsets(), [0, 1]);
}

#[test]
fn batches_that_the_caller_keeps_stay_intact() {
    let (story, mut kept) = (&mut Story::new(Start::Offset(0)), Vec::new());
    for offset in 0..20 {
        in_session(story, ErrorCode::None, &batch(offset, 1, Codec::None));
        kept.push(story.consumer.poll_batch().unwrap().unwrap());
    }
    for (offset, batch) in kept.iter().enumerate() {
        assert!(
            batch
                .records()
                .map(|it| it.value)
                .eq([Some(format!("v{offset}").as_bytes())])
        );
    }
}
