//! What the coordinator and its host exchange: names for requests and writes, bounds, and what the host has
//! to do.

use highwater_base::TopicId;
pub use highwater_base::coordinator::{Ticket, WriteId};

use crate::answer::GroupAnswer;
use crate::memory::GroupLimits;

/// Bounds and delays, by their names in the configuration.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// Partitions of the topic of offsets.
    pub offsets_partitions: u32,
    pub session_timeout_min_ms: i32,
    pub session_timeout_max_ms: i32,
    pub initial_rebalance_delay_ms: u64,
    /// Members of one group.
    pub group_members_max: usize,
    pub limits: GroupLimits,
    /// Metadata and assignments of all members of one group.
    pub group_bytes_max: usize,
    /// Longest metadata of a committed offset.
    pub offset_metadata_bytes_max: usize,
    /// How long offsets are kept after their group became empty.
    pub offsets_retention_ms: u64,
    /// Whether a group with members may change from the classic protocol to KIP-848, and back.
    pub may_upgrade: bool,
    pub may_downgrade: bool,
}

/// An action that only the group coordinator asks of its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    Remind(crate::Reminder),
    /// The offsets of a [`crate::Revival`] are durable, so the host can drop its copy.
    Revived {
        topic_id: TopicId,
        index: u32,
    },
}

/// An action for the host.
pub type Output = highwater_base::coordinator::Output<GroupAnswer, Order>;

/// Collects what the host has to do.
pub type Outbox = Vec<Output>;
