//! Groups of KIP-848: ownership, epochs and convergence through lost responses and failovers.

use std::net::IpAddr;
use std::sync::Arc;

use highwater_base::prng::Prng;
use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{
    ConsumerHeartbeat, GroupAnswer, GroupRequest, Partitions, Ticket, TopicAccess, Viewer,
    describe_consumer_record,
};

use crate::harness::{GROUP, World, config};

#[derive(Default)]
struct Member {
    id: usize,
    epoch: i32,
    owned: Partitions,
    assignor: Option<String>,
    /// A member with one subscribes by pattern.
    principal: &'static str,
    waits_for: Option<Ticket>,
}

impl Member {
    fn send(&mut self, world: &mut World) {
        let by_pattern = self.id % 3 == 2 || !self.principal.is_empty();
        self.waits_for = Some(world.send(GroupRequest::ConsumerHeartbeat(Box::new(
            ConsumerHeartbeat {
                group: GROUP.into(),
                member: self.id.to_string(),
                epoch: self.epoch,
                principal: self.principal.into(),
                client_host: format!("/10.0.0.{}", self.id),
                rebalance_timeout_ms: Some(60_000),
                topics: (!by_pattern).then(|| vec!["topic".into()]),
                pattern: by_pattern.then(|| "top.*".into()),
                assignor: self.assignor.clone(),
                owned: Some(self.owned.clone()),
                session_timeout_ms: 45_000,
                interval_ms: 5000,
                ..Default::default()
            },
        ))));
    }

    fn receive(&mut self, world: &mut World) {
        let Some(GroupAnswer::ConsumerHeartbeat(response)) =
            self.waits_for.and_then(|it| world.answers.remove(&it))
        else {
            return;
        };
        match response {
            Ok(it) => {
                assert!(it.epoch >= self.epoch, "epochs never fall");
                (self.epoch, self.owned) = (it.epoch, it.assignment.expect("it succeeds"));
            }
            Err(it) => assert_eq!(
                it.code,
                ErrorCode::CoordinatorNotAvailable,
                "{}",
                it.message
            ),
        }
    }
}

fn set_partitions(world: &mut World, count: u32) {
    world
        .coordinator
        .set_topic(&Arc::from("topic"), Some((TopicId([1; 16]), count)));
}

fn count_owned(members: &[Member]) -> usize {
    let all = Vec::from_iter(members.iter().flat_map(|it| it.owned.iter().copied()));
    assert_eq!(
        Partitions::from_iter(all.clone()).len(),
        all.len(),
        "a partition has two owners"
    );
    all.len()
}

fn exchange_heartbeats(world: &mut World, members: &mut [Member]) {
    for at in (0..members.len()).cycle().take(8 * members.len()) {
        members[at].send(world);
        world.flush();
        members[at].receive(world);
        world.pass_ms(10);
        count_owned(members);
    }
}

fn converge(world: &mut World, members: &mut [Member], partitions: usize) {
    exchange_heartbeats(world, members);
    assert_eq!(count_owned(members), partitions);
    let fair = partitions / members.len()..=partitions.div_ceil(members.len());
    assert!(members.iter().all(|it| fair.contains(&it.owned.len())));
}

#[test]
fn no_partition_has_two_owners_and_the_group_converges() {
    for seed in 0..200 {
        let (mut prng, mut world, mut partitions) = (Prng::new(seed), World::new(config()), 7);
        let new = |id| Member {
            id,
            assignor: (seed % 2 == 0).then(|| "range".into()),
            ..Member::default()
        };
        let mut members = Vec::from_iter((0..5).map(new));
        for _ in 0..400 {
            set_partitions(&mut world, partitions);
            let member = &mut members[prng.below(5) as usize];
            match prng.below(40) {
                0 => world.restart(),
                1 => world.fail(ErrorCode::CoordinatorNotAvailable),
                2 => partitions += 1,
                3 => {
                    member.epoch = -1;
                    member.send(&mut world);
                    *member = new(member.id);
                }
                4..8 => world.pass_ms(20),
                8..16 => world.durable_one(),
                16..26 => member.send(&mut world),
                _ => member.receive(&mut world),
            }
            count_owned(&members);
        }
        set_partitions(&mut world, partitions);
        converge(&mut world, &mut members, partitions as usize);
    }
}

#[test]
fn a_join_moves_only_its_share_and_fences_the_old_epoch() {
    let (mut world, mut members) = (
        World::new(config()),
        Vec::from_iter((0..10).map(|id| Member {
            id,
            ..Member::default()
        })),
    );
    set_partitions(&mut world, 900);
    converge(&mut world, &mut members[..9], 900);
    let (epoch, before) = (
        members[0].epoch,
        Vec::from_iter(members[..9].iter().map(|it| it.owned.clone())),
    );
    converge(&mut world, &mut members, 900);
    assert!(
        members
            .iter()
            .zip(&before)
            .all(|(it, before)| it.owned.is_subset(before))
    );
    world.restart();
    set_partitions(&mut world, 900);
    let mut commit = |member, partitions: &Partitions| {
        let request = crate::harness::commit_of(
            "topic",
            partitions.first().unwrap().1,
            crate::harness::identity(member, epoch),
            1,
        );
        let GroupAnswer::Commit(topics) = world.answer_to(request) else {
            panic!("it is a commit")
        };
        topics[0].partitions[0].1
    };
    let (kept, moved) = (&members[0].owned, &(&before[0] - &members[0].owned));
    assert_eq!(commit("0", kept), ErrorCode::None);
    assert_eq!(commit("0", moved), ErrorCode::StaleMemberEpoch);
    assert_eq!(commit("9", moved), ErrorCode::StaleMemberEpoch);
    assert_eq!(world.commit("0", members[0].epoch, 1), ErrorCode::None);
    world.pass_ms(46_000);
    assert_eq!(
        world.commit("0", members[0].epoch, 2),
        ErrorCode::UnknownMemberId
    );
}

#[test]
fn random_values_are_decoded_or_rejected() {
    let mut prng = Prng::new(1);
    let decoded = (0..50_000).filter(|_| {
        let bytes = Vec::from_iter(
            (0..prng.below(40)).map(|_| [0, 0, 0, 1, 2, 255][prng.below(6) as usize]),
        );
        describe_consumer_record(
            [0, 10_000, 10_100][prng.below(3) as usize] + prng.below(12) as i16,
            &bytes,
        )
        .is_ok()
    });
    assert!((1..25_000).contains(&decoded.count()));
}

/// The principals and hosts that may describe "topic". Nobody may describe another.
#[derive(Debug)]
struct Allowed(&'static [&'static str]);

impl TopicAccess for Allowed {
    fn names_host(&self, host: IpAddr) -> bool {
        self.0.contains(&host.to_string().as_str())
    }

    fn may_describe(&self, viewer: &Viewer, topic: &str) -> bool {
        topic == "topic" && (viewer.host.is_some() || self.0.contains(&viewer.principal.as_str()))
    }
}

/// Sets the rules, over "topic" with 4 partitions and a hidden one with 12.
fn allow(world: &mut World, generation: u64, allowed: &'static [&'static str]) {
    set_partitions(world, 4);
    world
        .coordinator
        .set_topic(&Arc::from("top-secret"), Some((TopicId([2; 16]), 12)));
    world
        .coordinator
        .follow_access(generation, || Some(Box::new(Allowed(allowed))));
}

fn members_of(principals: [&'static str; 4]) -> [Member; 4] {
    std::array::from_fn(|id| Member {
        id,
        principal: principals[id],
        ..Member::default()
    })
}

fn shares(world: &mut World, members: &mut [Member]) -> Vec<usize> {
    exchange_heartbeats(world, members);
    members.iter().map(|it| it.owned.len()).collect()
}

#[test]
fn a_pattern_counts_only_the_topics_that_its_member_may_see() {
    let mut world = World::new(config());
    let mut members = members_of(["a", "a", "b", "b"]);
    allow(&mut world, 1, &["a", "b"]);
    assert_eq!(shares(&mut world, &mut members), [1, 1, 1, 1]);
    allow(&mut world, 2, &["a"]);
    assert_eq!(shares(&mut world, &mut members), [2, 2, 0, 0]);
    members[0].principal = "b";
    assert_eq!(shares(&mut world, &mut members), [0, 4, 0, 0]);
    allow(&mut world, 3, &["10.0.0.3"]);
    assert_eq!(shares(&mut world, &mut members), [0, 0, 0, 4]);
    world.coordinator.follow_access(4, || None);
    assert_eq!(shares(&mut world, &mut members), [4, 4, 4, 4]);
}

#[test]
fn a_new_coordinator_knows_what_each_member_may_see() {
    let mut world = World::new(config());
    let mut members = members_of(["a", "a", "b", "b"]);
    allow(&mut world, 1, &["a"]);
    exchange_heartbeats(&mut world, &mut members);
    let epoch = members[0].epoch;
    world.restart();
    allow(&mut world, 7, &["a"]);
    assert_eq!(shares(&mut world, &mut members), [2, 2, 0, 0]);
    assert_eq!(members[0].epoch, epoch, "a failover alone moves nothing");
    world.restart();
    allow(&mut world, 1, &["b"]);
    assert_eq!(shares(&mut world, &mut members), [0, 0, 2, 2]);
}
