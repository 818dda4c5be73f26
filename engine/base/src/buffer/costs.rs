//! Counts the bytes that a thread copies and zeroes, so that tests can limit them per request.

use std::cell::Cell;

thread_local! {
    static COPIED: Cell<u64> = const { Cell::new(0) };
    static ZEROED: Cell<u64> = const { Cell::new(0) };
}

/// This thread has copied bytes from one buffer to another.
#[inline]
pub fn count_copied(bytes: usize) {
    COPIED.set(COPIED.get() + bytes as u64);
}

/// This thread has taken a new buffer that it zeroes, or that the kernel zeroes in its page faults.
pub fn count_zeroed(bytes: usize) {
    ZEROED.set(ZEROED.get() + bytes as u64);
}

/// The sum of [`count_copied`] on this thread.
#[must_use]
pub fn copied_bytes() -> u64 {
    COPIED.get()
}

/// The sum of [`count_zeroed`] on this thread.
#[must_use]
pub fn zeroed_bytes() -> u64 {
    ZEROED.get()
}
