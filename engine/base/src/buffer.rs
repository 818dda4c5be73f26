//! Block-aligned memory for direct I/O, shared without locks inside one core, and the pool it
//! comes from.
//!
//! An [`AlignedBuffer`] is append-only: bytes below `filled` never change while anyone but the
//! pool holds the buffer, so slices of them may be read by the kernel (a disk write, a socket
//! send) while later bytes are being appended. The pool reuses a buffer only when nobody else
//! holds it, on this core or, through a [`SharedSlice`], on another. This module has the only `unsafe`
//! outside the reactor.

#![allow(unsafe_code)]

mod claim;
pub mod costs;
pub mod memory;
mod pool;
mod shared;

use std::cell::{Cell, OnceCell};
use std::fmt;
use std::ptr::NonNull;
use std::rc::Rc;
use std::sync::Arc;

pub use claim::Claim;
use memory::{Memory, Pages};
pub use pool::{BufferPool, POOL_CLASS_BYTES_MIN};
pub use shared::{SharedBuffer, SharedSlice};

use crate::limits::BLOCK_BYTES;
use crate::mutants::mutant;

/// Fixed-capacity memory aligned to [`BLOCK_BYTES`], filled from the front.
///
/// Always fully initialised: fresh memory is zeroed, so no read of it is ever undefined.
pub struct AlignedBuffer {
    /// The memory moves from `private` to `shared` when it is first lent, which takes an allocation.
    private: Cell<Option<Memory>>,
    shared: OnceCell<Arc<Memory>>,
    memory: NonNull<u8>,
    capacity: usize,
    filled: Cell<usize>,
    /// Appends may reach up to here: the capacity, or `filled` while it is sealed or claimed.
    limit: Cell<usize>,
    /// While a [`Claim`] exists: whether appends resume after it.
    claimed: Cell<Option<bool>>,
    /// Where the received bytes of that claim end.
    adoptable: Cell<usize>,
}

impl AlignedBuffer {
    /// Allocates `capacity` bytes, rounded up to whole blocks. Aborts when memory is exhausted.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> AlignedBuffer {
        AlignedBuffer::of(Memory::zeroed(capacity))
    }

    /// The same for a buffer that is kept for reuse: from the thread's arena if possible.
    #[must_use]
    pub fn pooled(capacity: usize) -> AlignedBuffer {
        AlignedBuffer::of(Memory::pooled(capacity))
    }

    fn of(memory: Memory) -> AlignedBuffer {
        AlignedBuffer {
            memory: memory.start,
            capacity: memory.len,
            filled: Cell::new(0),
            claimed: Cell::new(None),
            adoptable: Cell::new(0),
            limit: Cell::new(memory.len),
            private: Cell::new(Some(memory)),
            shared: OnceCell::new(),
        }
    }

    /// Whether a [`SharedSlice`] of it exists.
    #[inline]
    #[must_use]
    pub fn is_lent(&self) -> bool {
        self.shared.get().is_some_and(shared::is_lent) && !mutant("F01")
    }

    fn with_memory<T>(&self, look: impl FnOnce(&Memory) -> T) -> T {
        let private = self.private.take();
        let memory = private.as_ref().or(self.shared.get().map(Arc::as_ref));
        let result = look(memory.expect("it is private until it is shared"));
        self.private.set(private);
        result
    }

    /// Whether a socket may still read its bytes.
    fn is_spliced(&self) -> bool {
        self.capacity >= memory::SPLICED_BUFFER_BYTES_MIN
            && self.with_memory(Memory::pages) == Pages::Spliced
            && !mutant("F11")
    }

    /// Whether anybody else holds the buffer, on this core or on another.
    #[inline]
    #[must_use]
    pub fn is_held(self: &Rc<Self>) -> bool {
        Rc::strong_count(self) > 1 || self.is_lent()
    }

    /// Bytes it can hold; a multiple of [`BLOCK_BYTES`].
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Bytes in use from the front.
    #[must_use]
    pub fn filled(&self) -> usize {
        self.filled.get()
    }

    /// Bytes that can still be appended.
    #[must_use]
    pub fn room(&self) -> usize {
        self.limit.get() - self.filled.get()
    }

    /// The bytes behind the filled ones, for a sole owner that encodes in place.
    pub fn room_mut(&mut self) -> &mut [u8] {
        // SAFETY: in bounds, and no slice reaches beyond `filled`.
        unsafe { std::slice::from_raw_parts_mut(self.as_ptr().add(self.filled()), self.room()) }
    }

    /// Ends the appends, so that a device can read the last block without a copy.
    pub fn seal(&self) {
        self.limit.set(self.filled());
        self.claimed.update(|it| it.and(Some(false)));
    }

    /// Whether the last block can no longer change. If so, it ends in zeros.
    pub fn pad_if_sealed(&self) -> bool {
        let is_sealed = self.room() == 0 && (!self.is_claimed() || mutant("W01"));
        if is_sealed {
            self.zero_block_rest();
        }
        is_sealed
    }

    /// The start of the memory, for the kernel. Writing through it is the reactor's business:
    /// only beyond `filled`, and only for a read operation this buffer was submitted with.
    #[must_use]
    pub fn as_ptr(&self) -> *mut u8 {
        self.memory.as_ptr()
    }

    /// The filled bytes `start..start + len`. Panics when they are not filled.
    #[must_use]
    pub fn slice(&self, start: usize, len: usize) -> &[u8] {
        let end = start.checked_add(len).expect("slice end fits usize");
        assert!(
            end <= self.filled.get(),
            "slice {start}+{len} exceeds {}",
            self.filled.get()
        );
        // SAFETY: in bounds and initialised; bytes below `filled` are never written again while
        // the buffer is shared. Covered by `append_and_slice`.
        unsafe { std::slice::from_raw_parts(self.memory.as_ptr().add(start), len) }
    }

    /// Appends `len` bytes written by `fill` and returns where they start. `fill` sees whatever the
    /// memory held before. Panics when there is no room: the caller checked.
    pub fn append_with(&self, len: usize, fill: impl FnOnce(&mut [u8])) -> usize {
        let start = self.filled.get();
        assert!(
            len <= self.room(),
            "append of {len} bytes into room for {}",
            self.room()
        );
        // SAFETY: the range lies beyond `filled`, so no slice handed out overlaps it, and `fill`
        // cannot reach this buffer's `append_with` again with the same range because `filled` is
        // advanced before it runs. Covered by `append_and_slice`.
        let fresh = unsafe {
            self.filled.set(start + len);
            std::slice::from_raw_parts_mut(self.memory.as_ptr().add(start), len)
        };
        fill(fresh);
        costs::count_copied(len);
        start
    }

    /// Appends a copy of `bytes` and returns where they start.
    pub fn append(&self, bytes: &[u8]) -> usize {
        self.append_with(bytes.len(), |fresh| fresh.copy_from_slice(bytes))
    }

    /// Zeroes the rest of the last, partly filled block, so that a whole-block write carries no
    /// stale bytes. Returns the end of that block.
    pub fn zero_block_rest(&self) -> usize {
        assert!(!self.is_claimed(), "the room belongs to the claim");
        let filled = self.filled.get();
        let end = filled.next_multiple_of(BLOCK_BYTES);
        // SAFETY: within capacity (a multiple of the block size) and beyond `filled`.
        unsafe { std::ptr::write_bytes(self.memory.as_ptr().add(filled), 0, end - filled) };
        end
    }

    /// Declares the first `len` bytes filled, after the kernel read into them.
    pub fn set_filled(&self, len: usize) {
        assert!(
            len <= self.capacity,
            "{len} bytes in a buffer of {}",
            self.capacity
        );
        assert!(
            !self.is_lent() && !self.is_claimed() && !self.is_spliced(),
            "lent, claimed or spliced bytes do not change"
        );
        self.filled.set(len);
        self.limit.set(self.capacity);
    }

    /// Makes the buffer empty again; only its sole owner can.
    pub fn reset(&mut self) {
        self.set_filled(0);
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuffer({}/{})", self.filled.get(), self.capacity)
    }
}

/// A range of filled bytes that keeps its buffer alive; cheap to clone within one core.
#[derive(Clone, Debug)]
pub struct BufferSlice {
    buffer: Rc<AlignedBuffer>,
    start: usize,
    len: usize,
}

impl BufferSlice {
    /// The filled range `start..start + len` of `buffer`. Panics when it is not filled.
    #[must_use]
    pub fn new(buffer: Rc<AlignedBuffer>, start: usize, len: usize) -> BufferSlice {
        let _ = buffer.slice(start, len);
        BufferSlice { buffer, start, len }
    }

    /// The bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.buffer.slice(self.start, self.len)
    }

    /// Whether it is a part of this buffer.
    #[must_use]
    pub fn is_in(&self, buffer: &Rc<AlignedBuffer>) -> bool {
        Rc::ptr_eq(&self.buffer, buffer)
    }

    /// Whether it may be spliced.
    #[must_use]
    pub fn pages(&self) -> Pages {
        self.buffer.with_memory(Memory::pages)
    }

    /// Keeps its bytes from ever changing. Panics if its pages are [`Pages::Reused`].
    pub fn mark_spliced(&self) {
        self.buffer.with_memory(Memory::mark_spliced);
    }

    /// The same bytes for another core. The buffer counts as held until that slice is dropped.
    #[must_use]
    pub fn lend(&self) -> SharedSlice {
        let share = || {
            Arc::new(
                self.buffer
                    .private
                    .take()
                    .expect("it is private until it is shared"),
            )
        };
        SharedSlice {
            len: self.bytes().len(),
            start: self.start,
            memory: Arc::clone(self.buffer.shared.get_or_init(share)),
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_and_slice() {
        let buffer = AlignedBuffer::with_capacity(5000);
        assert_eq!(buffer.capacity(), 8192);
        assert_eq!(buffer.as_ptr() as usize % BLOCK_BYTES, 0);
        let start = buffer.append(b"hello");
        let early = buffer.slice(start, 5);
        buffer.append_with(3, |fresh| fresh.copy_from_slice(b"abc"));
        assert_eq!(early, b"hello");
        assert_eq!(buffer.slice(5, 3), b"abc");
        assert_eq!(buffer.zero_block_rest(), BLOCK_BYTES);
        assert_eq!(buffer.filled(), 8);
    }

    #[test]
    #[should_panic(expected = "exceeds")]
    fn unfilled_bytes_are_out_of_reach() {
        let buffer = AlignedBuffer::with_capacity(1);
        let _ = buffer.slice(0, 1);
    }
}
