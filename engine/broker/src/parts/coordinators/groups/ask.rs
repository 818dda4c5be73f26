//! The requests to the group coordinator, each with the type of its response.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::coordinator::ListCursor;
use highwater_base::transaction::Claim;
use highwater_groups::{
    self as groups, GroupAnswer as A, GroupRequest as R, PartitionResults, Rejection,
};

use crate::parts::host::Coordinator;
use crate::parts::host::requests::asks;

type Partitions = Vec<(Arc<str>, Vec<i32>)>;

asks! { groups::Coordinator;
    Join(it: groups::JoinRequest) = R::Join(it), groups::JoinAnswer { A::Join(it) => it }
    Sync(it: groups::SyncRequest) = R::Sync(it), groups::SyncAnswer { A::Sync(it) => it }
    Heartbeat(it: groups::MemberIdentity) = R::Heartbeat(it), ErrorCode { A::Heartbeat(it) => it }
    Leave(group: String, members: Vec<groups::LeavingMember>) = R::Leave { group, members },
        (ErrorCode, Vec<groups::LeftMember>) { A::Leave { error, members } => (error, members) }
    Commit(it: groups::CommitRequest) = R::Commit(it), Vec<PartitionResults> { A::Commit(it) => it }
    CommitInTransaction(claim: Claim, it: groups::CommitRequest) = R::CommitInTransaction(claim, it),
        Vec<PartitionResults> { A::Commit(it) => it }
    ConsumerHeartbeat(it: Box<groups::ConsumerHeartbeat>) = R::ConsumerHeartbeat(it),
        Result<groups::ConsumerHeartbeatAnswer, Rejection> { A::ConsumerHeartbeat(it) => it }
    DescribeConsumers(group: String, kind: groups::GroupKind) = R::DescribeConsumers { group, kind },
        Result<groups::DescribedConsumerGroup, Rejection> { A::DescribeConsumers(it) => it }
    FetchOffsets(
        group: String, member: String, member_epoch: i32, topics: Option<Partitions>, require_stable: bool
    ) = R::FetchOffsets { group, member, member_epoch, topics, require_stable },
        groups::GroupOffsets { A::FetchOffsets(it) => it }
    DeleteOffsets(group: String, topics: Partitions) = R::DeleteOffsets { group, topics },
        (ErrorCode, Vec<PartitionResults>) { A::DeleteOffsets { error, topics } => (error, topics) }
    List(states: Vec<String>, types: Vec<String>, after: Option<ListCursor>) =
        R::List { states, types, protocol_types: Vec::new(), after },
        (ErrorCode, Vec<groups::ListedGroup>, Option<ListCursor>) {
            A::List { error, groups, next } => (error, groups, next)
        }
    Describe(group: String) = R::Describe { group }, groups::DescribedGroup { A::Describe(it) => it }
    Delete(group: String) = R::Delete { group }, ErrorCode { A::Delete(it) => it }
    Share(group: String, it: groups::ShareCommand) = R::Share(group, Box::new(it)),
        Result<groups::ShareStates, ErrorCode> { A::Share(it) => it }
}
