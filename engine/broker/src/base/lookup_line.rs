//! The lookups by time that wait for their turn to read the disk.
//!
//! One request may name all partitions of a core, and the store runs only a few reads at once.

use std::collections::VecDeque;

use super::reads::PendingLookup;

/// A further lookup gets a retriable error.
const WAITING_MAX: usize = 32_768;
/// The end of a read wakes the line. Free memory does not, so the line also tries again after this time.
const RETRY_NS: u64 = 5_000_000;

/// See the module. The oldest lookup is first.
#[derive(Debug, Default)]
pub struct LookupLine {
    waiting: VecDeque<PendingLookup>,
    retry_at_ns: u64,
}

impl LookupLine {
    /// Returns false if the line is full.
    pub fn push(&mut self, now_ns: u64, lookup: PendingLookup) -> bool {
        if self.waiting.len() == WAITING_MAX {
            return false;
        }
        if self.waiting.is_empty() {
            self.retry_later(now_ns);
        }
        self.waiting.push_back(lookup);
        true
    }

    pub fn pop(&mut self) -> Option<PendingLookup> {
        let first = self.waiting.pop_front();
        if self.waiting.is_empty() {
            // A long line is rare, so its memory is not kept.
            self.waiting = VecDeque::new();
        }
        first
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.waiting.len()
    }

    pub fn retry_later(&mut self, now_ns: u64) {
        self.retry_at_ns = now_ns + RETRY_NS;
    }

    #[inline]
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.waiting.is_empty()).then_some(self.retry_at_ns)
    }
}
