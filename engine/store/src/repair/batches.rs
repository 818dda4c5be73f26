//! What another replica sent, held against what is missing here. The sender may be wrong, and so may be
//! what this node asked it for: only what fits in every respect is taken.

use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Epoch, Offset};

use super::RepairError;
use super::place::{Place, Upto};
use crate::log::Log;

impl Log {
    /// The batches at the front of `bytes` that belong into a place, and how many bytes they are.
    pub(super) fn take_missing(
        &self,
        place: &Place,
        bytes: &[u8],
        is_unverified: bool,
    ) -> Result<(Vec<BatchHeader>, usize), RepairError> {
        // Without marks, only the segment files tell which epochs there were.
        let may_begin_epoch =
            is_unverified && !matches!(place.upto, Upto::Batch(_)) && !mutant("S85");
        let (mut headers, mut len) = (Vec::new(), 0);
        let mut next = place.at.1;
        while next < place.to {
            let found = match self.next_missing(next, &bytes[len..], may_begin_epoch) {
                Ok(header) if header.next_offset() > place.to => {
                    Err(RepairError::Refused("they overlap existing batches"))
                }
                found => found,
            };
            let wrong = match found {
                Ok(header) if header.partition_leader_epoch != epoch_of(&headers, &header) => break,
                Ok(header) => {
                    len += header.total_bytes();
                    next = header.next_offset();
                    headers.push(header);
                    continue;
                }
                Err(wrong) => wrong,
            };
            match headers.is_empty() {
                true => return Err(wrong),
                false => break,
            }
        }
        if !place.upto.is_met_by(place.at.0 + len as u64, next) && !mutant("S64") {
            return Err(RepairError::Refused("they are longer or shorter"));
        }
        Ok((headers, len))
    }

    /// The batch at the front of `bytes`, if it is the one that this log had at `offset`.
    fn next_missing(
        &self,
        offset: Offset,
        bytes: &[u8],
        may_begin_epoch: bool,
    ) -> Result<BatchHeader, RepairError> {
        let refused = |why| Err(RepairError::Refused(why));
        let Ok(header) = BatchHeader::parse(bytes) else {
            return refused("no batch begins there");
        };
        if header.base_offset != offset.0 {
            return refused("they begin at another offset");
        }
        if header.next_offset() > self.ends.committed().offset && !mutant("S65") {
            return Err(RepairError::Busy);
        }
        let epoch = header.partition_leader_epoch;
        let is_other =
            |offset| self.epochs.at(offset).map(|it| it.as_leader_epoch()) != Some(epoch);
        let is_known = !is_other(offset) && !is_other(header.last_offset());
        let is_forgotten = may_begin_epoch && self.could_begin_epoch(&header);
        if !is_known && !is_forgotten && !mutant("S63") {
            return refused("they are of another epoch than this log had there");
        }
        let batch = bytes.get(..header.total_bytes());
        let is_whole = batch.is_some_and(|batch| header.verify_crc(batch).is_ok());
        match is_whole || mutant("S62") {
            true => Ok(header),
            false => refused("a checksum does not match"),
        }
    }

    /// Whether the epoch of a batch lies between those of the records before and after it.
    fn could_begin_epoch(&self, header: &BatchHeader) -> bool {
        let (Ok(epoch), last) = (
            u32::try_from(header.partition_leader_epoch),
            header.last_offset(),
        ) else {
            return false;
        };
        let next_epoch = self.epochs.starts().iter().find(|it| it.1 > last);
        let next_segment = self.segments.iter().find(|it| it.base_offset > last);
        self.epochs.at(last) < Some(Epoch(epoch))
            && next_epoch.is_some_and(|next| Epoch(epoch) <= next.0)
            && next_segment.is_some_and(|next| Epoch(epoch) <= next.epoch)
    }
}

/// The epoch of the batches before, or of this one when it is the first.
fn epoch_of(before: &[BatchHeader], header: &BatchHeader) -> i32 {
    before.first().unwrap_or(header).partition_leader_epoch
}

impl Upto {
    /// Whether batches that end at this boundary may stand in front of what is there.
    fn is_met_by(&self, position: u64, offset: Offset) -> bool {
        match *self {
            Upto::Batch(next) => {
                (position < next.0 && offset < next.1) || (position, offset) == next
            }
            Upto::Room { .. } => true,
        }
    }
}
