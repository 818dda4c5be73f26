//! Transfers of leadership to the preferred replica.
//!
//! The partition has no leader during the election, so that waits only one round for the preferred replica.
//! If another replica wins, the controller repeats the transfer after a pause.

use std::collections::{BTreeMap, VecDeque};

use highwater_base::Epoch;
use highwater_consensus::Partition;

use super::{Controller, Output};
use crate::cluster::Cluster;
use crate::record::Record;

/// Each attempt pauses the partition, and the preferred replica may always be too slow.
const ATTEMPTS_MAX: u8 = 4;
const REPEATS_PER_TURN: usize = 64;

/// A transfer in which another replica has become the leader of `epoch`.
#[derive(Clone, Copy, Debug)]
struct Missed {
    repeat_at_ns: u64,
    partition: Partition,
    epoch: Epoch,
    attempt: u8,
}

#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// The partitions whose leaders are asked to resign, with the number of the attempt.
    requested: BTreeMap<Partition, u8>,
    /// The oldest first. It holds at most the elections of one pause.
    missed: VecDeque<Missed>,
}

impl Transfers {
    pub fn begin(&mut self, partition: Partition) {
        self.requested.entry(partition).or_insert(1);
    }

    pub fn has(&self, partition: Partition) -> bool {
        self.requested.contains_key(&partition)
    }

    /// An election begins. Returns the number of the attempt, if a transfer has caused it.
    pub fn take(&mut self, partition: Partition) -> Option<u8> {
        self.requested.remove(&partition)
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.missed.front().map(|it| it.repeat_at_ns)
    }
}

impl Controller {
    /// The election of a transfer has ended.
    pub(super) fn end_transfer(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        (partition, epoch): (Partition, Epoch),
        attempt: u8,
    ) {
        let missed = Missed {
            // The new leader resigns only once the preferred replica follows it.
            repeat_at_ns: now_ns + self.timing.retry_ns_max,
            partition,
            epoch,
            attempt,
        };
        if attempt < ATTEMPTS_MAX && self.is_still_wanted(now_ns, cluster, missed) {
            self.transfers.missed.push_back(missed);
        }
    }

    pub(super) fn repeat_transfers(
        &mut self,
        now_ns: u64,
        cluster: &Cluster,
        out: &mut Vec<Output>,
    ) {
        for _ in 0..REPEATS_PER_TURN {
            let first = self.transfers.missed.front().copied();
            let Some(missed) = first.filter(|it| now_ns >= it.repeat_at_ns) else {
                return;
            };
            self.transfers.missed.pop_front();

            if self.is_still_wanted(now_ns, cluster, missed) {
                let (partition, epoch) = (missed.partition, missed.epoch);
                self.transfers
                    .requested
                    .insert(partition, missed.attempt + 1);
                out.push(Output::Write(Record::TransferLeadership {
                    partition,
                    epoch,
                }));
            }
        }
    }

    fn is_still_wanted(&self, now_ns: u64, cluster: &Cluster, missed: Missed) -> bool {
        cluster.partition(missed.partition).is_some_and(|it| {
            it.epoch == missed.epoch && self.wants_preferred(now_ns, cluster, missed.partition, it)
        })
    }
}
