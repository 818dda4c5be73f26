//! The part of the cache that holds history: chunks of segment files that a check has read and verified.
//!
//! A new chunk is *reserved* for the reader that has caused it. Once that reader has reached its end, or
//! after a second, it is *kept* for further readers, and the least recently used one goes first. A chunk is
//! dropped instead if the core has no read cache, or if its topic has `verify.on.fetch`.
//!
//! This module only knows the order. `cache` decides when history has to give memory back.

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_base::disk::FileId;
use highwater_base::{AlignedBuffer, Now, Offset};

use crate::tail::TailBuffer;

/// A reservation ends after this time at the latest, since its reader may have left.
const RESERVED_MS: u64 = 1000;

/// The file of a chunk and its first offset. File ids are never reused.
pub(crate) type ChunkKey = (FileId, Offset);

#[derive(Debug)]
struct Chunk {
    bytes: TailBuffer,
    /// Its key in `reserved` or in `kept`.
    stamp: u64,
    is_unread: bool,
    may_be_kept: bool,
    /// How many further chunks its first reader asks for.
    read_ahead: usize,
    /// The value of [`Chunks::traffic_bytes`] when it was last used.
    used_at_bytes: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    all: BTreeMap<ChunkKey, Chunk>,
    /// Each has the oldest chunk first.
    reserved: BTreeMap<u64, ChunkKey>,
    kept: BTreeMap<u64, ChunkKey>,
    next_stamp: u64,
    /// The readers of chunks from this stamp on have not had their turn yet.
    turn_stamp: u64,
    reserved_until_ns: u64,
    bytes: usize,
    unread_bytes: usize,
    /// The size of all buffers that the core has ever taken. It is the clock by which chunks age.
    pub traffic_bytes: u64,
}

impl Chunks {
    /// The memory of all chunks.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory of the reserved chunks whose end no reader has reached.
    pub fn unread_bytes(&self) -> usize {
        self.unread_bytes
    }

    /// When reservations end, if there are any.
    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.reserved.is_empty()).then_some(self.reserved_until_ns)
    }

    /// The chunk that holds the batch with `offset`.
    pub fn find(&self, file: FileId, offset: Offset) -> Option<&TailBuffer> {
        let (_, chunk) = self
            .all
            .range(..=(file, offset))
            .next_back()
            .filter(|it| it.0.0 == file)?;
        Some(&chunk.bytes).filter(|it| offset < it.end_offset)
    }

    pub fn get_mut(&mut self, key: ChunkKey) -> Option<&mut TailBuffer> {
        self.all.get_mut(&key).map(|chunk| &mut chunk.bytes)
    }

    /// Adds a reserved chunk, unless a longer one has its bytes. Hands `release` the buffers that are not
    /// needed any more. No chunk lies within another, where it would hide that one's end from `find`.
    pub fn insert(
        &mut self,
        file: FileId,
        mut bytes: TailBuffer,
        (read_ahead, may_be_kept): (usize, bool),
        mut release: impl FnMut(Rc<AlignedBuffer>),
    ) {
        let (key, end) = ((file, bytes.first_offset), bytes.end_offset);
        if self.find(file, key.1).is_some_and(|it| it.end_offset > end) {
            return release(bytes.buffer);
        }
        while let Some((&covered, chunk)) = self.all.range(key..(file, end)).next()
            && chunk.bytes.end_offset <= end
        {
            release(self.remove(covered).expect("it was just found"));
        }

        let stamp = self.take_stamp();
        bytes.serial = stamp;
        self.bytes += bytes.buffer.capacity();
        self.unread_bytes += bytes.buffer.capacity();
        self.reserved.insert(stamp, key);
        let chunk = Chunk {
            bytes,
            stamp,
            is_unread: true,
            may_be_kept,
            read_ahead,
            used_at_bytes: self.traffic_bytes,
        };
        self.all.insert(key, chunk);
    }

    fn take_stamp(&mut self) -> u64 {
        self.next_stamp += 1;
        self.next_stamp - 1
    }

    /// Returns how many chunks to read ahead of this one. Only the first call returns any.
    pub fn take_read_ahead(&mut self, key: ChunkKey) -> usize {
        let chunk = self.all.get_mut(&key);
        chunk.map_or(0, |it| std::mem::take(&mut it.read_ahead))
    }

    /// A reader has reached the end of a chunk. If it may be kept, it is now the last one to go.
    pub fn note_read(&mut self, key: ChunkKey) {
        let stamp = self.take_stamp();
        let chunk = self.all.get_mut(&key).expect("the caller has found it");
        if std::mem::take(&mut chunk.is_unread) {
            self.unread_bytes -= chunk.bytes.buffer.capacity();
        }

        if chunk.may_be_kept {
            self.reserved.remove(&chunk.stamp);
            self.kept.remove(&chunk.stamp);
            (chunk.stamp, chunk.used_at_bytes) = (stamp, self.traffic_bytes);
            self.kept.insert(stamp, key);
        }
    }

    /// The turn is over, so every reader that has waited for a chunk has seen it.
    pub fn end_turn(&mut self) {
        self.turn_stamp = self.next_stamp;
    }

    fn oldest_reserved(&self) -> Option<ChunkKey> {
        let (stamp, key) = self.reserved.first_key_value()?;
        (*stamp < self.turn_stamp).then_some(*key)
    }

    /// Ends the reservations if their time is over, and hands `release` the chunks that may not be kept.
    pub fn end_reservations(&mut self, now: Now, mut release: impl FnMut(Rc<AlignedBuffer>)) {
        if !now.reached(self.reserved_until_ns) {
            return;
        }
        self.reserved_until_ns = now.plus_ms(RESERVED_MS);

        while let Some(key) = self.oldest_reserved() {
            match self.all[&key].may_be_kept {
                true => self.note_read(key),
                false => release(self.remove(key).expect("it is reserved")),
            }
        }
    }

    /// Removes a chunk that is of no use: it was read and may not be kept, or it has had no reader while
    /// the core took `unused_bytes` of other buffers.
    pub fn pop_useless(&mut self, unused_bytes: u64) -> Option<Rc<AlignedBuffer>> {
        let spent = self
            .oldest_reserved()
            .filter(|key| !self.all[key].is_unread);
        let is_stale =
            |key: &ChunkKey| self.all[key].used_at_bytes + unused_bytes < self.traffic_bytes;
        let stale = self.kept.values().next().copied().filter(is_stale);
        self.remove(spent.or(stale)?)
    }

    /// Removes a chunk if it was read and may not be kept.
    pub fn pop_spent(&mut self, key: ChunkKey) -> Option<Rc<AlignedBuffer>> {
        let is_spent = |key: &ChunkKey| {
            self.all
                .get(key)
                .is_some_and(|it| !it.is_unread && !it.may_be_kept)
        };
        self.remove(Some(key).filter(is_spent)?)
    }

    /// Removes the least recently used chunk, or else the oldest reserved one.
    pub fn pop_oldest(&mut self) -> Option<Rc<AlignedBuffer>> {
        let kept = self.kept.values().next().copied();
        self.remove(kept.or_else(|| self.oldest_reserved())?)
    }

    /// Removes any chunk of a file.
    pub fn pop_of(&mut self, file: FileId) -> Option<Rc<AlignedBuffer>> {
        let (key, _) = self.all.range((file, Offset(i64::MIN))..).next()?;
        self.remove(Some(*key).filter(|key| key.0 == file)?)
    }

    fn remove(&mut self, key: ChunkKey) -> Option<Rc<AlignedBuffer>> {
        let chunk = self.all.remove(&key)?;
        self.reserved.remove(&chunk.stamp);
        self.kept.remove(&chunk.stamp);

        let capacity = chunk.bytes.buffer.capacity();
        self.bytes -= capacity;
        self.unread_bytes -= usize::from(chunk.is_unread) * capacity;
        Some(chunk.bytes.buffer)
    }

    /// Panics unless each chunk has its place in an order, and belongs to a file that `is_attached`.
    pub fn check_invariants(&self, is_attached: impl Fn(FileId) -> bool) {
        assert_eq!(self.all.len(), self.reserved.len() + self.kept.len());
        let capacities = self.all.values().map(|it| it.bytes.buffer.capacity());
        assert_eq!(self.bytes, capacities.sum::<usize>(), "history is counted");
        assert!(
            self.all.keys().all(|key| is_attached(key.0)),
            "a chunk goes with its file"
        );
        let ends = self
            .all
            .iter()
            .map(|(key, it)| (key.0, it.bytes.end_offset));
        assert!(ends.is_sorted(), "no chunk hides the end of another");
    }
}
