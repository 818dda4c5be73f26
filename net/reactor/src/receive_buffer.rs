//! A connection's receive buffer: the kernel appends to it, frames are read from its front, and
//! parts of it can outlive it as shared slices.

use highwater_base::SharedBuffer;
use highwater_base::limits::IN_PLACE_BYTES_MIN;
use highwater_port::{Diversion, Frame};
use monoio::buf::IoBufMut;

use crate::receive_pool::{Pages, ReceivePool, capacity_for};

/// Small frames in a row after which a buffer that grew for a large one shrinks again.
const SHRINK_AFTER_FRAMES: u32 = 64;
/// What a connection starts with: enough for most requests, and little where thousands of
/// connections are idle.
const QUIET_BYTES: usize = 2048;
/// How much of a large frame is read before the service may divert the rest.
const HEAD_BYTES: usize = 1024;
/// For so many frames after a large one, reads stop at the head of the next.
const HEADS_AFTER_LARGE: u8 = 8;

/// Bytes received and not yet taken: those of `memory` from `start` on.
#[derive(Debug)]
pub(crate) struct ReceiveBuffer {
    memory: SharedBuffer,
    start: usize,
    /// How much of the memory is used: the largest recent frame. Reading further would take in the start
    /// of the next frame, which then has to be copied.
    size: usize,
    /// Its size while frames are small.
    base_bytes: usize,
    /// The base of a connection that was once sent more at a time than it had room for.
    busy_bytes: usize,
    small_frames: u32,
    heads_left: u8,
    /// Whether the service has seen the head of the front frame, and where it wants the rest.
    is_offered: bool,
    diversion: Option<Diversion>,
    /// The most that the next read takes.
    pub read_bytes_max: usize,
}

/// What is at the front of the buffer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Front {
    /// A whole frame of this many bytes behind its length prefix.
    Frame(usize),
    /// More bytes are needed.
    Incomplete,
    /// A length that is not allowed.
    Refused(i32),
}

impl ReceiveBuffer {
    /// `busy_bytes` is its size where many small frames come at a time. It begins with bytes that were
    /// received elsewhere.
    pub fn new(busy_bytes: usize, unread: &[u8]) -> ReceiveBuffer {
        let base_bytes = busy_bytes.min(QUIET_BYTES);
        let size = base_bytes.max(unread.len());
        let mut memory = SharedBuffer::small(capacity_for(size));
        memory.append(unread);
        ReceiveBuffer {
            memory,
            start: 0,
            size,
            base_bytes,
            busy_bytes,
            small_frames: 0,
            heads_left: 0,
            is_offered: false,
            diversion: None,
            read_bytes_max: usize::MAX,
        }
    }

    pub fn into_memory(self) -> SharedBuffer {
        self.memory
    }

    pub fn unread(&self) -> &[u8] {
        &self.memory.bytes()[self.start..]
    }

    /// A copy of the unread bytes as they were sent.
    pub fn copy_unread(&self) -> Vec<u8> {
        let mut unread = self.unread().to_vec();
        if let Some((gap, bytes)) = self.diversion.as_ref().map(Diversion::gap) {
            unread[4..][gap].copy_from_slice(bytes);
        }
        unread
    }

    /// Shows the head and length of a large front frame, once, unless much of it has arrived already.
    #[inline]
    pub fn offer(&mut self, divert: impl FnOnce(&[u8], usize) -> Option<Diversion>) {
        let unread = self.unread();
        if unread.len() >= HEAD_BYTES
            && !self.is_offered
            && let len @ IN_PLACE_BYTES_MIN.. = self.front_bytes() - 4
        {
            self.diversion = (unread.len() <= len / 2)
                .then(|| divert(&unread[4..], len))
                .flatten();
            self.is_offered = true;
        }
    }

    /// The size of the front frame with its prefix; 0 while that is incomplete.
    fn front_bytes(&self) -> usize {
        let prefix = self.unread().first_chunk::<4>();
        prefix.map_or(0, |it| 4 + i32::from_be_bytes(*it).max(0) as usize)
    }

    pub fn front(&self, frame_bytes_max: usize) -> Front {
        let Some(prefix) = self.unread().first_chunk::<4>() else {
            return Front::Incomplete;
        };
        let length = i32::from_be_bytes(*prefix);
        match usize::try_from(length) {
            Ok(frame) if frame <= frame_bytes_max => {
                if self.unread().len() >= 4 + frame {
                    Front::Frame(frame)
                } else {
                    Front::Incomplete
                }
            }
            _ => Front::Refused(length),
        }
    }

    /// The front frame, which has this length.
    pub fn frame(&self, len: usize) -> Frame<'_> {
        Frame {
            buffer: &self.memory,
            start: self.start + 4,
            diversion: self.diversion.as_ref(),
            len,
        }
    }

    /// Drops the front frame.
    pub fn consume(&mut self, frame: usize) {
        self.start += 4 + frame;
        self.heads_left = self.heads_left.saturating_sub(1);
        if frame >= IN_PLACE_BYTES_MIN {
            (self.heads_left, self.is_offered, self.diversion) = (HEADS_AFTER_LARGE, false, None);
        }
        if frame + 4 <= self.busy_bytes {
            self.small_frames = self.small_frames.saturating_add(1);
        } else {
            self.small_frames = 0;
        }
    }

    /// Chooses the size for the next read, and returns how much more memory that takes than a busy
    /// connection has. Where memory `is_scarce`, a large buffer ends with its front frame, so that no
    /// connection keeps it by sending the beginning of another.
    pub fn plan(&mut self, is_scarce: bool) -> usize {
        let wanted = self.wanted();
        if wanted > self.size
            || self.shrinks()
            || is_scarce && (self.size > self.busy_bytes || self.unread().is_empty())
        {
            self.size = wanted;
        }
        if self.size > QUIET_BYTES {
            self.size = self.size.max(self.busy_bytes);
        }
        capacity_for(self.size).saturating_sub(capacity_for(self.busy_bytes))
    }

    /// The size of the front frame, if that is larger than the buffer of a busy connection.
    pub fn large_frame_bytes(&self) -> Option<usize> {
        Some(self.wanted()).filter(|bytes| *bytes > self.busy_bytes)
    }

    /// Room for the front frame, or for some bytes where its length is not known.
    fn wanted(&self) -> usize {
        self.front_bytes().max(self.base_bytes)
    }

    /// Whether it grew for a large frame and has seen only small ones for long.
    fn shrinks(&self) -> bool {
        let grown = self.size > self.busy_bytes && self.wanted() <= self.busy_bytes;
        grown && self.small_frames >= SHRINK_AFTER_FRAMES
    }

    /// Makes the planned room. False when that takes other memory: see [`ReceiveBuffer::replace`].
    pub fn reserve(&mut self) -> bool {
        if capacity_for(self.size) != self.memory.capacity() {
            return false;
        }
        let fits = self.start + self.wanted() <= self.size;
        if self.start > 0 && (!fits || self.unread().is_empty()) {
            if self.memory.is_lent() {
                return self.fits_behind_lent_frames();
            }
            self.memory.discard(std::mem::take(&mut self.start));
        }
        true
    }

    /// Small frames share a buffer, so that a stream of them does not take one each.
    fn fits_behind_lent_frames(&self) -> bool {
        self.size <= self.busy_bytes && self.unread().is_empty() && self.start <= self.size / 2
    }

    /// Continues in memory of the planned size.
    pub fn replace(&mut self, pool: &mut ReceivePool, pages: Pages) {
        if self.memory.is_lent() {
            // Smaller buffers are not pooled.
            self.base_bytes = self.busy_bytes;
            self.size = self.size.max(self.busy_bytes);
        }
        let mut memory = pool.take(self.size, pages);
        memory.append(self.unread());
        self.start = 0;
        pool.put(std::mem::replace(&mut self.memory, memory));
    }

    /// The room for the next read.
    pub fn room(&mut self) -> &mut [u8] {
        let (end, mut limit) = (self.memory.bytes().len(), self.size);
        let front = self.front_bytes();
        if self.start + 2 * front > self.size && front > self.size / 4 {
            // A next frame of this size would not fit, so its beginning would have to be copied.
            limit = self.start + front;
        }
        if self.heads_left > 0 {
            let awaits_head = front >= 4 + IN_PLACE_BYTES_MIN && !self.is_offered;
            limit = limit.min(self.start + HEAD_BYTES + if awaits_head { 0 } else { front });
        }
        assert!(end < limit, "there is room to read into");
        let room = match &mut self.diversion {
            Some(diversion) => diversion.claim.room(),
            None => &mut self.memory.room()[..limit - end],
        };
        let len = room.len().min(self.read_bytes_max);
        &mut room[..len]
    }

    /// Counts bytes the kernel has appended.
    pub fn received(&mut self, count: usize) {
        if let Some(diversion) = &mut self.diversion {
            diversion.claim.advance(count);
            if diversion.claim.missing() == 0 {
                self.memory.advance(diversion.gap().0.len());
                self.memory.append(diversion.trailer());
            }
            return;
        }
        self.memory.advance(count);
        if self.memory.bytes().len() == self.size {
            // There may be more where that came from.
            self.base_bytes = self.busy_bytes;
        }
    }
}

// SAFETY: the memory neither moves nor is freed while the operation owns this value, and no shared slice
// reaches into the room.
unsafe impl IoBufMut for ReceiveBuffer {
    fn write_ptr(&mut self) -> *mut u8 {
        self.room().as_mut_ptr()
    }

    fn bytes_total(&mut self) -> usize {
        self.room().len()
    }

    unsafe fn set_init(&mut self, _pos: usize) {}
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use highwater_base::buffer::costs::{copied_bytes, zeroed_bytes};
    use highwater_base::prng::Prng;

    use highwater_base::buffer::AlignedBuffer;
    use std::rc::Rc;

    use super::*;

    /// One read. Returns how many of the bytes it took.
    fn read(
        buffer: &mut ReceiveBuffer,
        pool: &mut ReceivePool,
        bytes: &[u8],
        is_scarce: bool,
    ) -> usize {
        buffer.plan(is_scarce);
        if !buffer.reserve() {
            pool.reclaim();
            buffer.replace(pool, Pages::Ahead);
        }
        // Frames of odd length are diverted.
        buffer.offer(|head, len| {
            (len % 2 == 1).then(|| {
                let mut claim = Rc::new(AlignedBuffer::with_capacity(len)).claim(len - 10);
                claim.append(&head[10..]);
                Diversion {
                    bulk: 10..len - 3,
                    arrived: head.len(),
                    claim,
                }
            })
        });
        let count = bytes.len().min(buffer.room().len());
        buffer.room()[..count].copy_from_slice(&bytes[..count]);
        buffer.received(count);
        count
    }

    fn push(buffer: &mut ReceiveBuffer, bytes: &[u8]) {
        assert_eq!(
            read(buffer, &mut ReceivePool::default(), bytes, false),
            bytes.len()
        );
    }

    fn next_capacity(buffer: &mut ReceiveBuffer) -> usize {
        push(buffer, &[]);
        buffer.memory.capacity()
    }

    #[test]
    fn frames_come_whole_grow_and_shrink() {
        let mut buffer = ReceiveBuffer::new(64, &[]);
        push(&mut buffer, &[0, 0, 0, 3, 1, 2]);
        assert_eq!(buffer.front(1000), Front::Incomplete);
        push(&mut buffer, &[3, 0, 0, 0, 200]);
        assert_eq!(buffer.front(1000), Front::Frame(3));
        buffer.consume(3);
        assert_eq!(buffer.front(100), Front::Refused(200));
        assert_eq!(buffer.front(1000), Front::Incomplete);
        push(&mut buffer, &[7; 200]);
        assert_eq!(buffer.front(1000), Front::Frame(200));
        buffer.consume(200);
        for _ in 0..SHRINK_AFTER_FRAMES {
            push(&mut buffer, &[0, 0, 0, 0]);
            assert_eq!(buffer.front(1000), Front::Frame(0));
            buffer.consume(0);
        }
        assert_eq!(next_capacity(&mut buffer), 64);
    }

    #[test]
    fn a_quiet_buffer_is_small_until_more_comes_at_a_time() {
        let mut buffer = ReceiveBuffer::new(16 * 1024, &[]);
        push(&mut buffer, &[0; 400]);
        (0..100).for_each(|_| buffer.consume(0));
        assert_eq!(next_capacity(&mut buffer), QUIET_BYTES);
        push(&mut buffer, &[0; QUIET_BYTES]);
        (0..QUIET_BYTES / 4).for_each(|_| buffer.consume(0));
        assert_eq!(next_capacity(&mut buffer), 16 * 1024);
    }

    #[test]
    fn a_large_buffer_is_kept_unless_memory_is_scarce() {
        let mut buffer = ReceiveBuffer::new(64, &[]);
        push(&mut buffer, &[0, 0, 3, 0]);
        assert_eq!(buffer.plan(true), 4 + 768 - 64);
        push(&mut buffer, &[7; 768]);
        buffer.consume(768);
        assert_eq!(buffer.plan(false), 4 + 768 - 64);
        assert_eq!(next_capacity(&mut buffer), 4 + 768);
        assert_eq!(buffer.plan(true), 0);
        assert_eq!(next_capacity(&mut buffer), 64);
    }

    #[test]
    fn the_beginning_of_a_small_frame_does_not_keep_scarce_memory() {
        let mut buffer = ReceiveBuffer::new(64, &[]);
        push(&mut buffer, &[0, 0, 3, 0]);
        push(&mut buffer, &[7; 768]);
        buffer.consume(768);
        push(&mut buffer, &[0, 0, 0, 2, 8]);
        assert_eq!(buffer.plan(true), 0);
        push(&mut buffer, &[9]);
        assert_eq!(buffer.frame(2).bytes(), [8, 9]);
    }

    /// Receives frames of these sizes while the last five stay shared, and checks each when it is dropped.
    fn receive_shared(sizes: &[usize], mut read_bytes: impl FnMut() -> usize) {
        let body = |size: usize| [size as u8, 1, 2].repeat(size.div_ceil(3))[..size].to_vec();
        let frames = sizes
            .iter()
            .map(|size| [(*size as u32).to_be_bytes().to_vec(), body(*size)].concat());
        let stream = Vec::from_iter(frames).concat();
        let mut rest = &stream[..];
        let mut buffer = ReceiveBuffer::new(16 << 10, &[]);
        let mut pool = ReceivePool::default();
        let mut shared = VecDeque::new();
        for &size in sizes {
            while buffer.front(usize::MAX) != Front::Frame(size) {
                let count = read_bytes();
                let offered = &rest[..count.min(rest.len())];
                let is_scarce = count.is_multiple_of(4);
                rest = &rest[read(&mut buffer, &mut pool, offered, is_scarce)..];
            }
            assert!(buffer.copy_unread()[4..][..size] == body(size));
            let frame = buffer.frame(size);
            shared.push_back(frame.share(frame.bytes()));
            buffer.consume(size);
            for oldest in shared.drain(..shared.len().saturating_sub(5)) {
                assert!(
                    oldest.bytes() == body(oldest.len()),
                    "a shared frame changed"
                );
            }
        }
    }

    #[test]
    fn shared_frames_never_change_however_the_stream_is_cut() {
        for seed in 0..50 {
            let mut prng = Prng::new(seed);
            let mut any_size = || {
                let bits = prng.below(10 + seed % 10);
                1 + prng.below(1 << bits) as usize
            };
            let sizes = Vec::from_iter((0..300).map(|_| any_size()));
            receive_shared(&sizes, any_size);
        }
    }

    #[test]
    fn a_stream_of_shared_frames_is_neither_copied_nor_given_new_memory() {
        let (copied, zeroed) = (copied_bytes(), zeroed_bytes());
        receive_shared(&[70 << 10; 200], || usize::MAX);
        assert_eq!(copied_bytes() - copied, QUIET_BYTES as u64);
        assert_eq!(
            zeroed_bytes() - zeroed,
            QUIET_BYTES as u64 + 6 * (128 << 10)
        );
    }
}
