//! Nodes with seeds. No operator formats, joins, replaces or balances anything here.

use std::collections::BTreeMap;

use highwater_base::ClusterId;
use highwater_base::prng::Prng;
use highwater_gossip::discovery::Admission;
use highwater_gossip::seeker::{ROUND_MS, Seeker};
use highwater_sim_machines::network::{Arrival, Network};

use super::{MS, World};
use crate::client::TOPIC;
use crate::node::id_of;
use crate::plan::Kind;
use crate::shape::DiskFate;

#[derive(Default)]
pub(super) struct Formation {
    /// The processes on unformatted disks, each with the time of its next round.
    seekers: BTreeMap<usize, (Seeker, u64)>,
    /// The node that joins only when the others have data.
    late: Option<usize>,
}

impl World {
    pub(super) fn hold_back_last_node(&mut self) {
        self.formation.late = (self.shape.founders..self.shape.nodes)
            .next_back()
            .filter(|_| self.shape.has_seeds);
    }

    pub(super) fn start_seeking(&mut self, node: usize) {
        if self.formation.late != Some(node) {
            self.note(|| format!("node {} looks for its cluster", node + 1));
            self.formation
                .seekers
                .insert(node, (self.nodes[node].seeker(&mut self.prng), 0));
            self.machines.inboxes.insert(node, Vec::new());
        }
    }

    /// Returns whether the node was looking for its cluster.
    pub(super) fn stop_seeking(&mut self, node: usize) -> bool {
        self.machines.inboxes.remove(&node);
        self.formation.seekers.remove(&node).is_some()
    }

    /// Returns when the next round is due.
    pub(super) fn run_seekers(&mut self) -> Option<u64> {
        let (now_ns, mut admitted) = (self.now_ns(), Vec::new());
        for (node, (seeker, round_ns)) in &mut self.formation.seekers {
            let network = &mut self.machines.network;
            for arrival in self.machines.inboxes.entry(*node).or_default().drain(..) {
                if let Arrival::Datagram(from, bytes) = arrival
                    && let Some(response) = seeker.receive(from, &bytes)
                {
                    network.send_datagram(now_ns, *node, from, response);
                }
            }
            if now_ns >= *round_ns {
                *round_ns = now_ns + ROUND_MS * MS;
                let (probe, leads) = seeker.next_round();
                for to in (0..self.shape.founders)
                    .map(Network::address)
                    .chain(leads.iter().copied())
                {
                    network.send_datagram(now_ns, *node, to, probe.clone());
                }
            }
            admitted.extend(seeker.admission().map(|it| (*node, it.clone())));
        }
        admitted
            .into_iter()
            .for_each(|(node, admission)| self.admit(node, admission));
        self.formation.seekers.values().map(|it| it.1).min()
    }

    fn admit(&mut self, node: usize, admission: Admission) {
        self.note(|| format!("node {} is admitted: {admission:?}", node + 1));
        assert_eq!(
            admission.node,
            id_of(node).0,
            "a node gets the id of its address"
        );
        let mut members = self.nodes.iter().filter_map(|it| it.admission.as_ref());
        assert!(
            members.all(|it| it.cluster == admission.cluster),
            "a second cluster is founded beside a member"
        );
        self.stop_seeking(node);
        if self.prng.chance(1, 8) && self.plan.has(Kind::InterruptedStarts) {
            return self.start_seeking(node);
        }
        let disk = self.machines.disk_for_start(node);
        disk.full = false;
        self.nodes[node].write_superblock(disk, ClusterId(admission.cluster));
        self.nodes[node].admission = Some(admission);
        self.counts().admissions += 1;
        self.start_or_lose_power(node);
    }

    /// Constant faults would prevent the founding, so they pause until the first seed has decided on it.
    pub(super) fn fail_until_founded(&mut self) {
        if self.shape.has_seeds && self.nodes[0].admission.is_none() {
            self.fail_for(self.shape.faults_ms / 4);
            self.pass_until(10_000 * MS, |it| it.nodes[0].admission.is_some());
        }
    }

    /// The last node joins, and a node comes back on an empty disk. Its former disk may be mounted again
    /// during the replacement.
    pub(super) fn change_nodes(&mut self, detail: &mut Prng) {
        if let Some(node) = self.formation.late.take() {
            self.start(node);
            self.pass(detail.below(2_000 * MS));
            self.fail_for(self.shape.faults_ms / 4);
        }
        if self.shape.disk_fate != DiskFate::Lost || !self.plan.has(Kind::LostDisks) {
            return;
        }
        let node = detail.below(self.shape.nodes as u64) as usize;
        self.counts().lost_disks += 1;
        self.lose_power(node);
        let former = (
            self.machines.disk(node).clone(),
            self.nodes[node].admission.clone(),
        );
        self.replace_disk(node);
        self.start(node);
        let is_admitted = self.pass_until((1_500 + detail.below(3_000)) * MS, |it| {
            it.nodes[node].admission.is_some()
        });
        if !is_admitted && former.1.is_some() && detail.chance(1, 2) {
            self.note(|| format!("node {} gets its former disk back", node + 1));
            self.counts().returned_disks += 1;
            self.stop_seeking(node);
            (*self.machines.disk(node), self.nodes[node].admission) = former;
            self.start(node);
        }
    }

    /// The balancer comes to rest. Unless an operator has interfered, the topic is then even and has all
    /// its replicas.
    pub(super) fn settle_balance(&mut self) {
        if !self.shape.has_seeds {
            return;
        }
        let report = |world: &World| {
            let mut shards = world.machines.services();
            let report = shards
                .find_map(|(place, it)| it.balancer_report(world.machines.now_on(place.machine)));
            report.filter(|it| {
                it.is_balanced
                    && it.refills_left == 0
                    && it.layout.active_nodes().count() == world.shape.nodes
            })
        };

        self.settle("the cluster is balanced", |world| report(world).is_some());
        let report = report(self).expect("it was there just now");
        self.counts().automatic_moves += report.moves_started;
        // Racks of different sizes get different shares.
        if self.shape.racks.is_some() {
            return self.settle_racks();
        }
        let (_, partitions) = report
            .layout
            .topics
            .iter()
            .find(|it| it.0 == TOPIC)
            .expect("it was created");
        if partitions.iter().any(|it| it.is_pinned) {
            return;
        }
        let factor = self.shape.replication_factor as usize;
        assert!(
            partitions.iter().all(|it| it.replicas.len() == factor),
            "replicas are missing: {partitions:?}"
        );
        for holders in [1, factor] {
            let count = |node| {
                partitions
                    .iter()
                    .filter(|it| it.replicas[..holders].contains(&id_of(node).0))
                    .count()
            };
            let counts = (0..self.shape.nodes).map(count);
            assert!(
                counts.clone().max() <= counts.min().map(|it| it + 1),
                "the topic is uneven: {partitions:?}"
            );
        }
    }
}
