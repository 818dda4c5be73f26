//! Racks that fail, and nodes that stay away. No operator repairs anything here.

use std::collections::BTreeSet;

use highwater_balancer::Report;
use highwater_base::NodeId;
use highwater_base::prng::Prng;
use highwater_broker::shard::Shard;
use highwater_consensus::Assignment;

use super::{MS, World};
use crate::client::TOPIC;
use crate::node::{id_of, machine_of};
use crate::programs;
use crate::shape::{Racks, pick};

/// Within this time after a rack fails, every partition has a leader elsewhere.
const FAILOVER_MS: u64 = 5_000;

impl World {
    /// The active controller, unless that is a dead node or one that is cut off.
    pub(super) fn controller_outside(&self, away: &[usize]) -> Option<(usize, &Shard)> {
        let shards = self
            .machines
            .services()
            .map(|(place, shard)| (place.machine, shard));
        shards
            .filter(|(machine, _)| !away.contains(machine))
            .find(|(_, shard)| shard.metadata_voters().is_some())
    }

    /// Whether nodes other than these have the controller, and lead all partitions.
    pub(super) fn are_all_led_outside(&self, away: &[usize]) -> bool {
        let is_elsewhere = |known: &Assignment| {
            (known.leader).is_some_and(|it| !away.contains(&machine_of(it.node.0)))
        };
        self.controller_outside(away)
            .is_some_and(|(_, shard)| shard.assignments().all(|(_, it)| is_elsewhere(it)))
    }

    fn controller_report(&self) -> Option<Report> {
        let (machine, shard) = self.controller_outside(&[])?;
        shard.balancer_report(self.machines.now_on(machine))
    }

    fn racks(&self) -> &Racks {
        self.shape.racks.as_ref().expect("the run has racks")
    }

    fn rack_of(&self, node: NodeId) -> usize {
        self.racks().of_nodes[machine_of(node.0)]
    }

    /// Whether the voters, and the replicas of every partition, would survive the failure of any rack.
    pub(super) fn survives_any_rack(&self) -> bool {
        let survive = |nodes: &[NodeId]| {
            let inside = |rack| nodes.iter().filter(|it| self.rack_of(**it) == rack).count();
            (0..3).all(|rack| 2 * inside(rack) < nodes.len())
        };
        self.controller_outside(&[]).is_some_and(|(_, shard)| {
            let is_settled = |it: &Assignment| it.former.is_empty() && survive(it.quorum.voters());
            shard.metadata_voters().is_some_and(|it| survive(&it))
                && shard.assignments().all(|(_, it)| is_settled(it))
        })
    }

    /// Whether the first preferred rack other than `failed` leads the topic, if there is such a rack.
    fn is_led_as_preferred(&self, failed: Option<usize>, away: &[usize]) -> bool {
        let preferred = self
            .racks()
            .preferred
            .iter()
            .find(|it| Some(**it) != failed);
        let Some((best, (_, shard))) = preferred.zip(self.controller_outside(away)) else {
            return preferred.is_none();
        };
        let mut of_topic = shard
            .assignments()
            .filter(|(it, _)| Some(it.0) == shard.topic_id(TOPIC));
        of_topic.all(|(_, known)| {
            known
                .leader
                .is_some_and(|it| self.rack_of(it.node) == *best)
        })
    }

    pub(super) fn settle_racks(&mut self) {
        self.settle("any rack can fail, and the preferred one leads", |world| {
            world.survives_any_rack() && world.is_led_as_preferred(None, &[])
        });
    }

    pub(super) fn play_with_racks(&mut self, detail: &mut Prng) {
        // Only a cluster that has all its nodes and replicas promises to survive a rack.
        self.heal();
        self.settle("the cluster is whole", |world| {
            world.are_all_ready()
                && world.acknowledged() > 0
                && world.are_in_sync()
                && world.survives_any_rack()
        });
        match detail.below(8) {
            0 => self.maintain_for_long(detail),
            1..=3 => self.fail_rack(detail),
            _ => self.lose_nodes(detail),
        }

        for node in std::mem::take(&mut self.dead) {
            self.start_or_lose_power(node);
        }
    }

    pub(super) fn let_die(&mut self, node: usize, detail: &mut Prng) {
        self.dead.insert(node);
        self.disturb(FAILOVER_MS * MS);
        match detail.chance(1, 2) {
            _ if !self.machines.is_running(node) => {}
            true => self.kill(node),
            false => self.lose_power(node),
        }
    }

    pub(super) fn settle_progress(&mut self) {
        let before = self.acknowledged();
        self.settle("more records are acknowledged", |it| {
            it.acknowledged() > before
        });
    }

    fn fail_rack(&mut self, detail: &mut Prng) {
        // The faults before may leave a node stalled or unhealthy for a while.
        self.settle("the cluster is at rest", |world| {
            let report = world.controller_report();
            report.is_some_and(|it| it.is_balanced)
                && world.survives_any_rack()
                && world.are_in_sync()
        });

        let rack = detail.below(3) as usize;
        let (inside, outside): (Vec<usize>, Vec<usize>) =
            (0..self.shape.nodes).partition(|node| self.racks().of_nodes[*node] == rack);
        self.note(|| format!("rack {rack} fails"));
        self.counts().failed_racks += 1;
        if detail.chance(1, 2) {
            inside.iter().for_each(|node| self.let_die(*node, detail));
        } else {
            for (a, b) in inside
                .iter()
                .flat_map(|a| outside.iter().map(move |b| (*a, *b)))
            {
                self.machines.network.cut(a, b, u64::MAX / 2);
                self.machines.network.cut(b, a, u64::MAX / 2);
            }
        }

        let has_failed_over =
            self.pass_until(FAILOVER_MS * MS, |it| it.are_all_led_outside(&inside));
        assert!(
            has_failed_over,
            "the cluster stops without rack {rack}:\n{self}"
        );
        self.settle_progress();

        // Healing may move the replicas of a rack of one node, and the leaders with them.
        if inside.len() > 1 {
            self.settle("the next preferred rack leads", |it| {
                it.is_led_as_preferred(Some(rack), &inside)
            });
        }
        self.pass(detail.below(2 * self.racks().healing_delay_ms * MS));
        self.machines.network.heal();
    }

    /// The nodes that have a replica or a vote, by the controller.
    fn needed_nodes(&self) -> Option<BTreeSet<usize>> {
        let (_, shard) = self.controller_outside(&[])?;
        let replicas = shard.assignments().flat_map(|(_, it)| it.replicas());
        let nodes = replicas.chain(shard.metadata_voters()?);
        Some(nodes.map(|node| machine_of(node.0)).collect())
    }

    /// Nodes die one after another, while other faults go on. Each time the cluster becomes whole.
    fn lose_nodes(&mut self, detail: &mut Prng) {
        let deaths = (self.shape.nodes - 3).min(1 + detail.below(2) as usize);
        for _ in 0..deaths {
            let alive = Vec::from_iter((0..self.shape.nodes).filter(|it| !self.dead.contains(it)));
            self.let_die(pick(detail, &alive), detail);
            if detail.chance(1, 2) {
                self.pass(detail.below(self.racks().healing_delay_ms * MS));
                self.fail_for(self.shape.faults_ms / 2);
                self.heal();
            }

            self.settle("the cluster does without its dead nodes", |world| {
                let is_whole = |(_, known): (_, &Assignment)| {
                    known.former.is_empty() && known.quorum.voters().len() == known.target.factor()
                };
                // Until the controller has given a node up, new topics may still get replicas there.
                let healing = world.controller_report().and_then(|it| it.healing);
                healing.is_some_and(|it| it.lost_nodes.len() == world.dead.len())
                    && world
                        .needed_nodes()
                        .is_some_and(|it| it.is_disjoint(&world.dead))
                    && (world.controller_outside(&[]))
                        .is_some_and(|(_, it)| it.assignments().all(is_whole))
            });
            self.counts().healed_nodes += 1;
            self.settle_progress();
        }
    }

    /// A node in maintenance is not lost, however long it is down.
    fn maintain_for_long(&mut self, detail: &mut Prng) {
        let node = detail.below(self.shape.nodes as u64) as usize;
        self.set_node_mode(node, "maintenance");
        self.let_die(node, detail);
        self.counts().long_maintenances += 1;

        let is_lost = |world: &World| {
            let healing = world.controller_report().and_then(|it| it.healing);
            healing.is_some_and(|it| it.lost_nodes.contains(&id_of(node).0))
        };
        let is_lost = self.pass_until((self.racks().healing_delay_ms + 1_500) * MS, is_lost);
        assert!(!is_lost, "a node in maintenance counts as lost:\n{self}");

        self.dead.remove(&node);
        self.start(node);
        self.set_node_mode(node, "active");
    }

    fn set_node_mode(&mut self, node: usize, mode: &'static str) {
        const NAME: &str = "operator of modes";
        self.add_program(NAME, |scene| {
            programs::set_node_mode(scene, id_of(node).0, mode)
        });
        self.settle("the mode is set", |world| {
            world
                .scene
                .borrow()
                .unfinished
                .values()
                .all(|it| *it != NAME)
        });
    }
}
