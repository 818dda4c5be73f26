//! Damage that other replicas mend: what is said of it, and who goes on because of it.

use highwater_base::disk::DiskError;
use highwater_base::{Digest, NodeId, Now, Offset};
use highwater_port::Outbox;
use highwater_store::LogId;

use crate::message::Message;
use crate::shard::Shard;
use crate::shard::core::{Core, Tenant};

impl Core {
    /// A log's topic and partition, for messages.
    pub(super) fn name_of(&self, log: LogId) -> (&str, i32) {
        let key = self.store.key(log);
        let entry = key.and_then(|key| self.table.by_id(key.topic_id));
        let topic = entry.map_or("", |entry| &entry.name);
        (topic, key.map_or(-1, |key| key.partition.0))
    }
}

impl Shard {
    /// Records that were missing of a log are there again.
    pub(crate) fn repaired(&mut self, now: Now, log: LogId, out: &mut Outbox<Message>) {
        if !self.core.store.holes(log).is_empty() {
            return;
        }
        let (topic, partition) = self.core.name_of(log);
        tracing::info!(
            topic,
            partition,
            "corrupt records were repaired from another replica; the partition's log is complete \
             again"
        );
        let core = &mut self.core;
        if let Tenant::Offsets(partition) = core.logs[log].tenant {
            self.groups.repaired(core, now, (partition, log), out);
        }
    }

    /// They could not be written to their place.
    pub(crate) fn not_repaired(&self, log: LogId, error: DiskError) {
        let (topic, partition) = self.core.name_of(log);
        tracing::warn!(topic, partition, %error, "corrupt records are not repaired yet");
    }

    /// What a node has sent in their place is something else.
    pub(super) fn refuse_repair(&self, log: LogId, (node, from): (NodeId, Offset), why: &str) {
        let (topic, partition) = self.core.name_of(log);
        tracing::error!(topic, partition, node = node.0, %from, why,
            "repair rejected: the fetched batches do not match the local log; compare the \
             replicas with `highwater log dump`");
    }

    /// The leader of a log has other records than this replica.
    pub(crate) fn report_difference(&self, log: LogId, digest: Digest) {
        let (topic, partition) = self.core.name_of(log);
        tracing::error!(
            topic,
            partition,
            from = digest.from.0,
            to = digest.to.0,
            "this replica's committed records differ from its leader's, although their checksums \
             are valid; see HighwaterReplicasDiffer in docs/runbooks.md"
        );
    }

    pub(super) fn warn_of_lost_producers(&self, log: LogId) {
        let (topic, partition) = self.core.name_of(log);
        tracing::warn!(
            topic,
            partition,
            "no replica has supplied the producer state of deleted batches that this replica could not \
             read; if a producer retries one of them, it is stored again"
        );
    }

    /// No replica has all of them.
    pub(super) fn halt_damaged(&mut self, log: LogId, out: &mut Outbox<Message>) {
        let (topic, partition) = self.core.name_of(log);
        let holes = self.core.store.holes(log);
        let (from, to) = (holes.first(), holes.last());
        tracing::error!(
            topic,
            partition,
            from = from.map_or(-1, |hole| hole.from),
            to = to.map_or(-1, |hole| hole.to),
            "records are corrupt in every replica: reads of them fail, and the partition rejects \
             new records. `highwater topic delete-records` discards them and all earlier ones"
        );
        // They learn that it is no use to wait.
        self.fetches.wake_waiters(log, out);
    }
}
