//! A batch goes to a new leader as soon as that is known.

use super::*;

#[test]
fn only_a_newer_leader_hint_ends_the_backoff() {
    for (hint, next) in [
        ((2, 6), Some(2)),
        ((2, 5), None),
        ((1, 6), None),
        ((99, 6), None),
    ] {
        let mut story = Story::new(ProducerSettings::default(), &[(1, 5), (2, 0)]);
        let plan = story.leaves_alone(0);
        let mut partitions = [PartitionProduceResponse {
            error_code: ErrorCode::NotLeaderOrFollower.code(),
            ..Default::default()
        }];
        let leader = &mut partitions[0].current_leader;
        (leader.leader_id, leader.leader_epoch) = hint;
        let topics = [TopicProduceResponse {
            name: "t",
            partition_responses: Array::from(&partitions),
            ..Default::default()
        }];
        let (response, mut body) = (
            ProduceResponse {
                responses: Array::from(&topics),
                ..Default::default()
            },
            Vec::new(),
        );
        response.encode(10, &mut body).unwrap();
        story
            .producer
            .handle_response(story.now, plan.request, 10, &body)
            .unwrap();
        story.producer.follow_hints(&mut story.metadata);
        assert_eq!(story.poll().map(|it| it.0.broker), next, "{hint:?}");
    }
}

#[test]
fn metadata_with_another_leader_ends_the_backoff() {
    for (leader, next) in [((1, 6), None), ((2, 6), Some(2))] {
        let mut story = Story::new(ProducerSettings::default(), &[(1, 5), (2, 0)]);
        let plan = story.leaves_alone(0);
        story.producer.handle_failure(story.now, plan.request);
        assert!(story.poll().is_none(), "it backs off");

        story.metadata.update(answer("t", &[leader, (2, 0)]));
        assert_eq!(story.poll().map(|it| it.0.broker), next, "{leader:?}");
    }
}
