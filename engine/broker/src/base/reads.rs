//! Queries of partitions that have to wait for the disk.

use highwater_base::Offset;
use highwater_store::{LogId, PartitionKey};

use crate::base::log_facts::Tenant;
use crate::base::message::ReplyTo;
use crate::base::timestamp_lookup::TimeSearch;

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
    /// A coordinator that loads a partition, and the offset that it reads.
    Coordinator(Tenant, Offset),
    Metadata,
    /// The queue of a share group.
    Queue(u64),
}

/// A DeleteRecords that waits until the metadata has it and the new log start is durable.
#[derive(Clone, Copy, Debug)]
pub struct PendingTrim {
    pub reply_to: ReplyTo,
    pub offset: Offset,
    pub is_recorded: bool,
}
