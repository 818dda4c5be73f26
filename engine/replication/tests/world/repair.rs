//! Damage on the disks of replicas, found by their scrubbers while clients append.

use highwater_base::BatchHeader;
use highwater_base::prng::Prng;
use highwater_base::{Offset, PartitionIndex, TopicId};
use highwater_consensus::Partition;
use highwater_sim_machines::Place;
use highwater_store::ScrubConfig;
use highwater_store::segment::{HEADER_BLOCK_BYTES, partition_directory};

use crate::failover::wait;
use crate::run::World;

const NODES: usize = 3;
const WAY_NS: (u64, u64) = (50_000, 150_000);
pub const PARTITION: Partition = (TopicId([1; 16]), PartitionIndex(0));

/// Three replicas of one log, of which several segments are committed everywhere.
pub fn world(seed: u64) -> World {
    let mut world = World::with(Prng::new(seed), NODES, NODES, 1, WAY_NS);
    (0..NODES).for_each(|node| world.start(node));
    wait(&mut world, |world| {
        (0..NODES).all(|node| {
            let core = world
                .machines
                .service(replica(world, node))
                .expect("it runs");
            let log = core.logs[&PARTITION];
            let segments = core.store.segments(log);
            let committed = core.store.committed_end(log);
            segments.filter(|it| it.next_offset <= committed).count() > 2
        })
    });
    world
}

/// The core that has the replica of a node.
pub fn replica(world: &World, node: usize) -> Place {
    let mut services = world.machines.services();
    let has_it = |(place, core): &(Place, &crate::core::Core)| {
        place.machine == node && core.logs.contains_key(&PARTITION)
    };
    services.find(has_it).expect("every node has a replica").0
}

/// A bit flips in a batch of the first segment.
pub fn damage(world: &mut World, node: usize, batch: usize) {
    world.nodes[node].is_corrupt = true;
    let directory = partition_directory("topic-1", PARTITION.0, PARTITION.1);
    let disk = world.machines.disk(node);
    let mut paths = disk.paths(&directory).into_iter();
    let path = paths.find(|path| path.ends_with(".log"));
    disk.damage(&path.expect("its first segment"), |bytes| {
        let mut at = HEADER_BLOCK_BYTES as usize;
        for _ in 0..batch {
            let header = BatchHeader::parse(&bytes[at..]);
            at += header.expect("a batch").total_bytes();
        }
        bytes[at + 65] ^= 1;
    });
}

/// The scrubber of a node begins to read everything.
fn scrub(world: &mut World, node: usize) {
    let place = replica(world, node);
    world.machines.step(place, |core, now, _| {
        core.store.set_scrub(ScrubConfig {
            bytes_per_second: 1 << 30,
            interval_ms: 0,
        });
        core.store.request_scrub(now.wall_ms + 1);
    });
}

pub fn repaired(world: &World, node: usize) -> u64 {
    let core = world.machines.service(replica(world, node));
    core.expect("it runs").replicator.repaired().batches
}

#[test]
fn every_replica_is_repaired_from_others_which_lack_something_else() {
    for seed in 0..6 {
        let mut world = world(seed);
        let place = replica(&world, 0);
        let core = world.machines.service(place).expect("it runs");
        let committed = core.store.committed_end(core.logs[&PARTITION]);
        for node in 0..NODES {
            damage(&mut world, node, 1 + 2 * node);
            scrub(&mut world, node);
        }
        wait(&mut world, |world| {
            (0..NODES).all(|node| repaired(world, node) > 0)
        });
        for node in 0..NODES {
            let place = replica(&world, node);
            let disk = world.machines.disk(node).clone();
            let core = world.machines.service(place).expect("it runs");
            let log = core.logs[&PARTITION];
            assert_eq!(core.store.holes(log), []);
            let mut upto = Offset::ZERO;
            let mut visit = |header: &BatchHeader, _: &[u8]| upto = header.next_offset();
            // The last ones may not be on the disk yet.
            let _ = core.store.scan(&disk, log, Offset::ZERO, &mut visit);
            assert!(upto >= committed, "{upto}");
        }
    }
}

/// As when an earlier leader deleted the records, and this one did not hear of it.
#[test]
fn a_leader_deletes_a_hole_whose_records_the_followers_have_deleted() {
    let mut world = world(3);
    let leader = world.leaders(PARTITION)[0];
    for node in (0..NODES).filter(|node| *node != leader.machine) {
        let place = replica(&world, node);
        world.machines.step(place, |core, _, _| {
            let log = core.logs[&PARTITION];
            let second = core.store.segments(log).nth(1).expect("it has several");
            core.store.follow_log_start(log, second.base_offset);
        });
    }
    world.pass(100_000_000);
    damage(&mut world, leader.machine, 3);
    scrub(&mut world, leader.machine);
    wait(&mut world, |world| {
        let core = world.machines.service(leader).expect("it runs");
        let log = core.logs[&PARTITION];
        core.store.log_start(log) > Offset::ZERO && core.store.holes(log).is_empty()
    });
}

/// Nothing is made up, and somebody has to know.
#[test]
fn what_every_replica_has_lost_halts_the_partition() {
    let mut world = world(7);
    // The marks of every replica cover the batch: after them it would count as torn.
    world.pass(50_000_000);
    // Nobody has it in memory.
    (0..NODES).for_each(|node| world.kill(node));
    for node in 0..NODES {
        crate::run::replay_journal(world.machines.disk(node));
        damage(&mut world, node, 3);
        world.start(node);
        scrub(&mut world, node);
    }
    let core = |world: &World, node| {
        let core = world.machines.service(replica(world, node));
        core.expect("it runs").halted.clone()
    };
    wait(&mut world, |world| {
        let is_led = !world.leaders(PARTITION).is_empty();
        is_led && (0..NODES).all(|node| core(world, node) == [PARTITION])
    });
    let leader = world.leaders(PARTITION)[0];
    let appended = world
        .machines
        .step(leader, |core, now, _| core.append(now, PARTITION, 0));
    assert!(appended.flatten().is_none(), "it takes no more");
}
