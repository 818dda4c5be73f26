//! Runs with one chosen fault: what gossip may and may not do, and who leads when a node ails.

use highwater_base::disk::DiskError;
use highwater_base::{Epoch, NodeId};
use highwater_meta::METADATA_TOPIC;

use super::*;
use crate::cluster::node::id_of;

const SEEDS: std::ops::Range<u64> = 1..7;
/// Who makes the topic, and one producer.
const CLIENTS: usize = 2;
const SECOND: u64 = 1_000 * MS;

/// Three replicas of each partition, and a producer of so many rounds that has had its first answer.
fn at_work(seed: u64, rounds: u64, datagrams: Datagrams) -> World {
    let mut world = World::new(Profile::Disks, seed, false);
    world.machines.network.datagrams = datagrams;
    Lan::spawn(guests::create_topic(Rc::clone(&world.scene)));
    Lan::spawn(guests::produce(
        Rc::clone(&world.scene),
        (1, rounds),
        Prng::new(seed),
    ));
    world.heal();
    world.settle("a record is acknowledged", |world| {
        world.acknowledged() > 0 && world.are_in_sync()
    });
    world
}

impl World {
    fn acknowledged(&self) -> u64 {
        self.scene.promises.borrow().acknowledged
    }

    /// Of each partition the latest leader that any core knows.
    fn leaders(&self) -> Vec<(NodeId, Epoch)> {
        let latest = |partition| {
            let known = self
                .machines
                .services()
                .filter_map(|it| it.1.assignment(partition))
                .filter_map(|it| Some((it.leader?.node, it.epoch)));
            known.max_by_key(|it| it.1)
        };
        self.logs().into_keys().filter_map(latest).collect()
    }

    /// The machine that leads the first partition.
    fn a_leader(&self) -> usize {
        let leader = self.leaders()[0].0;
        (0..NODES)
            .find(|node| id_of(*node) == leader)
            .expect("it is one of them")
    }

    /// Lets time pass; the most elections that a partition has had in it.
    fn elections_within(&mut self, ns: u64) -> usize {
        let mut seen: Vec<Vec<_>> = self.leaders().into_iter().map(|it| vec![it]).collect();
        for _ in 0..ns / (5 * MS) {
            self.pass_until(self.now_ns() + 5 * MS, |_| false);
            for (seen, leader) in seen.iter_mut().zip(self.leaders()) {
                seen.push(leader);
                seen.dedup();
            }
        }
        seen.iter().map(|seen| seen.len() - 1).max().unwrap_or(0)
    }

    /// Others come to lead all that a node has led, and the producer goes on with them.
    fn check_relieved(&mut self, node: usize, within_ns: u64) {
        let is_relieved = |world: &World| world.leaders().iter().all(|it| it.0 != id_of(node));
        assert!(
            self.pass_until(self.now_ns() + 20 * SECOND, is_relieved),
            "{self}"
        );
        let sent = self.scene.sent.borrow().len() as u64;
        let goes_on = |world: &World| world.acknowledged() > sent + 100;
        assert!(
            self.pass_until(self.now_ns() + within_ns, goes_on),
            "{self}"
        );
        self.end(CLIENTS);
    }
}

/// The same records and the same faults, three times.
#[test]
fn what_is_stored_is_the_same_whatever_becomes_of_gossip() {
    for seed in SEEDS {
        let stored = [Datagrams::Arrive, Datagrams::Lost, Datagrams::Garbled].map(|datagrams| {
            let mut world = at_work(seed, 300, datagrams);
            for _ in 0..20 {
                world.pass_until(world.now_ns() + 200 * MS, |_| false);
                world.fail_somehow();
            }
            world.heal();
            world.settle("all is sent", |world| *world.scene.done.borrow() == CLIENTS);
            world.end(CLIENTS);
            world.scene.stored.take().expect("it was read")
        });
        assert!(stored[0].values().flatten().count() > 500);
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
        world.pass_until(world.now_ns() + 2 * SECOND, |_| false);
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
        world.end(CLIENTS);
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
        world.pass_until(world.now_ns() + SECOND, |_| false);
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
            world.pass_until(world.now_ns() + ms * MS, |_| false);
            world.machines.lose_power(0);
        }
        world.end(CLIENTS);
    }
}
