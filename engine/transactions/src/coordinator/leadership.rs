//! Loading a partition, giving it up, and going on after part of its log is lost.

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::partitioning::partition_of_key;
use highwater_base::record_batch::BatchHeader;
use highwater_base::{ErrorCode, Now, Offset};

use super::{Coordinator, Order};
use crate::Output;
use crate::ids::Entry;
use crate::partition::{IDS_PER_STEP, Partition};
use crate::request::Response;
use highwater_base::coordinator::Phase;

impl Coordinator {
    pub fn begin_loading(&mut self, index: u32) {
        self.partitions
            .insert(index, Partition::new(index, Phase::Loading));
        self.count_usage();
    }

    /// The partition could not be recovered.
    pub fn set_offline(&mut self, index: u32) {
        self.partitions
            .insert(index, Partition::new(index, Phase::Unavailable));
        self.count_usage();
    }

    /// The log may hold more ids than this node's limits allow, so each batch is followed by an eviction.
    pub fn load(&mut self, index: u32, header: &BatchHeader, batch: &[u8]) {
        self.partition_mut(index).load(header, batch);
        self.count_usage();
        if !mutant("T39") {
            self.evict(IDS_PER_STEP + header.record_count.max(0) as usize, None);
        }
    }

    /// Records that end at `to` cannot be read.
    pub fn lose(&mut self, index: u32, to: Offset) {
        self.partition_mut(index).loss.add(to, to);
    }

    /// With lost records the partition serves nothing and aborts nothing: they may have decided a commit.
    /// `unclean_epoch` is the leader epoch of its last unclean election, in which a loss was accepted.
    pub fn finish_loading(
        &mut self,
        now: Now,
        index: u32,
        leader_epoch: i32,
        unclean_epoch: Option<i32>,
        out: &mut Vec<Output>,
    ) {
        let partition = self.partition_mut(index);
        (partition.leader_epoch, partition.phase) = (leader_epoch, Phase::Unavailable);
        partition.unclean_epoch = unclean_epoch;
        if partition.loss.end().is_none() || mutant("T21") {
            self.activate(now, index, out);
        }
    }

    /// Retires the ids whose last record precedes a loss. Idle ones need no write: each load repeats it.
    fn retire_stale_ids(&mut self, now: Now, index: u32, out: &mut Vec<Output>) {
        let partition = &self.partitions[&index];
        let is_stale = |entry: &Entry| {
            Some(entry.offset) < partition.loss.end()
                || Some(entry.loaded_epoch) < partition.unclean_epoch
        };
        let stale = partition
            .entries
            .iter()
            .filter(|(_, entry)| is_stale(entry) && !mutant("T33"));
        for id in Vec::from_iter(stale.map(|(id, _)| Arc::clone(id))) {
            if let Some(entry) = self.entry_mut(&id) {
                entry.record.retire();
                if entry.record.state.is_open() {
                    self.changed(now, &id, out);
                }
            }
        }
    }

    fn activate(&mut self, now: Now, index: u32, out: &mut Vec<Output>) {
        self.retire_stale_ids(now, index, out);
        let partition = self.partition_mut(index);
        partition.phase = Phase::Active;
        if partition.needs_rewrite {
            partition.begin_rewrite();
        }
        let open = partition
            .entries
            .iter()
            .filter(|it| it.1.record.state.is_open());
        for id in Vec::from_iter(open.map(|it| Arc::clone(it.0))) {
            self.set_timeout(now, &id);
            if !mutant("T16") {
                self.send_markers(now, &id, out);
            }
        }
    }

    /// Waiting requests get NOT_COORDINATOR, because their writes may still be committed.
    pub fn resign(&mut self, now: Now, index: u32, out: &mut Vec<Output>) {
        let Some(partition) = self.partitions.remove(&index) else {
            return;
        };
        self.timeouts
            .retain(|(_, id)| partition.entries.get(id).is_none());
        self.count_usage();
        out.extend(
            partition
                .into_tickets()
                .map(|it| Output::Answer(it, Response::Rejected(ErrorCode::NotCoordinator))),
        );
        out.push(Output::Order(Order::Cancel(index)));
        let partitions = self.config.partitions;
        self.retry_held(now, |id| partition_of_key(id, partitions) == index, out);
    }

    /// The partitions that lack records.
    pub fn corrupt_partitions(&self) -> impl Iterator<Item = u32> {
        self.partitions
            .values()
            .filter(|it| it.loss.end().is_some())
            .map(|it| it.index)
    }

    /// Records that were loaded have become corrupt: memory has all that counts.
    pub fn rewrite(&mut self, index: u32) {
        if self
            .partitions
            .get(&index)
            .is_some_and(|it| it.phase == Phase::Active)
        {
            self.partition_mut(index).begin_rewrite();
        }
    }

    /// Ids without a record after the loss end their transactions, and then start over with new producer
    /// ids: partitions may know later epochs of the old ones.
    ///
    /// # Errors
    /// The partition is not loaded here, or lacks nothing.
    pub fn accept_loss(
        &mut self,
        now: Now,
        index: u32,
        out: &mut Vec<Output>,
    ) -> Result<(), ErrorCode> {
        let partition = self
            .partitions
            .get_mut(&index)
            .ok_or(ErrorCode::NotCoordinator)?;
        match (partition.phase, partition.loss.end()) {
            (phase @ (Phase::Absent | Phase::Loading), _) => return phase.check_active(),
            (_, None) => return Err(ErrorCode::PolicyViolation),
            (Phase::Active, Some(_)) => {}
            (Phase::Unavailable, Some(_)) => self.activate(now, index, out),
        }
        self.partition_mut(index).loss.is_accepted = true;
        self.rewrite(index);
        Ok(())
    }

    /// The log durably starts at `start`.
    pub fn start_moved(&mut self, index: u32, start: Offset) {
        if let Some(partition) = self.partitions.get_mut(&index)
            && partition.loss.is_over(start)
        {
            partition.loss = Default::default();
        }
    }
}
