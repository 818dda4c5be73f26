//! Finding batches by timestamp (ListOffsets, KIP-79 and KIP-734): the segment and the index entry
//! bound the bytes in which the first fitting batch lies; the host decodes those. They come from the
//! cache if it has them. What is read from a file is checked first, and then enters the cache.

use highwater_base::disk::{DiskError, DiskOperation, DiskRequest};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{BatchHeader, BufferSlice, Offset, Timestamp};

use crate::check::{Checks, HeaderVerdict};
use crate::damage::is_damage;
use crate::locate::Locates;
use crate::log::{Log, LogId};
use crate::segment::Segment;
use crate::slots::Slots;
use crate::store::{Store, StoreEvent};
use crate::stretch::{Boundary, Stretch};
use crate::tokens::{TokenKind, token};
use crate::waiting_readers::WaitingReaders;

/// Lookup reads under way at once; further ones answer with [`Lookup::Busy`].
pub const LOOKUPS_IN_FLIGHT_MAX: usize = 64;

/// Tickets from this one on are of lookups that no client waits for. Their reads give way to all others.
pub const BACKGROUND_LOOKUP: u64 = u64::MAX - 1;

/// Bytes read at once where the index does not help; with the blocks around them a power of two.
const SCAN_BYTES: u64 = 248 << 10;
/// The same in a small cache: this share of it.
const SCAN_SHARES: usize = 64;
/// EIO, for bytes that were read and are not what must be there.
const DAMAGED: DiskError = DiskError::Io(5);

/// Where a lookup stands.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// No batch qualifies.
    Empty,
    /// The bytes, whole batches.
    Ready(BufferSlice),
    /// A read is under way; [`StoreEvent::LookupRead`] brings the bytes.
    Pending,
    /// No memory or no slot for the read now: ask again.
    Busy,
}

#[derive(Debug)]
struct PendingRead {
    lookup: u64,
    buffer: std::rc::Rc<highwater_base::AlignedBuffer>,
    stretch: Stretch,
    /// The header block of the segment is read first.
    header: bool,
}

/// Reads under way.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    under_way: Slots<PendingRead, LOOKUPS_IN_FLIGHT_MAX>,
    pub locates: Locates,
    pub checks: Checks,
    pub readers: WaitingReaders,
}

impl Lookups {
    pub fn is_idle(&self) -> bool {
        self.under_way.is_idle() && self.locates.is_idle() && self.checks.is_idle()
    }
}

impl Store {
    /// The bytes among which the first batch from `from` on with a timestamp of at least
    /// `timestamp` lies. They may hold no such batch, when what the index knows of lies before
    /// `from`, before the log start or beyond the high-water mark: then the caller goes on from the
    /// offset behind them.
    pub fn find_timestamp(
        &mut self,
        log: LogId,
        timestamp: Timestamp,
        from: Offset,
        lookup: u64,
        disk: &mut Vec<DiskRequest>,
    ) -> Lookup {
        let scan_bytes = SCAN_BYTES.min((self.config.tail_cache_bytes / SCAN_SHARES) as u64);
        let range = self.range_in_parts(log, timestamp, from, scan_bytes);
        self.look_up_range(range, from, lookup, disk)
    }

    /// The bytes from one entry of the index to the next, among which the batch with `offset` lies; for one
    /// in a hole or before the log start, the first batch behind that.
    pub fn find_offset(
        &mut self,
        log: LogId,
        offset: Offset,
        lookup: u64,
        disk: &mut Vec<DiskRequest>,
    ) -> Lookup {
        let range = self.range_in_parts(log, Timestamp::MIN, offset, 0);
        self.look_up_range(range, offset, lookup, disk)
    }

    /// The range in the generation, or else in the live log.
    fn range_in_parts(
        &self,
        log: LogId,
        timestamp: Timestamp,
        from: Offset,
        scan_bytes: u64,
    ) -> Option<Stretch> {
        let mut parts = self.sealed_log(log).into_iter().chain([log]);
        parts.find_map(|part| self.logs[part].timestamp_range(part, timestamp, from, scan_bytes))
    }

    /// The batches of a stretch at `start` in a buffer, but for those that a generation has replaced.
    fn batches_of(
        &self,
        stretch: &Stretch,
        buffer: &std::rc::Rc<highwater_base::AlignedBuffer>,
        start: usize,
    ) -> BufferSlice {
        let (mut start, end) = (start, start + (stretch.to.0 - stretch.from.0) as usize);
        if let Some(compacted) = &self.logs[stretch.log].compacted {
            while let Ok(header) = BatchHeader::parse(buffer.slice(start, end - start))
                && header.next_offset() <= compacted.id.base
                && start + header.total_bytes() < end
            {
                start += header.total_bytes();
            }
        }
        BufferSlice::new(std::rc::Rc::clone(buffer), start, end - start)
    }

    fn look_up_range(
        &mut self,
        range: Option<Stretch>,
        wanted: Offset,
        lookup: u64,
        disk: &mut Vec<DiskRequest>,
    ) -> Lookup {
        let Some(range) = range else {
            return Lookup::Empty;
        };
        if let Some(bytes) = self
            .in_tail(&range)
            .or_else(|| self.in_history(range, wanted))
        {
            return Lookup::Ready(bytes);
        }
        let found = self.read_range(range, lookup);
        self.outbox.hand_over_requests(disk);
        found
    }

    /// Whole batches from the one with `from` on, some earlier ones before it perhaps, up to the
    /// durable end: as many as one read of bounded size brings. A hole is passed over, so that the
    /// first batch may come later than asked for; behind the last one it is [`Lookup::Empty`].
    pub fn read_batches(
        &mut self,
        log: LogId,
        from: Offset,
        lookup: u64,
        disk: &mut Vec<DiskRequest>,
    ) -> Lookup {
        if from >= self.logs[log].ends.committed_on_disk().offset {
            return Lookup::Empty;
        }
        // Every batch has this time or a later one.
        self.find_timestamp(log, Timestamp::MIN, from, lookup, disk)
    }

    /// Whether the cache has the batch with an offset.
    #[must_use]
    pub fn is_cached(&self, log: LogId, offset: Offset) -> bool {
        self.logs[log].tail.find(offset).is_some()
            || self.chunk_with(self.part_at(log, offset), offset).is_some()
    }

    /// The largest timestamp the log is known to have in front of the high-water mark, -1 when it
    /// knows of none. Records between the last index entry and the mark may have a larger one, and
    /// the one that has it may lie below the log start.
    #[must_use]
    pub fn largest_timestamp(&self, log: LogId) -> Timestamp {
        let state = &self.logs[log];
        let segments = state.segments.iter();
        let largest = segments.map(|segment| state.largest_in(segment)).max();
        let compacted = self
            .sealed_log(log)
            .map(|sealed| self.largest_timestamp(sealed));
        largest.max(compacted).unwrap_or(-1)
    }

    fn in_tail(&self, range: &Stretch) -> Option<BufferSlice> {
        let tail = self.logs[range.log].tail.find(range.from.1)?;
        let start = (range.from.0 - tail.file_start) as usize;
        (range.to.0 <= tail.end_position()).then(|| self.batches_of(range, &tail.buffer, start))
    }

    /// As much of a range as one chunk has, if that reaches beyond `wanted`.
    fn in_history(&mut self, mut range: Stretch, wanted: Offset) -> Option<BufferSlice> {
        let wanted = wanted.max(self.logs[range.log].ends.start());
        let (key, chunk) = self.chunk_with(range.log, range.from.1)?;
        if chunk.end_offset <= wanted || !self.keeps_history(range.log) {
            return None;
        }

        range.to = range.to.min((chunk.end_position(), chunk.end_offset));
        let start = (range.from.0 - chunk.file_start) as usize;
        let bytes = self.batches_of(&range, &chunk.buffer, start);
        self.buffers.chunks.note_read(key);
        Some(bytes)
    }

    fn read_range(&mut self, range: Stretch, lookup: u64) -> Lookup {
        let Some(slot) = self.lookups.under_way.free() else {
            return Lookup::Busy;
        };
        // Otherwise a scan of a log would get new memory for each read, until the cache is full.
        self.buffers.reclaim_detached();
        let Some(buffer) = self.take_buffer(range.len()) else {
            return Lookup::Busy;
        };
        let read = PendingRead {
            lookup,
            buffer,
            stretch: range,
            header: self.logs.segment_of(&range).unchecked.has_header(),
        };
        self.read_slot(slot, read);
        Lookup::Pending
    }

    fn read_slot(&mut self, slot: u32, read: PendingRead) {
        let (offset, len) = match read.header {
            true => (0, BLOCK_BYTES),
            false => (read.stretch.start(), read.stretch.len()),
        };
        self.outbox.request(
            token(TokenKind::Lookup, slot),
            DiskOperation::Read {
                file: read.stretch.file,
                offset,
                len,
                buffer: std::rc::Rc::clone(&read.buffer),
                aside: read.lookup >= BACKGROUND_LOOKUP,
            },
        );
        self.lookups.under_way.put(slot, read);
    }

    /// The read of a lookup has ended.
    pub(crate) fn finish_lookup(&mut self, slot: u32, result: Result<usize, DiskError>) {
        let mut read = self.lookups.under_way.take(slot);
        let stretch = read.stretch;
        let result = match read.header && self.is_of_log(&stretch) {
            true => match self.judge_header(&stretch, result, &read.buffer) {
                HeaderVerdict::Passes => {
                    read.buffer.set_filled(0);
                    read.header = false;
                    return self.read_slot(slot, read);
                }
                HeaderVerdict::Foreign => Err(DAMAGED),
                HeaderVerdict::Failed(error) => Err(error),
            },
            false => self.judge_lookup(&read, result),
        };

        // A background job passes through a whole log, which would only displace what clients read.
        if result.is_ok() && read.lookup < BACKGROUND_LOOKUP && self.keeps_history(stretch.log) {
            self.keep_chunk(&stretch, read.buffer, 1);
            if let Some((key, _)) = self.chunk_with(stretch.log, stretch.from.1) {
                self.buffers.chunks.note_read(key);
            }
        } else {
            // It is reused when the event's slice is gone.
            self.buffers.release(read.buffer);
        }
        self.outbox.event(StoreEvent::LookupRead {
            lookup: read.lookup,
            result,
        });
    }

    /// The bytes a lookup asked for, if they are what must be there.
    fn judge_lookup(
        &mut self,
        read: &PendingRead,
        result: Result<usize, DiskError>,
    ) -> Result<BufferSlice, DiskError> {
        let stretch = read.stretch;
        if let Err(error) = result {
            if is_damage(error) && self.is_of_log(&stretch) {
                self.suspect_in(stretch.log, stretch.segment_base, stretch.from.0);
            }
            return Err(error);
        }
        if !self.passes(&stretch, &read.buffer, false) {
            return Err(DAMAGED);
        }
        Ok(self.batches_of(
            &stretch,
            &read.buffer,
            (stretch.from.0 - stretch.start()) as usize,
        ))
    }
}

impl Log {
    fn largest_in(&self, segment: &Segment) -> Timestamp {
        let visible_end = self.ends.committed_on_disk().offset;
        if segment.next_offset <= self.ends.start() {
            return -1;
        }
        if segment.next_offset <= visible_end {
            return segment.max_timestamp;
        }
        let visible = segment.index.floor_offset(segment.base_offset, visible_end);
        visible.map_or(-1, |at| segment.index.entries()[at].max_timestamp_before)
    }

    fn timestamp_range(
        &self,
        id: LogId,
        timestamp: Timestamp,
        from: Offset,
        scan_bytes: u64,
    ) -> Option<Stretch> {
        let from = from.max(self.ends.start());
        // Nothing is found in a hole; what is behind it begins with an index entry.
        let from = self.hole_end(from).unwrap_or(from);
        let end = self.ends.committed_on_disk().offset;
        let segments = self.segments.iter();
        segments
            .take_while(|segment| segment.base_offset < end)
            .filter(|segment| segment.max_timestamp >= timestamp && segment.next_offset > from)
            .find_map(|segment| self.timestamp_range_in(segment, id, timestamp, from, scan_bytes))
    }

    /// What is not settled is read from memory, a buffer at a time. Of a range that reaches into it: the
    /// part with `wanted`.
    fn in_one_place(&self, wanted: Offset, from: Boundary, to: Boundary) -> (Boundary, Boundary) {
        let settled = self.ends.settled();
        if to.1 <= settled.offset || to <= from {
            return (from, to);
        }
        match self.tail.find(wanted.max(from.1).min(to.1.plus(-1))) {
            Some(tail) => (
                from.max((tail.first_position, tail.first_offset)),
                to.min((tail.end_position(), tail.end_offset)),
            ),
            None => (from, (settled.position, settled.offset)),
        }
    }

    /// Where the hole ends that `offset` lies in.
    fn hole_end(&self, offset: Offset) -> Option<Offset> {
        self.holes.at(offset).map(|hole| Offset(hole.to))
    }

    /// The range in one segment; none where all that could be in it is lost.
    fn timestamp_range_in(
        &self,
        segment: &Segment,
        id: LogId,
        timestamp: Timestamp,
        from: Offset,
        scan_bytes: u64,
    ) -> Option<Stretch> {
        let entries = segment.index.entries();
        let by_time = segment.index.floor_timestamp(timestamp);
        let by_offset = segment.index.floor_offset(segment.base_offset, from);
        let found = by_time.max(by_offset).unwrap_or(0);
        if found >= entries.len() {
            return None;
        }
        let wanted = from;
        let from = segment.boundary(found);
        if let Some(end) = self.hole_end(from.1).filter(|end| *end > wanted) {
            let goes_on = end < segment.next_offset;
            let behind = || self.timestamp_range_in(segment, id, timestamp, end, scan_bytes);
            return goes_on.then(behind).flatten();
        }
        let bound = self.segment_bound(segment, from.1, self.ends.committed_on_disk());
        let after = match by_offset > by_time {
            // The index says nothing about what comes first from here on.
            true => segment.index.floor_position(from.0 + scan_bytes),
            false => None,
        };
        let next = after.unwrap_or(0).max(found + 1);
        let to = match next < entries.len() {
            true => segment.boundary(next).min(bound),
            false => bound,
        };
        let (from, to) = self.in_one_place(wanted, from, to);
        (from < to).then_some(Stretch {
            log: id,
            file: segment.file.file,
            segment_base: segment.base_offset,
            epoch: segment.epoch,
            from,
            to,
        })
    }
}
