//! The free space of a node, and the thresholds that the balancer, the quarantine and `cluster status`
//! share.

use serde::{Deserialize, Serialize};

/// Above the reserve, so that old copies in quarantine do not keep replicas off a node.
const SHORT_PERCENT: u64 = 25;
/// A plan leaves this share of a volume free.
const RESERVE_PERCENT: u64 = 15;
/// Replicas leave a volume with less than this free, until it has its reserve again.
const FILLING_PERCENT: u64 = 10;
const FULL_PERCENT: u64 = 5;
const FULL_BYTES_MAX: u64 = 1 << 30;
/// On a larger volume the percentages apply to this size, or to a third of the volume if that is more.
const LARGE_BYTES: u64 = 100 << 30;

/// The volume of a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// Writes fail for lack of space, which a quota can cause at any `free_bytes`.
    pub rejects_writes: bool,
}

impl Disk {
    /// Whether copies of moved replicas should be deleted.
    #[must_use]
    pub fn is_short(self) -> bool {
        self.rejects_writes || self.free_bytes < self.percent(SHORT_PERCENT)
    }

    /// The bytes that a plan may add.
    #[must_use]
    pub fn spare_bytes(self) -> u64 {
        if self.rejects_writes {
            return 0;
        }
        self.free_bytes
            .saturating_sub(self.percent(RESERVE_PERCENT))
    }

    /// Whether so little is free that replicas should leave.
    #[must_use]
    pub fn is_filling(self) -> bool {
        self.free_bytes < self.percent(FILLING_PERCENT)
    }

    /// The bytes that have to leave for the volume to have its reserve.
    #[must_use]
    pub fn excess_bytes(self) -> u64 {
        self.percent(RESERVE_PERCENT)
            .saturating_sub(self.free_bytes)
    }

    /// Whether writes fail, or are about to.
    #[must_use]
    pub fn is_full(self) -> bool {
        self.rejects_writes || self.free_bytes < self.percent(FULL_PERCENT).min(FULL_BYTES_MAX)
    }

    fn percent(self, percent: u64) -> u64 {
        LARGE_BYTES.clamp(self.total_bytes / 3, self.total_bytes) / 100 * percent
    }
}
