//! A follower that is reset gets its leader's producer state. A replica that has lost some gets it from
//! another.

use highwater_base::prng::Prng;
use highwater_base::{BatchHeader, Offset};
use highwater_store::segment::partition_directory;

use crate::batch;
use crate::core::Core;
use crate::failover::wait;
use crate::repair::{PARTITION, replica, world};
use crate::run::{World, replay_journal};

const US: u64 = 1_000;

fn core(world: &World, node: usize) -> &Core {
    let core = world.machines.service(replica(world, node));
    core.expect("it runs")
}

fn committed(world: &World, node: usize) -> Offset {
    let core = core(world, node);
    core.store.committed_end(core.logs[&PARTITION])
}

/// Appends a batch of a producer, and waits until it is committed.
fn produce(world: &mut World, leader: usize, (id, sequence): (i64, i32)) -> (Vec<u8>, Offset) {
    let bytes = batch::of_producer(id, sequence);
    let appended = world.machines.step(replica(world, leader), |core, now, _| {
        core.append_bytes(now, PARTITION, bytes.clone())
    });
    let offset = Offset(appended.flatten().expect("it leads").base_offset);
    wait(world, |world| committed(world, leader) > offset);
    (bytes, offset)
}

/// The node would answer these batches with their first offsets if it led.
fn assert_knows(world: &mut World, node: usize, batches: &[(Vec<u8>, Offset)]) {
    for (bytes, offset) in batches {
        let header = BatchHeader::parse(bytes).expect("valid");
        let answer = world.machines.step(replica(world, node), |core, now, _| {
            let log = core.logs[&PARTITION];
            core.store.append(log, now, &header, bytes, None)
        });
        let answer = answer.expect("it runs").expect("it is no gap");
        assert_eq!((answer.duplicate, answer.base_offset), (true, *offset));
    }
}

/// Producer 1 has written only what the leader has deleted, producer 2 also what it still has.
#[test]
fn a_replica_that_was_reset_knows_a_resent_batch() {
    for seed in 0..8 {
        let (mut world, mut prng) = (world(seed), Prng::new(seed));
        let leader = world.leaders(PARTITION)[0].machine;
        let follower = (leader + 1) % 3;
        world.kill(follower);
        let sent = [(1, 0), (2, 0), (2, 1)];
        let mut batches = sent.map(|it| produce(&mut world, leader, it)).to_vec();
        let deleted = committed(&world, leader);
        wait(&mut world, |world| {
            let core = core(world, leader);
            let mut segments = core.store.segments(core.logs[&PARTITION]);
            segments.any(|it| it.base_offset > deleted && it.next_offset < committed(world, leader))
        });
        let start = committed(&world, leader);
        world.machines.step(replica(&world, leader), |core, _, _| {
            let deleted = core.store.delete_records(core.logs[&PARTITION], start);
            deleted.expect("it is committed");
        });
        batches.extend([2, 3, 4].map(|sequence| produce(&mut world, leader, (2, sequence))));
        let starts_after = |world: &World, node| {
            let core = core(world, node);
            core.store.first_offset(core.logs[&PARTITION]) >= deleted
        };
        wait(&mut world, |world| starts_after(world, leader));

        let end = committed(&world, leader);
        world.start(follower);
        if seed % 2 == 1 {
            wait(&mut world, |world| starts_after(world, follower));
            world.pass(prng.below(2_000) * US);
            world.machines.lose_power(follower);
            world.start(follower);
        }
        wait(&mut world, |world| committed(world, follower) >= end);
        assert!(starts_after(&world, follower), "it was reset");
        assert_knows(&mut world, follower, &batches);
        world.machines.lose_power(follower);
        world.start(follower);
        assert_knows(&mut world, follower, &batches);
    }
}

/// Time passes, and no client appends.
fn rest(world: &mut World, ms: u64) {
    let until_ns = world.machines.now().monotonic_ns + ms * 1_000 * US;
    while world.machines.next(until_ns).is_some() {}
}

/// Flips a bit of a batch in the files of a node that is down.
fn corrupt(world: &mut World, node: usize, batch: &[u8]) {
    world.nodes[node].is_corrupt = true;
    let disk = world.machines.disk(node);
    replay_journal(disk);

    // The leader has set the offset and the epoch, which come before the CRC.
    let checked = &batch[17..];
    let directory = partition_directory("topic-1", PARTITION.0, PARTITION.1);
    for path in disk
        .paths(&directory)
        .iter()
        .filter(|it| it.ends_with(".log"))
    {
        disk.damage(path, |bytes| {
            if let Some(at) = bytes.windows(checked.len()).position(|it| it == checked) {
                bytes[at + checked.len() - 1] ^= 1;
            }
        });
    }
}

#[test]
fn a_leader_waits_for_the_producer_state_of_a_replica_that_is_down() {
    let mut world = world(0);
    let leader = world.leaders(PARTITION)[0].machine;
    let (bytes, offset) = produce(&mut world, leader, (1, 0));
    rest(&mut world, 500);
    (0..3).for_each(|node| world.kill(node));
    for node in 0..2 {
        corrupt(&mut world, node, &bytes);
        world.start(node);
    }

    // The election in doubt and that of the controller each wait for node 2.
    rest(&mut world, 30_000);
    let leader = world.leaders(PARTITION)[0].machine;
    for node in 0..2 {
        world.machines.step(replica(&world, node), |core, _, _| {
            core.store
                .follow_log_start(core.logs[&PARTITION], offset.plus(1));
        });
    }
    let lacks_state = |world: &World| {
        let core = core(world, leader);
        core.store.lacks_producers(core.logs[&PARTITION])
    };
    rest(&mut world, 15_000);
    assert!(lacks_state(&world));

    world.start(2);
    wait(&mut world, |world| !lacks_state(world));
    assert_knows(&mut world, leader, &[(bytes, offset)]);
}
