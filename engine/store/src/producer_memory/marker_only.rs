//! Limits the producers that logs know only by markers.
//!
//! A transaction sends its marker to every partition that it has added, also where it wrote nothing or
//! where the node rejected its batch. The log remembers such a producer for the epochs in the marker.
//!
//! No limit can reject a marker and no party pays for it. So each core lists a fixed number of the latest
//! such producers. While half of the node's limit is in use, a log forgets those that leave the list.
//! One that sends a batch is admitted and charged like a new producer.

use std::collections::VecDeque;

use highwater_base::BatchHeader;
use highwater_base::account::Need;
use highwater_base::allowance::NodeLimit;
use highwater_base::mutants::mutant;

use crate::log::LogId;
use crate::producer_state::PRODUCER_BYTES;
use crate::store::Store;
use crate::transactions::TRANSACTIONAL_BYTES;

/// This includes the entry in [`MarkerOnly`], which is smaller than the open transaction that it lacks.
const BYTES_EACH: usize = PRODUCER_BYTES + TRANSACTIONAL_BYTES;
/// The listed producers take the limit divided by this, which is half of its reserve.
const SHARES: usize = 20;
/// One marker examines so many entries of the list for a producer to replace.
const SEARCHED_MAX: usize = 64;

/// The last producers that markers have added to the logs of one core.
#[derive(Debug)]
pub(super) struct MarkerOnly {
    /// Oldest first. A producer may have written since, or be gone.
    added: VecDeque<(LogId, i64)>,
    max: usize,
}

impl MarkerOnly {
    pub fn new(limit: &NodeLimit) -> MarkerOnly {
        MarkerOnly {
            added: VecDeque::new(),
            max: (limit.max / limit.cores / SHARES / BYTES_EACH).max(1),
        }
    }

    /// Returns the oldest one if it has to make room.
    fn push(&mut self, log: LogId, producer_id: i64) -> Option<(LogId, i64)> {
        let is_full = self.added.len() >= self.max && !mutant("M15");
        let oldest = self.added.pop_front_if(|_| is_full);
        self.added.push_back((log, producer_id));
        oldest
    }

    /// Takes the oldest one, unless it is also the latest.
    fn pop_earlier(&mut self) -> Option<(LogId, i64)> {
        let has_later = self.added.len() > 1;
        self.added.pop_front_if(|_| has_later)
    }
}

impl Store {
    pub(super) fn add_marker_only(&mut self, log: LogId, producer_id: i64) {
        let all = &self.producer_memory.producers;
        let (used, max) = (all.used(), all.max());
        let oldest = self.list_marker_only(log, producer_id);
        // Its epochs fence a replaced coordinator, so it stays while there is much room.
        if used <= max / 2 || oldest.is_some_and(|it| self.forget_marker_only(it)) {
            return;
        }

        // The rest of the reserve is for parties that hold little, so here not even the list may grow.
        if !Need::Growth.is_admitted(max, used, max) && !mutant("M18") {
            for _ in 0..SEARCHED_MAX {
                let oldest = self.producer_memory.marker_only.pop_earlier();
                if oldest.is_none_or(|it| self.forget_marker_only(it)) {
                    break;
                }
            }
        }
    }

    /// A log that is reset gets its leader's producers, and this core has listed none of them.
    pub(crate) fn count_received_producers(&mut self, log: LogId) {
        self.count_producers(log);

        let table = self.logs[log].producers.as_ref();
        for producer_id in table.map(|it| it.marker_only()).unwrap_or_default() {
            self.add_marker_only(log, producer_id);
        }
    }

    /// Returns the oldest listed producer if it has to make room.
    fn list_marker_only(&mut self, log: LogId, producer_id: i64) -> Option<(LogId, i64)> {
        if let Some(table) = &mut self.logs[log].producers {
            table.set_admitted(producer_id, mutant("M19"));
        }
        self.producer_memory.marker_only.push(log, producer_id)
    }

    /// The replay of a log brings back the producers that had made room before the restart. They go
    /// however much room there is, because the logs that follow may need it.
    pub(super) fn limit_recovered_marker_only(&mut self, log: LogId) {
        let table = self.logs[log].producers.as_ref();
        for producer_id in table.map(|it| it.marker_only()).unwrap_or_default() {
            if let Some(oldest) = self.list_marker_only(log, producer_id) {
                self.forget_marker_only(oldest);
            }
        }

        // Otherwise the caller would evict producers that may retry.
        while self.producer_memory.is_overfull()
            && let Some(oldest) = self.producer_memory.marker_only.pop_earlier()
        {
            self.forget_marker_only(oldest);
        }
    }

    /// Returns false if the producer has written since its marker, or is gone.
    fn forget_marker_only(&mut self, (log, producer_id): (LogId, i64)) -> bool {
        let table = self.logs.live(log).and_then(|it| it.producers.as_mut());
        let is_forgotten = table.is_some_and(|it| it.forget_if_marker_only(producer_id));
        if is_forgotten {
            self.count_producers(log);
        }
        is_forgotten
    }

    /// Whether the batch of a producer that a marker has added has to wait for memory. An abort would
    /// otherwise admit the producer that the limit had rejected.
    pub(crate) fn rejects_first_batch(&self, log: LogId, header: &BatchHeader) -> bool {
        let table = self.logs[log].producers.as_ref();
        self.rejects_new_producer(header)
            && table.is_some_and(|it| it.lacks_batches_of(header.producer_id))
            && !mutant("M16")
    }
}
