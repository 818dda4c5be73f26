//! Selects the records of a time range in one partition, where some producers have wrong clocks.
//!
//! A broker finds the first record of a time or a later one. One record from the future therefore starts
//! a range early, and would end it early too. So each record counts by its own timestamp, and the range
//! ends only after a long run of later records.

use std::ops::Range;
use std::sync::Once;

use highwater_client::FetchedRecord;

use crate::output::{time_of_day, warn};
use crate::position::Position;

/// The run of later records that ends a range, by [`memory_bytes`].
const LATE_BYTES_MAX: usize = 2 << 20;
/// The shortest such run, however large its records are.
const LATE_RECORDS_MIN: usize = 32;
/// What the allocator needs beside the bytes of a key, a value or a header.
const OVERHEAD_BYTES: usize = 128;

/// About the memory that a record takes.
#[must_use]
pub fn memory_bytes(record: &FetchedRecord) -> usize {
    let size = |part: &Option<Vec<u8>>| OVERHEAD_BYTES + part.as_ref().map_or(0, Vec::len);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + size(value));
    size(&record.key) + size(&record.value) + headers.sum::<usize>()
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct TimeRange {
    pub times_ms: Range<i64>,
    /// Of the later records since the last one that was not.
    late_bytes: usize,
}

impl TimeRange {
    /// `None` unless the end is a time.
    pub fn between(from: Option<Position>, to: Option<Position>, now_ms: i64) -> Option<TimeRange> {
        let time = |position| match position {
            Some(Position::Time(moment)) => Some(moment.wall_ms(now_ms)),
            _ => None,
        };
        Some(TimeRange {
            times_ms: time(from).unwrap_or(i64::MIN)..time(to)?,
            late_bytes: 0,
        })
    }

    /// Whether the partition's next record belongs to the range. One without a time follows its
    /// predecessor.
    pub fn takes(&mut self, record: &FetchedRecord) -> bool {
        let is_untimed = record.timestamp < 0;
        if self.is_over()
            || record.timestamp >= self.times_ms.end
            || is_untimed && self.is_past_end()
        {
            self.late_bytes += memory_bytes(record).min(LATE_BYTES_MAX / LATE_RECORDS_MIN);
            return false;
        }

        let is_within = is_untimed || self.times_ms.contains(&record.timestamp);
        if self.is_past_end() || !is_within {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| warn(&format!(
                "timestamps are out of order at offset {} ({}); records outside the range are left out",
                record.offset,
                time_of_day(record.timestamp)
            )));
        }
        self.late_bytes = 0;
        is_within
    }

    /// Whether the last record was later than the range.
    pub fn is_past_end(&self) -> bool {
        self.late_bytes > 0
    }

    pub fn is_over(&self) -> bool {
        self.late_bytes >= LATE_BYTES_MAX
    }
}
