//! Consumer groups in the answers of a core.

use std::collections::BTreeMap;

use serde::Serialize;

use super::GroupPlace;

/// Some of the groups of one core.
#[derive(Clone, Debug, Default)]
pub struct GroupsPage {
    /// Empty when the question was for counts only.
    pub groups: Vec<GroupFigures>,
    /// Groups of this page by state.
    pub states: BTreeMap<&'static str, u64>,
    /// The last one, if there may be more.
    pub next: Option<GroupPlace>,
}

/// One consumer group. The operations thread works out the lag, from the offsets here and the
/// high-water marks of the cores that own the partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct GroupFigures {
    pub group: String,
    pub core: u16,
    /// The state by Kafka's name: `Empty`, `PreparingRebalance`, `CompletingRebalance`, `Stable`.
    pub state: String,
    pub protocol_type: String,
    pub generation: i32,
    /// How many there are; at most [`MEMBERS_LISTED_MAX`] of them are in the list.
    pub member_count: u64,
    pub members: Vec<MemberFigures>,
    /// How many there are; at most [`OFFSETS_LISTED_MAX`] of them are in the list.
    pub committed_count: u64,
    pub committed: Vec<CommittedOffset>,
}

/// Members that are listed of one group.
pub const MEMBERS_LISTED_MAX: usize = 1000;
/// Committed offsets that are listed of one group.
pub const OFFSETS_LISTED_MAX: usize = 10_000;

/// One member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MemberFigures {
    pub member: String,
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
}

/// An offset a group has committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CommittedOffset {
    pub topic: String,
    pub partition: u32,
    pub offset: i64,
    /// High-water mark minus offset; `None` where the partition is gone.
    pub lag: Option<i64>,
    /// Of the first record that the group has not read, in milliseconds since 1970.
    pub next_timestamp: Option<i64>,
    /// How old that record is: 0 without lag, `None` where it was not looked up or has no timestamp.
    pub lag_ms: Option<i64>,
    /// A later commit may be lost: clients get an error instead of this one.
    pub is_uncertain: bool,
    /// Of a share group, whose `offset` is the first unfinished one.
    pub queue: Option<QueueFigures>,
}

/// One partition of a share group, as of its last save.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct QueueFigures {
    /// Offsets after the first unfinished one that are no part of the lag.
    pub finished: i64,
    pub in_flight: i64,
    pub redeliveries: i64,
    pub archived: i64,
    /// By retention or a deletion.
    pub removed: i64,
}
