//! Log lines about repairs, invalid input from other nodes, and this node's health.

use highwater_base::disk::DiskError;
use highwater_base::{Digest, NodeId, Offset};
use highwater_meta::Topic;
use highwater_replication::{HealthCondition, Rejection};
use highwater_store::LogId;
use highwater_store::generation::DraftError;

use crate::core::Core;

pub fn repaired(core: &Core, log: LogId) {
    let (topic, partition) = core.name_of(log);
    tracing::info!(
        topic,
        partition,
        "corrupt records were repaired from another replica; the partition's log is complete \
             again"
    );
}

pub fn not_repaired(core: &Core, log: LogId, error: DiskError) {
    let (topic, partition) = core.name_of(log);
    tracing::warn!(topic, partition, %error, "corrupt records are not repaired yet");
}

pub fn repair_rejected(core: &Core, log: LogId, node: NodeId, from: Offset, why: &str) {
    let (topic, partition) = core.name_of(log);
    tracing::error!(topic, partition, node = node.0, %from, why,
            "repair rejected: the fetched batches do not match the local log; compare the \
             replicas with `highwater log dump`");
}

pub fn replicas_differ(core: &Core, log: LogId, digest: Digest) {
    let (topic, partition) = core.name_of(log);
    tracing::error!(
        topic,
        partition,
        from = digest.from.0,
        to = digest.to.0,
        "this replica's committed records differ from another replica's, although their checksums \
             are valid; see HighwaterReplicasDiffer in docs/runbooks.md"
    );
}

pub fn lost_producers(core: &Core, log: LogId) {
    let (topic, partition) = core.name_of(log);
    tracing::warn!(
        topic,
        partition,
        "no replica has supplied the producer state of deleted batches that this replica could not \
             read; if a producer retries one of them, it is stored again"
    );
}

pub fn unrepairable(core: &Core, log: LogId) {
    let (topic, partition) = core.name_of(log);
    let holes = core.store.all_holes(log);
    let (from, to) = (holes.first(), holes.last());
    tracing::error!(
        topic,
        partition,
        from = from.map_or(-1, |hole| hole.from),
        to = to.map_or(-1, |hole| hole.to),
        "records are corrupt in every replica: reads of them fail, and the partition rejects \
             new records. `highwater partition accept-loss` gives them up, and keeps all others"
    );
}

pub fn not_copied(core: &Core, log: LogId, error: DraftError) {
    let (topic, partition) = core.name_of(log);
    tracing::warn!(topic, partition, %error, "cannot copy compacted records from a replica; retrying");
}

pub fn rejected(rejection: &Rejection) {
    let (node, partition) = (rejection.node.0, rejection.partition);
    tracing::warn!(node, ?partition, reason = %rejection.reason,
        "rejected input from another node; if this repeats, check that node's log, disk and memory");
}

pub fn corruption_reported(core: &Core, log: LogId, node: NodeId, offset: Offset) {
    let partition = core.store.key(log);
    tracing::warn!(node = node.0, ?partition, %offset,
        "a follower received a corrupt batch from this node; verifying the local copy, which is \
         repaired from another replica if it is corrupt");
}

pub fn health(condition: Option<HealthCondition>) {
    match condition.map(HealthCondition::words) {
        Some(because) => tracing::warn!(
            because,
            "this node is unhealthy and asks the controller \
            to move its leaderships"
        ),
        None => tracing::info!("this node is healthy and can lead again"),
    }
}

/// Kafka's protocol has no warnings, so the log is the only place for one.
pub fn ineffective_settings(core: &Core, topic: &Topic) {
    for (key, _) in topic.overrides.iter().filter(|_| core.id.0 == 0) {
        if let Some(why) =
            highwater_meta::config::topic::find(key).and_then(|it| it.why_ineffective())
        {
            tracing::warn!(topic = %topic.name, key, why, "a topic setting has no effect");
        }
    }
}
