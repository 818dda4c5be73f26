//! Worlds with a bucket: waits for the last checkpoint, and checks the cut of a restore.

use highwater_restore::Report;

use super::{MS, World};
use crate::oracle::transactions::Transactions;
use crate::programs::cuts;

impl World {
    /// Checks a restored cluster against the transactions of the lost one, unless the restore has warned.
    pub(super) fn check_cut(&mut self, report: &Report, transactions: &Transactions) {
        if report.checkpoint_ms.is_some() && report.uncovered.is_empty() {
            self.run_to_end("the restored jobs are read", cuts::read_restored, 0)
                .verify(transactions, "the restore");
        }
    }

    /// Waits as an operator does before a planned move: until the checkpoint is younger than the wait.
    pub(super) fn settle_checkpoints(&mut self) {
        let began_ns = self.now_ns();
        self.settle("a checkpoint covers everything", |world| {
            let waited_ms = (world.now_ns() - began_ns) / MS;
            let shards = world.machines.services();
            shards
                .filter_map(|(_, shard)| shard.checkpoint_status())
                .any(|status| {
                    status.left_out == 0 && status.age_ms.is_some_and(|ms| ms < waited_ms)
                })
        });
    }
}
