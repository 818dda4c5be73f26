//! How much of the disk a draft may take.
//!
//! An ordinary draft leaves a headroom to producers. A draft that frees more than it takes may use the
//! headroom and a part of the node's reserve, or a disk that is full of garbage would stay so.

use highwater_base::Offset;
use highwater_base::mutants::mutant;

use crate::{LogId, Store};

/// The free space of the volume, as the host has last seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DraftSpace {
    /// For any draft.
    pub spare_bytes: u64,
    /// For a draft that frees more than it takes. At least `spare_bytes`.
    pub reclaiming_bytes: u64,
}

impl Default for DraftSpace {
    fn default() -> DraftSpace {
        DraftSpace {
            spare_bytes: u64::MAX,
            reclaiming_bytes: u64::MAX,
        }
    }
}

impl Store {
    /// How much of the disk new generations may take; without a call, any amount.
    pub fn set_draft_space(&mut self, space: DraftSpace) {
        self.generations.space = space;
    }

    /// The space for drafts. Nothing is spare while a log waits for free space.
    #[must_use]
    pub fn draft_space(&self) -> DraftSpace {
        let mut space = self.generations.space;
        if self.lacks_room() {
            space.spare_bytes = 0;
        }
        space
    }

    /// The bytes that a generation with this base frees: the current one, and the whole segments below.
    #[must_use]
    pub fn replaced_bytes(&self, log: LogId, base: Offset) -> u64 {
        let segments = self.logs[log].segments.iter();
        let below = segments.take_while(|it| it.next_offset <= base);
        below.map(|it| it.data_bytes()).sum::<u64>()
            + self.generation(log).map_or(0, |it| it.data_bytes)
    }

    /// How many of `bytes` the disk lacks for a draft.
    pub(super) fn missing_bytes(&self, bytes: u64, reclaims: bool) -> u64 {
        let space = self.draft_space();
        if reclaims && !mutant("K28") {
            bytes.saturating_sub(space.reclaiming_bytes)
        } else {
            bytes.saturating_sub(space.spare_bytes)
        }
    }
}
