//! Requests to a group, free of API versions. Where older versions lack a field, the host
//! fills in what Kafka's documentation gives as its default.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::coordinator::ListCursor;
use highwater_base::transaction::Claim;

use crate::answer::PartitionResults;
use crate::consumer::kind::GroupKind;
use crate::join::protocol_bytes;
use crate::{ConsumerHeartbeat, ShareCommand};

/// One request to the coordinator of one group. Each gets exactly one answer, of the variant with
/// the matching name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRequest {
    /// JoinGroup (key 11).
    Join(JoinRequest),
    /// SyncGroup (key 14).
    Sync(SyncRequest),
    /// Heartbeat (key 12).
    Heartbeat(MemberIdentity),
    /// LeaveGroup (key 13); one member before version 3.
    Leave {
        group: String,
        members: Vec<LeavingMember>,
    },
    /// OffsetCommit (key 8). The host has already refused topics that do not exist.
    Commit(CommitRequest),
    /// TxnOffsetCommit (key 28). The host has verified the transaction.
    CommitInTransaction(Claim, CommitRequest),
    /// ConsumerGroupHeartbeat, ShareGroupHeartbeat or StreamsGroupHeartbeat.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// ConsumerGroupDescribe, ShareGroupDescribe or StreamsGroupDescribe of one group.
    DescribeConsumers { group: String, kind: GroupKind },
    /// OffsetFetch (key 9) of one group; `None` stands for all its topics. `member` is empty and
    /// `member_epoch` -1 for classic groups.
    FetchOffsets {
        group: String,
        member: String,
        member_epoch: i32,
        topics: Option<Vec<(Arc<str>, Vec<i32>)>>,
        require_stable: bool,
    },
    /// OffsetDelete (key 47).
    DeleteOffsets {
        group: String,
        topics: Vec<(Arc<str>, Vec<i32>)>,
    },
    /// ListGroups (key 16): the groups of every partition of this coordinator that is loaded. Empty
    /// filters let everything pass; names compare without regard to case.
    List {
        states: Vec<String>,
        types: Vec<String>,
        protocol_types: Vec<String>,
        /// `None` for the first page.
        after: Option<ListCursor>,
    },
    /// DescribeGroups (key 15) of one group.
    Describe { group: String },
    /// DeleteGroups (key 42) of one group.
    Delete { group: String },
    /// About the states of a share group.
    Share(String, Box<ShareCommand>),
}

impl GroupRequest {
    /// About how much memory it may add to its group. `None` if it cannot: a party that only looks at a
    /// group never pays for it.
    pub(crate) fn added_bytes(&self) -> Option<usize> {
        const OFFSET_BYTES: usize = 160;
        match self {
            // A group keeps metadata and assignments both decoded and in its record.
            GroupRequest::Join(join) => Some(2 * protocol_bytes(&join.protocols)),
            GroupRequest::Sync(sync) => Some(
                sync.assignments
                    .iter()
                    .map(|(_, bytes)| 2 * bytes.len())
                    .sum(),
            ),
            GroupRequest::Commit(commit) | GroupRequest::CommitInTransaction(_, commit) => {
                let offsets = commit.offsets.iter().flat_map(|(_, offsets)| offsets);
                Some(
                    offsets
                        .map(|offset| OFFSET_BYTES + offset.metadata.len())
                        .sum(),
                )
            }
            GroupRequest::ConsumerHeartbeat(_) => Some(0),
            GroupRequest::Share(_, command) => {
                matches!(**command, ShareCommand::Reset(..)).then_some(0)
            }
            GroupRequest::Heartbeat(_)
            | GroupRequest::Leave { .. }
            | GroupRequest::List { .. }
            | GroupRequest::Describe { .. }
            | GroupRequest::DescribeConsumers { .. }
            | GroupRequest::FetchOffsets { .. }
            | GroupRequest::DeleteOffsets { .. }
            | GroupRequest::Delete { .. } => None,
        }
    }

    /// The partitions or members that it lists.
    #[must_use]
    pub fn entries(&self) -> usize {
        match self {
            GroupRequest::Commit(commit) | GroupRequest::CommitInTransaction(_, commit) => {
                commit.offsets.iter().map(|(_, it)| it.len()).sum()
            }
            GroupRequest::FetchOffsets {
                topics: Some(topics),
                ..
            }
            | GroupRequest::DeleteOffsets { topics, .. } => {
                topics.iter().map(|(_, it)| it.len()).sum()
            }
            GroupRequest::Sync(sync) => sync.assignments.len(),
            GroupRequest::Leave { members, .. } => members.len(),
            GroupRequest::Share(_, it) if let ShareCommand::Reset(offsets, _) = &**it => {
                offsets.len()
            }
            GroupRequest::Join(_)
            | GroupRequest::Heartbeat(_)
            | GroupRequest::ConsumerHeartbeat(_)
            | GroupRequest::List { .. }
            | GroupRequest::Describe { .. }
            | GroupRequest::DescribeConsumers { .. }
            | GroupRequest::FetchOffsets { topics: None, .. }
            | GroupRequest::Share(..)
            | GroupRequest::Delete { .. } => 0,
        }
    }

    /// The group it is about; empty for List.
    #[must_use]
    pub fn group(&self) -> &str {
        match self {
            GroupRequest::Join(join) => &join.group,
            GroupRequest::Sync(sync) => &sync.identity.group,
            GroupRequest::Heartbeat(identity) => &identity.group,
            GroupRequest::ConsumerHeartbeat(heartbeat) => &heartbeat.group,
            GroupRequest::CommitInTransaction(_, commit) | GroupRequest::Commit(commit) => {
                &commit.identity.group
            }
            GroupRequest::Leave { group, .. }
            | GroupRequest::FetchOffsets { group, .. }
            | GroupRequest::DeleteOffsets { group, .. }
            | GroupRequest::Describe { group }
            | GroupRequest::Share(group, _)
            | GroupRequest::DescribeConsumers { group, .. }
            | GroupRequest::Delete { group } => group,
            GroupRequest::List { .. } => "",
        }
    }

    /// Membership needs a group with a name; offsets may belong to the one without, which old
    /// clients used.
    pub(crate) fn needs_group_id(&self) -> bool {
        matches!(
            self,
            GroupRequest::Join(_)
                | GroupRequest::Sync(_)
                | GroupRequest::Heartbeat(_)
                | GroupRequest::DescribeConsumers { .. }
                | GroupRequest::Leave { .. }
                | GroupRequest::Share(..)
                | GroupRequest::DeleteOffsets { .. }
        )
    }
}

impl CommitRequest {
    /// The same code for each of its partitions.
    pub(crate) fn results(&self, error: ErrorCode) -> Vec<PartitionResults> {
        let topics = self.offsets.iter();
        let results = topics.map(|(topic, offsets)| PartitionResults {
            topic: Arc::clone(topic),
            partitions: offsets.iter().map(|o| (o.partition, error)).collect(),
        });
        results.collect()
    }
}

/// The member a request names as its sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    pub group: String,
    pub generation: i32,
    pub member: String,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance: Option<String>,
}

/// A protocol a member supports: an assignor's name and its opaque subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    pub name: String,
    pub metadata: Arc<[u8]>,
}

/// JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    pub group: String,
    /// Empty for a member that has no id yet.
    pub member: String,
    pub instance: Option<String>,
    pub client_id: String,
    /// As Kafka shows it: `/127.0.0.1`.
    pub client_host: String,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    /// Opaque: `consumer`, `connect` and others.
    pub protocol_type: String,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// Version 4 and later: a member without an id first gets one (KIP-394).
    pub require_known_member: bool,
    /// Version 9 and later: a static leader that comes back may skip the assignment
    /// (KIP-814).
    pub supports_skipping_assignment: bool,
    pub reason: Option<String>,
}

/// SyncGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRequest {
    pub identity: MemberIdentity,
    /// Version 5 and later (KIP-559).
    pub protocol_type: Option<String>,
    pub protocol_name: Option<String>,
    /// From the leader: member id and opaque assignment.
    pub assignments: Vec<(String, Vec<u8>)>,
}

/// A member that leaves, by id or by `group.instance.id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    pub member: String,
    pub instance: Option<String>,
    pub reason: Option<String>,
}

/// OffsetCommit. Generation -1 and an empty member are a consumer that manages its partitions itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRequest {
    pub identity: MemberIdentity,
    pub offsets: Vec<(Arc<str>, Vec<CommittedOffset>)>,
}

/// Where an offset comes from. Only in a topic that is a copy of another cluster's is it not `Plain`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    #[default]
    Plain,
    /// The other cluster has it. It never replaces a `Local` one, and is stored as `Plain`.
    Copied,
    /// A client of this cluster has committed it.
    Local,
}

/// One partition of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    pub partition: i32,
    pub offset: i64,
    /// -1 for none.
    pub leader_epoch: i32,
    pub metadata: String,
    pub origin: Origin,
}
