//! A hole whose first batches are deleted, and which other replicas no longer have.
//!
//! Without those batches the position of the first live one is unknown. So the hole is filled from its end,
//! one batch at a time, until the log start is reached. The deleted bytes stay corrupt.

use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Offset};

use super::RepairError;
use super::place::{Place, Upto};
use crate::log::{Log, LogId};
use crate::store::Store;

impl Store {
    /// Another replica has no batches before `offset` any more.
    pub fn note_peer_start(&mut self, log: LogId, offset: Offset) {
        self.logs[log].holes.note_peer_start(offset);
    }
}

impl Log {
    /// The offset that a peer is asked for: the first one of a place, or its last one.
    pub(super) fn wanted_offset(&self, place: &Place) -> Offset {
        match self.backward_end(place) {
            Some(_) => place.to.plus(-1),
            None => place.at.1,
        }
    }

    /// The place of the first batch in `bytes`, if this hole is filled from its end. Otherwise `place`.
    pub(super) fn place_from_end(&self, place: Place, bytes: &[u8]) -> Result<Place, RepairError> {
        let Some(end) = self.backward_end(&place) else {
            return Ok(place);
        };
        let header = BatchHeader::parse(bytes);
        let header = header.map_err(|_| RepairError::Refused("no batch begins there"))?;
        let at = (
            end.saturating_sub(header.total_bytes() as u64),
            Offset(header.base_offset),
        );
        let is_inside = at == place.at || (at.0 > place.at.0 && at.1 > place.at.1);
        if !is_inside || at.1 >= place.to {
            return Err(RepairError::Refused("they are longer or shorter"));
        }
        let since = (at.0, place.since.1);
        Ok(Place { at, since, ..place })
    }

    /// The position where a place ends, if it is filled from there.
    fn backward_end(&self, place: &Place) -> Option<u64> {
        let is_gone = place.at.1 < place.start.min(self.holes.peer_start()) && !mutant("S83");
        match place.upto {
            Upto::Batch((end, offset)) if is_gone && offset == place.to => Some(end),
            Upto::Batch(_) | Upto::Room { .. } => None,
        }
    }
}
