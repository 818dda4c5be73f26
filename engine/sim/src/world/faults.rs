//! Random faults. Each draws its details from a generator of its own, so that leaving one kind out does not
//! change the others.

use highwater_base::CoreId;
use highwater_base::prng::Prng;
use highwater_sim_machines::Place;

use super::{MS, Recovery, WORK_NS, World};
use crate::plan::{Kind, Profile};
use crate::shape::pick;

/// A node that is an hour behind would reject records for their timestamps.
const JUMP_MS_MAX: u64 = 50 * 60 * 1_000;
/// After a fault of its disk, processor or link a node may need this long to catch up.
const CATCH_UP_MS: u64 = 1_000;

/// Each fault with its weight: in general, in the profile `disks`, and in the profile `clocks`.
const FAULTS: [(Kind, [u64; 3]); 18] = [
    (Kind::Kills, [8, 8, 8]),
    (Kind::PowerLosses, [6, 6, 6]),
    (Kind::CleanStops, [3, 3, 3]),
    (Kind::Pauses, [4, 3, 4]),
    (Kind::Stalls, [2, 1, 2]),
    (Kind::SlowTurns, [2, 1, 2]),
    (Kind::SlowDisks, [2, 7, 1]),
    (Kind::FullDisks, [1, 6, 0]),
    (Kind::FailedWrites, [1, 3, 0]),
    (Kind::ClockJumps, [3, 0, 30]),
    (Kind::Disconnects, [6, 4, 6]),
    (Kind::NetworkPartitions, [9, 6, 9]),
    (Kind::NarrowLinks, [2, 1, 2]),
    (Kind::Deaths, [2, 1, 1]),
    (Kind::Rot, [2, 5, 2]),
    (Kind::CorruptTails, [1, 3, 0]),
    (Kind::CorruptMetadata, [1, 2, 1]),
    (Kind::LiveCorruption, [1, 3, 1]),
];

impl World {
    /// Faults happen for so long.
    pub(super) fn fail_for(&mut self, ms: u64) {
        let until_ns = self.now_ns() + ms * MS;
        loop {
            let gap_ns = self.faults.below(2 * self.shape.gap_ms * MS) >> self.faults.below(2);
            let left_ns = until_ns - self.now_ns();
            self.pass(gap_ns.min(left_ns));
            if gap_ns >= left_ns {
                return;
            }
            self.fail_somehow();
        }
    }

    pub(super) fn fail_somehow(&mut self) {
        let detail = &mut Prng::new(self.faults.next_u64());
        let column = match self.plan.profile {
            Profile::Compaction | Profile::Tiering => pick(detail, &[0, 0, 1]),
            Profile::Mixed
            | Profile::Reconfiguration
            | Profile::Transactions
            | Profile::Queues
            | Profile::Mirrors
            | Profile::Archive
            | Profile::Racks
            | Profile::SlowDrives
            | Profile::Formation => 0,
            Profile::Disks | Profile::Endurance => 1,
            Profile::Clocks => 2,
        };
        let weighted = FAULTS.map(|(kind, weights)| vec![kind; weights[column] as usize]);
        let kind = pick(detail, &weighted.concat());
        let node = detail.below(self.shape.nodes as u64) as usize;
        // A standalone node does no work while it is down, so its faults are short.
        let longest_ms = match self.shape.is_standalone() {
            true => pick(detail, &[50, 300]),
            false => pick(detail, &[100, 800, 2_500]),
        };
        let ns = detail.below(longest_ms * MS);
        if !self.plan.has(kind) {
            return;
        }
        match kind {
            Kind::Kills | Kind::PowerLosses | Kind::CleanStops => self.stop(kind, node, ns, detail),
            Kind::ClockJumps => self.set_clock_wrong(node, detail),
            Kind::Disconnects | Kind::NetworkPartitions => {
                self.fail_network(kind, node, ns, detail)
            }
            Kind::Deaths => self.scene.borrow_mut().deaths_due = 1,
            Kind::Rot | Kind::CorruptTails | Kind::CorruptMetadata | Kind::LiveCorruption => {
                self.corrupt_somehow(kind, node, ns, detail);
            }
            _ => self.hamper(kind, node, ns, detail),
        }
    }

    /// A process ends, and another one starts after `ns`.
    fn stop(&mut self, kind: Kind, node: usize, ns: u64, detail: &mut Prng) {
        if self.stop_seeking(node) {
            return self.recover_in(ns, node, Recovery::Start);
        } else if !self.machines.is_running(node) {
            return;
        }
        self.disturb(ns);
        match kind {
            Kind::CleanStops => {
                self.note(|| format!("node {} gets SIGTERM", node + 1));
                self.counts().clean_stops += 1;
                return self.machines.shut_down(node);
            }
            Kind::Kills => self.kill(node),
            _ if detail.chance(1, 4) => {
                self.counts().total_power_losses += 1;
                for node in 0..self.shape.nodes {
                    self.lose_power(node);
                    self.recover_in(detail.below(ns + 1), node, Recovery::Start);
                }
            }
            _ => self.lose_power(node),
        }
        self.recover_in(ns, node, Recovery::Start);
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.note(|| format!("node {} is killed", node + 1));
        self.counts().kills += 1;
        self.machines.kill(node);
    }

    pub(super) fn lose_power(&mut self, node: usize) {
        self.note(|| format!("node {} loses power", node + 1));
        self.counts().power_losses += 1;
        self.machines.lose_power(node);
    }

    /// The process goes on, with something wrong for `ns`.
    fn hamper(&mut self, kind: Kind, node: usize, ns: u64, detail: &mut Prng) {
        self.note(|| format!("node {}: {kind:?} for {} ms", node + 1, ns / MS));
        self.disturb(ns);
        match kind {
            Kind::Pauses => {
                self.counts().pauses += 1;
                return self.machines.stop_for(node, ns);
            }
            Kind::Stalls => {
                let (machine, core) = (node, CoreId(detail.below(3) as u16));
                let exists = self.machines.stop_core_for(Place { machine, core }, ns);
                return self.counts().stalled_cores += u64::from(exists);
            }
            Kind::FailedWrites => {
                self.counts().failed_writes += 1;
                return self.machines.fail_next_write(node);
            }
            Kind::SlowTurns => {
                self.counts().slow_turns += 1;
                self.machines
                    .set_work_ns(node, pick(detail, &[50_000, 1_000_000]));
                self.recover_in(ns, node, Recovery::FullSpeed);
            }
            Kind::NarrowLinks => {
                self.counts().narrow_links += 1;
                let rate = pick(detail, &[200_000, 2_000_000]);
                self.machines.network.limit_bandwidth(node, Some(rate));
                self.recover_in(ns, node, Recovery::FullBandwidth);
            }
            Kind::SlowDisks if detail.chance(1, 2) => {
                self.counts().slow_disks += 1;
                self.machines.slow_disk_for(node, ns);
            }
            Kind::SlowDisks => {
                self.counts().stalled_disks += 1;
                // In a cluster some stalls last until other nodes take over.
                let factor = if self.shape.is_standalone() { 1 } else { 2 };
                self.machines.stall_disk_for(node, factor * ns);
            }
            Kind::FullDisks => {
                self.counts().full_disks += 1;
                self.machines.disk(node).full = true;
                self.recover_in(ns, node, Recovery::FreeSpace);
            }
            other => unreachable!("{other:?} is no fault of a running process"),
        }
        self.disturb(ns + CATCH_UP_MS * MS);
    }

    fn fail_network(&mut self, kind: Kind, node: usize, ns: u64, detail: &mut Prng) {
        let now_ns = self.now_ns();
        self.disturb(0);
        if kind == Kind::Disconnects || self.shape.is_standalone() {
            self.note(|| "connections are reset".to_owned());
            for _ in 0..pick(detail, &[1, 1, 4]) {
                self.counts().disconnects += 1;
                self.machines.network.break_any(now_ns);
            }
            return;
        }
        let other = detail.below(self.guest() as u64 + 1) as usize;
        let (from, to, ms) = (node + 1, other + 1, ns / MS);
        if other != node && other < self.shape.nodes && detail.chance(1, 3) {
            self.note(|| format!("new connections from node {to} to {from} stall for {ms} ms"));
            self.counts().stalled_connections += 1;
            let network = &mut self.machines.network;
            network.stall_new_connections(now_ns, node, other, now_ns + ns);
        } else if other != node && detail.chance(3, 4) {
            self.note(|| format!("nothing gets from machine {from} to {to} for {ms} ms"));
            self.counts().one_way_partitions += 1;
            self.machines.network.cut(node, other, now_ns + ns);
        } else {
            self.isolate(node, ns);
        }
    }

    /// Clients reach a node, and the other nodes do not.
    pub(super) fn isolate(&mut self, node: usize, ns: u64) {
        self.note(|| format!("node {} is isolated for {} ms", node + 1, ns / MS));
        self.counts().isolated_nodes += 1;
        let until_ns = self.now_ns() + ns;
        for other in (0..self.shape.nodes).filter(|other| *other != node) {
            self.machines.network.cut(node, other, until_ns);
            self.machines.network.cut(other, node, until_ns);
        }
    }

    fn set_clock_wrong(&mut self, node: usize, detail: &mut Prng) {
        let percent = match self.shape.has_wrong_rates {
            true => 25 << detail.below(5),
            false => 100,
        };
        let ahead_ms = detail.below(2 * JUMP_MS_MAX) as i64 - JUMP_MS_MAX as i64;
        self.note(|| {
            format!(
                "node {}: clock at {percent} %, {ahead_ms} ms ahead",
                node + 1
            )
        });
        self.counts().wrong_clocks += 1;
        self.scene.borrow_mut().has_wrong_clocks |= percent != 100;
        self.set_clock(node, percent, ahead_ms);
    }

    fn set_clock(&mut self, node: usize, percent: u64, ahead_ms: i64) {
        let now = self.machines.now();
        let clock = self.machines.clock(node);
        let shown_ms = clock.read(now).wall_ms;
        self.scene.borrow_mut().oracle.records.age(shown_ms);
        clock.set_rate(now, percent);
        clock.ahead_ms = ahead_ms;
    }

    /// Ends all faults, and starts every node.
    pub(super) fn heal(&mut self) {
        self.note(|| "all faults end".to_owned());
        self.machines.network.heal();
        self.recoveries.clear();
        for node in 0..self.shape.nodes {
            self.machines.disk(node).full = false;
            self.set_clock(node, 100, 0);
            self.machines.set_work_ns(node, WORK_NS);
            self.machines.stop_for(node, 0);
            self.machines.cancel_write_failure(node);
            self.start(node);
        }
    }
}
