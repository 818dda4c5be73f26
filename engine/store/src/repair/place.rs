//! Where batches belong that are missing, and the log once they are there.
//!
//! | what is known | their place |
//! |---|---|
//! | the hole lies between two batches of a file | exactly there |
//! | nothing of a file is proven behind the hole | behind the last batch that is, as far as the file goes |
//! | no file has them, or it has no room | a segment of their own |

use std::ops::Range;

use highwater_base::disk::FileId;
use highwater_base::{BatchHeader, Epoch, Offset, Timestamp};

use super::Repair;
use crate::index::{IndexEntry, SparseIndex};
use crate::log::{Hole, Log, LogEnd};
use crate::producer_state::Arrival;
use crate::segment::{FileState, HEADER_BLOCK_BYTES, Segment, Stage, block_ceil, block_floor};
use crate::stretch::Boundary;
use crate::transactions::Event;

/// The idempotent batches of a repair, in their order.
type Arrivals = Vec<(BatchHeader, Arrival)>;

/// Where batches are missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    /// The segment and its file, if they belong into one that is there.
    pub segment_base: Offset,
    pub file: Option<FileId>,
    pub epoch: Epoch,
    /// A batch in front of them that the index knows, and the largest timestamp before it.
    pub since: (u64, Timestamp),
    /// Where they begin.
    pub at: Boundary,
    /// The first offset that is not missing, or has its place in another segment.
    pub to: Offset,
    pub upto: Upto,
    /// The log start: batches before it are deleted.
    pub start: Offset,
}

/// What limits them.
#[derive(Clone, Copy, Debug)]
pub(super) enum Upto {
    /// A batch that is there.
    Batch(Boundary),
    /// The end of the file.
    Room { bytes: u64 },
}

impl Place {
    /// A segment of their own.
    pub fn of_its_own(&self, epoch: Epoch) -> Place {
        Place {
            segment_base: self.at.1,
            file: None,
            epoch,
            since: (HEADER_BLOCK_BYTES, -1),
            at: (HEADER_BLOCK_BYTES, self.at.1),
            ..*self
        }
    }

    /// The blocks in front of them, from that batch on; the header block, where they are the first ones.
    pub fn before(&self) -> Range<u64> {
        match self.at.0 {
            HEADER_BLOCK_BYTES => 0..HEADER_BLOCK_BYTES,
            at => block_floor(self.since.0)..block_ceil(at.max(self.since.0 + 1)),
        }
    }

    /// The largest timestamp in front of them, if these blocks have whole headers up to there.
    pub fn max_timestamp_in(&self, blocks: &[u8]) -> Option<Timestamp> {
        let (mut position, mut max_timestamp) = self.since;
        if !self.is_read(blocks) {
            return None;
        }
        while position < self.at.0 {
            let rest = blocks.get((position - self.before().start) as usize..)?;
            let header = BatchHeader::parse(rest).ok()?;
            position += header.total_bytes() as u64;
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }
        (position == self.at.0).then_some(max_timestamp)
    }

    /// The timestamp that the index has, if these blocks were read and only deleted batches precede the
    /// place. No repair restores deleted batches, so their corruption must not stop this one.
    pub fn max_timestamp_of_deleted(&self, blocks: &[u8]) -> Option<Timestamp> {
        (self.is_read(blocks) && self.at.1 <= self.start).then_some(self.since.1)
    }

    /// Whether these blocks reach the place.
    fn is_read(&self, blocks: &[u8]) -> bool {
        self.before().start + blocks.len() as u64 >= self.at.0
    }
}

impl Log {
    /// Where the first batch of a hole belongs. Its first records may be deleted: then it begins in front
    /// of the hole.
    pub(super) fn place_of(&self, hole: &Hole) -> Place {
        let from = Offset(hole.from);
        let behind = self.segments.partition_point(|it| it.base_offset <= from);
        let next = self.segments.get(behind).map(|next| next.base_offset);
        let to = Offset(hole.to).min(next.unwrap_or(Offset(hole.to)));
        let nowhere = Place {
            segment_base: from,
            file: None,
            epoch: Epoch(0),
            since: (HEADER_BLOCK_BYTES, -1),
            at: (HEADER_BLOCK_BYTES, from),
            to,
            upto: Upto::Room { bytes: 0 },
            start: self.ends.start(),
        };
        let Some(segment) = self.segments.holding(from) else {
            return nowhere;
        };
        let begins = segment.hole_positions.iter().filter(|at| at.1 <= from);
        let end = (segment.end_position, segment.next_offset);
        let at = begins.max_by_key(|at| at.1).copied().unwrap_or(end);
        let upto = match at.0 < end.0 {
            true => Upto::Batch(segment.boundary_behind(at.0)),
            false if at.1 != from => return nowhere,
            false => Upto::Room {
                bytes: segment.file.size_bytes,
            },
        };
        // Holes that touch are one, and a boundary between them may be known: they are filled in turn.
        let to = match upto {
            Upto::Batch((_, next)) if next > from => to.min(next),
            Upto::Batch(_) | Upto::Room { .. } => to,
        };
        Place {
            segment_base: segment.base_offset,
            file: Some(segment.file.file),
            epoch: segment.epoch,
            since: segment.indexed_before(at.0),
            at,
            to,
            upto,
            start: nowhere.start,
        }
    }

    /// Where nothing is left of the batch in which the log starts, only its copy tells where it begins.
    pub(super) fn with_deleted_records(&self, place: Place, batches: &[u8]) -> Place {
        let start = self.ends.start();
        let known_upto = self
            .segments
            .holding(start)
            .map_or(Offset::ZERO, |it| it.next_offset);
        let first = BatchHeader::parse(batches)
            .ok()
            .filter(|it| start < it.next_offset());
        match first.map(|it| Offset(it.base_offset)) {
            Some(base)
                if place.file.is_none()
                    && place.at.1 == start
                    && (known_upto..start).contains(&base) =>
            {
                Place {
                    segment_base: base,
                    at: (HEADER_BLOCK_BYTES, base),
                    ..place
                }
            }
            Some(_) | None => place,
        }
    }

    /// The place of these batches: a segment of their own, where the one before them has no room or is of
    /// another epoch.
    pub(super) fn place_for(&self, place: Place, headers: &[BatchHeader], len: usize) -> Place {
        let first = headers.first().expect("there is one at least");
        let epoch = Epoch(first.partition_leader_epoch as u32);
        let fits = match place.upto {
            Upto::Batch(_) => true,
            Upto::Room { bytes } => place.epoch == epoch && place.at.0 + len as u64 <= bytes,
        };
        match place.file.is_some() && fits {
            true => place,
            false => place.of_its_own(epoch),
        }
    }

    /// Whether nothing is written to the file of a place, nor will be.
    pub(super) fn is_at_rest(&self, place: &Place) -> bool {
        let segment = self.segments.holding(place.segment_base);
        let Some(segment) = segment.filter(|_| place.file.is_some()) else {
            return true;
        };
        let is_written = match segment.is_sealed() {
            true => segment.next_offset <= self.ends.settled().offset,
            false => segment.stage == Stage::Closing && self.is_quiet(),
        };
        let file = &segment.file;
        is_written && file.state == FileState::Ready
    }

    /// The batches of a repair are on disk. Returns what they have made of their producers, or `None` when
    /// their segment is gone.
    pub(super) fn take_back_in(&mut self, now_ms: Timestamp, repair: &Repair) -> Option<Arrivals> {
        let (place, end) = (&repair.place, repair.end());
        let before = self
            .segments
            .partition_point(|it| it.base_offset < place.at.1);
        let before = before.checked_sub(1).map(|at| self.segments[at].log_end());
        let interval_bytes = self.config.index_interval_bytes;
        let segment = self.segments.at_base(place.segment_base)?;
        // Filled from its end, a hole leaves the corrupt bytes of deleted batches before this one.
        let mut holes = segment.hole_positions.iter();
        if place.at.1 <= place.start && holes.any(|hole| hole.0 < place.at.0) {
            self.holes.forget_upto(place.at.1);
        }
        segment.refill(repair, interval_bytes);
        let now = LogEnd {
            offset: end.1,
            segment_base: place.segment_base,
            position: end.0,
        };
        let former = LogEnd {
            offset: place.at.1,
            position: place.at.0,
            ..now
        };
        self.ends.relocate(former, now);
        if place.file.is_none() {
            let before = before.unwrap_or(LogEnd::without_segments(place.at.1));
            let offset = place.at.1;
            self.ends.relocate(LogEnd { offset, ..before }, now);
        }
        self.epochs.note(place.epoch, place.at.1);
        let arrivals = self.replay_producers(repair, now_ms);
        self.holes.fill(place.at.1, end.1);
        self.note_hole_behind(place.segment_base, end);
        self.positions = Default::default();
        self.note_committed();
        Some(arrivals)
    }

    /// What is still missing begins behind what was filled.
    fn note_hole_behind(&mut self, base: Offset, end: Boundary) {
        let next = self.segments.partition_point(|it| it.base_offset <= base);
        let is_last_of_segment = self
            .segments
            .get(next)
            .is_some_and(|it| it.base_offset <= end.1);
        // A hole is declared only from the log start on, and its place in the file may begin earlier.
        if self.holes.at(end.1.max(self.ends.start())).is_some()
            && !is_last_of_segment
            && let Some(segment) = self.segments.at_base(base)
        {
            segment.hole_positions.push(end);
        }
    }

    /// Producers whose last batches recovery did not find are known by them again.
    fn replay_producers(&mut self, repair: &Repair, now_ms: Timestamp) -> Arrivals {
        let mut arrivals = Vec::new();
        for (header, marker) in repair
            .headers
            .iter()
            .zip(&repair.markers)
            .filter(|it| it.0.is_idempotent())
        {
            let producers = self.producers.get_or_insert_default();
            // A table that an append has created since the last commit knows no committed end yet.
            producers.commit(self.ends.committed().offset);
            arrivals.push((*header, producers.note_found_again(header, now_ms)));
            let is_new = self
                .holes
                .unreplayed()
                .iter()
                .any(|it| it.from < header.next_offset().0 && header.base_offset < it.to);
            if let Some(event) =
                Event::of(header, *marker, Offset(header.base_offset), now_ms).filter(|_| is_new)
            {
                producers.note_event(event);
            }
        }
        arrivals
    }
}

impl Segment {
    /// Where a log ends that ends with this segment.
    pub(crate) fn log_end(&self) -> LogEnd {
        LogEnd {
            offset: self.next_offset,
            segment_base: self.base_offset,
            position: self.end_position,
        }
    }

    /// The first batch behind a position that is known to be there, or the end.
    pub(crate) fn boundary_behind(&self, position: u64) -> Boundary {
        let entries = self.index.entries();
        let next = entries.partition_point(|entry| u64::from(entry.position) <= position);
        match next < entries.len() {
            true => self.boundary(next),
            false => (self.end_position, self.next_offset),
        }
    }

    /// A batch in front of a position that the index knows, and the largest timestamp before it.
    fn indexed_before(&self, position: u64) -> (u64, Timestamp) {
        let entries = self.index.entries();
        let behind = entries.partition_point(|entry| u64::from(entry.position) < position);
        let before = behind.checked_sub(1).map(|at| &entries[at]);
        before.map_or((HEADER_BLOCK_BYTES, -1), |entry| {
            (u64::from(entry.position), entry.max_timestamp_before)
        })
    }

    /// The batches of a repair are there again.
    fn refill(&mut self, repair: &Repair, interval_bytes: usize) {
        let (at, end) = (repair.place.at, repair.end());
        self.hole_positions.retain(|hole| *hole != at);
        let mut found = SparseIndex::default();
        let (mut position, mut max_timestamp) = (at.0, repair.max_timestamp);
        for header in &repair.headers {
            let entry = IndexEntry {
                relative_offset: (header.base_offset - self.base_offset.0) as u32,
                position: position as u32,
                max_timestamp_before: max_timestamp,
            };
            found.note(entry, interval_bytes);
            position += header.total_bytes() as u64;
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }
        self.index.replace(at.0..end.0, &found, max_timestamp);
        if repair.is_first() {
            self.first_timestamp = repair.headers[0].max_timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(max_timestamp);
        if end.0 > self.end_position {
            (self.end_position, self.next_offset) = end;
        }
        // Up to the next batch that is known to be there.
        self.unchecked.add(at.0..self.boundary_behind(end.0 - 1).0);
    }
}
