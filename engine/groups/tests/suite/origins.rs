//! An offset that a mirror has copied never replaces one that was committed in this cluster.

use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{DeliveryState, GroupAnswer, GroupRequest, Origin, ShareCommand};

use crate::harness::{World, commit_request, config};
use crate::share::ask;

const PARTITION: (TopicId, i32) = (TopicId([1; 16]), 0);

fn commit(world: &mut World, offset: i64, origin: Origin) -> ErrorCode {
    let GroupRequest::Commit(mut request) = commit_request("", -1, offset) else {
        unreachable!()
    };
    request.offsets[0].1[0].origin = origin;
    let GroupAnswer::Commit(results) = world.answer_to(GroupRequest::Commit(request)) else {
        unreachable!()
    };
    results[0].partitions[0].1
}

#[test]
fn a_copied_offset_replaces_any_but_a_local_one() {
    let mut world = World::new(config());
    for (offset, origin) in [
        (9, Origin::Plain),
        (7, Origin::Copied),
        (5, Origin::Copied),
        (3, Origin::Local),
    ] {
        assert_eq!(commit(&mut world, offset, origin), ErrorCode::None);
        assert_eq!(world.fetch(), offset);
    }

    world.restart();
    for offset in [1, 8] {
        assert_eq!(
            commit(&mut world, offset, Origin::Copied),
            ErrorCode::InvalidUpdateVersion
        );
    }
    assert_eq!(world.fetch(), 3);
}

fn queue() -> World {
    let mut world = World::new(config());
    world
        .coordinator
        .set_topic(&"jobs".into(), Some((PARTITION.0, 1)));
    world
}

/// Returns where the group starts afterwards.
fn reset(world: &mut World, offset: i64, origin: Origin) -> i64 {
    ask(
        world,
        ShareCommand::Reset([(PARTITION, offset)].into(), origin),
    )
    .expect("the coordinator accepts it");
    ask(world, ShareCommand::Describe).expect("the coordinator accepts it")[&PARTITION].start
}

fn save(world: &mut World, start: i64, removed: i64) {
    let load = ShareCommand::Load {
        partition: PARTITION,
        leader_epoch: 1,
        lease: start,
    };
    let loaded = ask(world, load).expect("the coordinator accepts it")[&PARTITION].clone();
    let state = DeliveryState {
        start,
        end: start,
        removed,
        sequence: loaded.sequence + 1,
        ..loaded
    };
    ask(world, ShareCommand::Save(PARTITION, state)).expect("the coordinator accepts it");
}

#[test]
fn a_queue_is_copied_until_workers_or_an_operator_move_it() {
    let mut world = queue();
    assert_eq!(reset(&mut world, 5, Origin::Copied), 5);
    save(&mut world, 8, 3);
    assert_eq!(
        reset(&mut world, 10, Origin::Copied),
        10,
        "only retention has moved it"
    );
    save(&mut world, 12, 0);
    assert_eq!(reset(&mut world, 10, Origin::Copied), 12);

    let mut world = queue();
    assert_eq!(reset(&mut world, 2, Origin::Local), 2);
    assert_eq!(reset(&mut world, 10, Origin::Copied), 2);
}
