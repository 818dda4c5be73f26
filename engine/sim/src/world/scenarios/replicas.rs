//! Replicas that are away while their partition goes on, or while others need them.

use highwater_base::Offset;
use highwater_client::calls::{DeleteTopic, ProduceBatch, Target};
use highwater_wire::records::RecordBatchBuilder;

use super::*;
use crate::programs::queue_script;
use crate::shape::{Compacted, Racks};

/// Ready nodes without topics or clients. The topic will have one partition with three replicas.
fn idle(nodes: usize, adjust: impl FnOnce(&mut Shape)) -> World {
    let plan = Plan {
        profile: Profile::Disks,
        nodes: Some(nodes),
        without: [
            Kind::Retention,
            Kind::MixedDefaults,
            Kind::InterruptedStarts,
        ]
        .into(),
        ..Plan::of(1)
    };
    let mut prng = Prng::new(plan.seed);
    let mut shape = Shape {
        founders: 3,
        partitions: 1,
        replication_factor: 3,
        datagrams: Datagrams::Arrive,
        pace_ms: 20,
        scrubs: false,
        disk_fate: DiskFate::Intact,
        ..Shape::draw(&plan, &mut prng)
    };
    adjust(&mut shape);

    let mut world = World::new(&plan, shape, &mut prng);
    world.heal();
    world.settle("all nodes are ready", World::are_all_ready);
    world
}

impl World {
    /// The node that leads the only partition of a topic.
    fn leader_of_topic(&self, name: &str) -> usize {
        let id = self.machines.services().find_map(|it| it.1.topic_id(name));
        let partition = (
            id.expect("the topic exists"),
            highwater_base::PartitionIndex(0),
        );
        self.leader_of(partition).expect("it has a leader").0
    }

    /// The log start of a node's only replica, the base of its generation, and its end.
    fn only_replica_on(&self, node: usize) -> Option<[Offset; 3]> {
        let mut shards = self.machines.services().filter(|it| it.0.machine == node);
        shards.find_map(|(_, shard)| {
            let (store, (_, log)) = (shard.store(), shard.replicated_logs().pop()?);
            let base = store.generation_id(log).map_or(Offset::ZERO, |it| it.base);
            Some([store.log_start(log), base, store.log_end(log)])
        })
    }

    fn produce_rounds(&mut self, rounds: u64) {
        let prng = Prng::new(rounds);
        self.run_to_end("producer", |it| programs::produce(it, rounds, prng), 0);
    }
}

#[test]
fn a_replica_that_ends_before_the_base_is_reset_with_the_generation() {
    let mut world = idle(3, |shape| {
        shape.compacted = Some(Compacted {
            keys: 20,
            deletes: false,
            delete_retention_ms: 3_600_000,
            map_bytes: 64 << 10,
            settings: vec![("segment.ms", "20"), ("max.compaction.lag.ms", "200")],
        });
    });
    world.run_to_end("creator", programs::create_topic, 0);
    world.produce_rounds(5);
    let leader = world.a_leader();
    let follower = (leader + 1) % 3;
    let [.., former_end] = world.only_replica_on(follower).expect("it has a replica");
    world.kill(follower);

    world.produce_rounds(50);
    world.settle("the leader has compacted all records", |world| {
        let replica = world.only_replica_on(leader);
        replica.is_some_and(|[_, base, end]| base == end && end > former_end)
    });
    let compacted = world.only_replica_on(leader);

    world.start(follower);
    world.settle("the follower has caught up", |world| {
        let replica = world.only_replica_on(follower);
        let start = replica.map_or(Offset::ZERO, |[start, ..]| start);
        assert_eq!(
            start,
            Offset::ZERO,
            "it takes compacted records for deleted"
        );
        replica == compacted
    });
    world.end();
}

#[test]
fn a_rejected_job_stays_in_its_queue_until_its_dead_letter_is_committed() {
    let mut world = idle(3, |_| {});
    world.run_to_end("operator", queue_script::prepare, 0);
    world.pass(SECOND);
    world.kill(world.leader_of_topic(queue_script::LETTERS));
    world.pass(3 * SECOND);

    world.run_to_end("worker", queue_script::reject, 0);
    world.pass(3 * SECOND);
    assert_eq!(
        world.run_to_end("observer", queue_script::queue_start, 0),
        Some(0)
    );

    world.heal();
    world.pass(5 * SECOND);
    assert_eq!(
        world.run_to_end("observer", queue_script::letters, 0),
        Some(1)
    );
    assert_eq!(
        world.run_to_end("observer", queue_script::queue_start, 0),
        Some(1)
    );
}

#[test]
fn a_client_renews_metadata_from_a_time_without_a_leader() {
    let mut world = idle(3, |shape| shape.replication_factor = 1);
    world.run_to_end("creator", programs::create_topic, 0);
    world.pass(SECOND);
    world.kill(world.a_leader());
    world.pass(3 * SECOND);
    let connect = async |scene| {
        let client = programs::connect(&scene).await;
        client.refresh(None).await.expect("two nodes are up");
        client
    };
    let client = world.run_to_end("client", connect, 0);
    assert!(client.with_metadata(|it| it.leader(TOPIC, 0).is_err()));

    world.heal();
    world.pass(3 * SECOND);
    let produce = |_| async move {
        let mut batch = RecordBatchBuilder::new();
        batch.append(client.now().wall_ms, None, Some(b"value"), &[]);
        let call = ProduceBatch {
            topic: TOPIC,
            partition: 0,
            batch: &batch.finish(),
        };
        client.call_leader(TOPIC, 0, &call).await
    };
    assert_eq!(world.run_to_end("client", produce, 0), Ok(0));
}

/// The other two racks have the controller and a majority of the replicas.
#[test]
fn a_partitioned_rack_with_most_nodes_sends_its_clients_away() {
    let mut world = idle(5, |shape| {
        shape.has_seeds = true;
        shape.racks = Some(Racks {
            of_nodes: vec![0, 0, 0, 1, 2],
            preferred: vec![0],
            healing_delay_ms: 3_600_000,
        });
    });
    world.run_to_end("creator", programs::create_topic, 0);
    world.add_program("producer", |it| {
        programs::produce(it, u64::MAX, Prng::new(1))
    });
    world.settle_racks();
    world.settle("a record is acknowledged", |it| {
        it.acknowledged() > 0 && it.are_in_sync()
    });

    for (inside, outside) in (0..3).flat_map(|inside| [(inside, 3), (inside, 4)]) {
        world.machines.network.cut(inside, outside, u64::MAX / 2);
        world.machines.network.cut(outside, inside, u64::MAX / 2);
    }
    let sent = world.scene.borrow().oracle.records.sent_count();
    world.settle("the producer goes on", |it| it.acknowledged() > sent + 100);
}

fn controller_of(world: &World) -> usize {
    world.controller_outside(&[]).expect("one is active").0
}

/// Core 0 may apply a deletion when the other cores have stopped replicating. The invariants of
/// replication, which run after every turn, find a replica whose log is gone.
#[test]
fn a_stopping_node_closes_the_replicas_of_a_deleted_topic() {
    // The pause of core 0 ends in each phase of the other cores' shutdown.
    for pause_ms in (100..2_400).step_by(250) {
        let mut world = idle(3, |shape| shape.partitions = 6);
        let controller = controller_of(&world);
        let node = (controller + 1) % 3;
        let [first, second] = [0, 1].map(|core| Place {
            machine: node,
            core: CoreId(core),
        });
        while world.machines.service(second).is_none() {
            world.kill(node);
            world.start(node);
        }
        world.settle("all nodes are ready", World::are_all_ready);
        world.run_to_end("creator", programs::create_topic, 0);
        world.pass(200 * MS);

        world.machines.stop_core_for(first, pause_ms * MS);
        world.machines.shut_down(node);
        world.kept_down = Some(node);
        world.add_program("deleter", |scene| async move {
            let client = programs::connect_from(&scene, controller).await;
            let name = TOPIC.to_owned();
            let deleted = client.call(Target::Controller, &DeleteTopic { name }).await;
            deleted.expect("two voters commit it");
        });
        world.settle("the node has stopped", |it| !it.machines.is_running(node));
        world.heal();
        world.settle("no replica is left", |it| {
            it.are_all_ready() && it.logs().is_empty()
        });
    }
}
