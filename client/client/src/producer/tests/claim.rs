//! Values that are written in place.

use super::*;

fn claim(story: &mut Story, value_bytes: usize) -> Result<Claimed, ClientError> {
    let record = RecordToSend::default();
    story
        .producer
        .claim(story.now, &story.metadata, ("t", &record), value_bytes, 99)
}

#[test]
fn an_abandoned_claim_sends_nothing_and_takes_no_sequence() {
    let mut story = Story::acknowledged();
    let claimed = claim(&mut story, 100).unwrap();
    story.producer.abandon(&claimed);
    assert!(story.poll().is_none());

    story.value();
    let claimed = claim(&mut story, 100).unwrap();
    story.producer.abandon(&claimed);
    let plan = story.resends(7, 1);
    story.answer(plan, ErrorCode::None, 1);
    assert_eq!(story.delivered(), [(vec![2], Ok(Some(1)))]);
    assert_eq!(
        (
            story.producer.queued_bytes,
            story.producer.outstanding_records()
        ),
        (0, 0)
    );
}

#[test]
fn a_claim_of_any_size_is_checked_before_memory_is_taken() {
    let mut story = Story::acknowledged();
    for bytes in [1_000_000, usize::MAX] {
        let error = claim(&mut story, bytes).unwrap_err();
        assert!(
            matches!(error, ClientError::RecordTooLarge { .. }),
            "{error}"
        );
    }
    assert_eq!(story.producer.outstanding_records(), 0);
}
