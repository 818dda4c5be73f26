//! A disk of finite size. Files take their whole size when they are created, as with `fallocate`. Small
//! files and the calls of a startup count, but never fail.

use super::SimDisk;
use super::pages::BLOCK;

/// As on a real node, this fraction of the volume is reserved for essential files.
const RESERVE_SHARES: u64 = 20;

/// The filesystem that holds the data directory.
#[derive(Clone, Copy, Debug)]
pub struct Volume {
    pub total_bytes: u64,
    /// The files of other programs.
    pub foreign_bytes: u64,
}

impl SimDisk {
    /// The space that the files whose paths begin with `prefix` take, written or not.
    pub fn allocated_bytes(&self, prefix: &str) -> u64 {
        let files = self
            .names
            .iter()
            .filter(|(path, _)| path.starts_with(prefix));
        files
            .map(|(_, inode)| self.media.now(inode).size().next_multiple_of(BLOCK) as u64)
            .sum()
    }

    /// The part of [`SimDisk::allocated_bytes`] that is not blank.
    pub fn written_bytes(&self, prefix: &str) -> u64 {
        let paths = self.paths(prefix);
        paths
            .iter()
            .map(|path| (self.written_blocks(path).len() * BLOCK) as u64)
            .sum()
    }

    /// The free space without the reserve. Unlimited without a volume.
    pub fn usable_bytes(&self) -> u64 {
        self.room_for(false)
    }

    /// What essential files can still take when the disk is full.
    pub fn reserve_bytes(&self) -> u64 {
        match self.volume {
            _ if !self.has_reserve => 0,
            Some(_) => self.room_for(true) - self.room_for(false),
            // Small enough for a store to reach its share of it.
            None => 1 << 20,
        }
    }

    pub(super) fn room_for(&self, is_essential: bool) -> u64 {
        let Some(Volume {
            total_bytes,
            foreign_bytes,
        }) = self.volume
        else {
            return u64::MAX;
        };
        let reserved = if is_essential {
            0
        } else {
            total_bytes / RESERVE_SHARES
        };
        total_bytes.saturating_sub(foreign_bytes + reserved + self.allocated_bytes(""))
    }
}
