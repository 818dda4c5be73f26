//! Requests with one owned answer each: what to encode, how to read the answer.
//!
//! A [`Call`] hides versions and wire types from its caller. Producing and consuming are no calls: their
//! bytes belong to the producer's and the consumer's state machines.

mod acls;
mod attempts;
mod batch_reader;
mod batches;
mod bucket;
mod cluster;
mod compaction;
mod configs;
mod consumer_groups;
mod features;
mod gaps;
mod group_admin;
mod group_kinds;
mod group_membership;
mod group_offsets;
mod group_standing;
mod health;
mod leadership;
mod log_dirs;
mod metadata;
mod offsets;
mod producer_id;
mod quotas;
mod reassignments;
mod record_time;
mod replica_logs;
mod roles;
mod sasl;
mod share_fetch;
mod share_groups;
mod tiers;
mod topics;
mod transaction_admin;
mod transactions;
mod users;
mod versions;

pub use acls::{CreateAcls, DeleteAcls, DescribeAcls};
pub use attempts::{AfterFailure, Attempts};
pub use batch_reader::{BatchReader, FetchIsolated, ReadBatch};
pub use batches::{FetchBatches, ProduceBatch};
pub use bucket::{
    AcceptBucketLoss, ArchivedTopic, ArchivedTopics, AttachTopic, BucketState, ClaimBucket,
    InspectBucket, ListArchivedTopics, PurgeBucket,
};
pub use cluster::{
    ClusterDescription, DescribeBalancer, DescribeCluster, DescribeVoterProgress, DescribeVoters,
    DescribedBroker, ElectionInDoubt, ListElectionsInDoubt, UnregisterBroker, VoterProgress,
};
pub use compaction::{Compact, CompactionState, DescribeCompaction};
pub use configs::{
    AlterConfig, AlterConfigs, AlterGroupConfigs, ConfigEntry, ConfigOperation, ConfigResource,
    ConfigSource, DescribeConfigs, DescribeGroupConfigs, DescribeTopicKey,
};
pub use consumer_groups::ConsumerHeartbeat;
pub use features::{DescribeFeatures, Feature, UpgradeFeature};
pub use gaps::MakeGap;
pub use group_admin::{
    DeleteGroup, DescribeGroup, DescribedGroup, DescribedMember, GroupList, ListGroups, ListedGroup,
};
pub use group_kinds::{
    ConsumerStatus, DescribeConsumerGroup, DescribeShareGroup, DescribeStreamsGroup,
};
pub use group_membership::{
    Coordinator, FindCoordinator, Heartbeat, JoinGroup, JoinOutcome, JoinedGroup, JoinedMember,
    LeaveGroup, PROTOCOL_TYPE, SyncGroup,
};
#[cfg(feature = "driver")]
pub(crate) use group_offsets::CommitByIds;
pub use group_offsets::{
    CommittedOffset, GENERATION_NONE, OffsetCommit, OffsetDelete, OffsetFetch, PartitionResults,
};
pub use group_standing::{FetchStanding, GroupStanding, Standing};
pub use health::{DescribeHealth, NodeCondition, NodeHealth};
pub use leadership::ConfirmLeadership;
pub use log_dirs::{
    DescribeDisks, DescribeLogDirs, DescribeVolumes, LogDirectory, PartitionOnDisk,
};
pub use metadata::FetchMetadata;
pub use offsets::{DeleteRecords, ListOffsets, ListStableOffsets, OffsetAt, OffsetSpec};
pub use producer_id::{InitProducerId, ProducerIdentity};
pub use quotas::{AlterQuotas, ListQuotas};
pub use reassignments::{
    ElectPreferredLeaders, ElectUncleanLeaders, ListReassignments, OngoingReassignment,
    ReassignPartitions, Reassignment, RebalancePartitions,
};
pub use record_time::{FetchRecordTime, RecordTime};
pub use replica_logs::{DescribeReplicaLogs, FetchReplica, ReplicaBatches, ReplicaLog};
pub use roles::{AlterRoles, ListRoles};
pub use sasl::{SaslAuthenticate, SaslHandshake};
pub use share_fetch::{Acknowledge, ShareAcknowledge, ShareExchange, ShareFetch, SharedPartition};
pub use share_groups::{
    DeleteShareOffsets, FetchShareOffsets, QueueStanding, ResetShareOffsets, ShareHeartbeat,
};
pub use tiers::{DescribeTiers, TierState};
pub use topics::{CreatePartitions, CreateTopic, CreatedTopic, DeleteTopic};
pub use transaction_admin::{
    AbortInPartition, ActiveProducer, DescribeProducers, DescribeTransaction, DescribedTransaction,
    ListTransactions, ListedTransaction,
};
pub use transactions::{
    AddOffsets, AddPartitions, CommitInTransaction, EndTransaction, FindTransactionCoordinator,
    InFirstVersion, InitTransactions, TransactionWriter,
};
pub use users::{DeleteCredential, ListUsers, SetCredential};
pub use versions::{ApiVersions, BrokerVersions};

use highwater_base::ErrorCode;
use highwater_wire::{ApiKey, DecodeError, EncodeError};

use crate::error::ClientError;

/// How long the broker may take for a change of topics, in ms.
pub(crate) const CHANGE_TIMEOUT_MS: i32 = 30_000;

/// Why an answer is an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// Bytes that do not decode.
    #[error("{0}")]
    Decode(#[from] DecodeError),
    /// An answer that leaves out what was requested.
    #[error("the response does not contain {0}")]
    Missing(String),
    /// The broker refused.
    #[error("{0}")]
    Refused(#[from] ClientError),
}

/// A request and how to read its answer.
pub trait Call {
    /// The API it uses.
    const API: ApiKey;
    /// Highest version this implementation speaks; the wire crate's table bounds it further.
    const VERSION_MAX: i16 = i16::MAX;
    /// What comes back.
    type Answer;

    /// Appends the body.
    ///
    /// # Errors
    /// A field that does not fit its length prefix.
    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError>;

    /// Reads the answer's body.
    ///
    /// # Errors
    /// Bytes that do not decode, or the broker's refusal.
    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError>;

    /// The answer, where a refusal with `code` means that the requested state is there already. It
    /// counts only after an attempt whose answer was lost: that one did it.
    fn found_done(&self, _code: ErrorCode) -> Option<Self::Answer> {
        None
    }

    /// How long a healthy broker may hold the response back, in ms. Only later does it count as overdue.
    fn held_ms(&self) -> i32 {
        0
    }

    /// The topic that success makes. Brokers may not know it at once, so it is waited for.
    fn made_topic(&self) -> Option<&str> {
        None
    }
}

/// Which broker answers a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Any broker there is a connection to.
    Any,
    /// The broker that takes changes.
    Controller,
    /// This one.
    Broker(i32),
}

/// The owned form of a nullable string.
pub(crate) fn owned(text: Option<&str>) -> Option<String> {
    text.map(String::from)
}
