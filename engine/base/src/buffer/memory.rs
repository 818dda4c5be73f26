//! Where the bytes of a buffer come from: the heap, a mapping, or the arena of the thread.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::cell::RefCell;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use memmap2::{Advice, MmapMut};

use super::costs::count_zeroed;
use crate::account::Charge;
use crate::limits::BLOCK_BYTES;

/// Buffers of this size and more are mapped, not allocated: the kernel gives each page, zeroed, when
/// it is first touched, while an allocator would touch all of it at once (4 MiB: some milliseconds).
const MAPPED_BYTES_MIN: usize = 128 * 1024;

/// A pool's buffers of this size and more may be spliced.
pub const SPLICED_BUFFER_BYTES_MIN: usize = 256 * 1024;

/// Whether a socket may refer to the pages of a buffer instead of copying their bytes. It may read them at
/// any later time, so their bytes must then never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pages {
    /// It may not, because they will hold other bytes.
    Reused,
    /// It may once they are marked as spliced. Their pool then has to replace so many bytes.
    Replaceable {
        bytes: usize,
    },
    Spliced,
}

/// A host's source of memory for the pooled buffers of one thread.
pub trait Arena {
    /// Exactly so many bytes, or `None` if they have to come from elsewhere.
    fn take(&mut self, bytes: usize) -> Option<Memory>;

    /// Whether the thread can take more memory now without losing any of its processor's time.
    fn grows_unnoticed(&self) -> bool {
        false
    }
}

/// Memory that an arena divides into buffers.
pub trait Region: Send + Sync {
    /// Gives up the pages of one buffer, on whichever thread drops it.
    ///
    /// # Safety
    /// The range was passed to [`Memory::in_region`] with this region, and nobody uses it any more.
    unsafe fn release(&self, start: NonNull<u8>, len: usize);
}

thread_local! {
    static ARENA: RefCell<Option<Box<dyn Arena>>> = const { RefCell::new(None) };
}

/// The pooled buffers of this thread come from `arena` from now on.
pub fn install_arena(arena: Box<dyn Arena>) {
    ARENA.set(Some(arena));
}

/// [`Arena::grows_unnoticed`] of this thread's arena, if it has one.
#[must_use]
pub fn arena_grows_unnoticed() -> bool {
    ARENA.with_borrow(|arena| arena.as_ref().is_some_and(|it| it.grows_unnoticed()))
}

/// Initialised bytes at a fixed address. The buffer that owns them decides who reads and writes which.
pub struct Memory {
    pub(super) start: NonNull<u8>,
    pub(super) len: usize,
    origin: Origin,
    /// `None` unless its owner gives it up once it is set.
    is_spliced: Option<AtomicBool>,
}

enum Origin {
    Allocated,
    Mapped(MmapMut),
    Vector {
        _bytes: Vec<u8>,
    },
    Region(Arc<dyn Region>),
    /// The bytes of other memory. Only slices refer to this, so nobody writes through it.
    Charged {
        _loan: Box<(Arc<Memory>, Charge)>,
    },
}

// SAFETY: every origin may be freed on any thread.
unsafe impl Send for Memory {}
// SAFETY: no method reaches the bytes.
unsafe impl Sync for Memory {}

impl Memory {
    /// A part of an arena's region.
    ///
    /// # Safety
    /// The range is aligned to [`BLOCK_BYTES`], initialised, writable while the region lives, and given to
    /// nobody else.
    #[must_use]
    pub unsafe fn in_region(region: Arc<dyn Region>, start: NonNull<u8>, len: usize) -> Memory {
        Memory::new(start, len, Origin::Region(region))
    }

    #[inline]
    fn new(start: NonNull<u8>, len: usize, origin: Origin) -> Memory {
        Memory {
            start,
            len,
            origin,
            is_spliced: None,
        }
    }

    /// For an owner that does not reuse spliced memory. The allocator would, so its memory is left out.
    pub(super) fn replaceable(mut self) -> Memory {
        let has_own_pages = matches!(self.origin, Origin::Region(_) | Origin::Mapped(_));
        if has_own_pages && self.len >= SPLICED_BUFFER_BYTES_MIN {
            self.is_spliced = Some(AtomicBool::new(false));
        }
        self
    }

    /// The owner reads this only when no slice is left, which orders it after every mark.
    #[inline]
    pub(super) fn pages(&self) -> Pages {
        match &self.is_spliced {
            None => Pages::Reused,
            Some(is_spliced) if is_spliced.load(Ordering::Relaxed) => Pages::Spliced,
            Some(_) => Pages::Replaceable { bytes: self.len },
        }
    }

    pub(super) fn mark_spliced(&self) {
        let is_spliced = self.is_spliced.as_ref();
        is_spliced
            .expect("reused pages are not spliced")
            .store(true, Ordering::Relaxed);
    }

    /// Like [`Memory::zeroed`], but from the thread's arena if that has any.
    pub(super) fn pooled(len: usize) -> Memory {
        let taken = ARENA.with_borrow_mut(|arena| arena.as_mut()?.take(len));
        taken.unwrap_or_else(|| Memory::zeroed(len))
    }

    /// Like [`Memory::pooled`], but large memory becomes resident only as it is written, in small pages.
    pub(super) fn on_demand(len: usize) -> Memory {
        if len < MAPPED_BYTES_MIN {
            return Memory::pooled(len);
        }
        let memory = Memory::zeroed(len);
        if let Origin::Mapped(mapping) = &memory.origin {
            // It fails only on kernels without huge pages.
            let _ = mapping.advise(Advice::NoHugePage);
        }
        memory
    }

    /// Whole, aligned blocks for at least `len` bytes. Aborts when memory is exhausted.
    pub(super) fn zeroed(len: usize) -> Memory {
        let len = len.max(1).next_multiple_of(BLOCK_BYTES);
        count_zeroed(len);
        let (start, origin) = if len >= MAPPED_BYTES_MIN
            && let Ok(mut mapping) = MmapMut::map_anon(len)
        {
            (mapping.as_mut_ptr(), Origin::Mapped(mapping))
        } else {
            // SAFETY: the layout has a non-zero size.
            (unsafe { alloc_zeroed(layout(len)) }, Origin::Allocated)
        };
        let start = NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout(len)));
        Memory::new(start, len, origin)
    }

    /// The same bytes, with a charge that ends when the result is dropped.
    pub(super) fn with_charge(self: Arc<Memory>, charge: Charge) -> Memory {
        let (start, len) = (self.start, self.len);
        let _loan = Box::new((self, charge));
        Memory::new(start, len, Origin::Charged { _loan })
    }

    #[inline]
    pub(super) fn is_charged(&self) -> bool {
        matches!(self.origin, Origin::Charged { .. })
    }

    /// The bytes of a vector, which are not aligned.
    #[inline]
    pub(super) fn of_vector(mut bytes: Vec<u8>) -> Memory {
        let start = NonNull::new(bytes.as_mut_ptr()).expect("a vector has an address");
        Memory::new(start, bytes.len(), Origin::Vector { _bytes: bytes })
    }
}

impl Drop for Memory {
    #[inline]
    fn drop(&mut self) {
        match &self.origin {
            // SAFETY: allocated in `zeroed` with this layout, and freed once.
            Origin::Allocated => unsafe { dealloc(self.start.as_ptr(), layout(self.len)) },
            // SAFETY: the range came with this region, and its last user is gone.
            Origin::Region(region) => unsafe { region.release(self.start, self.len) },
            Origin::Mapped(_) | Origin::Vector { .. } | Origin::Charged { .. } => {}
        }
    }
}

impl std::fmt::Debug for Memory {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Memory({})", self.len)
    }
}

fn layout(len: usize) -> Layout {
    Layout::from_size_align(len, BLOCK_BYTES).expect("the length fits the address space")
}
