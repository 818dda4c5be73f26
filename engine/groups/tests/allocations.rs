//! The counted memory of groups covers their heap, and the coordinator stays within its limit.

mod harness;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use harness::{GROUP, World, commit_of, config, identity, join_request, protocol};
use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{
    ConsumerHeartbeat, Coordinator, GroupAnswer, GroupRequest, JoinRequest, MemberIdentity,
};

/// Counts the bytes that a thread frees, as chunks of glibc's allocator.
struct Counting;

thread_local! {
    static FREED: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every call goes to the system allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        FREED.set(FREED.get() + (layout.size() + 8).next_multiple_of(16).max(32));
        // SAFETY: `memory` came from the system allocator.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn commit(world: &mut World, group: &str, topic: &str, partition: i32) -> ErrorCode {
    let identity = MemberIdentity {
        group: group.into(),
        ..identity("", -1)
    };
    match world.answer_to(commit_of(topic, partition, identity, 7)) {
        GroupAnswer::Commit(results) => results[0].partitions[0].1,
        other => panic!("{other:?}"),
    }
}

fn heartbeat(world: &mut World, group: &str, member: usize, epoch: i32) -> bool {
    let request = ConsumerHeartbeat {
        group: group.into(),
        member: format!("{member:022}"),
        epoch,
        rebalance_timeout_ms: Some(60_000),
        topics: Some(vec!["topic".into()]),
        owned: Some(Default::default()),
        session_timeout_ms: 300_000,
        interval_ms: 5000,
        ..Default::default()
    };
    let response = world.answer_to(GroupRequest::ConsumerHeartbeat(Box::new(request)));
    matches!(response, GroupAnswer::ConsumerHeartbeat(Ok(_)))
}

fn join(world: &mut World, group: &str, member: usize) -> highwater_groups::Ticket {
    let request = JoinRequest {
        group: group.into(),
        instance: Some(format!("instance-{member}")),
        protocols: vec![protocol("range", b"\0\0\0\0\0\x01\0\x05topic")],
        session_timeout_ms: 300_000,
        ..join_request("client", "")
    };
    world.send(GroupRequest::Join(request))
}

fn limited(bytes: usize) -> World {
    let mut config = config();
    config.limits.bytes.max = bytes;
    config.offsets_retention_ms = 100_000;
    let mut world = World::new(config);
    world
        .coordinator
        .set_topic(&"topic".into(), Some((TopicId([1; 16]), 12)));
    world
}

fn fill(world: &mut World) -> usize {
    (0..1000)
        .take_while(|it| commit(world, &it.to_string(), "topic", 0) == ErrorCode::None)
        .count()
}

#[test]
fn the_count_covers_the_heap_of_every_kind_of_group() {
    let kinds: [fn(&mut World, &str); 8] = [
        |world, id| _ = commit(world, id, "topic", 0),
        |world, id| (0..40).for_each(|it| _ = commit(world, id, "topic", it)),
        |world, id| (0..20).for_each(|it| _ = commit(world, id, &it.to_string(), 0)),
        |world, id| assert!(heartbeat(world, id, 0, 0)),
        |world, id| assert!(heartbeat(world, id, 0, 0) && heartbeat(world, id, 0, -1)),
        |world, id| assert!((0..15).all(|it| heartbeat(world, id, it, 0))),
        |world, id| _ = join(world, id, 0),
        |world, id| (0..15).for_each(|it| _ = join(world, id, it)),
    ];
    let mut percents = Vec::new();
    for (kind, make) in kinds.into_iter().enumerate() {
        let mut world = limited(1 << 30);
        (0..200).for_each(|it| make(&mut world, &format!("{it:040}")));
        world.pass_ms(7000);
        world.flush();
        // Classic members are stored only with their assignments.
        for _ in 0..if kind < 6 { 2 } else { 1 } {
            let (counted, before) = (world.coordinator.memory.bytes.own(), FREED.get());
            world.coordinator = Coordinator::new(config(), 1);
            percents.push(100 * counted / (FREED.get() - before));
            world.restart();
        }
        for _ in 0..12 {
            world.pass_ms(60_000);
            world.flush();
        }
        assert_eq!(world.coordinator.memory.bytes.own(), 0, "all has expired");
    }
    assert!(
        percents.iter().all(|it| (100..170).contains(it)),
        "{percents:?}"
    );
}

#[test]
fn at_the_limit_new_groups_are_rejected_and_no_offset_is_evicted() {
    let mut world = limited(100_000);
    assert_eq!(world.commit("", -1, 5), ErrorCode::None);
    assert!((40..100).contains(&fill(&mut world)));
    assert!(!heartbeat(&mut world, "new", 0, 0));
    let added =
        (1..1000).take_while(|it| commit(&mut world, GROUP, "topic", *it) == ErrorCode::None);
    assert!((30..100).contains(&added.count()));
    world.pass_ms(5000);
    world.restart();
    assert_eq!(world.fetch(), 5);
    assert_eq!(world.commit("", -1, 6), ErrorCode::None);
    assert!(
        heartbeat(&mut world, GROUP, 0, 0),
        "its consumer can restart"
    );
}

#[test]
fn empty_groups_without_offsets_give_way() {
    let mut world = limited(100_000);
    for group in (0..200).map(|it| it.to_string()) {
        assert!(heartbeat(&mut world, &group, 0, 0) && heartbeat(&mut world, &group, 0, -1));
        world.pass_ms(300);
        world.flush();
    }
}

#[test]
fn a_node_keeps_room_for_the_partitions_that_it_follows() {
    let mut world = limited(300_000);
    world.coordinator.memory.hosted_partitions = 3;
    assert_eq!(fill(&mut world), fill(&mut limited(100_000)));
}

#[test]
fn a_running_group_loses_only_the_offsets_of_topics_that_it_has_dropped() {
    for is_classic in [false, true] {
        let mut world = limited(1 << 30);
        commit(&mut world, GROUP, "topic", 0);
        commit(&mut world, GROUP, "dropped", 0);
        if is_classic {
            let ticket = join(&mut world, GROUP, 0);
            world.pass_ms(7000);
            world.flush();
            let joined = world.joined(ticket);
            world.sync_all(&[joined.member], joined.generation);
        } else {
            assert!(heartbeat(&mut world, GROUP, 0, 0));
        }
        for expired in [0, 1] {
            world.pass_ms(70_000);
            world.flush();
            assert_eq!(world.coordinator.counters().offsets_expired, expired);
        }
        assert_eq!((world.fetch(), world.state()), (7, Some(("Stable", 1))));
    }
}
