//! A place in a partition, and the cases in which a consumer has to leave it.

use std::fmt;

use highwater_base::TopicId;

/// An offset, with what shows whether it still means the same records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// Of the next record.
    pub offset: i64,
    /// The leader epoch of the records just before it, or -1 if that is unknown.
    pub epoch: i32,
    /// The topic in which it counts, or zero if that is unknown.
    pub topic_id: TopicId,
}

impl Position {
    /// An offset of which nothing else is known.
    #[must_use]
    pub fn at(offset: i64) -> Position {
        Position {
            offset,
            epoch: -1,
            topic_id: TopicId::ZERO,
        }
    }
}

/// Why a position was no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResetCause {
    /// Retention or a deletion has removed records that were not read.
    Deleted,
    /// An unclean election has removed records that were read. Others may have their offsets now.
    Truncated,
    /// The topic was deleted and created again.
    Recreated,
    /// The partition has no such offset yet.
    BeyondEnd,
}

impl ResetCause {
    pub(super) fn describe(self) -> &'static str {
        match self {
            ResetCause::Deleted => "records were deleted before they were read",
            ResetCause::Truncated => "the log was truncated after an unclean election",
            ResetCause::Recreated => "the topic was deleted and created again",
            ResetCause::BeyondEnd => "the offset is beyond the end",
        }
    }
}

/// A consumer has gone on at another offset than the one it had reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reset {
    pub topic: String,
    pub partition: i32,
    pub from: i64,
    pub to: i64,
    pub cause: ResetCause,
}

impl fmt::Display for Reset {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Reset {
            topic,
            partition,
            from,
            to,
            cause,
        } = self;
        let why = cause.describe();
        write!(
            out,
            "{topic}-{partition} goes on at offset {to} instead of {from}: {why}"
        )
    }
}
