//! A large share group stores its targets in slices, and completes them after any interruption.

use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{
    ConsumerHeartbeat, Extension, GroupAnswer, GroupKind, GroupRequest, Partitions,
};

use crate::harness::{GROUP, World, config};

const MEMBERS: usize = 40;
const TOPICS: u8 = 100;

fn set_partitions(world: &mut World, count: usize) {
    for topic in 1..=TOPICS {
        let facts = (TopicId([topic; 16]), count as u32);
        world
            .coordinator
            .set_topic(&topic.to_string().into(), Some(facts));
    }
}

fn join(world: &mut World, member: usize) {
    let request = ConsumerHeartbeat {
        extension: Extension::Share {
            members_max: MEMBERS,
        },
        group: GROUP.into(),
        member: member.to_string(),
        topics: Some((1..=TOPICS).map(|it| it.to_string()).collect()),
        rebalance_timeout_ms: Some(0),
        owned: Some(Partitions::new()),
        session_timeout_ms: 45_000,
        ..Default::default()
    };
    world.answer_to(GroupRequest::ConsumerHeartbeat(Box::new(request)));
}

/// The partitions that are in some target, and whether the assignment has the epoch of the group.
fn progress(world: &mut World) -> (usize, bool) {
    let request = GroupRequest::DescribeConsumers {
        group: GROUP.into(),
        kind: GroupKind::Share,
    };
    let GroupAnswer::DescribeConsumers(Ok(group)) = world.answer_to(request) else {
        panic!("the group exists")
    };
    let all = Partitions::from_iter(group.members.iter().flat_map(|it| &*it.target).copied());
    (all.len(), group.assignment_epoch == group.epoch)
}

fn run_until_a_write(world: &mut World) {
    while world.in_flight.is_empty() {
        world.set_time(world.now.plus_ms(1));
        world.tick();
    }
}

#[test]
fn an_interrupted_assignment_is_completed() {
    let interruptions: [fn(&mut World); 3] = [World::flush, World::restart, |world| {
        world.fail(ErrorCode::NotEnoughReplicas)
    }];
    let all = MEMBERS * usize::from(TOPICS);
    for interrupt in interruptions {
        let mut world = World::new(config());
        set_partitions(&mut world, 1);
        (0..MEMBERS).for_each(|it| join(&mut world, it));
        world.pass_ms(1000);
        assert_eq!(progress(&mut world), (TOPICS.into(), true));

        // The group notices the new partitions at its next heartbeat.
        set_partitions(&mut world, MEMBERS);
        join(&mut world, 0);
        run_until_a_write(&mut world);
        let (covered, is_complete) = progress(&mut world);
        assert!(covered < all && !is_complete, "one slice covered {covered}");

        run_until_a_write(&mut world);
        interrupt(&mut world);
        set_partitions(&mut world, MEMBERS);
        world.pass_ms(1000);
        assert_eq!(progress(&mut world), (all, true));
    }
}
