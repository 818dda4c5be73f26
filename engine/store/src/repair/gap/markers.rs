//! What a gap does about the transaction markers that its hole may have held.
//!
//! A consumer hides the records of an aborted producer until it sees the marker, and a new replica knows
//! only what it replays. So the log itself has to keep every result.
//!
//! | the log has | a transaction that was open at the hole | the gap |
//! |---|---|---|
//! | seen the lost batches | was committed | begins with a batch that commits all that is open |
//! | | was aborted, or is still open | lacks that batch, so a new replica may abort the others |
//! | not seen them | has no later batch | leaves it to the leader, which asks the coordinator |
//! | | is aborted by its next batch | does nothing |
//! | | seems to go on | aborts it, because the hole may hide its abort and the next one's start |
//!
//! A gap also has each abort marker that the log has seen there, so it never exposes an aborted record.
//! Only the first row is certain to hide no committed one. The others need the operator's consent.

use highwater_base::Offset;
use highwater_base::gap::FILLER_BYTES_MIN;
use highwater_base::mutants::mutant;
use highwater_base::transaction::{MARKER_BYTES, ProducerEpoch};

use super::Extent;
use crate::log::LogId;
use crate::store::Store;

/// The markers of one gap.
#[derive(Debug, Default)]
pub(super) struct Markers {
    /// The abort markers with their offsets, in ascending order.
    pub aborts: Vec<(i64, ProducerEpoch)>,
    /// The first batch has to commit the transactions that are open there.
    pub commits_open: bool,
    /// The gap may hide committed records.
    pub is_doubtful: bool,
}

impl Markers {
    pub fn offsets(&self) -> Vec<i64> {
        self.aborts.iter().map(|(offset, _)| *offset).collect()
    }
}

impl Extent {
    /// Whether so many offsets and bytes can include a marker.
    fn may_hold_marker(&self) -> bool {
        let count = self.to.abs_diff(self.from);
        self.bytes.is_none_or(|bytes| {
            let beside_records = count > 1 && bytes >= (MARKER_BYTES + FILLER_BYTES_MIN) as u64;
            beside_records || bytes == MARKER_BYTES as u64
        })
    }
}

impl Store {
    /// The markers that the rest of a hole needs.
    pub(super) fn markers_of(&self, log: LogId, extent: Extent) -> Markers {
        let (state, mut markers) = (&self.logs[log], Markers::default());
        let Some(transactions) = state.transactions().filter(|_| extent.may_hold_marker()) else {
            return markers;
        };
        let (from, to) = (Offset(extent.from), Offset(extent.to));
        let seen_end = state.holes.replayed_upto(to);

        let aborted = transactions.aborted_in(from, to);
        for range in aborted.filter(|it| it.marker_offset < to.0) {
            let epoch = self.producer_status(log, range.producer_id).epoch.max(0);
            let producer = ProducerEpoch::new(range.producer_id, epoch);
            markers.aborts.push((range.marker_offset, producer));
        }

        if seen_end < to {
            let open: Vec<ProducerEpoch> = transactions.open_and_continued().collect();
            markers
                .aborts
                .extend((to.0 - open.len() as i64..).zip(open));
            markers.is_doubtful = from < seen_end || self.open_transactions(log).next().is_some();
        } else if (markers.aborts.len() as i64) < to.0 - from.0 {
            markers.is_doubtful = transactions.has_uncommitted_at(from);
            markers.commits_open = !markers.is_doubtful && !mutant("J23");
        }

        if mutant("J22") {
            markers.aborts.clear();
        }
        markers
    }
}
