//! What the cleaner reports to its host.

use highwater_base::{NodeId, Offset, Timestamp};
use highwater_store::LogId;

use crate::pass::Obstacle;

/// What has happened to a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A pass has made a generation.
    Passed {
        base: Offset,
        read_bytes: u64,
        written_bytes: u64,
        took_ms: u64,
    },
    /// Passes fail, for another reason than before.
    Blocked(Obstacle),
}

/// What the cleaner knows of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// How far the current pass is.
    pub percent: Option<u8>,
    /// A requested pass has not ended yet.
    pub is_requested: bool,
    /// Why the last pass failed, and since when passes fail.
    pub obstacle: Option<(Obstacle, Timestamp)>,
    /// Tombstones have expired here, but not on this replica.
    pub purge_waits_for: Option<NodeId>,
}

/// Since the process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub passes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

/// What [`crate::Cleaner::step`] has done.
#[derive(Debug, Default)]
pub struct Progress {
    /// It can go on in the next turn.
    pub goes_on: bool,
    pub report: Option<(LogId, Report)>,
}
