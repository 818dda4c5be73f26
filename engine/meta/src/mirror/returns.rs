//! How far the rollback of a partition has come. The source cannot tell, because it may have compacted or
//! deleted the records that it got.

use serde::{Deserialize, Serialize};

/// Of one [`Mark`].
pub const SPANS_MAX: usize = 16;

/// Records that follow each other at the source. Here they begin where the previous span ends, or at the
/// switch.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Span {
    /// In this cluster, the offset after its last record, or after the markers and gaps that follow.
    pub end: i64,
    pub source_start: i64,
    pub count: i64,
}

impl Span {
    #[must_use]
    pub fn source_end(&self) -> i64 {
        self.source_start.saturating_add(self.count)
    }
}

/// The records of one partition that have gone back.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct Mark {
    /// The controller takes only the next one, so two commands cannot copy the same records.
    pub version: u64,
    /// The id of the command's producer. It tells a repeated request from that of another command.
    pub producer: i64,
    pub source_id: [u8; 16],
    pub spans: Vec<Span>,
    /// If the last span is a batch that may not have arrived: the checksum of its last record.
    pub unconfirmed: Option<u32>,
}
