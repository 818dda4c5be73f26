//! What goes wrong in a run of three nodes, and how it ends.

use std::rc::Rc;

use highwater_base::CoreId;
use highwater_base::prng::Prng;
use highwater_client::driver::Runtime;
use highwater_sim_machines::Place;

use super::{MS, NODES, SETTLE_MS, World};
use crate::cluster::lan::Lan;
use crate::cluster::node::id_of;
use crate::cluster::profile::Profile;
use crate::cluster::{replacer, rot};

/// A node that is an hour behind would refuse records for their timestamps.
const JUMP_MS_MAX: u64 = 50 * 60 * 1_000;

impl World {
    pub(super) fn fail_somehow(&mut self) {
        let node = self.faults.below(NODES as u64) as usize;
        match (self.profile, self.faults.below(24)) {
            (Profile::Disks, 0..10) | (Profile::Mixed, 0..2) => self.fail_disk(node),
            (Profile::Clocks, 0..10) | (Profile::Mixed, 2) => self.set_clock_wrong(node),
            (_, 23) if self.machines.is_running(node) => {
                self.note(|| format!("node {node} is shut down"));
                self.counts.shutdowns += 1;
                self.machines.shut_down(node);
            }
            _ => self.fail_node(node),
        }
    }

    fn fail_disk(&mut self, node: usize) {
        match self.faults.below(6) {
            0 => {
                self.note(|| format!("the disk of node {node} is full"));
                self.counts.full_disks += 1;
                self.machines.disk(node).full = true;
            }
            1 => {
                let ns = self.faults.below(4_500 * MS) >> self.faults.below(3);
                self.note(|| format!("the disk of node {node} stalls for {} ms", ns / MS));
                self.counts.stalled_disks += 1;
                self.machines.stall_disk_for(node, ns);
            }
            2 => self.rot(),
            _ => self.machines.disk(node).full = false,
        }
    }

    fn set_clock_wrong(&mut self, node: usize) {
        let percent = 25 << self.faults.below(5);
        let ahead_ms = self.faults.below(2 * JUMP_MS_MAX) as i64 - JUMP_MS_MAX as i64;
        self.note(|| format!("the clock of node {node} runs at {percent} %, {ahead_ms} ms ahead"));
        self.counts.wrong_clocks += 1;
        self.scene.has_wrong_clocks.replace(true);
        self.set_clock(node, percent, ahead_ms);
    }

    fn set_clock(&mut self, node: usize, percent: u64, ahead_ms: i64) {
        let now = self.machines.now();
        let clock = self.machines.clock(node);
        clock.set_rate(now, percent);
        clock.ahead_ms = ahead_ms;
    }

    /// No fault lasts any longer.
    pub(super) fn heal(&mut self) {
        self.machines.network.heal();
        for node in 0..NODES {
            self.machines.disk(node).full = false;
            self.set_clock(node, 100, 0);
            self.machines.stop_for(node, 0);
            self.start(node);
        }
    }

    /// Its process, its power or its network.
    fn fail_node(&mut self, node: usize) {
        let other = self.faults.below(NODES as u64 + 1) as usize;
        let now_ns = self.now_ns();
        match self.faults.below(24) {
            0..4 if self.machines.is_running(node) => {
                self.note(|| format!("node {node} is killed"));
                self.counts.kills += 1;
                self.machines.kill(node);
            }
            4..6 if self.machines.is_running(node) => {
                self.note(|| format!("node {node} loses power"));
                self.counts.power_losses += 1;
                self.machines.lose_power(node);
            }
            6 => {
                self.note(|| "all nodes lose power".to_owned());
                self.counts.all_at_once += 1;
                (0..NODES).for_each(|node| self.machines.lose_power(node));
            }
            0..12 => self.start(node),
            12..14 => {
                let ns = self.faults.below(1_500 * MS);
                self.note(|| format!("node {node} stands still for {} ms", ns / MS));
                self.counts.standstills += 1;
                self.machines.stop_for(node, ns);
            }
            14..17 if node != other => {
                let until_ns = now_ns + self.faults.below(2_000 * MS);
                self.note(|| format!("nothing gets from {node} to {other}"));
                self.counts.cut_ways += 1;
                self.machines.network.cut(node, other, until_ns);
            }
            17..20 => {
                self.counts.resets += 1;
                self.machines.network.break_any(now_ns);
            }
            20..22 => {
                let until_ns = now_ns + self.faults.below(3_000 * MS);
                self.note(|| format!("clients reach node {node}, and other nodes do not"));
                self.counts.cut_off += 1;
                let network = &mut self.machines.network;
                for other in (0..NODES).filter(|other| *other != node) {
                    network.cut(node, other, until_ns);
                    network.cut(other, node, until_ns);
                }
            }
            22 => self.rot(),
            23 => {
                let (core, ns) = (CoreId(other as u16 % 2), self.faults.below(2_000 * MS));
                self.note(|| format!("core {core} of node {node} stands still for {} ms", ns / MS));
                let place = Place {
                    machine: node,
                    core,
                };
                self.counts.stalled_cores += u64::from(self.machines.stop_core_for(place, ns));
            }
            _ => {}
        }
    }

    /// The process of a node is killed, and bits flip on its disk.
    pub(super) fn rot(&mut self) {
        let Some(node) = self.rotting else {
            return;
        };
        self.machines.kill(node);
        let flipped = rot::flip_bits(self.machines.disk(node), &mut self.luck);
        self.note(|| format!("node {node} is killed, and {flipped} bits flip on its disk"));
        self.counts.flipped_bits += flipped;
        let in_journal = rot::flip_in_journal(self.machines.disk(node), &mut self.luck);
        self.counts.damaged_journals += u64::from(in_journal);
        *self.scene.has_rot.borrow_mut() |= flipped > 0 || in_journal;
        rot::lose_files(self.machines.disk(node), &mut self.luck);
    }

    /// A disk is gone, and another one takes its place.
    pub(super) fn lose_disk(&mut self) {
        let node = self.luck.below(NODES as u64) as usize;
        self.replace_disk(node);
    }

    /// The first registration of a lost disk may have been on its way when the operator was told that there
    /// is none. Then the new disk is turned away, and he does it all once more.
    pub(super) fn replace_again_if_turned_away(&mut self) {
        let Some(node) = self.replaced else { return };
        let has_replicas = |world: &World| {
            let mut shards = world.machines.services().filter(|it| it.0.machine == node);
            shards.any(|it| !it.1.replicated_logs().is_empty())
        };
        if !self.pass_until(self.now_ns() + SETTLE_MS * MS, has_replicas) {
            let done = *self.scene.done.borrow();
            self.replace_disk(node);
            self.settle("it is replaced", |world| *world.scene.done.borrow() > done);
        }
    }

    fn replace_disk(&mut self, node: usize) {
        self.replaced = Some(node);
        self.note(|| format!("node {node} loses its disk"));
        self.counts.disks_lost += 1;
        self.is_unlucky = false;
        self.without_disk = Some(node);
        self.machines.lose_power(node);
        self.nodes[node].format(self.machines.disk(node));
        let (scene, prng) = (Rc::clone(&self.scene), Prng::new(self.luck.next_u64()));
        Lan::spawn(replacer::replace_disk(scene, id_of(node).0, prng));
    }
}
