//! What the ledger knows of one partition, and which of its marks the next flush has to write.

use highwater_base::Epoch;

use super::{Cut, PartitionMarks};
use crate::Mark;

#[derive(Debug)]
pub(super) struct Entry {
    pub marks: PartitionMarks,
    /// Kinds of marks recorded since the last flush.
    pub pending: u16,
    /// The lowest epoch recorded since then: those from it on are new, an epoch ends all above it.
    pub epochs_from: Epoch,
    /// What the log was cut to since then: the lowest end, and the lowest last epoch.
    pub truncated: Option<Cut>,
    /// The mark that has emptied it since then.
    pub reset: Option<Mark>,
}

impl Entry {
    pub fn new(marks: PartitionMarks) -> Entry {
        Entry {
            marks,
            pending: 0,
            epochs_from: Epoch(u32::MAX),
            truncated: None,
            reset: None,
        }
    }
}

pub(super) const PENDING_EPOCH: u16 = 1;
pub(super) const PENDING_PROGRESS: u16 = 2;
pub(super) const PENDING_TRUNCATED: u16 = 4;
pub(super) const PENDING_LOG_START: u16 = 8;
pub(super) const PENDING_CLEAN: u16 = 16;
pub(super) const PENDING_DROPPED: u16 = 32;
pub(super) const PENDING_UNVOUCHED: u16 = 64;
pub(super) const PENDING_RESET: u16 = 128;
pub(super) const PENDING_BASE: u16 = 256;
