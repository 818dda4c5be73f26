//! The transaction coordinator of one core.
//!
//! `requests` applies the rules, `completion` gets markers written and handles timeouts, and `leadership`
//! loads and gives up partitions. `inquiries` responds to partition leaders, and `eviction` removes idle
//! ids. `hold` delays commits on request.
//! The host calls [`Coordinator::end_turn`] and performs the [`Order`]s.

mod completion;
mod eviction;
mod hold;
mod inquiries;
mod leadership;
mod requests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use highwater_base::coordinator::{Ticket, WriteId};
use highwater_base::partitioning::partition_of_key;
use highwater_base::{Now, Offset};

pub use self::eviction::Limits;
use crate::Output;
use crate::call::{Address, Call};
use crate::ids::Entry;
use crate::partition::Partition;
use crate::request::{Request, Response};

#[derive(Clone, Debug)]
pub struct Config {
    /// Of `__transaction_state`.
    pub partitions: u32,
    /// `transaction.max.timeout.ms`
    pub timeout_max_ms: i64,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// [`crate::EPOCH_MAX`], but for tests.
    pub epoch_max: i16,
    /// A log with fewer records is not rewritten.
    pub rewrite_records_min: usize,
}

/// A marker for one partition.
#[derive(Clone, Debug)]
pub struct MarkerOrder {
    pub id: Arc<str>,
    /// The coordinator's own partition.
    pub from: u32,
    pub to: Address,
    /// See [`crate::Record::metadata_end`].
    pub metadata_end: u64,
    pub call: Call,
}

/// What the coordinator needs beside its log.
#[derive(Clone, Debug)]
pub enum Order {
    /// Repeat the call until it succeeds or its topic is deleted, then call [`Coordinator::marked`].
    Mark(MarkerOrder),
    /// Drop the calls of this partition. Sent to a later leader, one could end a later transaction.
    Cancel(u32),
    /// Pass the request in again once the leadership is confirmed.
    Confirm(Ticket, Request),
    /// Get a block of producer ids, and call [`Coordinator::supply`].
    ProducerIds,
}

/// Counted since the process began.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub committed: u64,
    pub aborted: u64,
    pub timed_out: u64,
    /// Idle ids that were removed because of the [`Limits`].
    pub evicted: u64,
    /// Requests that exceeded the [`Limits`] while no id was idle.
    pub rejected: u64,
    /// Holds of commits that have ended, and their summed duration.
    pub holds: u64,
    pub held_ns: u64,
}

/// See the module.
#[derive(Debug)]
pub struct Coordinator {
    pub config: Config,
    partitions: BTreeMap<u32, Partition>,
    /// Partitions that may have something to write in this turn.
    unflushed: BTreeSet<u32>,
    /// Requests that wait for markers, producer ids or the end of a hold, oldest first.
    held: VecDeque<requests::Held>,
    hold: Option<hold::Hold>,
    timeouts: BTreeSet<(u64, Arc<str>)>,
    usage: eviction::Usage,
    sweep_at_ns: u64,
    producer_ids: Range<i64>,
    is_refilling: bool,
    totals: Totals,
    /// The time and the totals of the last warning about the limits.
    warned: Option<(Now, Totals)>,
}

impl Coordinator {
    #[must_use]
    pub fn new(config: Config, limits: Limits) -> Coordinator {
        Coordinator {
            config,
            partitions: BTreeMap::new(),
            unflushed: BTreeSet::new(),
            held: VecDeque::new(),
            hold: None,
            timeouts: BTreeSet::new(),
            usage: eviction::Usage::new(limits),
            sweep_at_ns: 0,
            warned: None,
            producer_ids: 0..0,
            is_refilling: false,
            totals: Totals::default(),
        }
    }

    /// Whether [`Coordinator::end_turn`] has something to write.
    #[must_use]
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.unflushed.is_empty()
    }

    /// Writes what has changed.
    pub fn end_turn(&mut self, now: Now, out: &mut Vec<Output>) {
        while let Some(index) = self.unflushed.pop_first() {
            if let Some(partition) = self.partitions.get_mut(&index) {
                partition.flush(now, out);
            }
        }
    }

    /// A write is committed at `offset`.
    pub fn committed(
        &mut self,
        now: Now,
        index: u32,
        (write, offset): (WriteId, Offset),
        out: &mut Vec<Output>,
    ) {
        let Some(partition) = self.partitions.get_mut(&index) else {
            return;
        };
        let done = partition.commit(write, offset);
        for (ticket, mut response) in done.responses {
            if let Response::Granted(grant) = &mut response {
                grant.stamp.offset = offset;
            }
            out.push(Output::Answer(ticket, response));
        }
        done.ids
            .iter()
            .for_each(|id| self.send_markers(now, id, out));
        let records_min = self.config.rewrite_records_min;
        self.partition_mut(index)
            .step_rewrite((write, offset), records_min, out);
    }

    #[must_use]
    pub fn totals(&self) -> Totals {
        self.totals
    }

    fn index_of(&self, id: &str) -> u32 {
        partition_of_key(id, self.config.partitions)
    }

    /// A partition that is led here, to change it.
    fn partition_mut(&mut self, index: u32) -> &mut Partition {
        self.unflushed.insert(index);
        self.partitions
            .get_mut(&index)
            .expect("the partition is led here")
    }

    fn entry_mut(&mut self, id: &str) -> Option<&mut Entry> {
        self.partitions
            .get_mut(&self.index_of(id))?
            .entries
            .get_mut(id)
    }

    /// The record of an id has changed.
    fn changed(&mut self, now: Now, id: &Arc<str>, out: &mut Vec<Output>) {
        if let Some(entry) = self.entry_mut(id) {
            entry.record.updated_ms = now.wall_ms;
        }
        self.set_timeout(now, id);
        let partition = self.partition_mut(self.index_of(id));
        partition.entries.reindex(id);
        partition.write(id);
        if partition.is_write_full() {
            partition.flush(now, out);
        }
        self.count_usage();
    }
}
