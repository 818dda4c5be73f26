//! When the controller heals. `outages` decides which nodes need it, and `repairs` finds the moves.

use highwater_balancer::{Layout, Substitutes};
use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now};
use highwater_consensus::Assignment;
use highwater_meta::config::balancer::NodeMode;

use super::outages::{Durations, Losses};
use super::repairs::Repairs;
use super::{Balancing, PATIENCE, Phase, after, is_up};
use crate::core::Core;

/// What the controller remembers for healing.
#[derive(Debug, Default)]
pub(super) struct Healing {
    down: Durations,
    filling: Durations,
    losses: Losses,
    /// No disk gets relief until then, because the reports do not show the last moves yet.
    relief_at_ns: u64,
}

/// The setting, or else the default of a new cluster.
fn is_on(core: &Core) -> bool {
    let switch = core.image.dynamic().healing_switch(&core.node.config);
    switch.unwrap_or(core.image.cluster.heals_by_default())
}

fn delay_ms(core: &Core) -> u64 {
    core.image.dynamic().healing_delay_ms(&core.node.config)
}

impl Balancing {
    /// Notes the nodes that are down and the disks that are filling, and starts over if the losses change.
    pub(super) fn note_outages(&mut self, core: &mut Core, now: Now) {
        let nodes = core.image.cluster.nodes().map(|it| it.incarnation.node);
        let down = Vec::from_iter(nodes.filter(|node| {
            let is_expected = core.image.mode_of(*node) == NodeMode::Maintenance && !mutant("B84");
            !is_up(core, now, *node) && !is_expected
        }));
        self.healing.down.note(now, &down);

        let filling = self.disks.iter().filter(|(_, disk)| disk.is_filling());
        let filling = Vec::from_iter(filling.map(|(it, _)| it.node));
        self.healing.filling.note(now, &filling);
        let is_leaving = |known: &Assignment, node: &NodeId| {
            known.former.contains(node) && !known.target.nodes.contains(node)
        };
        let is_relief =
            |(_, known): (_, &Assignment)| filling.iter().any(|it| is_leaving(known, it));
        if core.image.cluster.automatic_moves().any(is_relief) {
            self.healing.relief_at_ns = after(core, now, PATIENCE);
        }

        let losses = if is_on(core) {
            let has_replicas = |node| self.findings.replicas.get(&node) != Some(&0);
            let nodes = core.image.cluster.nodes().count();
            Losses::of(
                &self.healing.down,
                (now, delay_ms(core)),
                nodes,
                has_replicas,
            )
        } else {
            Losses::default()
        };
        if losses != self.healing.losses {
            self.adopt_losses(core, losses);
        }
    }

    fn adopt_losses(&mut self, core: &mut Core, losses: Losses) {
        let former = &self.healing.losses;
        for node in losses.nodes.difference(&former.nodes) {
            tracing::warn!(
                node = node.0,
                "a node has been down for healing.delay.ms; other nodes get its replicas and its vote"
            );
        }
        if losses.is_held_back && !former.is_held_back {
            tracing::warn!("healing holds back, because too many nodes are down; start them");
        }

        let nodes = losses.nodes.iter().copied().collect();
        core.replicator_mut().set_lost_nodes(nodes);
        self.healing.losses = losses;

        // A survey or a plan in progress has counted on other nodes.
        self.moves.forget_queued();
        self.phase = Phase::Idle;
        self.survey_at_ns = 0;
    }

    pub fn lost_nodes(&self) -> Vec<i32> {
        self.healing.losses.nodes.iter().map(|it| it.0).collect()
    }

    /// Whether a node is lost, and other nodes have its replicas.
    pub(super) fn is_given_up(&self, node: NodeId) -> bool {
        self.healing.losses.nodes.contains(&node) && self.findings.replicas.get(&node) == Some(&0)
    }

    /// `is_calm`: no node is absent, and no partition is moving.
    pub(super) fn begin_repairs(
        &self,
        core: &Core,
        now: Now,
        layout: &Layout,
        is_calm: bool,
    ) -> Repairs {
        let replicas = |node| self.findings.replicas.get(&NodeId(node)).copied();
        let mut substitutes = Substitutes::new(layout, |node| replicas(node).unwrap_or(0));
        // The disks' reports lack most of what is still being copied.
        for (partition, known) in core.image.cluster.automatic_moves() {
            let bytes = self.loads.get(&partition).map_or(0, |it| it.weight_bytes());
            for node in known.replicas().filter(|it| known.is_arriving(*it)) {
                substitutes.add(node.0, bytes);
            }
        }

        let mut filling =
            (self.healing.filling).lasting(now, PATIENCE * core.node.config.balancer_delay_ms);
        let relieves = is_on(core) && now.reached(self.healing.relief_at_ns);
        filling.retain(|node| {
            relieves && core.is_up(node.0) && core.image.mode_of(*node) != NodeMode::Maintenance
        });
        Repairs {
            substitutes,
            lost: self.healing.losses.nodes.clone(),
            filling: filling.into_iter().map(|node| (node, Vec::new())).collect(),
            spreads: is_on(core) && is_calm && !self.is_on,
            keeps_racks: !self.is_on,
            ..Repairs::default()
        }
    }

    pub(super) fn queue_repairs(&mut self, core: &Core, now: Now, repairs: Repairs) {
        self.moves.rebuilds = repairs.rebuilds;
        if !repairs.corrections.is_empty() {
            tracing::info!(
                partitions = repairs.corrections.len(),
                "moving replicas off a filling disk, or into more racks"
            );
            self.moves.corrections = repairs.corrections;
            self.healing.relief_at_ns = after(core, now, PATIENCE);
        }
    }

    pub(super) fn healing_report(&self, core: &Core) -> highwater_balancer::Healing {
        let (losses, stranded) = (&self.healing.losses, self.findings.stranded);
        highwater_balancer::Healing {
            is_on: is_on(core),
            delay_ms: delay_ms(core),
            lost_nodes: self.lost_nodes(),
            is_held_back: losses.is_held_back,
            partitions_left: stranded.all,
            without_leader: stranded.without_leader,
            without_space: stranded.without_space,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use highwater_meta::record::MetadataRecord;
    use highwater_store::StoreConfig;

    use super::*;
    use crate::test_shard::TestShard;

    #[test]
    fn a_node_in_maintenance_does_not_count_as_down() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1]);
        let (now, core) = (test.now, &mut test.shard.core);
        core.image.apply(&MetadataRecord::BrokerConfig {
            node_id: Some(3),
            config: vec![(highwater_wire::NODE_MODE.into(), "maintenance".into())],
        });
        for node in [2, 3] {
            core.cluster_view().lose(now, NodeId(node));
        }

        let mut balancing = Balancing::default();
        balancing.note_outages(core, now);
        let down = balancing.healing.down.lasting(now, 0);
        assert_eq!(down, BTreeSet::from([NodeId(2)]));
    }
}
