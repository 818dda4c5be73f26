//! Receive buffers that no connection has: those that other cores still read, and spare ones.

use std::collections::VecDeque;

use highwater_base::SharedBuffer;
use highwater_base::buffer::POOL_CLASS_BYTES_MIN;
use highwater_base::limits::{ARENA_CHUNK_BYTES, BLOCK_BYTES};

const SPARES_MAX: usize = 256;

/// The capacity of a buffer for so many bytes.
pub(crate) fn capacity_for(bytes: usize) -> usize {
    match bytes {
        ..POOL_CLASS_BYTES_MIN => bytes,
        POOL_CLASS_BYTES_MIN..=ARENA_CHUNK_BYTES => bytes.next_power_of_two(),
        _ => bytes.next_multiple_of(BLOCK_BYTES),
    }
}

/// When the memory of a new buffer becomes resident.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pages {
    /// At once, in the arena's huge pages.
    Ahead,
    /// As its bytes arrive.
    OnDemand,
}

/// The pool of one class of connections on a core.
#[derive(Debug, Default)]
pub(crate) struct ReceivePool {
    lent: Vec<SharedBuffer>,
    lent_bytes: usize,
    /// Empty, and the least recently used first.
    spares: VecDeque<SharedBuffer>,
    spare_bytes: usize,
}

impl ReceivePool {
    /// An empty buffer for so many bytes.
    pub fn take(&mut self, bytes: usize, pages: Pages) -> SharedBuffer {
        let capacity = capacity_for(bytes);
        if capacity < POOL_CLASS_BYTES_MIN {
            return SharedBuffer::small(capacity);
        }
        let found = self.spares.iter().rposition(|it| it.capacity() == capacity);
        let Some(spare) = found.and_then(|at| self.spares.remove(at)) else {
            return match pages {
                Pages::Ahead => SharedBuffer::pooled(capacity),
                Pages::OnDemand => SharedBuffer::on_demand(capacity),
            };
        };
        self.spare_bytes -= capacity;
        spare
    }

    /// Takes a buffer that its connection no longer needs.
    pub fn put(&mut self, mut buffer: SharedBuffer) {
        if buffer.is_lent() {
            self.lent_bytes += buffer.capacity();
            self.lent.push(buffer);
        } else if (POOL_CLASS_BYTES_MIN..=ARENA_CHUNK_BYTES).contains(&buffer.capacity()) {
            buffer.discard(buffer.bytes().len());
            self.spare_bytes += buffer.capacity();
            self.spares.push_back(buffer);
        }
    }

    /// The memory of buffers that were still being read at the last look.
    pub fn lent_bytes(&self) -> usize {
        self.lent_bytes
    }

    /// Makes spares of the buffers that nobody reads any more.
    pub fn reclaim(&mut self) {
        for at in (0..self.lent.len()).rev() {
            if !self.lent[at].is_lent() {
                let buffer = self.lent.swap_remove(at);
                self.lent_bytes -= buffer.capacity();
                self.put(buffer);
            }
        }
    }

    /// Frees spares until they take no more than `bytes_max`.
    pub fn trim(&mut self, bytes_max: usize) {
        while (self.spare_bytes > bytes_max || self.spares.len() > SPARES_MAX)
            && let Some(spare) = self.spares.pop_front()
        {
            self.spare_bytes -= spare.capacity();
        }
    }
}
