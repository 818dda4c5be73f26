//! The batches that a pass drops unread: markers, and those of aborted transactions.

use highwater_base::Offset;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::BatchHeader;
use highwater_store::{AbortedRange, LogId, Store};

/// Sorted by producer and offset.
#[derive(Debug)]
pub(crate) struct Aborted(Vec<AbortedRange>);

impl Aborted {
    /// For the live log up to a stable offset.
    pub fn upto(store: &Store, log: LogId, end: Offset) -> Aborted {
        let mut ranges = Vec::from_iter(store.aborted_in(log, Offset::ZERO, end).copied());
        ranges.sort_unstable_by_key(|it| (it.producer_id, it.first_offset));
        Aborted(ranges)
    }

    pub fn drops(&self, header: &BatchHeader) -> bool {
        let (id, offset) = (header.producer_id, header.base_offset);
        let begun = &self.0[..self
            .0
            .partition_point(|it| (it.producer_id, it.first_offset) <= (id, offset))];
        header.is_control()
            || begun
                .last()
                .is_some_and(|it| it.producer_id == id && offset <= it.marker_offset)
                && !mutant("T08")
    }
}
