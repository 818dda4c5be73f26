//! Turns a hole that no replica can repair into a gap: offsets without records.
//!
//! The store repairs the hole with batches of its own making, so the log is an ordinary one afterwards.
//! One replica does that, and the others copy its batches as in any repair. Between two intact batches
//! they take exactly the bytes that are missing.

mod markers;
mod pieces;

use highwater_base::Offset;
use highwater_base::gap::{filler, make_committing};
use highwater_base::mutants::mutant;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::transaction::{Marker, Outcome};

use self::markers::Markers;
use self::pieces::first_piece;
use super::RepairError;
use super::place::{Place, Upto};
use crate::log::{Hole, LogId};
use crate::store::Store;

/// Why a hole stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GapError {
    #[error("another replica may still have the records")]
    Repairable,
    #[error("the first hole of this replica has other offsets")]
    OtherHole,
    #[error("the lost records are not known to be committed")]
    Uncommitted,
    #[error(
        "the hole has no space for the markers of the transactions that were open there; restore a \
         backup, or discard the hole and all earlier records with `highwater topic delete-records`"
    )]
    Markers,
    #[error(
        "the hole at offset {0} may have held the marker of a transaction that was open there; with \
         --abort-transactions such a transaction may count as aborted, even if it was committed"
    )]
    Doubtful(i64),
    #[error(transparent)]
    Repair(#[from] RepairError),
}

impl GapError {
    /// Whether waiting for repairs or for the disk cannot help.
    #[must_use]
    pub fn is_final(&self) -> bool {
        match self {
            GapError::Markers | GapError::Doubtful(_) => true,
            GapError::Repair(error) => matches!(error, RepairError::Refused(_)),
            GapError::Repairable | GapError::OtherHole | GapError::Uncommitted => false,
        }
    }
}

/// What an operator gives up.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// The log's first hole.
    pub hole: Hole,
    /// Also the transactions whose results the hole may hide.
    pub aborts_transactions: bool,
}

/// The offsets of a hole, with the deleted ones of its first batch.
#[derive(Clone, Copy, Debug)]
struct Extent {
    from: i64,
    to: i64,
    /// What they took in their file, if they are in one and an intact batch follows them.
    bytes: Option<u64>,
}

impl Place {
    fn missing_bytes(&self) -> Option<u64> {
        match self.upto {
            Upto::Batch((position, _)) => Some(position - self.at.0),
            Upto::Room { .. } => None,
        }
    }
}

impl Store {
    /// Whether the log knows how many bytes its first hole had. If several replicas have the same hole,
    /// such a one has to make the gap, because no other batches would fit into its file.
    #[must_use]
    pub fn knows_size_of_hole(&self, log: LogId) -> bool {
        let state = &self.logs[log];
        let first = state.holes.as_slice().first();
        first.is_some_and(|hole| state.place_of(hole).missing_bytes().is_some())
    }

    /// Changes nothing.
    ///
    /// # Errors
    /// Those of [`Store::make_gap`], except that the disk is busy.
    pub fn check_gap(&self, log: LogId, loss: Loss) -> Result<(), GapError> {
        self.plan_gap(log, loss).map(drop)
    }

    /// Begins to cover the front of a hole with one batch, and returns the end of that batch.
    /// [`crate::StoreEvent::Repaired`] follows when it is durable.
    ///
    /// # Errors
    /// [`GapError`]. Nothing is changed then.
    pub fn make_gap(&mut self, log: LogId, loss: Loss) -> Result<Offset, GapError> {
        let (place, batch, end) = self.plan_gap(log, loss)?;
        self.check_idle(log)?;
        self.check_at_rest(log, &place)?;
        self.begin_repair(log, place, &batch)?;
        self.logs[log].holes.gap_end = Some(end);
        Ok(end)
    }

    /// The first batch of a gap, with its place and its end.
    fn plan_gap(&self, log: LogId, loss: Loss) -> Result<(Place, Vec<u8>, Offset), GapError> {
        let (state, hole) = (&self.logs[log], loss.hole);
        if state.holes.as_slice().first() != Some(&hole) && !mutant("J20") {
            return Err(GapError::OtherHole);
        }
        if self.awaits_repair(log) && !mutant("J21") {
            return Err(GapError::Repairable);
        }
        if state.ends.committed().offset.0 < hole.to {
            return Err(GapError::Uncommitted);
        }

        let place = state.place_of(&hole);
        let extent = Extent {
            from: place.at.1.0,
            to: hole.to,
            bytes: place.missing_bytes().filter(|_| place.to.0 == hole.to),
        };
        let markers = self.markers_of(log, extent);
        let first = self.first_batch(log, &place, &markers);
        let (mut batch, end) = first.ok_or(GapError::Markers)?;

        // The first batch of a gap has settled this for the others.
        if state.holes.gap_end != Some(place.at.1) {
            let is_exact =
                !markers.is_doubtful && (!markers.commits_open || make_committing(&mut batch));
            if !is_exact && !loss.aborts_transactions && !mutant("J25") {
                return Err(GapError::Doubtful(hole.from));
            }
        }

        let epoch = state.epochs.at(place.at.1).unwrap_or(place.epoch);
        patch_offset_and_epoch(&mut batch, place.at.1, epoch);
        Ok((place, batch, end))
    }

    /// The batch at the front of a place, and its end. `None` if the markers do not fit into the hole.
    fn first_batch(
        &self,
        log: LogId,
        place: &Place,
        markers: &Markers,
    ) -> Option<(Vec<u8>, Offset)> {
        let (from, mut offsets) = (place.at.1.0, markers.offsets());
        let is_ordered = offsets.is_sorted_by(|earlier, later| earlier < later);
        if !is_ordered || offsets.first().is_some_and(|first| *first < from) {
            return None;
        }

        // A batch has one epoch, and lies in one segment.
        let mut epochs = self.logs[log].epochs.starts().iter();
        let next_epoch = epochs.find(|(_, start)| start.0 > from);
        let to = next_epoch.map_or(place.to, |next| place.to.min(next.1)).0;
        offsets.retain(|offset| *offset < to);
        let (end, bytes) = first_piece(from..to, &offsets, place.missing_bytes())?;

        let batch = match markers.aborts.first() {
            Some(&(offset, producer)) if offset == from => {
                let marker = Marker {
                    producer,
                    outcome: Outcome::Abort,
                    coordinator_epoch: 0,
                };
                marker.encode(-1).1.to_vec()
            }
            Some(_) | None => filler(from..end, bytes as usize)?,
        };
        Some((batch, Offset(end)))
    }
}
