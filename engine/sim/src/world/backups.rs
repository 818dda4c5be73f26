//! Situations in which an operator goes back to an older state of a disk: the procedure that
//! `docs/operations.md` describes, and the mistake that it warns of.

use highwater_base::prng::Prng;
use highwater_base::{DiskId, Epoch};
use highwater_broker::boot::recovery::{Survivor, make_only_voter};
use highwater_meta::METADATA_TOPIC;
use highwater_sim_disk::SimDisk;
use highwater_sim_disk::fate::Fate;
use highwater_sim_machines::network::Network;
use highwater_store::{LedgerImage, journal};

use super::{MS, World};
use crate::durable::logs_of;
use crate::programs::{self, replacer};

/// The name of the client that restores the replicas.
const OPERATOR: &str = "operator";

impl World {
    /// An operator restores a backup onto one member of a running cluster. The cluster must not let that
    /// node in, and the operator then replaces its disk.
    pub(super) fn restore_backup_on_member(&mut self, detail: &mut Prng) {
        self.counts().restored_backups += 1;
        let node = detail.below(self.shape.nodes as u64) as usize;
        self.stop_somehow(node, detail);
        let backup = self.machines.disk(node).clone();
        self.restore_health();
        self.pass_between(50, 500, detail);
        self.note(|| format!("node {} is restored from a backup", node + 1));
        self.machines.lose_power(node);
        *self.machines.disk(node) = backup;
        self.machines.may_be_rejected.push(node);
        self.start(node);
        let is_let_in = self.pass_until(1_000 * MS, |world| world.machines.is_ready(node));
        assert!(!is_let_in, "node {} joins from a backup", node + 1);
        self.machines.may_be_rejected.retain(|it| *it != node);
        self.replace_disk(node);
        self.call_operator(node);
    }

    /// One node stops, the others go on without it and are then lost, and the operator runs `highwater
    /// cluster recover` on the survivor. Exactly the records that it never received may be lost.
    pub(super) fn recover_from_survivor(&mut self, detail: &mut Prng) {
        self.settle("a record is acknowledged", |it| it.acknowledged() > 0);
        self.finish_clients();
        self.settle("replicas are equal", World::are_replicas_equal);
        let survivor = detail.below(self.shape.nodes as u64) as usize;
        let mut logs = self.logs().into_values();
        if logs.all(|replicas| replicas.iter().any(|it| it.0.machine == survivor)) {
            self.counts().recoveries += 1;
            self.stop_somehow(survivor, detail);
            self.go_on_without(survivor, detail);
            self.recover_and_grow(survivor, detail);
        }
    }

    /// Waits until all clients are done, and ends them.
    fn finish_clients(&mut self) {
        self.scene.borrow_mut().is_busy = false;
        self.settle("all clients are done", World::are_clients_done);
        self.scene.borrow_mut().dismiss_clients();
        // Requests that were in flight take effect.
        self.pass(500 * MS);
    }

    pub(super) fn stop_somehow(&mut self, node: usize, detail: &mut Prng) {
        match detail.below(3) {
            0 => self.kill(node),
            1 => self.lose_power(node),
            _ => self.stop_cleanly(node),
        }
    }

    pub(super) fn stop_cleanly(&mut self, node: usize) {
        self.kept_down = Some(node);
        self.machines.shut_down(node);
        self.settle("the node has stopped", |it| !it.machines.is_running(node));
        self.kept_down = None;
    }

    /// The other nodes restart, issue producer ids and acknowledge records. The oracle forgets the records
    /// and keeps the ids.
    fn go_on_without(&mut self, survivor: usize, detail: &mut Prng) {
        let kept = self.scene.borrow().oracle.records.clone();
        for node in (0..self.shape.nodes).filter(|it| *it != survivor) {
            self.stop_somehow(node, detail);
            self.start(node);
        }
        self.scene.borrow_mut().is_busy = true;
        let before = self.acknowledged();
        self.add_stock_producers(detail);
        // After unclean stops an election waits 10 s for the survivor.
        self.pass_until(12_000 * MS, |world| world.acknowledged() > before);
        self.pass_between(50, 500, detail);
        self.finish_clients();
        self.scene.borrow_mut().oracle.records = kept;
    }

    fn recover_and_grow(&mut self, survivor: usize, detail: &mut Prng) {
        let lost = Vec::from_iter((0..self.shape.nodes).filter(|it| *it != survivor));
        lost.iter().for_each(|node| self.lose_power(*node));
        self.note(|| format!("node {} is recovered", survivor + 1));
        if detail.chance(1, 2) {
            let power_loss = (detail.below(20) as usize, Fate::random(detail, 16));
            self.run_recover(survivor, Some(power_loss), detail);
        }
        self.run_recover(survivor, None, detail);
        self.nodes[survivor].founders = vec![survivor];
        self.start_or_lose_power(survivor);
        self.pass(detail.below(100 * MS));
        if detail.chance(1, 2) {
            self.stop_somehow(survivor, detail);
            self.start(survivor);
        }
        self.settle("the survivor is ready", |it| it.machines.is_ready(survivor));
        self.scene.borrow_mut().is_busy = true;
        let own = Prng::new(detail.next_u64());
        self.add_program("producer", |it| programs::produce(it, u64::MAX, own));
        self.add_stock_producers(detail);
        self.return_with_old_disk(lost[0], detail);
        for node in lost {
            self.replace_disk(node);
            self.nodes[node].founders = vec![survivor];
            self.start(node);
        }
        self.settle("the new nodes have joined", World::are_all_ready);
        let own = Prng::new(detail.next_u64());
        self.add_program(OPERATOR, |it| replacer::replicate_everywhere(it, own));
        self.settle("the replicas are restored", |world| {
            let scene = world.scene.borrow();
            scene.unfinished.values().all(|name| *name != OPERATOR)
        });
    }

    /// What the command does to the disk of a stopped node. Power may be lost at one of its changes.
    pub(super) fn run_recover(
        &mut self,
        node: usize,
        power_loss: Option<(usize, Fate)>,
        detail: &mut Prng,
    ) {
        let disk = self.machines.disk(node);
        let mut new_disk = DiskId([0; 16]);
        detail.fill(&mut new_disk.0);
        let survivor = Survivor {
            address: Network::address(node),
            term: last_metadata_term(disk),
            new_disk,
        };
        let may_fail = power_loss.is_some();
        (disk.steps, disk.crash_at) = (0, power_loss);
        let result = make_only_voter(disk, survivor, |_| Ok(()));
        disk.crash_at = None;
        assert!(result.is_ok() || may_fail, "the recovery fails: {result:?}");
    }

    /// One of the nodes that were given up is started on its old disk. It has another history now.
    fn return_with_old_disk(&mut self, node: usize, detail: &mut Prng) {
        self.keep_clients_from(node);
        self.machines.may_be_rejected.push(node);
        self.start(node);
        let is_ready = |world: &World| world.machines.is_ready(node);
        let is_let_in = self.pass_until(detail.below(1_000 * MS), is_ready);
        assert!(
            !is_let_in,
            "node {} joins from before the recovery",
            node + 1
        );
        self.machines.lose_power(node);
        self.machines.may_be_rejected.clear();
        self.machines.network.heal();
    }
}

fn last_metadata_term(disk: &SimDisk) -> Epoch {
    let mut disk = disk.clone();
    let ledgers = LedgerImage::read(&disk).expect("the disk can be read");
    journal::replay(&mut disk, &ledgers).expect("the disk can be written");
    let segments = logs_of(&disk, METADATA_TOPIC).into_values().flatten();
    let last = segments.flat_map(|segment| segment.batches).last();
    Epoch(
        last.expect("the node has registered")
            .partition_leader_epoch as u32,
    )
}
