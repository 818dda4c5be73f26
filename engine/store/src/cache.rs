//! Who may keep memory. The buffers of all logs come from one bounded pool. It holds recent records in the
//! logs' tails, and history in `chunks`. When it is exhausted, history gives way as long as it has over
//! half of the pool. Then the oldest recent records go, and at last the append windows of logs that rest.
//!
//! Only bytes that are settled leave. A reader that still sends from a buffer keeps it: such memory
//! is borrowed, and borrowed memory is bounded too, so that slow consumers cannot take the cache away from
//! producers; beyond the bound reads are answered from the file. Other replicas may borrow more than
//! consumers: what they wait for is not in the file yet.

use std::collections::VecDeque;
use std::rc::Rc;

use highwater_base::buffer::POOL_CLASS_BYTES_MIN;
use highwater_base::buffer::memory::arena_grows_unnoticed;
use highwater_base::disk::FileId;
use highwater_base::mutants::mutant;
use highwater_base::{AlignedBuffer, BufferPool, BufferSlice, Now, Offset};

use crate::append::AppendError;
use crate::chunks::{ChunkKey, Chunks};
use crate::log::LogId;
use crate::log_queue::LogQueue;
use crate::logs::Logs;
use crate::read::Reader;
use crate::store::Store;
use crate::tail::{TailBuffer, WINDOW_BYTES_MAX};

/// Consumers borrow memory until half of the cache is borrowed, replicas until three quarters are.
const BORROWED_QUARTERS_CONSUMERS: usize = 2;
const BORROWED_QUARTERS_REPLICAS: usize = 3;
/// Those shares, and that of the journal, are of the tail cache and at most so many times as much of the
/// read cache. A turn may have to go through the list of all that is borrowed.
const HOLDABLE_TAIL_CACHES: usize = 4;
/// Chunks that no reader has had yet take at most this fraction of the pool, and at most so many bytes.
const READ_AHEAD_SHARES: usize = 8;
const READ_AHEAD_BYTES_MAX: usize = 128 << 20;
/// All append windows together grow to at most the cache divided by this, so that windows being
/// filled leave room for those being written and for the readers of the tail.
const WINDOW_SHARES: usize = 4;
/// The list of cached buffers starts with room for a default cache of large windows.
const CACHED_MIN: usize = 128;
/// A core cannot append once a batch has found no memory for so long.
const STARVED_MS: u64 = 3000;
/// A batch that is not tried again within this time has been given up.
const RETRY_MS_MAX: u64 = 1000;

/// Appends that have failed for lack of memory.
#[derive(Clone, Copy, Debug)]
struct Starvation {
    batch_bytes: usize,
    first: Now,
    last: Now,
}

/// The memory that the logs of a core share.
#[derive(Debug)]
pub(crate) struct Buffers {
    pool: BufferPool,
    tail_cache_bytes: usize,
    /// Beyond this size the pool grows only if it has no records to give up, or if that delays nobody.
    pub growth_bytes_max: usize,
    pub chunks: Chunks,
    /// One entry per buffer that is no longer an append window, oldest first.
    cached: VecDeque<LogId>,
    /// Logs with an append window, in the order in which they may lose it.
    windows: LogQueue,
    /// None of them could, and no write has ended since in this turn: thousands are not asked again.
    are_windows_in_use: bool,
    borrowed: Borrowed,
    starvation: Option<Starvation>,
    /// A reader or an append has found no memory since the host last asked.
    is_short: bool,
}

/// Buffers that readers were given.
#[derive(Debug, Default)]
struct Borrowed {
    /// Still in a tail: log, serial and capacity.
    in_tails: Vec<(LogId, u64, usize)>,
    /// The same for chunks.
    in_chunks: Vec<(ChunkKey, u64, usize)>,
    /// Taken from the cache while a reader was not done.
    detached: Vec<Rc<AlignedBuffer>>,
    bytes: usize,
    /// The lists were gone through in this turn.
    swept: bool,
}

impl Borrowed {
    fn release(&mut self, buffer: Rc<AlignedBuffer>, pool: &mut BufferPool) {
        if buffer.is_held() {
            self.bytes += buffer.capacity();
            self.detached.push(buffer);
        } else {
            pool.give_back(buffer);
        }
    }
}

impl Buffers {
    pub fn new(tail_cache_bytes: usize) -> Buffers {
        Buffers {
            pool: BufferPool::new(tail_cache_bytes),
            tail_cache_bytes,
            growth_bytes_max: usize::MAX,
            chunks: Chunks::default(),
            cached: VecDeque::with_capacity(CACHED_MIN),
            windows: LogQueue::default(),
            are_windows_in_use: false,
            borrowed: Borrowed::default(),
            starvation: None,
            is_short: false,
        }
    }

    pub fn bytes_allocated(&self) -> usize {
        self.pool.bytes_allocated()
    }

    /// The memory of which readers and the journal may hold their shares.
    pub fn holdable_bytes(&self) -> usize {
        let most = (1 + HOLDABLE_TAIL_CACHES) * self.tail_cache_bytes;
        self.pool.bytes_max().min(most)
    }

    /// The size that cached records may fill at the moment.
    fn size_bytes(&self) -> usize {
        let grown = self.growth_bytes_max.max(self.bytes_allocated());
        grown.min(self.pool.bytes_max())
    }

    /// How many more bytes may be read ahead of readers.
    pub fn read_ahead_room(&self) -> usize {
        let most = READ_AHEAD_BYTES_MAX.min(self.size_bytes() / READ_AHEAD_SHARES);
        most.saturating_sub(self.chunks.unread_bytes())
    }

    /// Drops the cached bytes of a file, because they change or the file goes.
    pub fn drop_chunks_of(&mut self, file: FileId) {
        while let Some(buffer) = self.chunks.pop_of(file) {
            self.release(buffer);
        }
    }

    /// See [`Chunks::insert`].
    pub fn insert_chunk(&mut self, file: FileId, bytes: TailBuffer, terms: (usize, bool)) {
        let release = |buffer| self.borrowed.release(buffer, &mut self.pool);
        self.chunks.insert(file, bytes, terms, release);
    }

    /// See [`Chunks::end_reservations`].
    pub fn end_reservations(&mut self, now: Now) {
        let release = |buffer| self.borrowed.release(buffer, &mut self.pool);
        self.chunks.end_reservations(now, release);
    }

    /// An append has found no memory.
    #[cold]
    pub fn note_starved(&mut self, now: Now, batch_bytes: usize) {
        let first = self.starvation(now).map_or(now, |it| it.first);
        self.starvation = Some(Starvation {
            batch_bytes,
            first,
            last: now,
        });
        self.is_short = true;
    }

    fn starvation(&self, now: Now) -> Option<Starvation> {
        self.starvation
            .filter(|it| !now.reached(it.last.plus_ms(RETRY_MS_MAX)))
    }

    /// A log has an append window.
    pub fn note_window(&mut self, log: LogId) {
        self.windows.push(log);
    }

    /// Another append window follows one that the log had: that one is part of the cache now.
    pub fn note_cached(&mut self, log: LogId) {
        self.cached.push_back(log);
    }

    /// Takes back a buffer that no log needs any more; at once, or when its last reader is done.
    pub fn release(&mut self, buffer: Rc<AlignedBuffer>) {
        self.borrowed.release(buffer, &mut self.pool);
    }

    /// Undoes [`Buffers::release`] for a buffer that is still held.
    pub fn take_detached(
        &mut self,
        is_wanted: impl Fn(&Rc<AlignedBuffer>) -> bool,
    ) -> Option<Rc<AlignedBuffer>> {
        let at = self.borrowed.detached.iter().position(is_wanted)?;
        self.borrowed.bytes -= self.borrowed.detached[at].capacity();
        Some(self.borrowed.detached.swap_remove(at))
    }

    /// Whether the log is among those that have an append window.
    pub fn knows_window(&self, log: LogId) -> bool {
        self.windows.contains(log)
    }

    /// Panics when more or less counts as borrowed than is.
    pub fn check_invariants(&self) {
        let borrowed = &self.borrowed;
        let in_tails = borrowed.in_tails.iter().map(|(_, _, capacity)| *capacity);
        let detached = borrowed.detached.iter().map(|buffer| buffer.capacity());
        let in_chunks = borrowed.in_chunks.iter().map(|(_, _, capacity)| *capacity);
        let bytes: usize = in_tails.chain(in_chunks).chain(detached).sum();
        assert_eq!(borrowed.bytes, bytes, "borrowed memory is counted");
    }

    /// The lists of what is borrowed may be gone through again: once a turn is enough.
    pub fn allow_sweep(&mut self) {
        self.borrowed.swept = false;
    }

    /// An append window that was in use may be free.
    pub fn allow_eviction(&mut self) {
        self.are_windows_in_use = false;
    }

    pub fn retain_logs(&mut self, keeps: impl Fn(&LogId) -> bool) {
        self.windows.retain(&keeps);
        self.cached.retain(&keeps);
    }

    fn borrowed_bytes_max(&self, reader: Reader) -> usize {
        let quarters = match reader {
            Reader::Consumer => BORROWED_QUARTERS_CONSUMERS,
            Reader::Replica => BORROWED_QUARTERS_REPLICAS,
        };
        self.holdable_bytes() / 4 * quarters
    }

    fn may_lend(&self, capacity: usize, reader: Reader) -> bool {
        self.borrowed.bytes + capacity <= self.borrowed_bytes_max(reader)
    }

    /// Returns to the pool what readers no longer hold.
    pub fn reclaim_detached(&mut self) -> bool {
        let mut freed = false;
        let mut at = 0;
        while at < self.borrowed.detached.len() {
            if self.borrowed.detached[at].is_held() {
                at += 1;
                continue;
            }
            let buffer = self.borrowed.detached.swap_remove(at);
            self.borrowed.bytes -= buffer.capacity();
            self.pool.give_back(buffer);
            freed = true;
        }
        freed
    }

    fn reclaim_from_tails(&mut self, logs: &mut Logs) {
        let borrowed = &mut self.borrowed;
        borrowed.in_tails.retain(|&(log, serial, capacity)| {
            let tail = logs.live(log).map(|state| &mut state.tail);
            let is_borrowed = tail.is_some_and(|tail| tail.is_still_borrowed(serial));
            if !is_borrowed {
                borrowed.bytes -= capacity;
            }
            is_borrowed
        });
    }

    fn reclaim_from_chunks(&mut self) {
        let borrowed = &mut self.borrowed;
        borrowed.in_chunks.retain(|&(key, serial, capacity)| {
            if let Some(chunk) = self.chunks.get_mut(key).filter(|it| it.serial == serial) {
                chunk.borrowed = chunk.buffer.is_held();
                if chunk.borrowed {
                    return true;
                }
                if let Some(spent) = self.chunks.pop_spent(key) {
                    self.pool.give_back(spent);
                }
            }
            borrowed.bytes -= capacity;
            false
        });
    }

    /// Gives up one buffer whose records are in a file, in the order that the module describes.
    fn evict_records(&mut self, logs: &mut Logs) -> bool {
        let has_much_history = self.chunks.bytes() > self.size_bytes() / 2 && !mutant("F06");
        self.evict_useless_chunk()
            || has_much_history && self.evict_chunk()
            || self.evict_cached(logs)
            || self.evict_chunk()
    }

    fn evict_useless_chunk(&mut self) -> bool {
        let useless = self.chunks.pop_useless(self.size_bytes() as u64);
        useless.map(|buffer| self.release(buffer)).is_some()
    }

    fn evict_chunk(&mut self) -> bool {
        let oldest = self.chunks.pop_oldest();
        oldest.map(|buffer| self.release(buffer)).is_some()
    }

    fn evict_cached(&mut self, logs: &mut Logs) -> bool {
        for _ in 0..self.cached.len() {
            let log = self.cached.pop_front().expect("counted just now");
            let Some(state) = logs.live(log) else {
                continue;
            };
            if state.tail.buffers.len() < 2 {
                continue;
            }
            let settled = state.ends.settled().offset;
            if let Some(buffer) = state.tail.remove_oldest_free(settled) {
                self.pool.give_back(buffer);
                return true;
            }
            self.cached.push_back(log);
        }
        false
    }

    fn evict_window(&mut self, logs: &mut Logs) -> bool {
        if self.are_windows_in_use {
            return false;
        }
        for _ in 0..2 * self.windows.len() {
            let Some(log) = self.windows.pop() else {
                return false;
            };
            let Some(state) = logs.live(log) else {
                continue;
            };
            if state.tail.buffers.is_empty() && state.tail.loading.is_none() {
                continue;
            }
            if state.tail.was_used || !state.window_is_evictable() {
                state.tail.was_used = false;
                self.windows.push(log);
                continue;
            }
            while let Some(buffer) = state.tail.pop_oldest() {
                self.release(buffer);
            }
            return true;
        }
        self.are_windows_in_use = true;
        false
    }
}

impl Store {
    /// An empty buffer, for which the cache gives up what is needed. `None` when all of it is in use. One
    /// buffer that is larger than any usual window may exceed the limit, so that every allowed batch can be
    /// written and read.
    pub(crate) fn take_buffer(&mut self, capacity: usize) -> Option<Rc<AlignedBuffer>> {
        // Retention leaves entries in this list, and a pool that never fills would never remove them.
        let buffers = &mut self.buffers;
        if buffers.cached.len() > CACHED_MIN + buffers.pool.bytes_max() / POOL_CLASS_BYTES_MIN {
            buffers.evict_cached(&mut self.logs);
        }

        let size_bytes = match arena_grows_unnoticed() {
            true => buffers.pool.bytes_max(),
            false => buffers.size_bytes(),
        };
        let buffer = loop {
            if let Some(buffer) = buffers.pool.take_within(capacity, size_bytes) {
                break buffer;
            }
            if buffers.reclaim_detached() || buffers.evict_records(&mut self.logs) {
                continue;
            }
            if let Some(buffer) = buffers.pool.take(capacity) {
                break buffer;
            }
            if !buffers.evict_window(&mut self.logs) {
                self.settle_all_soon();
                let is_oversized = capacity > WINDOW_BYTES_MAX;
                return is_oversized.then(|| self.buffers.pool.take_beyond_limit(capacity))?;
            }
        };
        buffers.chunks.traffic_bytes += buffer.capacity() as u64;
        Some(buffer)
    }

    /// Sets the limit of the pool, and frees cached records to meet it. Returns false if too much is in
    /// use; the limit is then what the pool has.
    pub(crate) fn limit_cache(&mut self, bytes: usize) -> bool {
        let buffers = &mut self.buffers;
        loop {
            buffers.pool.set_bytes_max(bytes);
            if buffers.bytes_allocated() <= bytes {
                return true;
            }
            if !buffers.reclaim_detached() && !buffers.evict_records(&mut self.logs) {
                buffers.pool.set_bytes_max(buffers.bytes_allocated());
                return false;
            }
        }
    }

    /// A window of `wanted` bytes if this log's share of the cache allows, at least of `needed`.
    pub(crate) fn take_window(
        &mut self,
        wanted: usize,
        needed: usize,
    ) -> Result<Rc<AlignedBuffer>, AppendError> {
        let windows = self.buffers.windows.len() + 1;
        let share = self.buffers.tail_cache_bytes / (WINDOW_SHARES * windows);
        // The pool rounds up.
        let share = 1 << share.max(1).ilog2();
        let wanted = wanted.min(share).max(needed);
        let window = self.take_buffer(wanted);
        let window = window
            .or_else(|| self.take_buffer(needed))
            .ok_or(AppendError::NoMemory)?;
        self.buffers
            .starvation
            .take_if(|it| it.batch_bytes <= window.capacity());
        Ok(window)
    }

    /// Whether appends have found no memory for some seconds. A full disk does not count.
    #[must_use]
    pub fn lacks_memory(&self, now: Now) -> bool {
        let starvation = self.buffers.starvation(now);
        starvation.is_some_and(|it| it.last.reached(it.first.plus_ms(STARVED_MS)))
            && !self.lacks_room()
    }

    /// Whether a reader or an append has found no memory since the last call.
    #[inline]
    pub fn take_shortage(&mut self) -> bool {
        std::mem::take(&mut self.buffers.is_short)
    }

    /// Whether a consumer may keep the bytes of a [`crate::Lookup`]. Otherwise it has to copy them.
    pub fn lend_found(&mut self, log: LogId, bytes: &BufferSlice) -> bool {
        let mut buffers = self.logs[log].tail.buffers.iter();
        match buffers
            .rfind(|tail| bytes.is_in(&tail.buffer))
            .map(|tail| tail.first_offset)
        {
            _ if mutant("M12") => true,
            Some(offset) => self.lend(log, offset, Reader::Consumer),
            None if let Some(key) = self.chunk_of(log, bytes) => self.lend_chunk(key),
            // Any other buffer has counted as borrowed since it left the cache, or since its read ended.
            None => self.may_lend(0, Reader::Consumer),
        }
    }

    /// Bytes of buffers that readers were given and have not returned, and the bound for consumers.
    #[must_use]
    pub fn borrowed_bytes(&self) -> (usize, usize) {
        let buffers = &self.buffers;
        (
            buffers.borrowed.bytes,
            buffers.borrowed_bytes_max(Reader::Consumer),
        )
    }

    /// Whether the buffer that holds `offset` may be given to a reader. It counts as borrowed then.
    pub(crate) fn lend(&mut self, log: LogId, offset: Offset, reader: Reader) -> bool {
        let Some(tail) = self.logs[log].tail.find_mut(offset) else {
            return false;
        };
        if tail.borrowed {
            // By a replica perhaps, whose share consumers do not get that way.
            return self.may_lend(0, reader);
        }
        let (serial, capacity) = (tail.serial, tail.buffer.capacity());
        if !self.may_lend(capacity, reader) {
            return false;
        }
        if let Some(tail) = self.logs[log].tail.find_mut(offset) {
            tail.borrowed = true;
        }
        let borrowed = &mut self.buffers.borrowed;
        borrowed.bytes += capacity;
        borrowed.in_tails.push((log, serial, capacity));
        true
    }

    /// Whether readers may borrow so many bytes more. Where they may not, it is found out first which of
    /// them are done, once a turn.
    pub(crate) fn may_lend(&mut self, capacity: usize, reader: Reader) -> bool {
        if self.buffers.may_lend(capacity, reader) {
            return true;
        }
        if !std::mem::replace(&mut self.buffers.borrowed.swept, true) {
            self.sweep_borrowed();
        }
        let may_lend = self.buffers.may_lend(capacity, reader);
        self.buffers.is_short |= !may_lend;
        may_lend
    }

    /// Whether a chunk may be given to a reader. It counts as borrowed then.
    pub(crate) fn lend_chunk(&mut self, key: ChunkKey) -> bool {
        let chunk = self
            .buffers
            .chunks
            .get_mut(key)
            .expect("the caller has found it");
        let (serial, capacity) = (chunk.serial, chunk.buffer.capacity());
        if chunk.borrowed {
            return true;
        }
        if !self.may_lend(capacity, Reader::Consumer) {
            return false;
        }

        let buffers = &mut self.buffers;
        buffers
            .chunks
            .get_mut(key)
            .expect("a sweep removes only borrowed chunks")
            .borrowed = true;
        buffers.borrowed.bytes += capacity;
        buffers.borrowed.in_chunks.push((key, serial, capacity));
        true
    }

    /// No log has the file any more. Returns what it is called on disk.
    pub(crate) fn detach_segment(&mut self, file: FileId) -> String {
        if !mutant("F07") {
            self.buffers.drop_chunks_of(file);
        }
        self.files.detach(file, &mut self.outbox)
    }

    /// Finds out which readers are done.
    pub(crate) fn sweep_borrowed(&mut self) {
        self.buffers.reclaim_from_chunks();
        self.buffers.reclaim_detached();
        self.buffers.reclaim_from_tails(&mut self.logs);
    }
}
