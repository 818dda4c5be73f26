//! Finds the record a timestamp look-up means among the bytes of a few batches.
//!
//! The index names the neighbourhood; the exact record takes a walk through the batch, which may
//! have to be unpacked. That goes piece by piece: a batch that takes long is handed back, to be
//! searched in parts. A batch that cannot be read is an error, for the record may be in it.

use highwater_base::record_batch::ATTRIBUTE_LOG_APPEND_TIME;
use highwater_base::transaction::Isolation;
use highwater_base::{BatchHeader, Offset, Timestamp};
use highwater_store::Hole;
use highwater_wire::batch_walk::{BatchFlaw, BatchWalk};
use highwater_wire::compression::Codec;
use highwater_wire::record_walk::Walked;
use highwater_wire::unpack::Unpacker;

/// What is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
    /// The first record with the largest timestamp; the log knows of this one.
    Largest(Timestamp),
}

/// The record found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    pub offset: i64,
    pub timestamp: Timestamp,
    pub leader_epoch: i32,
}

/// Why a search cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The bytes that were read are not the batches they should be.
    #[error("the segment is corrupt")]
    Damaged,
    /// A batch that was stored unchecked, by an earlier version or as `record.validation` says.
    #[error("the records of the batch at offset {offset} cannot be read: {flaw}")]
    Unreadable { offset: i64, flaw: BatchFlaw },
}

/// A search through the records of one batch.
#[derive(Clone, Debug)]
pub struct BatchSearch {
    header: BatchHeader,
    walk: BatchWalk,
    wanted: Wanted,
    least: Timestamp,
    log_start: Offset,
    found: Option<Found>,
}

/// A search through runs of batches, in log order.
#[derive(Clone, Copy, Debug)]
pub struct TimeSearch {
    wanted: Wanted,
    /// Where the next run begins, or earlier.
    pub from: Offset,
    pub isolation: Isolation,
    /// Set once it has to wait for the bucket.
    pub deadline_ns: Option<u64>,
    /// Records before it do not count.
    first: Offset,
    found: Option<Found>,
    restarted: bool,
}

impl TimeSearch {
    #[must_use]
    pub fn new(wanted: Wanted) -> TimeSearch {
        TimeSearch {
            wanted,
            isolation: Isolation::ReadUncommitted,
            from: Offset::ZERO,
            first: Offset::ZERO,
            found: None,
            restarted: false,
            deadline_ns: None,
        }
    }

    /// A search for the record at an offset, or the first one behind it, whatever its timestamp is. It
    /// skips transaction markers, which no consumer reads.
    #[must_use]
    pub fn at_offset(offset: Offset) -> TimeSearch {
        TimeSearch {
            from: offset,
            first: offset,
            ..TimeSearch::new(Wanted::AtOrAfter(Timestamp::MIN))
        }
    }

    /// Whether it is such a search.
    #[must_use]
    pub fn is_by_offset(&self) -> bool {
        self.wanted == Wanted::AtOrAfter(Timestamp::MIN)
    }

    /// What a record must have to be of interest.
    #[must_use]
    pub fn timestamp(&self) -> Timestamp {
        match (self.wanted, self.found) {
            (Wanted::AtOrAfter(timestamp), _) => timestamp,
            (Wanted::Largest(_), Some(found)) => found.timestamp.saturating_add(1),
            (Wanted::Largest(_), None) if self.restarted => 0,
            (Wanted::Largest(known), None) => known,
        }
    }

    /// Searches whole batches within `log_start..high_watermark`. `Some` is a batch that is not
    /// through when `bytes_max` were unpacked: the search goes on behind it when it is.
    ///
    /// # Errors
    /// Bytes that are no batches from where the search stands on, or records that cannot be read.
    pub fn visit(
        &mut self,
        mut bytes: &[u8],
        log_start: Offset,
        high_watermark: Offset,
        unpacker: &mut Unpacker,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, SearchError> {
        let (before, log_start) = (self.from, log_start.max(self.first));
        let mut bytes_left = bytes_max;
        while self.from < high_watermark
            && !self.is_found()
            && let Ok(header) = BatchHeader::parse(bytes)
        {
            let Some(batch) = bytes.get(..header.total_bytes()) else {
                break;
            };
            bytes = &bytes[header.total_bytes()..];
            self.from = self.from.max(header.next_offset());
            if header.base_offset >= high_watermark.0 || header.last_offset() < log_start {
                continue;
            }
            if header.max_timestamp < self.timestamp()
                || (header.is_control() && self.is_by_offset())
            {
                continue;
            }
            let mut within = self.within(batch, log_start, unpacker)?;
            if !within.walk_on(batch, unpacker, bytes_left)? {
                return Ok(Some(batch.to_vec()));
            }
            self.take(&within);
            bytes_left =
                bytes_left.saturating_sub(unpacker.unpacked_bytes() as usize * unpacker.cost());
        }
        match self.from > before {
            true => Ok(None),
            false => Err(SearchError::Damaged),
        }
    }

    /// The search in one whole batch; the unpacker is its own until its end.
    ///
    /// # Errors
    /// The batch is none.
    pub fn within(
        &self,
        batch: &[u8],
        log_start: Offset,
        unpacker: &mut Unpacker,
    ) -> Result<BatchSearch, SearchError> {
        let header = BatchHeader::parse(batch).map_err(|_| SearchError::Damaged)?;
        let codec = Codec::from_attributes(header.attributes).ok_or(SearchError::Damaged)?;
        Ok(BatchSearch {
            header,
            walk: BatchWalk::new(&header, codec, unpacker),
            wanted: self.wanted,
            least: self.timestamp(),
            log_start: log_start.max(self.first),
            found: None,
        })
    }

    /// What was found in a batch.
    pub fn take(&mut self, within: &BatchSearch) {
        self.found = within.found.or(self.found);
    }

    /// Whether nothing better can come.
    #[must_use]
    pub fn is_found(&self) -> bool {
        matches!(self.wanted, Wanted::AtOrAfter(_)) && self.found.is_some()
    }

    /// Nothing of interest is left up to the end. Whether to begin again: the record with the
    /// largest timestamp the log knows of is gone, so that a smaller one is the largest.
    pub fn begin_again(&mut self) -> bool {
        let Wanted::Largest(known) = self.wanted else {
            return false;
        };
        let complete = self.found.is_some_and(|found| found.timestamp >= known);
        if complete || std::mem::replace(&mut self.restarted, true) {
            return false;
        }
        self.from = Offset::ZERO;
        true
    }

    #[must_use]
    pub fn found(&self) -> Option<Found> {
        self.found
    }

    /// Where the first fitting record may be lost: in a hole right in front of the one that was found,
    /// or of the log's end when none was. Who goes on from the hole's start learns of the loss there,
    /// and who went on from behind it would pass over records without a word. In holes further in
    /// front there is none: the records behind those are earlier than the requested time.
    #[must_use]
    pub fn lost_in_front(&self, holes: &[Hole], log_start: Offset, end: Offset) -> Option<Found> {
        let Wanted::AtOrAfter(timestamp) = self.wanted else {
            return None;
        };
        let next = self.found.map_or(end.0, |found| found.offset);
        let hole = holes
            .iter()
            .find(|hole| hole.to == next && next > self.first.0)?;
        Some(Found {
            offset: hole.from.max(log_start.0),
            timestamp,
            leader_epoch: -1,
        })
    }
}

impl BatchSearch {
    /// Searches on, and stops when so many more bytes were unpacked. `batch` is the one the search
    /// began with. Whether it is over.
    ///
    /// # Errors
    /// Records that cannot be read, in front of what was looked for.
    pub fn walk_on(
        &mut self,
        batch: &[u8],
        unpacker: &mut Unpacker,
        bytes_max: usize,
    ) -> Result<bool, SearchError> {
        if self.header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0 {
            // All of its records have the time of the append.
            self.found = Some(self.record(0, self.header.max_timestamp));
            return Ok(true);
        }
        let bytes_max = bytes_max.div_ceil(unpacker.cost());
        let until = unpacker.unpacked_bytes().saturating_add(bytes_max as u64);
        loop {
            let (mut walk, mut found) = (self.walk.clone(), self.found);
            let visit = |Walked {
                             offset_delta,
                             timestamp,
                             ..
                         }| {
                let record = self.record(offset_delta, timestamp);
                let is_better = timestamp >= self.least
                    && self.header.base_offset + i64::from(offset_delta) >= self.log_start.0
                    && match (self.wanted, found) {
                        (_, None) => true,
                        (Wanted::AtOrAfter(_), Some(_)) => false,
                        (Wanted::Largest(_), Some(found)) => timestamp > found.timestamp,
                    };
                if is_better {
                    found = Some(record);
                }
            };
            // One piece at a time: what is behind the record needs no unpacking.
            let walked = walk.walk_on(batch, unpacker, 1, visit);
            (self.walk, self.found) = (walk, found);
            if found.is_some() && matches!(self.wanted, Wanted::AtOrAfter(_)) {
                return Ok(true);
            }
            let is_through = walked.map_err(|flaw| SearchError::Unreadable {
                offset: self.header.base_offset,
                flaw,
            })?;
            if is_through || unpacker.unpacked_bytes() >= until {
                return Ok(is_through);
            }
        }
    }

    fn record(&self, offset_delta: i32, timestamp: Timestamp) -> Found {
        let offset = self.header.base_offset + i64::from(offset_delta);
        Found {
            offset: offset.max(self.log_start.0),
            timestamp,
            leader_epoch: self.header.partition_leader_epoch,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(wanted: Wanted, found: Option<i64>) -> TimeSearch {
        TimeSearch {
            found: found.map(|offset| Found {
                offset,
                timestamp: 70,
                leader_epoch: 0,
            }),
            ..TimeSearch::new(wanted)
        }
    }

    #[test]
    fn a_time_in_a_hole_leads_to_the_hole_and_not_behind_it() {
        let holes = [Hole { from: 5, to: 8 }, Hole { from: 20, to: 30 }];
        let lost = |wanted, found, end| {
            let lost = search(wanted, found).lost_in_front(&holes, Offset(3), Offset(end));
            lost.map(|at| (at.offset, at.timestamp))
        };
        let first = Wanted::AtOrAfter(60);
        assert_eq!(lost(first, Some(8), 40), Some((5, 60)));
        assert_eq!(
            lost(first, Some(9), 40),
            None,
            "the record in front of it is earlier"
        );
        assert_eq!(lost(first, Some(4), 40), None);
        assert_eq!(
            lost(first, None, 30),
            Some((20, 60)),
            "the log ends with a hole"
        );
        assert_eq!(lost(first, None, 40), None);
        assert_eq!(lost(Wanted::Largest(60), Some(8), 30), None);
    }
}
