//! The offsets with which `highwater group redrive` remembers the dead letters that it has sent back.

use std::sync::Arc;

use highwater_base::TopicId;
use highwater_groups::{GroupAnswer, GroupRequest, MemberIdentity};

use crate::harness::{World, commit_of, config, identity};

const LETTERS: &str = "letters";
const PROGRESS: &str = "workers.redrive";
const SENT: i64 = 12;
const NO_OFFSET: i64 = -1;

/// Commits without joining, as the command does.
fn commit(world: &mut World, group: &str) {
    let outsider = MemberIdentity {
        group: group.into(),
        ..identity("", -1)
    };
    world.answer_to(commit_of(LETTERS, 0, outsider, SENT));
}

fn offset_of(world: &mut World, group: &str) -> i64 {
    let answer = world.answer_to(GroupRequest::FetchOffsets {
        group: group.into(),
        member: String::new(),
        member_epoch: -1,
        topics: Some(vec![(Arc::from(LETTERS), vec![0])]),
        require_stable: true,
    });
    match answer {
        GroupAnswer::FetchOffsets(offsets) => offsets.topics[0].1[0].committed.offset,
        other => panic!("not offsets: {other:?}"),
    }
}

#[test]
fn the_progress_of_a_redrive_stays_for_as_long_as_its_topic() {
    let mut world = World::new(config());
    let topic = Arc::from(LETTERS);
    world
        .coordinator
        .set_topic(&topic, Some((TopicId([1; 16]), 1)));
    for group in [PROGRESS, "workers"] {
        commit(&mut world, group);
        assert_eq!(offset_of(&mut world, group), SENT);
    }

    world.pass_ms(world.config.offsets_retention_ms + 120_000);
    assert_eq!(offset_of(&mut world, "workers"), NO_OFFSET);
    assert_eq!(offset_of(&mut world, PROGRESS), SENT);

    world.coordinator.set_topic(&topic, None);
    world.pass_ms(120_000);
    assert_eq!(offset_of(&mut world, PROGRESS), NO_OFFSET);
}
