//! Stories in which a position is no longer valid, or a partition has to wait.

use highwater_base::TopicId;
use highwater_wire::fetch::EpochEndOffset;

use super::*;
use crate::error::REPORT_MS;

/// A consumer with `auto.offset.reset=latest` that has read the offsets 10 to 19, of epoch 0.
fn at_twenty(out_of_range: Option<OffsetSpec>) -> Story {
    let mut story = Story::new(Start::Offset(10));
    story.consumer.settings.out_of_range = out_of_range;
    let request = story.fetches(10);
    story.answers(request, ErrorCode::None, 20, &batch(10, 10, Codec::None));
    assert_eq!(story.offsets().len(), 10);
    story
}

impl Story {
    fn pass(&mut self, milliseconds: u64) {
        self.now.monotonic_ns = self.now.plus_ms(milliseconds);
    }

    fn looks_up(&mut self, spec: OffsetSpec, offset: i64) {
        self.pass(1_000);
        let Some(ConsumerRequest::Offsets { request, call, .. }) = self.poll_request() else {
            panic!("no look-up");
        };
        assert_eq!(call.spec, spec);
        let found = OffsetAt {
            partition: 0,
            offset: Ok(Some(offset)),
            timestamp: -1,
            leader_epoch: 3,
        };
        self.consumer.handle_offsets(self.now, request, vec![found]);
    }

    /// The next fetch in its highest version: its number, topic id, offset and the epoch to be verified.
    fn next_fetch(&mut self) -> (u64, TopicId, (i64, i32)) {
        let Some(ConsumerRequest::Fetch { request, .. }) = self.poll_request() else {
            panic!("no fetch");
        };
        let (version, mut body) = (self.consumer.fetch_version_max(request), Vec::new());
        self.consumer
            .encode_fetch(request, version, &mut body)
            .unwrap();

        let sent = FetchRequest::parse(version, &body).unwrap();
        let topic = sent.topics.iter().next().unwrap();
        let partition = topic.partitions.iter().next().unwrap();
        (
            request,
            topic.topic_id,
            (partition.fetch_offset, partition.last_fetched_epoch),
        )
    }

    fn diverges(&mut self, request: u64, epoch: i32, end_offset: i64) {
        let data = PartitionData {
            diverging_epoch: EpochEndOffset { epoch, end_offset },
            ..Default::default()
        };
        self.answers_with(request, data);
    }

    fn reset(&mut self) -> Option<(i64, i64, ResetCause)> {
        self.consumer
            .take_reset()
            .map(|it| (it.from, it.to, it.cause))
    }
}

#[test]
fn deleted_records_cost_none_that_exist() {
    let mut story = at_twenty(Some(OffsetSpec::End));
    let request = story.fetches(20);
    story.answers(request, ErrorCode::OffsetOutOfRange, -1, &[]);
    story.looks_up(OffsetSpec::Beginning, 25);
    story.fetches(25);
    assert_eq!(story.reset(), Some((20, 25, ResetCause::Deleted)));
    assert_eq!(story.reset(), None);
}

#[test]
fn an_offset_beyond_the_end_follows_the_setting() {
    let mut story = at_twenty(Some(OffsetSpec::End));
    let request = story.fetches(20);
    story.answers(request, ErrorCode::OffsetOutOfRange, -1, &[]);
    story.looks_up(OffsetSpec::Beginning, 0);
    story.looks_up(OffsetSpec::End, 7);
    assert_eq!(story.reset(), Some((20, 7, ResetCause::BeyondEnd)));
}

#[test]
fn a_new_leader_verifies_the_position_once() {
    let mut story = at_twenty(Some(OffsetSpec::End));
    let request = story.fetches(20);
    story.answers(request, ErrorCode::None, 30, &batch(20, 10, Codec::None));

    story.metadata.update(answer("t", &[(2, 4)]));
    let (request, _, asked) = story.next_fetch();
    assert_eq!(asked, (20, 0), "what was fetched ahead may be gone too");
    story.diverges(request, 0, 15);
    assert_eq!(story.reset(), Some((20, 15, ResetCause::Truncated)));
    assert!(story.offsets().is_empty());
    assert_eq!(story.next_fetch().2, (15, -1));
}

#[test]
fn a_log_without_the_epoch_shares_none_of_its_records() {
    let mut story = at_twenty(Some(OffsetSpec::End));
    let request = story.fetches(20);
    let mut later = batch(20, 5, Codec::None);
    patch_offset_and_epoch(&mut later, Offset(20), Epoch(3));
    story.answers(request, ErrorCode::None, 25, &later);
    assert_eq!(story.offsets().len(), 5);

    story.metadata.update(answer("t", &[(2, 4)]));
    let (request, _, asked) = story.next_fetch();
    assert_eq!(asked, (25, 3));
    story.diverges(request, 2, 40);
    assert_eq!(story.reset(), Some((25, 20, ResetCause::Truncated)));
}

#[test]
fn a_truncation_is_an_error_without_a_setting() {
    let mut story = at_twenty(None);
    story.metadata.update(answer("t", &[(2, 4)]));
    let request = story.next_fetch().0;
    story.diverges(request, 0, 15);
    let error = story.consumer.poll().unwrap_err();
    assert!(error.to_string().contains("truncated"), "{error}");
    assert!(!story.consumer.reached_end());
}

#[test]
fn a_committed_position_is_verified_and_an_unknown_epoch_is_dropped() {
    let mut story = Story::new(Start::END);
    let position = Position {
        epoch: 9,
        ..Position::at(5)
    };
    story.consumer.assign_at("t", 0, position);
    let (request, _, asked) = story.next_fetch();
    assert_eq!(asked, (5, 9));
    story.answers(request, ErrorCode::OffsetOutOfRange, -1, &[]);
    assert_eq!(story.next_fetch().2, (5, -1));
    assert_eq!(story.reset(), None);
}

#[test]
fn a_topic_that_was_created_again_is_read_from_its_beginning() {
    let mut story = at_twenty(Some(OffsetSpec::End));
    let (request, id, _) = story.next_fetch();
    assert_eq!(id, TopicId([1; 16]), "so that the broker notices");
    story.answers(request, ErrorCode::UnknownTopicId, -1, &[]);

    let mut later = answer("t", &[(1, 3)]);
    later.topics[0].id = TopicId([2; 16]);
    story.metadata.update(later);
    story.pass(1_000);
    assert!(story.poll_request().is_none());
    story.looks_up(OffsetSpec::Beginning, 0);
    assert_eq!(story.reset(), Some((20, 0, ResetCause::Recreated)));
    assert_eq!(story.next_fetch().1, TopicId([2; 16]));
}

#[test]
fn a_partition_that_the_metadata_lacks_is_waited_for() {
    let mut story = Story::new(Start::Offset(0));
    story.consumer.unassign("t", 0);
    story.consumer.assign("t", 1, Start::Offset(0));
    assert!(story.poll_request().is_none());
    assert_eq!(story.consumer.poll(), Ok(None));
    assert_eq!(story.consumer.take_metadata_wanted(), ["t"]);

    story.metadata.update(answer("t", &[(1, 3), (1, 3)]));
    story.pass(1_000);
    story.fetches(0);
}

#[test]
fn a_denial_is_returned_only_if_it_lasts_and_is_not_final() {
    let mut story = at_twenty(None);
    for _ in 0..=REPORT_MS / 1_000 {
        assert_eq!(story.consumer.poll(), Ok(None));
        let request = story.fetches(20);
        story.answers(request, ErrorCode::TopicAuthorizationFailed, -1, &[]);
        story.pass(1_000);
    }
    let code = story.consumer.poll().unwrap_err().code();
    assert_eq!(code, Some(ErrorCode::TopicAuthorizationFailed));

    let request = story.fetches(20);
    story.answers(request, ErrorCode::None, 21, &batch(20, 1, Codec::None));
    assert_eq!(story.offsets(), [20]);
}

#[test]
fn an_idle_partition_is_not_fetched_without_a_full_one() {
    let story = &mut Story::new(Start::Offset(0));
    story.metadata.update(answer("t", &[(1, 3), (1, 3)]));
    story.consumer.assign("t", 1, Start::Offset(0));
    in_session(story, ErrorCode::None, &batch(0, 1, Codec::None));
    in_session(story, ErrorCode::None, &batch(1, 1, Codec::None));
    assert!(story.poll_request().is_none());

    story.consumer.set_paused("t", 0, true);
    assert_eq!(in_session(story, ErrorCode::None, &[]).2, [0]);
}

#[test]
fn a_throttled_broker_gets_no_fetch() {
    let mut story = Story::new(Start::Offset(0));
    let request = story.fetches(0);
    let response = FetchResponse {
        throttle_time_ms: 3_000,
        ..Default::default()
    };
    let mut body = Vec::new();
    response.encode(VERSION, &mut body).unwrap();
    story
        .consumer
        .handle_fetch(story.now, request, VERSION, &body)
        .unwrap();

    story.pass(2_999);
    assert!(story.poll_request().is_none());
    assert_eq!(
        story.consumer.next_deadline_ns(story.now),
        Some(story.now.plus_ms(1))
    );
    story.pass(1);
    story.fetches(0);
}
