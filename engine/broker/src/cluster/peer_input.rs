//! Log lines about invalid or corrupt data between nodes.

use highwater_base::{NodeId, Offset};
use highwater_replication::Rejection;
use highwater_store::PartitionKey;

pub(super) fn log_rejection(rejection: &Rejection) {
    let (node, partition) = (rejection.node.0, rejection.partition);
    tracing::warn!(node, ?partition, reason = %rejection.reason,
        "rejected input from another node; if this repeats, check that node's log, disk and memory");
}

pub(super) fn log_corruption_report(partition: Option<PartitionKey>, node: NodeId, offset: Offset) {
    tracing::warn!(node = node.0, ?partition, %offset,
        "a follower received a corrupt batch from this node; verifying the local copy, which is \
         repaired from another replica if it is corrupt");
}
