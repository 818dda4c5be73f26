//! The size of a partition over time.
//!
//! Compaction and retention make a sawtooth of it, and plans for the sizes of one moment would never end.
//! The peaks are steady under a steady load, and they are what a disk must have space for.

/// The share of a peak that fades in one step. It halves in 22 steps.
const FADE_DIVISOR: u64 = 32;

/// The largest recent size of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peak {
    bytes: u64,
    faded_at_ns: u64,
}

impl Peak {
    /// Adds a measurement. The peak fades once per `step_ns`. An empty partition forgets its peak, because
    /// nodes do not keep reporting empty partitions.
    pub fn note(&mut self, now_ns: u64, step_ns: u64, bytes: u64) {
        if now_ns.saturating_sub(self.faded_at_ns) >= step_ns {
            self.bytes -= self.bytes / FADE_DIVISOR;
            self.faded_at_ns = now_ns;
        }
        self.bytes = if bytes == 0 { 0 } else { self.bytes.max(bytes) };
    }

    /// Never less than the last measurement.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.bytes
    }
}
