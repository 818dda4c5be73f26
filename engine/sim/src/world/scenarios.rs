//! Runs with one chosen fault or situation, as named tests.

use highwater_base::disk::{BootDisk, DiskError};
use highwater_meta::METADATA_TOPIC;
use highwater_sim_machines::network::Datagrams;
use highwater_store::segment::HEADER_BLOCK_BYTES;

use super::*;
use crate::client::TOPIC;
use crate::durable::logs_of;
use crate::plan::Profile;
use crate::programs::{self, mover};
use crate::shape::Situation;

mod availability;
mod everyday;
mod replicas;

const SEEDS: std::ops::Range<u64> = 1..7;
const SECOND: u64 = 1_000 * MS;

/// Three replicas of each partition, and a producer of so many rounds that has had its first response.
fn at_work(seed: u64, rounds: u64, datagrams: Datagrams) -> World {
    at_work_with(seed, rounds, |shape| shape.datagrams = datagrams)
}

fn at_work_with(seed: u64, rounds: u64, adjust: impl FnOnce(&mut Shape)) -> World {
    let plan = Plan {
        profile: Profile::Disks,
        nodes: Some(3),
        without: [Kind::Retention, Kind::MixedDefaults, Kind::ManyPartitions].into(),
        ..Plan::of(seed)
    };
    let mut prng = Prng::new(seed);
    let mut shape = Shape {
        datagrams: Datagrams::Arrive,
        pace_ms: 20,
        disk_fate: DiskFate::Intact,
        ..Shape::draw(&plan, &mut prng)
    };
    adjust(&mut shape);
    let mut world = World::new(&plan, shape, &mut prng);
    world.add_program("creator", programs::create_topic);
    world.add_program("producer", |it| programs::produce(it, rounds, prng));
    world.heal();
    world.settle("a record is acknowledged", |world| {
        world.acknowledged() > 0 && world.are_in_sync()
    });
    world
}

impl World {
    /// The latest leader of each partition that any core knows.
    fn leaders(&self) -> Vec<(usize, Epoch)> {
        let partitions = self.logs().into_keys();
        partitions.filter_map(|it| self.leader_of(it)).collect()
    }

    fn are_replicas_empty(&self) -> bool {
        let mut replicas = self.logs().into_values().flatten();
        replicas.all(|(_, [start, _, end])| start == end)
    }

    /// The machine that leads the first partition.
    fn a_leader(&self) -> usize {
        self.leaders()[0].0
    }

    /// Lets time pass; the most elections that a partition has had in it.
    fn elections_within(&mut self, ns: u64) -> usize {
        let mut seen: Vec<Vec<_>> = self.leaders().into_iter().map(|it| vec![it]).collect();
        for _ in 0..ns / (5 * MS) {
            self.pass(5 * MS);
            for (seen, leader) in seen.iter_mut().zip(self.leaders()) {
                seen.push(leader);
                seen.dedup();
            }
        }
        seen.iter().map(|seen| seen.len() - 1).max().unwrap_or(0)
    }

    /// Others come to lead all that a node has led, and the producer goes on with them.
    fn check_relieved(&mut self, node: usize, within_ns: u64) {
        let is_relieved = |world: &World| world.leaders().iter().all(|it| it.0 != node);
        assert!(self.pass_until(20 * SECOND, is_relieved), "{self}");
        let sent = self.scene.borrow().oracle.records.sent_count();
        let goes_on = |world: &World| world.acknowledged() > sent + 100;
        assert!(self.pass_until(within_ns, goes_on), "{self}");
        self.end();
    }
}

/// The same records and the same faults, three times.
#[test]
fn what_is_stored_is_the_same_whatever_becomes_of_gossip() {
    for seed in SEEDS {
        let stored = [Datagrams::Arrive, Datagrams::Lost, Datagrams::Garbled].map(|datagrams| {
            let mut world = at_work(seed, 300, datagrams);
            for _ in 0..20 {
                world.pass(200 * MS);
                world.fail_somehow();
            }
            world.heal();
            world.settle("all is sent", World::are_clients_done);
            world.end();
            world.scene.borrow().oracle.records.stored()
        });
        assert!(stored[0].len() > 500);
        assert!(
            stored[0] == stored[1] && stored[0] == stored[2],
            "seed {seed}"
        );
    }
}

#[test]
fn no_leader_is_replaced_for_what_gossip_says() {
    for (seed, datagrams) in SEEDS.zip([Datagrams::Lost, Datagrams::Garbled].into_iter().cycle()) {
        let mut world = at_work(seed, 100, Datagrams::Arrive);
        world.pass(2 * SECOND);
        world.machines.network.datagrams = datagrams;
        assert_eq!(world.elections_within(10 * SECOND), 0, "seed {seed}");
    }
}

#[test]
fn lost_packets_and_a_node_that_stands_still_raise_no_storm_of_elections() {
    for seed in SEEDS {
        let mut world = at_work(seed, 2_000, Datagrams::Arrive);
        world.machines.network.loss_percent = 5;
        world.machines.stop_for(world.a_leader(), 20 * SECOND);
        let elections = world.elections_within(30 * SECOND);
        assert!((1..=2).contains(&elections), "seed {seed}: {elections}");
        world.end();
    }
}

#[test]
fn a_node_whose_disk_is_full_is_relieved() {
    for seed in SEEDS {
        let mut world = at_work(seed, u64::MAX, Datagrams::Arrive);
        let node = world.a_leader();
        world.machines.disk(node).full = true;
        world.check_relieved(node, 10 * SECOND);
    }
}

#[test]
fn a_node_whose_disk_takes_nothing_is_relieved() {
    for seed in SEEDS {
        let mut world = at_work(seed, u64::MAX, Datagrams::Arrive);
        let node = world.a_leader();
        world.machines.stall_disk_for(node, 30 * SECOND);
        world.check_relieved(node, 10 * SECOND);
    }
}

#[test]
fn a_node_one_of_whose_cores_stands_still_is_relieved() {
    let mut tried = 0;
    for seed in SEEDS {
        let mut world = at_work(seed, u64::MAX, Datagrams::Arrive);
        let (machine, core) = (world.a_leader(), CoreId(1));
        if world
            .machines
            .stop_core_for(Place { machine, core }, 60 * SECOND)
        {
            // A client whose connection is on that core waits for its own timeout.
            world.check_relieved(machine, 45 * SECOND);
            tried += 1;
        }
    }
    assert!(tried > 0, "some leader has two cores");
}

#[test]
fn a_copy_of_the_metadata_log_counts_only_when_it_is_whole() {
    let is_copying = |world: &mut World| !world.machines.disk(0).paths(COPY_PATH).is_empty();
    for seed in SEEDS {
        let mut world = at_work(seed, 300, Datagrams::Arrive);
        world.pass(SECOND);
        world.machines.kill(0);
        let directory = format!("topics/{METADATA_TOPIC}");
        world
            .machines
            .disk(0)
            .remove(&directory)
            .expect("it is in memory");
        // The power fails later each time.
        for ms in 0.. {
            assert!(ms < 1_000, "{world}");
            let noted = world.machines.disk(0).read(COPY_PATH, 0, &mut [0]);
            world.start(0);
            if !is_copying(&mut world) {
                assert_ne!(
                    (ms, noted),
                    (0, Err(DiskError::NotFound)),
                    "the loss is found"
                );
                assert_ne!(noted, Ok(0), "seed {seed}: the copy was not whole");
                break;
            }
            world.pass(ms * MS);
            world.machines.lose_power(0);
        }
        world.end();
    }
}

/// Plays a situation on three nodes, without random faults, once for each of so many seeds.
fn play(situation: Situation, seeds: u64) -> Counts {
    let mut counts = Counts::default();
    for seed in 1..=seeds {
        let plan = Plan {
            profile: Profile::Disks,
            nodes: Some(3),
            until_ms: Some(0),
            without: [
                Kind::Retention,
                Kind::ManyPartitions,
                Kind::InterruptedStarts,
            ]
            .into(),
            ..Plan::of(seed)
        };
        let mut prng = Prng::new(seed);
        let shape = Shape {
            situation: Some(situation),
            disk_fate: match situation.loses_disks() {
                true => DiskFate::Intact,
                false => DiskFate::Corrupted,
            },
            clients: vec![Kind::StockProducers, Kind::Producers, Kind::Consumers],
            ..Shape::draw(&plan, &mut prng)
        };
        println!("seed {seed}");
        counts += run_shaped(&plan, shape, prng).counts;
    }
    counts
}

#[test]
fn paused_followers_cost_no_record_and_duplicate_none() {
    assert!(play(Situation::PausedFollowers, 12).paused_followers > 0);
}

#[test]
fn a_reset_replica_stores_no_batch_again() {
    assert!(play(Situation::ResetReplica, 12).reset_replicas > 0);
}

#[test]
fn a_corrupt_tail_beside_a_lagging_replica_loses_no_record() {
    assert!(play(Situation::CorruptTail, 20).corrupt_tails > 0);
}

#[test]
fn a_corrupt_metadata_log_beside_a_lagging_voter_loses_no_topic() {
    assert!(play(Situation::CorruptMetadata, 20).corrupt_marks > 0);
}

#[test]
fn corruption_under_a_running_leader_is_never_served() {
    assert!(play(Situation::CorruptLeader, 8).live_corruptions > 0);
}

#[test]
fn reformatted_nodes_never_replace_the_history_of_a_survivor() {
    assert!(play(Situation::TwoEmptyDisks, 8).reformatted_majorities > 0);
}

#[test]
fn a_node_with_other_voters_changes_no_history() {
    assert!(play(Situation::OtherVoters, 6).other_voters > 0);
}

#[test]
fn a_member_that_is_restored_from_a_backup_is_not_let_in() {
    assert!(play(Situation::RestoredBackup, 6).restored_backups > 0);
}

/// The process on the backup counts its starts as the former one did, and finds that one's registration.
#[test]
fn a_member_that_is_restored_from_a_backup_leads_nothing() {
    for seed in SEEDS {
        let mut world = with_clients(seed, &[Kind::Recyclers]);
        let node = world.a_leader();
        world.kill(node);
        let backup = world.machines.disk(node).clone();
        world.restore_health();

        // More metadata follow the registration, so the copy applies it some turns before its rejection.
        world.pass(500 * MS);
        world.kill(node);
        *world.machines.disk(node) = backup;
        world.machines.may_be_rejected.push(node);
        world.start(node);
        for _ in 0..10_000 {
            world.pass(MS / 10);
            let mut shards = world.machines.services().filter(|it| it.0.machine == node);
            let has_joined = shards.any(|it| it.1.describe_membership().starts_with("Some"));
            assert!(!has_joined, "seed {seed}");
        }
        assert!(
            world.counts().fatal_exits > 0,
            "seed {seed}: it is rejected"
        );
    }
}

#[test]
fn a_controller_keeps_its_metadata_until_its_own_disk_has_the_snapshot() {
    for seed in 1..=12 {
        let mut world = with_clients(seed, &[Kind::Recyclers]);
        world.add_program("observer", programs::find_controller);
        world.pass(10 * MS);
        let controller = world.scene.borrow().controller.expect("it was found");
        world.machines.slow_disk_for(controller, 5 * SECOND);
        for _ in 0..5_000 {
            world.pass(MS);
            let mut shards = world
                .machines
                .services()
                .filter(|it| it.0.machine == controller);
            let shard = shards.next().expect("it runs").1;
            assert!(
                shard.metadata_log_start() < shard.metadata_applied_and_durable().map(|it| it.1),
                "seed {seed}"
            );
        }
    }
}

/// A node that is down with corrupt segments, whose records have expired on the others since.
fn with_expired_hole(seed: u64, corrupt: fn(&mut Vec<u8>)) -> World {
    let (mut world, node) = (expiring(seed), seed as usize % 3);
    world.pass(300 * MS);
    world.kill(node);
    let disk = world.machines.disk(node);
    for path in disk.paths("topics/orders/") {
        disk.damage(&path, corrupt);
    }
    world.pass(4 * SECOND);
    world
}

#[test]
fn a_follower_is_in_sync_once_its_hole_is_deleted() {
    for seed in SEEDS {
        let mut world = with_expired_hole(seed, |bytes| {
            bytes.iter_mut().skip(4_200).for_each(|it| *it = 0);
        });
        world.start(seed as usize % 3);

        // The leader's probes would also report the deletion, but only after about a second.
        let is_in_sync = world.pass_until(900 * MS, |it| it.are_all_ready() && it.are_in_sync());
        assert!(is_in_sync, "seed {seed}:\n{world}");
    }
}

#[test]
fn a_leader_deletes_a_hole_whose_records_have_expired_on_the_others() {
    for seed in SEEDS {
        let mut world = with_expired_hole(seed, |bytes| {
            bytes.iter_mut().skip(4_200).take(1).for_each(|it| *it ^= 1);
        });
        // Its log is as long as that of the one other node that starts, so it leads some partitions.
        (0..3).for_each(|node| world.kill(node));
        world.start(seed as usize % 3);
        world.start((seed + 1 + seed / 3 % 2) as usize % 3);
        world.pass(15 * SECOND);
        world.settle("both replicas are empty", World::are_replicas_empty);
        world.heal();
        world.add_program("producer", |it| programs::produce(it, 5, Prng::new(seed)));
        world.settle("all is sent", World::are_clients_done);
    }
}

#[test]
fn a_replica_that_lost_its_marks_and_its_oldest_segment_deletes_nothing() {
    for seed in SEEDS {
        let mut world = at_work(seed, 200, Datagrams::Arrive);
        // Each leader epoch has a segment of its own.
        for node in 0..3 {
            world.pass(300 * MS);
            world.kill(node);
            world.pass(SECOND);
            world.restore_health();
        }
        world.settle("all is sent", World::are_clients_done);
        let node = seed as usize % 3;
        world.kill(node);
        let disk = world.machines.disk(node);
        for path in disk.paths("marks/") {
            disk.damage(&path, Vec::clear);
        }
        let mut logs = logs_of(disk, TOPIC);
        logs.retain(|_, segments| segments.len() > 1);
        assert!(!logs.is_empty(), "seed {seed}");
        for segments in logs.values() {
            disk.remove(&segments[0].path).expect("it is in memory");
        }
        world.corrupted = Some(node);
        world.restore_health();
        world.add_program("elector", mover::elect_preferred_leaders);
        world.end();
    }
}

#[test]
fn a_recovered_survivor_keeps_what_it_had_and_reuses_no_producer_id() {
    assert!(play(Situation::LostMajority, 8).recoveries > 0);
}

/// Three nodes with a few records that expire after a second.
fn expiring(seed: u64) -> World {
    let plan = Plan {
        profile: Profile::Disks,
        nodes: Some(3),
        ..Plan::of(seed)
    };
    let mut prng = Prng::new(plan.seed);
    let shape = Shape {
        retention_ms: Some(1_000),
        ..Shape::draw(&plan, &mut prng)
    };
    let mut world = World::new(&plan, shape, &mut prng);
    world.add_program("creator", programs::create_topic);
    world.add_program("producer", |it| programs::produce(it, 5, prng));
    world.heal();
    world.settle("all is sent", World::are_clients_done);
    assert!(world.acknowledged() > 0);
    world
}

#[test]
fn followers_of_an_idle_partition_delete_what_has_expired() {
    expiring(1).settle("all replicas are empty", World::are_replicas_empty);
}

/// Three healthy nodes with these clients beside the first producer.
fn with_clients(seed: u64, clients: &[Kind]) -> World {
    let plan = Plan {
        profile: Profile::Disks,
        nodes: Some(3),
        without: [Kind::Retention, Kind::ManyPartitions].into(),
        ..Plan::of(seed)
    };
    let mut prng = Prng::new(seed);
    let shape = Shape {
        clients: clients.to_vec(),
        pace_ms: 10,
        ..Shape::draw(&plan, &mut prng)
    };
    let mut world = World::new(&plan, shape, &mut prng);
    world.invite(&mut prng);
    world.heal();
    world.settle("a record is acknowledged", |it| it.acknowledged() > 0);
    world
}

#[test]
fn a_node_starts_after_a_topic_was_deleted_and_created_again() {
    for seed in 1..=16 {
        let mut world = with_clients(seed, &[Kind::Recyclers]);
        for node in [0, 1, 2, 0, 1, 2] {
            // On a slow disk the node's committed mark is often still before the deletion.
            world.machines.slow_disk_for(node, 2 * SECOND);
            let before = world.counts().recreated_topics;
            world.pass_until(2 * SECOND, |it| it.counts().recreated_topics > before);

            world.kill(node);
            world.heal();
            world.settle("all nodes are ready", World::are_all_ready);
        }
        assert!(world.counts().recreated_topics > 0);
        world.end();
    }
}

/// A replica of `__consumer_offsets` becomes the leader before it has repaired a hole.
#[test]
fn a_coordinator_loads_its_groups_only_after_a_repair() {
    for seed in 1..=12 {
        let mut world = with_clients(seed, &[Kind::Committers; 3]);
        world.settle("offsets are read", |it| it.counts().offsets_read > 20);
        world.pass(SECOND);
        (0..3).for_each(|node| world.kill(node));
        let node = seed as usize % 3;
        let disk = world.machines.disk(node);
        // Many holes take longer to repair than the election takes.
        for segment in logs_of(disk, "__consumer_offsets").into_values().flatten() {
            let mut end = HEADER_BLOCK_BYTES as usize;
            for (at, batch) in segment.batches.iter().enumerate() {
                end += batch.total_bytes();
                if (segment.batches.len() - at) % 4 != 0 {
                    disk.damage(&segment.path, |bytes| bytes[end - 1] ^= 1);
                }
            }
        }
        world.corrupted = Some(node);
        world.heal();
        world.pass(2 * SECOND);
        world.end();
    }
}

#[test]
fn a_node_that_lost_its_marks_serves_offsets_once_it_has_caught_up() {
    for node in 0..3 {
        let mut world = with_clients(1, &[Kind::Committers; 3]);
        world.settle("offsets are read", |it| it.counts().offsets_read > 20);
        world.scene.borrow_mut().is_busy = false;
        world.pass(SECOND);
        world.kill(node);
        let disk = world.machines.disk(node);
        for path in disk.paths("marks/") {
            disk.damage(&path, Vec::clear);
        }
        world.heal();
        world.settle("all are in sync", |it| {
            it.are_all_ready() && it.are_in_sync()
        });
        world.pass(SECOND);
        world.add_program("elector", mover::elect_preferred_leaders);
        world.end();
    }
}

/// The marks do not say yet that the assignment is committed, so startup begins with metadata that lack it.
#[test]
fn a_new_replica_outlasts_a_crash_right_after_its_assignment() {
    let replicas = |world: &World| {
        let mut found = Vec::new();
        for (partition, logs) in world.logs() {
            found.extend(logs.iter().map(|it| (partition, it.0.machine)));
        }
        found
    };
    for seed in SEEDS {
        let mut world = with_clients(seed, &[Kind::Movers]);
        world.pass(SECOND);
        let arrived = (0..60_000).find_map(|_| {
            let before = replicas(&world);
            world.pass(MS);
            let mut now = replicas(&world).into_iter();
            now.find(|it| !before.contains(it) && before.iter().any(|known| known.0 == it.0))
        });
        let (partition, node) = arrived.expect("a partition moves");
        world.kill(node);
        world.start(node);
        assert!(replicas(&world).contains(&(partition, node)), "seed {seed}");
        world.end();
    }
}
