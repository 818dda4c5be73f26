//! Queries of partitions that have to wait for the disk.

use highwater_base::Offset;
use highwater_store::{LogId, PartitionKey};

use crate::message::ReplyTo;
use crate::timestamp_lookup::TimeSearch;

/// A look-up by time that waits for a read.
#[derive(Clone, Copy, Debug)]
pub struct PendingLookup {
    pub reply_to: ReplyTo,
    pub log: LogId,
    pub key: Option<PartitionKey>,
    pub search: TimeSearch,
}

/// Who waits for a read of whole batches.
#[derive(Clone, Copy, Debug)]
pub enum PendingRead {
    /// A look-up by time.
    Time(PendingLookup),
    /// A partition of the log of offsets that is being loaded, and from where.
    Offsets(u32, Offset),
    /// The metadata log, where it has replicas.
    Metadata,
}

/// A DeleteRecords that waits for the ledger.
#[derive(Clone, Copy, Debug)]
pub struct PendingTrim {
    pub reply_to: ReplyTo,
    pub offset: Offset,
}
