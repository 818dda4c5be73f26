//! Bytes that other cores read without a copy.
//!
//! A [`SharedSlice`] covers only filled bytes of its buffer. The buffer's owner may append behind them,
//! and reuses the memory only when no slice is left.

use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use super::costs::{count_copied, count_zeroed};
use super::memory::{Memory, Pages};
use crate::account::{Account, Resource};

/// Whether a slice of the owner's memory exists. If none does, all reads through former ones are over.
#[inline]
pub(super) fn is_lent(memory: &Arc<Memory>) -> bool {
    let is_lent = Arc::strong_count(memory) > 1;
    // Pairs with the release in the drop of the last slice.
    fence(Ordering::Acquire);
    is_lent
}

/// A range of immutable bytes that may cross cores.
#[derive(Clone, Debug)]
pub struct SharedSlice {
    pub(super) memory: Arc<Memory>,
    pub(super) start: usize,
    pub(super) len: usize,
}

impl SharedSlice {
    /// A part of this slice, sharing the same memory. Panics when it lies outside.
    #[must_use]
    pub fn slice(&self, start: usize, len: usize) -> SharedSlice {
        assert!(start.checked_add(len).is_some_and(|end| end <= self.len));
        SharedSlice {
            memory: Arc::clone(&self.memory),
            start: self.start + start,
            len,
        }
    }

    /// Charges a party with all the memory that this slice keeps alive, until its last part is dropped.
    #[must_use]
    pub fn charged_to(self, account: &Account) -> SharedSlice {
        let charge = account.charge(Resource::RecordBytes, self.memory.len);
        SharedSlice {
            memory: Arc::new(self.memory.with_charge(charge)),
            ..self
        }
    }

    /// Whether it comes from [`SharedSlice::charged_to`].
    #[inline]
    #[must_use]
    pub fn is_charged(&self) -> bool {
        self.memory.is_charged()
    }

    /// Whether it may be spliced.
    #[must_use]
    pub fn pages(&self) -> Pages {
        self.memory.pages()
    }

    /// Keeps its bytes from ever changing. Panics if its pages are [`Pages::Reused`].
    pub fn mark_spliced(&self) {
        self.memory.mark_spliced();
    }

    /// The bytes.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the range was filled when the slice was made, and nobody writes to it while `is_lent`.
        unsafe { std::slice::from_raw_parts(self.memory.start.as_ptr().add(self.start), self.len) }
    }

    /// Their number.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl From<Vec<u8>> for SharedSlice {
    fn from(bytes: Vec<u8>) -> SharedSlice {
        let len = bytes.len();
        SharedSlice {
            memory: Arc::new(Memory::of_vector(bytes)),
            start: 0,
            len,
        }
    }
}

/// A buffer with one writer, which fills it from the front and shares parts of it.
#[derive(Debug)]
pub struct SharedBuffer {
    memory: Arc<Memory>,
    /// Never more than the memory's length.
    filled: usize,
}

impl SharedBuffer {
    /// An empty buffer on the heap.
    #[must_use]
    pub fn small(capacity: usize) -> SharedBuffer {
        count_zeroed(capacity);
        SharedBuffer {
            filled: 0,
            ..SharedBuffer::from(vec![0; capacity])
        }
    }

    /// An empty buffer of whole blocks, from the thread's arena if possible.
    #[must_use]
    pub fn pooled(capacity: usize) -> SharedBuffer {
        SharedBuffer {
            memory: Arc::new(Memory::pooled(capacity)),
            filled: 0,
        }
    }

    /// The same for bytes that may never arrive: the unused part of a large buffer costs no page.
    #[must_use]
    pub fn on_demand(capacity: usize) -> SharedBuffer {
        SharedBuffer {
            memory: Arc::new(Memory::on_demand(capacity)),
            filled: 0,
        }
    }

    #[inline]
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.memory.len
    }

    /// The filled bytes.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: in bounds, and only methods with `&mut self` write.
        unsafe { std::slice::from_raw_parts(self.memory.start.as_ptr(), self.filled) }
    }

    /// The bytes behind the filled ones. They hold whatever the memory held before.
    #[inline]
    pub fn room(&mut self) -> &mut [u8] {
        let len = self.capacity() - self.filled;
        // SAFETY: in bounds, and no slice reaches beyond `filled`.
        unsafe { std::slice::from_raw_parts_mut(self.memory.start.as_ptr().add(self.filled), len) }
    }

    /// So many bytes of the room were written.
    #[inline]
    pub fn advance(&mut self, count: usize) {
        assert!(count <= self.capacity() - self.filled);
        self.filled += count;
    }

    /// Appends a copy. Panics when there is no room.
    pub fn append(&mut self, bytes: &[u8]) {
        count_copied(bytes.len());
        self.room()[..bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    /// The range `start..start + len`. Panics when it is not filled.
    #[must_use]
    pub fn share(&self, start: usize, len: usize) -> SharedSlice {
        assert!(start.checked_add(len).is_some_and(|end| end <= self.filled));
        SharedSlice {
            memory: Arc::clone(&self.memory),
            start,
            len,
        }
    }

    /// Whether a slice of it exists.
    #[inline]
    #[must_use]
    pub fn is_lent(&self) -> bool {
        is_lent(&self.memory)
    }

    /// Drops the first bytes and moves the others to the front. Panics while it is lent.
    #[inline]
    pub fn discard(&mut self, count: usize) {
        assert!(!self.is_lent(), "lent bytes do not change");
        let kept = count..std::mem::take(&mut self.filled);
        if !kept.is_empty() {
            count_copied(kept.len());
            self.room().copy_within(kept.clone(), 0);
            self.filled = kept.len();
        }
    }
}

/// A full buffer.
impl From<Vec<u8>> for SharedBuffer {
    #[inline]
    fn from(bytes: Vec<u8>) -> SharedBuffer {
        SharedBuffer {
            filled: bytes.len(),
            memory: Arc::new(Memory::of_vector(bytes)),
        }
    }
}
