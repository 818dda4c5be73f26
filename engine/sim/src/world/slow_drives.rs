//! Drives that stay slow from the first startup to the last check. Slow is not dead: every election has to
//! end, and records have to be acknowledged.

use highwater_base::prng::Prng;

use super::{MS, World};
use crate::plan::Kind;
use crate::shape::{DiskFate, Shape, pick};

/// What a slow drive adds to each write.
const DELAYS_MS: [u64; 5] = [100, 100, 150, 250, 400];
/// A follower that is behind the log start needs several writes to begin anew. Records that expire sooner
/// would leave it behind again, for as long as producers run.
const RETENTION_MS_MIN: i64 = 4_000;

impl Shape {
    /// Every partition survives the loss of any node.
    pub(crate) fn for_slow_drives(mut self) -> Shape {
        // A mover may leave a partition with a single replica.
        self.clients.retain(|kind| *kind != Kind::Movers);
        Shape {
            replication_factor: self.nodes.min(3) as i16,
            partitions: self.partitions.min(4),
            retention_ms: self.retention_ms.map(|ms| RETENTION_MS_MIN + ms),
            pace_ms: 200,
            disk_fate: DiskFate::Intact,
            ..self
        }
    }
}

impl World {
    /// One drive is slow, and each of the others in half of the runs.
    pub(super) fn slow_down_drives(&mut self, prng: &mut Prng) {
        let surely_slow = prng.below(self.shape.nodes as u64) as usize;
        for node in 0..self.shape.nodes {
            if node == surely_slow || prng.chance(1, 2) {
                let delay_ms = pick(prng, &DELAYS_MS);
                self.note(|| format!("the drive of node {} takes {delay_ms} ms", node + 1));
                self.machines.set_write_delay_ns(node, delay_ms * MS);
            }
        }

        // No response has a limit on its latency here.
        self.scene.borrow_mut().calm_from_ns = u64::MAX;
    }

    /// A node dies, mostly the controller, and returns only when the others have replaced it everywhere.
    pub(super) fn outlive_a_node(&mut self, detail: &mut Prng) {
        if self.shape.is_standalone() {
            return;
        }

        // Only a cluster that has all its nodes and replicas promises to survive the loss of one.
        self.heal();
        self.settle("the cluster is whole", |world| {
            world.are_all_ready()
                && world.acknowledged() > 0
                && world.are_in_sync()
                && world.are_all_led_outside(&[])
        });

        let any = detail.below(self.shape.nodes as u64) as usize;
        let controller = self.controller_outside(&[]).filter(|_| detail.chance(3, 4));
        let node = controller.map_or(any, |(node, _)| node);
        self.let_die(node, detail);
        self.settle(
            "the other nodes have the controller and all leaders",
            |world| world.are_all_led_outside(&[node]),
        );
        self.settle_progress();
        self.counts().slow_failovers += 1;

        self.dead.remove(&node);
        self.start(node);
    }
}
