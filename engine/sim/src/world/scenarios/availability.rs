//! Load is not failure, and a partition is available whenever enough of its replicas are.

use super::*;

/// One partition with a producer that does not stop.
fn one_partition(seed: u64, nodes: usize, replication_factor: i16) -> World {
    let plan = Plan {
        profile: Profile::Disks,
        nodes: Some(nodes),
        without: [Kind::Retention, Kind::MixedDefaults, Kind::ManyPartitions].into(),
        ..Plan::of(seed)
    };
    let mut prng = Prng::new(seed);
    let shape = Shape {
        founders: 3,
        partitions: 1,
        replication_factor,
        datagrams: Datagrams::Arrive,
        pace_ms: 20,
        disk_fate: DiskFate::Intact,
        ..Shape::draw(&plan, &mut prng)
    };
    let mut world = World::new(&plan, shape, &mut prng);
    world.heal();
    world.settle("all nodes are ready", World::are_all_ready);
    world.add_program("creator", programs::create_topic);
    world.add_program("producer", |it| programs::produce(it, u64::MAX, prng));
    world.settle("a record is acknowledged", |it| {
        it.acknowledged() > 0 && it.are_in_sync()
    });
    world
}

impl World {
    fn followers(&self) -> Vec<usize> {
        let replicas = self.logs().into_values().next().expect("a partition");
        let nodes = replicas.into_iter().map(|it| it.0.machine);
        nodes.filter(|it| *it != self.a_leader()).collect()
    }

    fn cut_link(&mut self, a: usize, b: usize) {
        let until_ns = self.now_ns() + 30 * SECOND;
        self.machines.network.cut(a, b, until_ns);
        self.machines.network.cut(b, a, until_ns);
    }

    /// Records that are sent from now on are acknowledged.
    fn check_goes_on(&mut self, within_ns: u64) {
        let sent = self.scene.borrow().oracle.records.sent_count();
        let goes_on = |world: &World| world.acknowledged() > sent + 100;
        assert!(self.pass_until(within_ns, goes_on), "{self}");
    }
}

#[test]
fn saturated_links_cause_no_election() {
    for seed in 1..4 {
        let mut world = at_work(seed, 300, Datagrams::Arrive);
        for node in 0..3 {
            world.machines.network.limit_bandwidth(node, Some(200_000));
        }
        for producer in 0..8 {
            let prng = Prng::new(seed * 100 + producer);
            world.add_program("producer", |it| programs::produce(it, 300, prng));
        }
        assert_eq!(world.elections_within(3 * SECOND), 0, "seed {seed}");
        let sent = world.scene.borrow().oracle.records.sent_count();
        assert!(
            world.acknowledged() < sent * 3 / 4,
            "seed {seed}: no overload"
        );
        assert_eq!(world.elections_within(3 * SECOND), 0, "seed {seed}");
        world.end();
    }
}

#[test]
fn a_leader_outlasts_a_bad_link_to_the_controller() {
    let mut tried = 0;
    for seed in SEEDS {
        let mut world = one_partition(seed, 3, 3);
        world.add_program("observer", programs::find_controller);
        world.pass(100 * MS);
        let controller = world.scene.borrow().controller.expect("it was found");
        if controller != world.a_leader() {
            world.cut_link(controller, world.a_leader());
            assert_eq!(world.elections_within(20 * SECOND), 0, "seed {seed}");
            world.check_goes_on(SECOND);
            world.end();
            tried += 1;
        }
    }
    assert!(tried > 0);
}

#[test]
fn a_leader_that_can_commit_needs_no_controller() {
    for seed in SEEDS {
        let mut world = one_partition(seed, 3, 1);
        let leader = world.a_leader();
        for node in (0..3).filter(|it| *it != leader) {
            world.kill(node);
        }
        world.pass(5 * SECOND);
        world.check_goes_on(2 * SECOND);
        world.end();
    }
}

#[test]
fn a_leader_without_followers_is_replaced() {
    for seed in SEEDS {
        let mut world = one_partition(seed, 5, 3);
        let leader = world.a_leader();
        for follower in world.followers() {
            world.cut_link(leader, follower);
        }
        world.check_relieved(leader, 10 * SECOND);
    }
}

#[test]
fn five_replicas_survive_the_loss_of_two_founders() {
    for seed in SEEDS {
        let mut world = one_partition(seed, 5, 5);
        world.pass(5 * SECOND);
        world.kill(seed as usize % 3);
        world.kill((seed as usize + 1) % 3);
        world.pass(2 * SECOND);
        world.add_program("observer", programs::find_controller);
        world.check_goes_on(10 * SECOND);
        let controller = world.scene.borrow().controller;
        assert!(
            controller.is_some_and(|it| world.machines.is_running(it)),
            "seed {seed}"
        );
        world.end();
    }
}

#[test]
fn a_full_follower_does_not_stop_a_partition() {
    for (seed, replicas) in SEEDS.zip([2, 3].into_iter().cycle()) {
        let mut world = one_partition(seed, 3, replicas);
        let follower = world.followers()[0];
        world.machines.disk(follower).full = true;
        world.pass(8 * SECOND);
        world.check_goes_on(5 * SECOND);
        world.end();
    }
}

#[test]
fn the_metadata_log_is_shortened_while_a_voter_is_away() {
    let start = |world: &World| {
        let shards = world.machines.services().filter(|it| it.0.machine != 1);
        shards.filter_map(|it| it.1.metadata_log_start()).max()
    };
    for seed in SEEDS {
        // The other two nodes take a snapshot every few records.
        let mut world = with_clients(seed, &[Kind::Producers, Kind::Administrators]);
        world.kill(1);
        for _ in 0..3 {
            let before = start(&world);
            assert!(
                world.pass_until(20 * SECOND, |it| start(it) > before),
                "seed {seed}"
            );
        }
        world.end();
    }
}

#[test]
fn a_voter_that_waits_for_a_snapshot_still_votes() {
    let start_on = |world: &World, node| {
        let mut shards = world.machines.services().filter(|it| it.0.machine == node);
        shards.find_map(|it| it.1.metadata_log_start())
    };
    let mut tried = 0;
    for seed in 1..4 {
        let mut world = with_clients(seed, &[Kind::Producers, Kind::Administrators]);
        world.kill(1);
        for _ in 0..3 {
            let before = start_on(&world, 0);
            assert!(
                world.pass_until(20 * SECOND, |it| start_on(it, 0) > before),
                "seed {seed}"
            );
        }
        // The node ends a little later after each start, until that finds its log emptied.
        for step in 0..200 {
            world.start(1);
            let mut shards = world.machines.services().filter(|it| it.0.machine == 1);
            let (applied, durable) = shards
                .find_map(|it| it.1.metadata_applied_and_durable())
                .expect("it runs");
            drop(shards);
            if start_on(&world, 1) == Some(durable) && applied == durable {
                world.kill(0);
                let directory = format!("topics/{METADATA_TOPIC}");
                world
                    .machines
                    .disk(0)
                    .remove(&directory)
                    .expect("it is in memory");
                world.start(0);
                world.kill(2);
                world.end();
                tried += 1;
                break;
            }
            world.pass(step * MS / 10);
            world.kill(1);
        }
    }
    assert!(tried > 0);
}
