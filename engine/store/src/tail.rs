//! The tail of one log in memory: the append window and the older buffers that can still be read.
//!
//! Buffers are in log order; the last one is the append window. A batch never straddles two
//! buffers. A buffer that follows another one of the same segment starts with a copy of that one's
//! last, partly filled block, because the disk is written in whole blocks. Buffers leave oldest
//! first, unless someone still reads from them, and only when every byte in them is settled; who
//! may take them is the store's decision.

use std::collections::{VecDeque, vec_deque};
use std::rc::Rc;

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, BatchHeader, Offset};

use crate::journal::{SMALL_BATCH_BYTES_MAX, URGENT_BYTES_MAX};
use crate::log::LogEnd;
use crate::reload::Loading;

/// First size of an append window; each refill takes four times as much.
pub const WINDOW_BYTES_MIN: usize = 16 * 1024;
/// Largest append window, unless one batch needs more.
pub const WINDOW_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The same while the journal takes the appends: each window goes to its segment in one write.
pub const JOURNALLED_WINDOW_BYTES_MAX: usize = 1024 * 1024;
/// A claim that another append overtakes wastes the rest of its window. The log then declines so many.
const DECLINED_CLAIMS: u8 = 64;
/// A log with such windows has room for this many, so that its list does not grow step by step.
const BUSY_BUFFERS_MIN: usize = 32;

/// One buffer of the tail and where it lies in its segment's file.
#[derive(Debug)]
pub(crate) struct TailBuffer {
    pub buffer: Rc<AlignedBuffer>,
    /// Never reused within a log: a write under way names its buffer by it.
    pub serial: u64,
    /// Base offset of the segment it belongs to.
    pub segment_base: Offset,
    /// File position of the buffer's first byte; a multiple of the block size.
    pub file_start: u64,
    /// File position and offset of the first batch that starts in this buffer.
    pub first_position: u64,
    pub first_offset: Offset,
    /// Offset after the last batch in it.
    pub end_offset: Offset,
    /// Bytes from the front that writes cover, under way or completed. A `Create` counts at its end.
    pub written: usize,
    /// A reader was given a part of it and may not be done.
    pub borrowed: bool,
}

impl TailBuffer {
    /// File position after the last batch in it.
    pub fn end_position(&self) -> u64 {
        self.file_start + self.buffer.filled() as u64
    }

    /// The bytes of its last, partly filled block.
    pub fn last_block(&self) -> &[u8] {
        let partial = self.buffer.filled() % BLOCK_BYTES;
        self.buffer.slice(self.buffer.filled() - partial, partial)
    }

    /// Whether nothing of it is left to write.
    pub fn is_written(&self) -> bool {
        self.written == self.buffer.filled()
    }

    /// The header of the batch at `position`, which must be the start of one.
    pub fn header_at(&self, position: u64) -> BatchHeader {
        let at = (position - self.file_start) as usize;
        let bytes = self.buffer.slice(at, self.buffer.filled() - at);
        BatchHeader::parse(bytes).expect("the tail holds only batches that were checked")
    }
}

/// What makes a write under way durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DurableBy {
    /// Its end: it is the `Create` of the segment's file.
    Creation,
    /// Its end.
    Itself,
    /// The barrier of its group.
    Barrier,
}

/// A write under way for a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InFlight {
    /// Its buffer, and how many bytes of that it covers, from the front.
    pub serial: u64,
    pub written_to: usize,
    pub bytes: usize,
    pub end: LogEnd,
    pub durable_by: DurableBy,
    pub group: u8,
    /// It has ended before an earlier one, and counts when that one does.
    pub is_done: bool,
}

/// All buffers of one log, oldest first, and what the disk does with them.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    pub buffers: VecDeque<TailBuffer>,
    /// Leading buffers that are completely written and not the append window.
    pub written_buffers: usize,
    /// The window whose first block is read back from disk; what is in `buffers` follows it.
    pub loading: Option<Box<Loading>>,
    /// Oldest first. No two of them have a block in common.
    pub in_flight: VecDeque<InFlight>,
    /// Much was appended during the last write: more is likely to follow the next one.
    pub is_streaming: bool,
    /// Where the last batch ends that is not small.
    pub large_batch_end: Offset,
    /// Where the last batch ends that is not urgent, such as the full batch of a bulk producer.
    pub full_batch_end: Offset,
    /// How many claims it still declines: see `in_place`.
    pub declined_claims: u8,
    /// Appended to or read since the store last looked for a window to take: it keeps its own once more.
    pub was_used: bool,
    next_serial: u64,
    /// Capacity of the window taken last.
    window_bytes: usize,
}

impl Tail {
    /// A batch of so many bytes was appended, and the log now ends at `end`.
    #[inline]
    pub fn note_batch(&mut self, bytes: usize, end: Offset) {
        if bytes > URGENT_BYTES_MAX {
            self.full_batch_end = end;
        }
        if bytes > SMALL_BATCH_BYTES_MAX {
            self.large_batch_end = end;
        }
    }

    /// Capacity the next window should have, if memory allows.
    pub fn next_window_bytes(&self) -> usize {
        let grown = self.window_bytes.saturating_mul(4);
        grown.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
    }

    /// Makes `buffer` the append window. Of its bytes, those before `first.0` were copied from the
    /// file or the buffer before it, except in a new segment, where they are the header block.
    pub fn push(
        &mut self,
        buffer: Rc<AlignedBuffer>,
        segment_base: Offset,
        file_start: u64,
        first: (u64, Offset),
    ) {
        self.window_bytes = buffer.capacity();
        let tail = self.placed(buffer, segment_base, file_start, first);
        if self.window_bytes >= JOURNALLED_WINDOW_BYTES_MAX {
            self.buffers
                .reserve(BUSY_BUFFERS_MIN.saturating_sub(self.buffers.len()));
        }
        if let Some(former) = self.buffers.back() {
            former.buffer.seal();
            if former.buffer.is_claimed() {
                self.declined_claims = DECLINED_CLAIMS;
            }
        }
        self.buffers.push_back(tail);
        self.count_written();
    }

    /// Puts the buffer that `push` would have made the append window before all others: its first
    /// block came from the file, and appends did not wait for that.
    pub fn push_front(
        &mut self,
        buffer: Rc<AlignedBuffer>,
        segment_base: Offset,
        file_start: u64,
        first: (u64, Offset),
        end_offset: Offset,
    ) {
        assert_eq!(self.written_buffers, 0, "nothing overtakes it to the disk");
        self.window_bytes = self.window_bytes.max(buffer.capacity());
        let tail = self.placed(buffer, segment_base, file_start, first);
        self.buffers.push_front(TailBuffer { end_offset, ..tail });
    }

    /// A buffer at its place in the log, before its first batch.
    fn placed(
        &mut self,
        buffer: Rc<AlignedBuffer>,
        segment_base: Offset,
        file_start: u64,
        first: (u64, Offset),
    ) -> TailBuffer {
        let written = match file_start {
            0 => 0,
            _ => (first.0 - file_start) as usize,
        };
        let serial = self.next_serial;
        self.next_serial += 1;
        TailBuffer {
            buffer,
            serial,
            segment_base,
            file_start,
            first_position: first.0,
            first_offset: first.1,
            end_offset: first.1,
            written,
            borrowed: false,
        }
    }

    /// The buffer to write next: the first with bytes the file lacks.
    pub fn first_unwritten(&self) -> Option<&TailBuffer> {
        (self.written_buffers..self.buffers.len())
            .map(|at| &self.buffers[at])
            .find(|tail| !tail.is_written())
    }

    /// What the file lacks of that buffer.
    pub fn next_write_bytes(&self) -> usize {
        self.first_unwritten()
            .map_or(0, |it| it.buffer.filled() - it.written)
    }

    /// The buffers with batches from `offset` on, newest first.
    #[inline]
    pub fn newest_behind(&self, offset: Offset) -> impl Iterator<Item = &TailBuffer> {
        let newest = self.buffers.iter().rev();
        newest.take_while(move |tail| tail.end_offset > offset)
    }

    /// The buffers with batches from `offset` on, oldest first. It walks them twice, so `offset` should be
    /// near the end.
    #[inline]
    pub fn behind(&self, offset: Offset) -> vec_deque::Iter<'_, TailBuffer> {
        let count = self.newest_behind(offset).count();
        self.buffers.range(self.buffers.len() - count..)
    }

    /// A last block that is all that is left to write of a buffer goes with the next one, which has a copy.
    pub fn pass_on_last_block(&mut self) {
        while let at = self.written_buffers
            && let Some(next) = self.buffers.get(at + 1)
            && let tail = &self.buffers[at]
            && tail.segment_base == next.segment_base
            && let Some(written) =
                (tail.file_start + tail.written as u64).checked_sub(next.file_start)
        {
            self.buffers[at].written = tail.buffer.filled();
            self.buffers[at + 1].written = written as usize;
            self.count_written();
        }
    }

    /// Notes that the buffer with this serial is written up to `written`.
    pub fn set_written(&mut self, serial: u64, written: usize) {
        let skip = self.written_buffers;
        let buffer = self.buffers.iter_mut().skip(skip);
        if let Some(tail) = buffer.into_iter().find(|tail| tail.serial == serial) {
            tail.written = written;
        }
        self.count_written();
    }

    fn count_written(&mut self) {
        while self.written_buffers + 1 < self.buffers.len()
            && self.buffers[self.written_buffers].is_written()
        {
            self.written_buffers += 1;
        }
    }

    /// The buffer that holds the batch with `offset`, if it is in memory.
    pub fn find(&self, offset: Offset) -> Option<&TailBuffer> {
        let after = self
            .buffers
            .partition_point(|tail| tail.first_offset <= offset);
        let tail = self.buffers.get(after.checked_sub(1)?)?;
        (offset < tail.end_offset).then_some(tail)
    }

    /// The same, to change it.
    pub fn find_mut(&mut self, offset: Offset) -> Option<&mut TailBuffer> {
        let after = self
            .buffers
            .partition_point(|tail| tail.first_offset <= offset);
        let tail = self.buffers.get_mut(after.checked_sub(1)?)?;
        (offset < tail.end_offset).then_some(tail)
    }

    /// Whether someone else holds the borrowed buffer with this serial; if not, it is borrowed no more.
    pub fn is_still_borrowed(&mut self, serial: u64) -> bool {
        let after = self.buffers.partition_point(|tail| tail.serial <= serial);
        let Some(at) = after.checked_sub(1) else {
            return false;
        };
        let tail = &mut self.buffers[at];
        tail.borrowed = tail.borrowed && tail.serial == serial && tail.buffer.is_held();
        tail.borrowed
    }

    /// The first buffer of a segment that starts at or after `offset`.
    pub fn first_from(&self, segment_base: Offset, offset: Offset) -> Option<&TailBuffer> {
        let at = self
            .buffers
            .partition_point(|tail| tail.first_offset < offset);
        let tail = self.buffers.get(at)?;
        (tail.segment_base == segment_base).then_some(tail)
    }

    /// Removes the oldest buffer.
    pub fn pop_oldest(&mut self) -> Option<Rc<AlignedBuffer>> {
        let tail = self.buffers.pop_front()?;
        self.written_buffers = self.written_buffers.saturating_sub(1);
        if self.buffers.is_empty() {
            self.window_bytes = 0;
        }
        Some(tail.buffer)
    }

    /// Removes the oldest buffer that is settled, not the append window, and that nobody reads.
    /// What it held is read from the file then, also when older buffers stay.
    pub fn remove_oldest_free(&mut self, settled: Offset) -> Option<Rc<AlignedBuffer>> {
        let at = self
            .buffers
            .iter()
            .take(self.written_buffers)
            .position(|tail| tail.end_offset <= settled && !tail.buffer.is_held())?;
        self.written_buffers -= 1;
        self.buffers.remove(at).map(|tail| tail.buffer)
    }

    /// Removes the oldest buffer, if it belongs to the segment with this base offset.
    pub fn pop_oldest_of(&mut self, segment_base: Offset) -> Option<Rc<AlignedBuffer>> {
        let oldest = self.buffers.front()?;
        match oldest.segment_base == segment_base {
            true => self.pop_oldest(),
            false => None,
        }
    }

    /// Removes the newest buffer, if it belongs to the segment with this base offset.
    pub fn pop_newest_of(&mut self, segment_base: Offset) -> Option<Rc<AlignedBuffer>> {
        let newest = self.buffers.back()?;
        if newest.segment_base != segment_base {
            return None;
        }
        let tail = self.buffers.pop_back()?;
        let others = self.buffers.len().saturating_sub(1);
        self.written_buffers = self.written_buffers.min(others);
        Some(tail.buffer)
    }
}
