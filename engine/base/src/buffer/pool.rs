//! The bounded pool from which a core's cache takes its buffers.

use std::rc::Rc;

use super::AlignedBuffer;
use super::memory::Memory;

/// Smallest size class of the pool.
pub const POOL_CLASS_BYTES_MIN: usize = 16 * 1024;
const POOL_CLASSES: usize = 16;

/// Buffers of one core in power-of-two size classes, bounded by `bytes_max` in total.
///
/// A buffer given back while the kernel or a socket still holds it waits in `retired` and is
/// reused once its last other holder is gone.
///
/// A spliced buffer is replaced instead, but only when it is needed. Deleting a large log would otherwise
/// free all its pages in one turn, and a hypervisor would take them back.
#[derive(Debug)]
pub struct BufferPool {
    free: [Vec<Rc<AlignedBuffer>>; POOL_CLASSES],
    retired: Vec<Rc<AlignedBuffer>>,
    bytes_allocated: usize,
    bytes_max: usize,
}

impl BufferPool {
    /// A pool that allocates on demand up to `bytes_max`.
    #[must_use]
    pub fn new(bytes_max: usize) -> BufferPool {
        BufferPool {
            free: Default::default(),
            retired: Vec::new(),
            bytes_allocated: 0,
            bytes_max,
        }
    }

    fn class_of(capacity: usize) -> usize {
        let rounded = capacity.max(POOL_CLASS_BYTES_MIN).next_power_of_two();
        (rounded / POOL_CLASS_BYTES_MIN).trailing_zeros() as usize
    }

    /// An empty buffer of at least `capacity` bytes, or `None` when the bound is reached (or the
    /// capacity exceeds the largest class, 512 MiB): the caller evicts and asks again.
    pub fn take(&mut self, capacity: usize) -> Option<Rc<AlignedBuffer>> {
        self.take_within(capacity, self.bytes_max)
    }

    /// The same with a lower bound for this call.
    pub fn take_within(&mut self, capacity: usize, bytes_max: usize) -> Option<Rc<AlignedBuffer>> {
        let bytes_max = bytes_max.min(self.bytes_max);
        let class = Self::class_of(capacity);
        if class >= POOL_CLASSES {
            return None;
        }
        if self.free[class].is_empty() {
            self.reclaim();
        }
        let bytes = POOL_CLASS_BYTES_MIN << class;
        let fresh = || Rc::new(AlignedBuffer::of(Memory::pooled(bytes).replaceable()));
        if let Some(buffer) = self.free[class].pop() {
            return Some(if buffer.is_spliced() { fresh() } else { buffer });
        }

        if self.bytes_allocated + bytes > bytes_max {
            self.release_free(self.bytes_allocated + bytes - bytes_max);
        }
        if self.bytes_allocated + bytes > bytes_max {
            return None;
        }
        self.bytes_allocated += bytes;
        Some(fresh())
    }

    /// A buffer that exceeds the bound, unless another one does so already.
    pub fn take_beyond_limit(&mut self, capacity: usize) -> Option<Rc<AlignedBuffer>> {
        let class = Self::class_of(capacity);
        (class < POOL_CLASSES && self.bytes_allocated <= self.bytes_max).then(|| {
            self.bytes_allocated += POOL_CLASS_BYTES_MIN << class;
            Rc::new(AlignedBuffer::with_capacity(POOL_CLASS_BYTES_MIN << class))
        })
    }

    /// Returns a buffer for reuse as soon as nobody else holds it.
    pub fn give_back(&mut self, mut buffer: Rc<AlignedBuffer>) {
        match Rc::get_mut(&mut buffer).filter(|it| !it.is_lent()) {
            Some(sole) => {
                if !sole.is_spliced() {
                    sole.reset();
                }
                self.free[Self::class_of(buffer.capacity())].push(buffer);
            }
            None => self.retired.push(buffer),
        }
    }

    /// Bytes handed out or kept for reuse.
    #[must_use]
    pub fn bytes_allocated(&self) -> usize {
        self.bytes_allocated
    }

    /// The bound.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Changes the bound, and frees kept buffers that exceed it. Those that are handed out stay.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.release_free(self.bytes_allocated.saturating_sub(bytes_max));
    }

    fn reclaim(&mut self) {
        let mut at = 0;
        while at < self.retired.len() {
            if Rc::get_mut(&mut self.retired[at]).is_some_and(|it| !it.is_lent()) {
                let buffer = self.retired.swap_remove(at);
                self.give_back(buffer);
            } else {
                at += 1;
            }
        }
    }

    /// Frees kept buffers until `bytes` are released or none is left.
    fn release_free(&mut self, bytes: usize) {
        let mut released = 0;
        for class in self.free.iter_mut().rev() {
            while released < bytes {
                let Some(buffer) = class.pop() else { break };
                released += buffer.capacity();
            }
        }
        self.bytes_allocated -= released;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BufferSlice;

    #[test]
    fn a_buffer_is_not_reused_while_another_thread_reads_it() {
        let mut pool = BufferPool::new(POOL_CLASS_BYTES_MIN);
        let buffer = pool.take(100).expect("room");
        buffer.append(b"abc");
        let lent = BufferSlice::new(Rc::clone(&buffer), 1, 2).lend();
        buffer.append(b"later");
        assert_eq!(lent.bytes().as_ptr(), buffer.slice(1, 2).as_ptr());
        pool.give_back(buffer);
        assert!(pool.take(100).is_none());
        assert_eq!(lent.bytes(), b"bc");
        drop(lent);
        assert!(pool.take(100).is_some());
    }

    #[test]
    fn pool_is_bounded_and_reuses_only_what_nobody_holds() {
        let mut pool = BufferPool::new(2 * POOL_CLASS_BYTES_MIN);
        let first = pool.take(100).expect("room");
        let second = pool.take(100).expect("room");
        assert!(pool.take(100).is_none(), "the bound holds");
        first.append(b"x");
        let reader = BufferSlice::new(Rc::clone(&first), 0, 1);
        pool.give_back(first);
        assert!(
            pool.take(100).is_none(),
            "a reader still holds the only returned buffer"
        );
        assert_eq!(reader.bytes(), b"x");
        drop(reader);
        let again = pool.take(100).expect("reader gone");
        assert_eq!(again.filled(), 0);
        pool.give_back(again);
        pool.give_back(second);
        let larger = pool
            .take(2 * POOL_CLASS_BYTES_MIN)
            .expect("kept buffers make way");
        assert_eq!(larger.capacity(), 2 * POOL_CLASS_BYTES_MIN);
    }
}
