//! The space on the volume of a data directory. The host measures it, and the cores read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSpace {
    pub total_bytes: u64,
    /// What an unprivileged process may still use.
    pub usable_bytes: u64,
}

/// What stands for "not known": no volume has so many bytes.
const UNKNOWN: u64 = u64::MAX;

/// The latest size of a volume; clones show the same one. It is unknown until somebody writes it.
#[derive(Clone, Debug)]
pub struct VolumeGauge(Arc<[AtomicU64; 4]>);

impl Default for VolumeGauge {
    fn default() -> VolumeGauge {
        VolumeGauge(Arc::new([UNKNOWN, UNKNOWN, 0, 0].map(AtomicU64::new)))
    }
}

impl VolumeGauge {
    /// The latest figures, if there ever were any.
    #[must_use]
    pub fn read(&self) -> Option<VolumeSpace> {
        let [total_bytes, usable_bytes] =
            [&self.0[0], &self.0[1]].map(|at| at.load(Ordering::Relaxed));
        let space = VolumeSpace {
            total_bytes,
            usable_bytes,
        };
        (total_bytes != UNKNOWN && usable_bytes != UNKNOWN).then_some(space)
    }

    /// Puts newer figures in their place.
    pub fn write(&self, space: VolumeSpace) {
        self.0[0].store(space.total_bytes, Ordering::Relaxed);
        self.0[1].store(space.usable_bytes, Ordering::Relaxed);
    }

    /// The space that is known to be set aside for essential files, also when the volume is full.
    #[must_use]
    pub fn reserve_bytes(&self) -> u64 {
        self.0[2].load(Ordering::Relaxed)
    }

    pub fn set_reserve_bytes(&self, bytes: u64) {
        self.0[2].store(bytes, Ordering::Relaxed);
    }

    /// Since when the volume is overdrawn, as time of day: its filesystem copies on write, and has no space
    /// for that but the reserve. Then even the space that files have reserved takes no records.
    #[inline]
    #[must_use]
    pub fn overdrawn_since_ms(&self) -> Option<i64> {
        let since_ms = self.0[3].load(Ordering::Relaxed);
        (since_ms != 0).then_some(since_ms as i64)
    }

    pub fn set_overdrawn_since_ms(&self, since_ms: Option<i64>) {
        let since_ms = since_ms.map_or(0, |it| it.max(1) as u64);
        self.0[3].store(since_ms, Ordering::Relaxed);
    }

    /// Whether anybody else can still read what is written here.
    #[must_use]
    pub fn is_read(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}
