//! The protocols of a group consumer, and its rebalances.

use std::collections::BTreeSet;

use crate::group::TopicPartition;

/// How a member gets its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// One of the members assigns them.
    #[default]
    Classic,
    /// The broker does (KIP-848), with `uniform`, `range` or its default. It also decides the session
    /// timeout and the heartbeat interval.
    Consumer { assignor: Option<String> },
}

/// What `GroupConsumer::poll_with` tells its callback. No set is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rebalance {
    /// The member still has these, and can commit their offsets. They go when the callback returns.
    Revoked(BTreeSet<TopicPartition>),
    /// Other members may have these already.
    Lost(BTreeSet<TopicPartition>),
    /// No record of these has been returned yet, so the callback can seek or pause.
    Assigned(BTreeSet<TopicPartition>),
}
