//! The requests and responses of KIP-848, free of API versions.

use std::sync::Arc;

use highwater_base::ErrorCode;

use super::member::Subscription;
use super::topics::Partitions;
use crate::consumer::kind::GroupKind;
use crate::consumer::streams::messages::{Process, StreamsAnswer, StreamsHeartbeat};
use crate::consumer::streams::topology::Topology;

/// What the heartbeat of each kind of group adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Extension {
    #[default]
    Consumer,
    Share {
        members_max: usize,
    },
    Streams(StreamsHeartbeat),
}

impl Extension {
    #[must_use]
    pub fn kind(&self) -> GroupKind {
        match self {
            Extension::Consumer => GroupKind::Consumer,
            Extension::Share { .. } => GroupKind::Share,
            Extension::Streams(_) => GroupKind::Streams,
        }
    }
}

/// The heartbeat of any [`GroupKind`]. A field that is `None` has not changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    pub extension: Extension,
    pub group: String,
    /// Empty if a member of version 0 joins.
    pub member: String,
    /// 0 to join, -1 to leave, -2 for a static member that will return.
    pub epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub principal: String,
    pub user_groups: String,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<Vec<String>>,
    /// Empty for none.
    pub pattern: Option<String>,
    /// The response has the assignment even if that is unchanged.
    pub repeats_assignment: bool,
    pub assignor: Option<String>,
    pub owned: Option<Partitions>,
    /// From the settings of the group.
    pub session_timeout_ms: i32,
    pub interval_ms: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeatAnswer {
    pub member: String,
    pub epoch: i32,
    pub interval_ms: i32,
    /// `None` if the member knows it.
    pub assignment: Option<Partitions>,
    pub streams: Option<Box<StreamsAnswer>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub code: ErrorCode,
    pub message: String,
}

impl Rejection {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Rejection {
        Rejection {
            code,
            message: message.into(),
        }
    }
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Rejection {
        Rejection::new(code, code.message())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    pub state: &'static str,
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<DescribedConsumer>,
    /// Of a Streams group, with the partitions of internal topics as far as they are known.
    pub topology: Option<Topology>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumer {
    pub member: String,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub epoch: i32,
    pub client_id: String,
    pub client_host: String,
    pub subscription: Arc<Subscription>,
    pub assigned: Arc<Partitions>,
    pub target: Arc<Partitions>,
    pub is_classic: bool,
    pub process: Option<Box<Process>>,
}
