//! The memory that the host can spare for caches. A thread measures it, and the cores read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

const UNMEASURED: i64 = i64::MAX;

/// The latest measurement; clones show the same one.
#[derive(Clone, Debug)]
pub struct SpareMemory(Arc<AtomicI64>);

impl Default for SpareMemory {
    fn default() -> SpareMemory {
        SpareMemory(Arc::new(AtomicI64::new(UNMEASURED)))
    }
}

impl SpareMemory {
    /// How much each core's cache may grow. A negative value is what it has to give back. `None` where
    /// nobody measures, as in a simulation.
    #[must_use]
    pub fn bytes_per_core(&self) -> Option<i64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|bytes| *bytes != UNMEASURED)
    }

    pub fn set_bytes_per_core(&self, bytes: i64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    /// Whether anybody else can still read the measurements.
    #[must_use]
    pub fn is_read(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}
