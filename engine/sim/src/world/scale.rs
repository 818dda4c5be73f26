//! One large cluster in three racks: it forms, rests, and loses a node and then a rack. The result says
//! what the controller has done in each phase, so that runs of different sizes show how its work grows.

use std::fmt;

use highwater_base::prng::Prng;
use highwater_sim_machines::Usage;

use super::{MS, World};
use crate::plan::{Plan, Profile};
use crate::programs;
use crate::shape::{Racks, Shape};

const REST_MS: u64 = 2_000;

/// What the controller has done in one phase.
#[derive(Clone, Copy, Debug)]
pub struct Phase {
    pub ms: u64,
    /// Partitions that got another leader.
    pub elections: usize,
    pub usage: Usage,
}

/// The result of a run.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    pub nodes: usize,
    pub partitions: usize,
    pub rest: Phase,
    pub node_failure: Phase,
    pub rack_failure: Phase,
}

impl fmt::Display for Figures {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{} nodes, {} partitions", self.nodes, self.partitions)?;
        let phases = [
            ("at rest", self.rest),
            ("a node fails", self.node_failure),
            ("a rack fails", self.rack_failure),
        ];
        for (
            name,
            Phase {
                ms,
                elections,
                usage,
            },
        ) in phases
        {
            writeln!(
                out,
                "{name}: {ms} ms, {elections} elections; the controller has {} turns, {} units of \
                 work, and {} sends of {} KiB",
                usage.turns,
                usage.work,
                usage.sends,
                usage.sent_bytes >> 10
            )?;
        }
        Ok(())
    }
}

/// Runs a cluster with a topic of so many partitions for each node.
///
/// # Panics
/// When the cluster does not form, or does not fail over.
#[must_use]
pub fn run(nodes: usize, partitions_per_node: i32, prints: bool) -> Figures {
    let plan = Plan {
        profile: Profile::Racks,
        prints,
        ..Plan::of(1)
    };
    let mut prng = plan.prng();
    let shape = Shape {
        nodes,
        partitions: nodes as i32,
        racks: Some(Racks {
            of_nodes: (0..nodes).map(|node| node % 3).collect(),
            preferred: Vec::new(),
            healing_delay_ms: 900_000,
        }),
        is_large: true,
        has_seeds: false,
        retention_ms: None,
        short_default: None,
        ..Shape::draw(&plan, &mut prng)
    };
    let mut world = World::new(&plan, shape, &mut prng);
    world.fill(partitions_per_node, prng);

    let (controller, shard) = world
        .controller_outside(&[])
        .expect("the cluster is at rest");
    let partitions = shard.assignments().count();
    let rest = world.measure(controller, &[], |world| world.pass(REST_MS * MS));

    // The controller survives, so that one machine has all the work.
    let rack = Vec::from_iter((0..nodes).filter(|node| node % 3 == (controller + 1) % 3));
    let node_failure = world.fail_over(controller, &rack[..1]);
    let rack_failure = world.fail_over(controller, &rack);

    let before = world.acknowledged();
    world.settle("more records are acknowledged", |it| {
        it.acknowledged() > before
    });
    Figures {
        nodes,
        partitions,
        rest,
        node_failure,
        rack_failure,
    }
}

impl World {
    fn fill(&mut self, partitions_per_node: i32, prng: Prng) {
        self.heal();
        self.settle("all nodes are ready", World::are_all_ready);

        let nodes = self.shape.nodes;
        self.add_program("creator", programs::create_topic);
        self.add_program("filler", |it| {
            programs::create_idle_topics(it, nodes, partitions_per_node)
        });
        self.settle("the topics are created", |it| {
            it.scene.borrow().unfinished.is_empty()
        });

        self.add_program("producer", |it| programs::produce(it, u64::MAX, prng));
        self.settle("any rack can fail", |it| {
            it.acknowledged() > 0 && it.survives_any_rack()
        });
        self.pass(REST_MS * MS);
    }

    fn fail_over(&mut self, controller: usize, failed: &[usize]) -> Phase {
        let phase = self.measure(controller, failed, |world| {
            for node in failed {
                if world.machines.is_running(*node) {
                    world.kill(*node);
                }
            }
            world.settle("other nodes lead", |it| it.are_all_led_outside(failed));
        });
        self.pass(REST_MS * MS);
        phase
    }

    fn measure(
        &mut self,
        controller: usize,
        failed: &[usize],
        act: impl FnOnce(&mut World),
    ) -> Phase {
        let (_, shard) = self
            .controller_outside(&[])
            .expect("the cluster is at rest");
        let leaders = shard.assignments().filter_map(|(_, it)| it.leader);
        let elections = leaders
            .filter(|it| failed.contains(&crate::node::machine_of(it.node.0)))
            .count();
        let (began_ns, before) = (self.now_ns(), self.machines.usage(controller));

        act(self);

        let present = self.controller_outside(&[]).map(|(machine, _)| machine);
        assert_eq!(present, Some(controller), "the controller stays in office");
        let after = self.machines.usage(controller);
        Phase {
            ms: (self.now_ns() - began_ns) / MS,
            elections,
            usage: Usage {
                turns: after.turns - before.turns,
                work: after.work - before.work,
                sends: after.sends - before.sends,
                sent_bytes: after.sent_bytes - before.sent_bytes,
            },
        }
    }
}
