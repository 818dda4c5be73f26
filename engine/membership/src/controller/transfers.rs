//! Transfers of leadership to the preferred replica.
//!
//! A transfer pauses its partition, so neither the leader nor the election waits long for that replica. The
//! controller therefore checks the result after a while, and tries again. The next controller does not
//! take these checks over.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{Epoch, NodeId};
use highwater_consensus::Partition;

use super::{Controller, Output};
use crate::cluster::Cluster;
use crate::record::Record;

/// The preferred replica may always be too slow.
const REPEATS_MAX: u8 = 3;
const CHECKS_PER_TURN: usize = 64;

#[derive(Clone, Copy, Debug)]
struct Transfer {
    to: NodeId,
    repeats: u8,
    /// The leader's epoch at the last repeat.
    repeated_in: Option<Epoch>,
    check_at_ns: u64,
}

/// Each table has at most one entry for a partition.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// The partitions whose leaders are asked to resign.
    requested: BTreeSet<Partition>,
    unfinished: BTreeMap<Partition, Transfer>,
    checks: BTreeSet<(u64, Partition)>,
}

fn preferred(cluster: &Cluster, partition: Partition) -> Option<NodeId> {
    cluster.partition(partition)?.target.nodes.first().copied()
}

impl Transfers {
    pub fn begin(&mut self, cluster: &Cluster, partition: Partition, check_at_ns: u64) {
        let Some(to) = preferred(cluster, partition) else {
            return;
        };
        self.requested.insert(partition);

        // Our own repeats arrive here too. Only they go on counting: a new request gets all its repeats.
        let epoch = cluster.partition(partition).map(|it| it.epoch);
        let earlier = self.remove(partition);
        let repeated = earlier.filter(|it| it.to == to && it.repeated_in == epoch);
        self.insert(
            partition,
            Transfer {
                to,
                repeats: repeated.map_or(0, |it| it.repeats),
                repeated_in: repeated.and(epoch),
                check_at_ns,
            },
        );
    }

    pub fn has(&self, partition: Partition) -> bool {
        self.requested.contains(&partition)
    }

    /// An election begins. Returns whether a transfer has caused it.
    pub fn take(&mut self, partition: Partition) -> bool {
        self.requested.remove(&partition)
    }

    pub fn elected(&mut self, cluster: &Cluster, partition: Partition) {
        if let Some(transfer) = self.unfinished.get(&partition)
            && let Some(leader) = cluster.partition(partition).and_then(|it| it.leader)
            && leader.node == transfer.to
        {
            self.remove(partition);
            self.requested.remove(&partition);
        }
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.checks.first().map(|(at_ns, _)| *at_ns)
    }

    fn insert(&mut self, partition: Partition, transfer: Transfer) {
        self.unfinished.insert(partition, transfer);
        self.checks.insert((transfer.check_at_ns, partition));
    }

    fn remove(&mut self, partition: Partition) -> Option<Transfer> {
        let transfer = self.unfinished.remove(&partition)?;
        self.checks.remove(&(transfer.check_at_ns, partition));
        Some(transfer)
    }

    fn take_due(&mut self, now_ns: u64) -> Option<(Partition, Transfer)> {
        let (_, partition) = *self.checks.first().filter(|(at_ns, _)| now_ns >= *at_ns)?;
        Some((partition, self.remove(partition)?))
    }
}

impl Controller {
    pub(super) fn repeat_transfers(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        out: &mut Vec<Output>,
    ) {
        for _ in 0..CHECKS_PER_TURN {
            let Some((partition, mut transfer)) = self.transfers.take_due(now_ns) else {
                return;
            };
            // Nobody has asked for a replica that has become the preferred one since.
            if transfer.repeats == REPEATS_MAX || preferred(cluster, partition) != Some(transfer.to)
            {
                self.transfers.requested.remove(&partition);
                continue;
            }

            // A long election, such as one of many, has no result to check yet.
            if !self.elections.contains_key(&partition) {
                transfer.repeats += 1;
            }

            // A replica that cannot lead now may be back at the next check.
            if let Some(assignment) = cluster.partition(partition)
                && self.wants_preferred(now_ns, cluster, partition, assignment)
            {
                let epoch = assignment.epoch;
                transfer.repeated_in = Some(epoch);
                out.push(Output::Write(Record::TransferLeadership {
                    partition,
                    epoch,
                }));
            }

            transfer.check_at_ns = now_ns + self.timing.retry_ns_max;
            self.transfers.insert(partition, transfer);
        }
    }
}
