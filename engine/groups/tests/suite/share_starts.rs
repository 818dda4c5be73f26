//! Where a share group starts, what its coordinator counts, and what it does without workers.

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{
    ConsumerHeartbeat, DeliveryState, Extension, GroupAnswer, GroupRequest, Origin, Partitions,
    PermitRequest, ShareCommand,
};

use crate::harness::{GROUP, World, config};
use crate::share::ask;

const TOPIC: TopicId = TopicId([1; 16]);
const FORMER_TOPIC: TopicId = TopicId([2; 16]);
const UNDECIDED: i64 = -1;

fn set_partitions(world: &mut World, count: u32) {
    world
        .coordinator
        .set_topic(&"jobs".into(), Some((TOPIC, count)));
}

/// Returns the assignment, if the response has one.
fn heartbeat(world: &mut World, member: &str, epoch: i32) -> Option<Partitions> {
    let request = ConsumerHeartbeat {
        extension: Extension::Share { members_max: 100 },
        group: GROUP.into(),
        member: member.into(),
        epoch,
        topics: Some(vec!["jobs".into()]),
        rebalance_timeout_ms: Some(0),
        owned: Some(Partitions::new()),
        session_timeout_ms: 45_000,
        ..Default::default()
    };
    match world.answer_to(GroupRequest::ConsumerHeartbeat(Box::new(request))) {
        GroupAnswer::ConsumerHeartbeat(Ok(answer)) => answer.assignment,
        other => panic!("{other:?}"),
    }
}

fn subscribed(partitions: u32) -> World {
    let mut world = World::new(config());
    if partitions > 0 {
        set_partitions(&mut world, partitions);
    }
    heartbeat(&mut world, "worker", 0);
    world
}

fn load(world: &mut World, number: i32, leader_epoch: i32) -> Result<DeliveryState, ErrorCode> {
    let partition = (TOPIC, number);
    let command = ShareCommand::Load {
        partition,
        leader_epoch,
        lease: 1,
    };
    ask(world, command).map(|states| states[&partition].clone())
}

fn starts<const N: usize>(world: &mut World, numbers: [i32; N]) -> [i64; N] {
    numbers.map(|number| load(world, number, 1).expect("it loads").start)
}

fn described(world: &mut World) -> BTreeMap<i32, DeliveryState> {
    let states = ask(world, ShareCommand::Describe).expect("the group exists");
    states
        .into_iter()
        .map(|((_, number), state)| (number, state))
        .collect()
}

#[test]
fn only_partitions_that_come_after_the_subscription_start_at_their_first_record() {
    let mut world = subscribed(9);
    world.restart();
    set_partitions(&mut world, 12);
    assert_eq!(
        Vec::from_iter(described(&mut world).into_keys()),
        [9, 10, 11]
    );
    assert_eq!(
        starts(&mut world, [11, 0, 9, 8, 3, 10]),
        [0, UNDECIDED, 0, UNDECIDED, UNDECIDED, 0]
    );
}

#[test]
fn a_topic_that_appears_under_a_subscription_starts_at_its_first_record() {
    let mut world = subscribed(0);
    set_partitions(&mut world, 3);
    assert_eq!(described(&mut world).len(), 3);

    heartbeat(&mut world, "worker", -1);
    heartbeat(&mut world, "next", 0);
    assert_eq!(starts(&mut world, [2, 0, 1]), [0; 3]);
}

/// The group has read a former topic of the same name, and its last worker has left.
fn idle_without_topic() -> World {
    let mut world = World::new(config());
    let name = "jobs".into();
    world.coordinator.set_topic(&name, Some((FORMER_TOPIC, 1)));
    heartbeat(&mut world, "worker", 0);
    heartbeat(&mut world, "worker", -1);
    world.coordinator.set_topic(&name, None);
    world
}

#[test]
fn a_topic_that_is_created_again_without_workers_starts_at_its_first_record() {
    let mut world = idle_without_topic();
    world.pass_ms(config().offsets_retention_ms / 2);
    world.restart();
    set_partitions(&mut world, 2);
    assert_eq!(described(&mut world).len(), 2, "it is in the backlog");

    heartbeat(&mut world, "next", 0);
    assert_eq!(starts(&mut world, [1, 0]), [0; 2]);
}

#[test]
fn a_group_forgets_a_topic_that_stays_deleted() {
    let mut world = idle_without_topic();
    (0..4).for_each(|_| world.pass_ms(config().offsets_retention_ms));
    let description = ask(&mut world, ShareCommand::Describe);
    assert_eq!(description, Err(ErrorCode::GroupIdNotFound));
}

#[test]
fn a_subscription_after_the_deletion_of_offsets_is_a_new_one() {
    let mut world = subscribed(2);
    heartbeat(&mut world, "worker", -1);
    ask(&mut world, ShareCommand::Delete([TOPIC].into())).unwrap();
    (0..12).for_each(|_| world.pass_ms(1000));

    heartbeat(&mut world, "next", 0);
    assert_eq!(starts(&mut world, [0, 1]), [UNDECIDED; 2]);
}

#[test]
fn a_reset_subscribes_to_the_name_of_its_topic() {
    let mut world = World::new(config());
    let former = Some((FORMER_TOPIC, 1));
    world.coordinator.set_topic(&"jobs".into(), former);
    let offsets = [((FORMER_TOPIC, 0), 7)].into();
    ask(&mut world, ShareCommand::Reset(offsets, Origin::Plain)).unwrap();

    set_partitions(&mut world, 1);
    heartbeat(&mut world, "worker", 0);
    assert_eq!(starts(&mut world, [0]), [0]);
}

#[test]
fn the_offsets_of_a_topic_can_be_deleted_as_soon_as_it_has_appeared() {
    let mut world = idle_without_topic();
    set_partitions(&mut world, 2);
    let deleted = ask(&mut world, ShareCommand::Delete([TOPIC].into())).unwrap();
    assert_eq!(Vec::from_iter(deleted.into_keys()), [(TOPIC, 0)]);
    assert!(described(&mut world).is_empty());
}

#[test]
fn a_deletion_removes_all_states_of_its_topic_and_no_others() {
    let mut world = World::new(config());
    let all_of = |topic| (0..120).map(move |number| (topic, number));
    let offsets = all_of(TOPIC).chain(all_of(FORMER_TOPIC)).map(|it| (it, 5));
    ask(
        &mut world,
        ShareCommand::Reset(offsets.collect(), Origin::Plain),
    )
    .unwrap();

    let unused = TopicId([3; 16]);
    let deleted = ask(&mut world, ShareCommand::Delete([TOPIC, unused].into())).unwrap();
    assert_eq!(Vec::from_iter(deleted.into_keys()), [(TOPIC, 0)]);
    let left = ask(&mut world, ShareCommand::Describe).unwrap();
    assert_eq!(
        Vec::from_iter(left.into_keys()),
        Vec::from_iter(all_of(FORMER_TOPIC))
    );
}

#[test]
fn many_later_partitions_get_their_states_in_several_steps() {
    let mut world = subscribed(1);
    set_partitions(&mut world, 300);
    assert_eq!(
        load(&mut world, 299, 1),
        Err(ErrorCode::CoordinatorLoadInProgress)
    );
    assert_eq!(starts(&mut world, [299, 280, 100]), [0; 3]);
}

#[test]
fn a_reset_does_not_change_where_other_partitions_start() {
    let mut world = World::new(config());
    set_partitions(&mut world, 3);
    ask(
        &mut world,
        ShareCommand::Reset([((TOPIC, 0), 7)].into(), Origin::Plain),
    )
    .unwrap();
    set_partitions(&mut world, 5);
    ask(
        &mut world,
        ShareCommand::Reset([((TOPIC, 4), 8)].into(), Origin::Plain),
    )
    .unwrap();

    heartbeat(&mut world, "worker", 0);
    assert_eq!(
        starts(&mut world, [0, 1, 2, 3, 4]),
        [7, UNDECIDED, UNDECIDED, 0, 8]
    );
}

#[test]
fn a_group_of_an_earlier_release_is_owed_the_records_since_its_last_save() {
    let mut world = World::new(config());
    // Like release 0.3.0, this leaves a state, but no record of the name "jobs".
    let unnamed = Some((TOPIC, 1));
    world.coordinator.set_topic(&"former".into(), unnamed);
    world.pass_ms(5000);
    ask(
        &mut world,
        ShareCommand::Reset([((TOPIC, 0), 7)].into(), Origin::Plain),
    )
    .unwrap();
    let saved_ms = world.now.wall_ms;

    world.restart();
    set_partitions(&mut world, 3);
    (0..12).for_each(|_| world.pass_ms(1000));
    set_partitions(&mut world, 4);
    heartbeat(&mut world, "worker", 0);

    assert_eq!(
        starts(&mut world, [0, 2, 1, 3]),
        [7, UNDECIDED, UNDECIDED, 0]
    );
    let owed = [1, 2, 3].map(|it| load(&mut world, it, 1).unwrap().owed_since_ms());
    assert_eq!(owed, [Some(saved_ms), Some(saved_ms), None]);
}

#[test]
fn removed_jobs_are_counted_once_across_saves_and_leaders() {
    let mut world = subscribed(1);
    for (leader_epoch, counts) in [(1, [2, 2, 5]), (2, [0, 1, 1])] {
        let loaded = load(&mut world, 0, leader_epoch).unwrap();
        for (removed, sequence) in counts.into_iter().zip(loaded.sequence + 1..) {
            let state = DeliveryState {
                start: 9,
                end: 9,
                removed,
                sequence,
                ..loaded.clone()
            };
            ask(&mut world, ShareCommand::Save((TOPIC, 0), state)).unwrap();
        }
        world.restart();
    }
    assert_eq!(described(&mut world)[&0].removed, 6);

    heartbeat(&mut world, "worker", -1);
    ask(
        &mut world,
        ShareCommand::Reset([((TOPIC, 0), 9)].into(), Origin::Plain),
    )
    .unwrap();
    assert_eq!(described(&mut world)[&0].removed, 0);
}

#[test]
fn leaders_are_reminded_of_a_group_without_workers() {
    let mut world = subscribed(1);
    let one_rejected_record = vec![0, 2, 2, 2];
    let state = DeliveryState {
        start: 0,
        end: 1,
        sequence: 1,
        runs: one_rejected_record,
        ..load(&mut world, 0, 1).unwrap()
    };
    ask(&mut world, ShareCommand::Save((TOPIC, 0), state)).unwrap();
    heartbeat(&mut world, "worker", -1);
    world.restart();
    set_partitions(&mut world, 2);

    (0..12).for_each(|_| world.pass_ms(1000));
    let reminded = BTreeMap::from_iter(
        world
            .reminders
            .iter()
            .map(|it| (it.partition.1, it.has_dead)),
    );
    assert_eq!(reminded, [(0, true), (1, false)].into());
}

#[test]
fn one_session_of_a_worker_has_its_permit() {
    let mut world = subscribed(1);
    let mut is_granted = |session, duration_ms| {
        let request = PermitRequest {
            member: "worker".into(),
            session,
            duration_ms,
        };
        let is_granted = ask(&mut world, ShareCommand::Permit(request)).is_ok();
        world.pass_ms(400);
        is_granted
    };
    assert!(is_granted(1, 1000) && !is_granted(2, 1000) && !is_granted(2, 0));
    assert!(is_granted(2, 1000), "it has expired");
    assert!(is_granted(2, 0) && is_granted(1, 1000), "it was returned");
}

#[test]
fn every_worker_of_a_small_group_gets_every_partition() {
    let mut world = subscribed(4);
    for member in ["b", "c", "d", "worker"] {
        assert_eq!(
            heartbeat(&mut world, member, 0).unwrap().len(),
            4,
            "{member}"
        );
    }
}
