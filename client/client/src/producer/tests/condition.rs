//! Conditional batches in flight together.

use super::*;

#[test]
fn a_mismatch_fails_all_later_records_but_no_earlier_one() {
    let (mut story, fenced) = (
        Story::acknowledged(),
        Err(Some(ErrorCode::OffsetOutOfRange)),
    );
    story
        .producer
        .expect_offset(&story.metadata, ("t", 0), 1)
        .unwrap();
    let [first, second, third] = [1, 2, 3].map(|it| story.leaves_alone(it));
    story.answer(first, ErrorCode::RequestTimedOut, -1);
    story.answer(second, ErrorCode::OffsetOutOfRange, -1);
    story.answer(third, ErrorCode::OutOfOrderSequenceNumber, -1);
    story.now.monotonic_ns += 1_000_000_000;
    for (expected, code) in [
        (1, ErrorCode::None),
        (3, ErrorCode::OutOfOrderSequenceNumber),
    ] {
        let ((plan, _), mut body) = (story.poll().unwrap(), Vec::new());
        story
            .producer
            .encode_request(&plan, VERSION, &mut body)
            .unwrap();
        let topics = ProduceRequest::parse(VERSION, &body).unwrap().topic_data;
        assert!(
            topics
                .iter()
                .flat_map(|it| it.partition_data)
                .map(|it| it.expected_offset)
                .eq([expected])
        );
        story.answer(plan, code, 1);
    }
    story.value();
    assert!(story.poll().is_none());
    assert_eq!(
        story.delivered(),
        [
            (vec![3], fenced),
            (vec![2], Ok(Some(1))),
            (vec![4], fenced),
            (vec![5], fenced)
        ]
    );
}
