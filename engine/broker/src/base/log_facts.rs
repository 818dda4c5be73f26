//! What a shard knows of each log, beside what the store knows.

use highwater_balancer::Peak;
use highwater_base::Offset;
use highwater_meta::internal_topics::InternalTopic;

use crate::base::meters::PartitionMeter;

/// Who has to know what happens to a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tenant {
    /// Clients only: producers that wait for the disk, consumers that wait for records.
    #[default]
    Clients,
    /// Clients, and a coordinator: it is this partition of the coordinator's topic.
    Coordinator(&'static InternalTopic, u32),
    /// The metadata log, which clients never see.
    Metadata,
}

/// Whether this node leads a log. A standalone node leads all of its logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    Leads,
    /// It does, and knows what is committed only once that has passed where its epoch begins.
    Unconfirmed {
        begins_at: Offset,
    },
    /// It does, but serves no client: the bucket may have offsets that the log lacks.
    Held {
        begins_at: Offset,
    },
    /// It does, but takes no records: the bucket has other ones at the next offsets.
    Frozen,
    #[default]
    Follows,
}

/// What is known of a log beside what the store knows.
#[derive(Debug, Default)]
pub struct LogFacts {
    pub tenant: Tenant,
    pub leadership: Leadership,
    pub meter: PartitionMeter,
    pub reading: Reading,
    /// Its marks were lost: how far it was durable is not known.
    pub is_unverified: bool,
    /// Clients have deleted the records before this offset. The store may not know yet.
    pub first_kept: Offset,
    /// No pass of compaction begins before this time.
    pub compaction_deferred_ns: Option<u64>,
}

/// A log's counters at the last sweep.
#[derive(Debug, Default)]
pub struct Reading {
    pub at_ns: u64,
    pub bytes: [u64; 2],
    pub had_data: bool,
    pub peak: Peak,
    /// Bytes per second from producers.
    pub rate_in: u64,
}
