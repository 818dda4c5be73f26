//! The offsets that return with a restored topic.

use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{GroupAnswer, GroupRequest, Revival, SavedOffset};

use crate::harness::{GROUP, World, config};

const SAVED: i64 = 7;

fn world_with_a_revival() -> World {
    let mut world = World::new(config());
    world.revivals.push(Revival {
        topic: "topic".into(),
        topic_id: TopicId([1; 16]),
        index: 0,
        offsets: vec![SavedOffset {
            group: GROUP.into(),
            partition: 0,
            offset: SAVED,
            metadata: "".into(),
        }],
    });
    world
}

#[test]
fn the_host_keeps_saved_offsets_until_they_are_durable() {
    let mut world = world_with_a_revival();
    world.restart();
    assert_eq!(world.revivals.len(), 1, "a crash would lose the write");
    let fetch = world.send(GroupRequest::FetchOffsets {
        group: GROUP.into(),
        member: String::new(),
        member_epoch: -1,
        topics: None,
        require_stable: true,
    });
    let GroupAnswer::FetchOffsets(found) = world.answer(fetch) else {
        panic!("not offsets");
    };
    assert_eq!(
        found.topics[0].1[0].committed.offset, SAVED,
        "no consumer waits for the write"
    );

    world.fail(ErrorCode::KafkaStorageError);
    assert_eq!(world.revivals.len(), 1, "the disk was full");

    world.restart();
    world.flush();
    assert!(world.revivals.is_empty());
    world.restart();
    assert_eq!(world.fetch(), SAVED);
}

#[test]
fn a_later_commit_outranks_a_saved_offset() {
    let mut world = world_with_a_revival();
    assert_eq!(world.commit("", -1, SAVED + 1), ErrorCode::None);

    world.restart();
    assert!(world.revivals.is_empty());
    assert_eq!(world.fetch(), SAVED + 1);
}
