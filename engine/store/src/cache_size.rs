//! How large the cache may be at the moment.
//!
//! It always has `tail_cache_bytes`. It grows into `read_cache_bytes` as far as the host has memory to
//! spare, and gives that back when other processes need it.

use highwater_base::Now;

use crate::store::Store;
use crate::tail::WINDOW_BYTES_MAX;

/// How often the core looks at the host's spare memory.
const LOOK_EVERY_MS: u64 = 250;
/// Freeing memory takes system calls, so one turn frees only so much.
const STEP_BYTES: usize = 2 << 20;
const STEP_EVERY_MS: u64 = 1;
/// The kernel has to provide and zero each new page, which delays small appends. For a minute after one,
/// the cache therefore grows by only so much between two looks, unless another CPU does that work.
const GENTLE_GROWTH_BYTES: usize = 1 << 20;
const GENTLE_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct CacheSize {
    gentle_until_ns: u64,
    /// The size that the last look has allowed.
    target_bytes: usize,
    look_at_ns: u64,
    /// Set while the cache is larger than its target.
    step_at_ns: Option<u64>,
}

impl CacheSize {
    #[inline]
    pub fn note_small_append(&mut self, now: Now) {
        self.gentle_until_ns = now.plus_ms(GENTLE_MS);
    }
}

impl Store {
    /// A cache that has nothing to give back needs no timer.
    pub(crate) fn cache_size_deadline_ns(&self) -> Option<u64> {
        let size = &self.cache_size;
        let may_shrink = self.config.read_cache_bytes > 0
            && self.buffers.bytes_allocated() > self.config.tail_cache_bytes;
        may_shrink.then(|| size.step_at_ns.unwrap_or(size.look_at_ns))
    }

    pub(crate) fn resize_cache_if_due(&mut self, now: Now) {
        let is_look_due = now.reached(self.cache_size.look_at_ns);
        let is_step_due = self.cache_size.step_at_ns.is_some_and(|at| now.reached(at));
        if self.config.read_cache_bytes == 0 || !is_look_due && !is_step_due {
            return;
        }
        if is_look_due {
            self.cache_size.target_bytes = self.allowed_cache_bytes();
            self.cache_size.look_at_ns = now.plus_ms(LOOK_EVERY_MS);
            self.buffers.growth_bytes_max = self.allowed_growth(now);
        }

        let target = self.cache_size.target_bytes;
        let limit = target.max(self.buffers.bytes_allocated().saturating_sub(STEP_BYTES));
        let has_shrunk = self.limit_cache(limit);
        self.cache_size.step_at_ns =
            (has_shrunk && limit > target).then(|| now.plus_ms(STEP_EVERY_MS));
        self.journal
            .settling
            .set_memory(self.buffers.holdable_bytes());
    }

    /// The size up to which the cache grows rather than gives up records.
    fn allowed_growth(&self, now: Now) -> usize {
        if now.reached(self.cache_size.gentle_until_ns) {
            return usize::MAX;
        }

        // An unused allowance adds up only to the largest buffer, so that no burst follows a quiet time.
        let size = self
            .buffers
            .bytes_allocated()
            .max(self.config.tail_cache_bytes);
        let raised = self
            .buffers
            .growth_bytes_max
            .saturating_add(GENTLE_GROWTH_BYTES);
        raised.clamp(size, size + WINDOW_BYTES_MAX)
    }

    fn allowed_cache_bytes(&mut self) -> usize {
        let largest = self.config.tail_cache_bytes + self.config.read_cache_bytes;
        let Some(spare) = self.config.spare_memory.bytes_per_core() else {
            return largest;
        };
        let allowed = (self.buffers.bytes_allocated() as i64).saturating_add(spare);
        if allowed >= largest as i64 {
            return largest;
        }

        // What readers and the journal hold cannot be freed, and appends need their room beside it.
        if spare < 0 {
            self.sweep_borrowed();
        }
        let held = self.borrowed_bytes().0 + self.journal_figures().pinned_bytes;
        let least = self.config.tail_cache_bytes + held;
        (allowed.max(0) as usize).max(least).min(largest)
    }
}
