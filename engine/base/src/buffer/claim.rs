//! Exclusive use of a buffer's room, so that a socket can be read directly into it.
//!
//! The received bytes stay beyond `filled`, where no reader and no write sees them, until the buffer's
//! owner adopts them.

use std::rc::Rc;

use super::{AlignedBuffer, costs};

/// A range behind the filled bytes of a buffer, which takes no other appends meanwhile.
#[derive(Debug)]
pub struct Claim {
    buffer: Rc<AlignedBuffer>,
    start: usize,
    len: usize,
    received: usize,
}

impl AlignedBuffer {
    /// Claims the next `len` bytes. Panics when there is no room.
    #[must_use]
    pub fn claim(self: &Rc<Self>, len: usize) -> Claim {
        assert!((1..=self.room()).contains(&len), "a claim lies in the room");
        self.seal();
        self.claimed.set(Some(true));
        self.adoptable.set(0);
        Claim {
            buffer: Rc::clone(self),
            start: self.filled(),
            len,
            received: 0,
        }
    }

    #[must_use]
    pub fn is_claimed(&self) -> bool {
        self.claimed.get().is_some()
    }

    /// Whether `bytes` are a part of the claim, and directly follow the filled bytes.
    #[must_use]
    pub fn is_followed_by(&self, bytes: &[u8]) -> bool {
        self.filled() + bytes.len() <= self.adoptable.get()
            && self.claimed.get() == Some(true)
            && std::ptr::eq(bytes.as_ptr(), self.as_ptr().wrapping_add(self.filled()))
    }

    /// Appends such bytes without a copy. Panics for any others.
    pub fn adopt(&self, bytes: &[u8]) {
        assert!(self.is_followed_by(bytes));
        self.filled.update(|it| it + bytes.len());
        self.limit.set(self.filled());
    }
}

impl Claim {
    /// The bytes that have been received.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: in bounds, and only `room` writes to the claim.
        unsafe { std::slice::from_raw_parts(self.buffer.as_ptr().add(self.start), self.received) }
    }

    /// How many bytes are still to be received.
    #[must_use]
    pub fn missing(&self) -> usize {
        self.len - self.received
    }

    /// The rest. It holds whatever the memory held before.
    pub fn room(&mut self) -> &mut [u8] {
        let at = self.start + self.received;
        // SAFETY: in bounds and beyond `filled`, because only received bytes are adopted. No method of a
        // claimed buffer writes there.
        unsafe {
            std::slice::from_raw_parts_mut(self.buffer.as_ptr().add(at), self.len - self.received)
        }
    }

    /// So many bytes of the room were written.
    pub fn advance(&mut self, count: usize) {
        assert!(count <= self.len - self.received);
        self.received += count;
        self.buffer.adoptable.set(self.start + self.received);
    }

    /// Receives a copy of `bytes`.
    pub fn append(&mut self, bytes: &[u8]) {
        costs::count_copied(bytes.len());
        self.room()[..bytes.len()].copy_from_slice(bytes);
        self.advance(bytes.len());
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.buffer.claimed.take() == Some(true) {
            self.buffer.limit.set(self.buffer.capacity);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unadopted_bytes_are_never_padding() {
        let buffer = Rc::new(AlignedBuffer::with_capacity(4096));
        let mut claim = buffer.claim(100);
        claim.append(b"good evil");
        assert!(!buffer.is_followed_by(b"good") && !buffer.is_followed_by(&claim.bytes()[1..]));
        buffer.adopt(&claim.bytes()[..4]);
        buffer.seal();
        assert!(!buffer.pad_if_sealed() && !buffer.is_followed_by(&claim.bytes()[4..]));
        drop(claim);
        assert!(buffer.pad_if_sealed());
        buffer.set_filled(9);
        assert_eq!(buffer.slice(0, 9), b"good\0\0\0\0\0");
    }
}
