//! The query that counts what a change would delete of one partition, and its result.

use highwater_base::Offset;
use highwater_meta::config::topic::Tightening;

/// What a change would do to a partition.
#[derive(Clone, Copy, Debug)]
pub enum Proposal {
    Settings(Tightening),
    DeleteTopic,
    /// -1 is the high-water mark.
    DeleteRecords {
        before: i64,
    },
}

/// The offsets that it would delete, in both tiers. `start <= restorable_end <= new_start`.
#[derive(Clone, Debug)]
pub struct Forecast {
    pub start: Offset,
    pub new_start: Offset,
    /// The bucket would keep the records before this offset for `delete_retention_hours`.
    pub restorable_end: Offset,
    /// Compaction has removed some of these records already, or would spare some.
    pub is_upper_bound: bool,
    /// Why the retention floor forbids the deletion.
    pub rejection: Option<Box<str>>,
}
