//! Consumer groups: membership, rebalances and committed offsets of the classic protocol and of
//! KIP-848 (`consumer`), as state machines without I/O.
//!
//! One [`Coordinator`] serves the partitions of `__consumer_offsets` that its core owns, and with
//! them the groups whose ids hash there. Everything that gates an answer is first a record in that
//! partition, in Kafka's own key and value format; the host appends what the [`Outbox`] holds,
//! reports when it is durable, and hands the log back at a start.
//!
//! It does not know connections, API versions or cores: the host turns requests of the wire into
//! [`GroupRequest`] and answers into frames.

#![forbid(unsafe_code)]
// A new kind of request, event or message has to be thought of wherever kinds are distinguished.
#![cfg_attr(not(test), deny(clippy::wildcard_enum_match_arm))]

mod answer;
mod classic;
mod consumer;
mod coordinator;
mod damage;
mod describe;
mod expiry;
mod group;
mod join;
mod load;
mod log_records;
mod member;
mod memory;
mod offsets;
mod partition;
mod port;
mod rebalance;
mod record_key;
mod request;
mod revival;
mod share;
mod slot;
mod snapshot;
mod subscription;
mod sync;
mod timers;
mod transactional;
mod turn;

pub use answer::{
    DescribedGroup, DescribedMember, FetchedOffset, GroupAnswer, GroupOffsets, JoinAnswer,
    JoinedMember, LeftMember, ListedGroup, PartitionResults, SyncAnswer,
};
pub use classic::GroupState;
pub use consumer::access::{TopicAccess, Viewer};
pub use consumer::kind::GroupKind;
pub use consumer::member::Subscription;
pub use consumer::messages::{
    ConsumerHeartbeat, ConsumerHeartbeatAnswer, DescribedConsumer, DescribedConsumerGroup,
    Extension, Rejection,
};
pub use consumer::records::describe as describe_consumer_record;
pub use consumer::streams::messages::{
    Endpoint, Obstacle, Process, StreamsAnswer, StreamsHeartbeat, TaskLists,
};
pub use consumer::streams::topology::{ManagedTopic, Topology};
pub use consumer::topics::{Partitions, by_topic};
pub use coordinator::Coordinator;
pub use damage::DamagedPartition;
pub use describe::{CommittedEntry, GroupSummary, GroupView, MemberSummary};
pub use highwater_base::partitioning::partition_of_key as offsets_partition;
pub use log_records::{
    Key as LogKey, StoredGroup, StoredMember, StoredOffset, decode_key as decode_log_key,
};
pub use memory::{GroupLimits, GroupMemory, has_group_bytes};
pub use port::{GroupConfig, Order, Outbox, Output, Ticket, WriteId};
pub use request::{
    CommitRequest, CommittedOffset, GroupRequest, JoinRequest, LeavingMember, MemberIdentity,
    Origin, Protocol, SyncRequest,
};
pub use revival::{Revival, SavedOffset};
pub use share::call::{PermitRequest, QueueCall};
pub use share::keeping::{ShareCommand, ShareStates, partition_of as delivery_partition};
pub use share::redelivery::{Backoff, Company, Halt};
pub use share::rounds::Reminder;
pub use share::schedule::{Demand, Finding, Schedule, SessionStep};
pub use share::state::DeliveryState;
pub use share::window::{
    Acknowledgement, Acquired, Cause, DeadLetter, Disposition, Holder, Lock, Window,
};
pub use turn::GroupCounters;

/// Name of the topic that holds group metadata and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
