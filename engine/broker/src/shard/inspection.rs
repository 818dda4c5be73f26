//! What the node's startup and the simulator read of a shard.

use highwater_base::{Offset, Timestamp};
use highwater_consensus::{Assignment, Partition};
use highwater_store::{LogId, Store};

use super::Shard;

impl Shard {
    /// Its tiered storage.
    pub fn tiers(&self) -> &highwater_tiering::host::Tiering {
        &self.core.tiers
    }

    /// On the active controller: the state of the balancer, with the first page of partitions.
    #[must_use]
    pub fn balancer_report(&self, now: highwater_base::Now) -> Option<highwater_balancer::Report> {
        let balancing = self.owners.metadata.balancing()?;
        Some(balancing.report(&self.core, now, Some(Default::default())))
    }

    /// On the active controller: the metadata voters.
    #[must_use]
    pub fn metadata_voters(&self) -> Option<Vec<highwater_base::NodeId>> {
        let control = self.core.control().filter(|it| it.is_controller())?;
        Some(control.voters().nodes())
    }

    /// All partitions, by the metadata that this core has applied.
    pub fn assignments(&self) -> impl Iterator<Item = (Partition, &Assignment)> {
        self.core.image.cluster.partitions()
    }

    /// The number of partitions that have a log on this core.
    #[must_use]
    pub fn partition_count(&self) -> u64 {
        self.replicated_logs().len() as u64
    }

    /// The store, to look at.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.core.store
    }

    /// Reads everything once more, as when an operator asks for it at this time.
    pub fn scrub(&mut self, wanted_ms: Timestamp) {
        self.core.store.request_scrub(wanted_ms);
    }

    /// How many replicas of a topic this core shows to clients as not in sync; `None` when it does not know
    /// the topic.
    #[must_use]
    pub fn replicas_out_of_sync(&self, topic: &str) -> Option<usize> {
        self.core.replicas_out_of_sync(topic)
    }

    /// The id of a topic that this core knows.
    #[must_use]
    pub fn topic_id(&self, name: &str) -> Option<highwater_base::TopicId> {
        self.core.topic_id_of(name).ok()
    }

    /// Bytes of batches that consumers have read here of partitions that other nodes lead.
    #[must_use]
    pub fn follower_bytes_out(&self) -> u64 {
        self.core.meters.follower_bytes_out
    }

    /// Who has a partition and who leads it, by the metadata that this core has applied.
    #[must_use]
    pub fn assignment(&self, partition: Partition) -> Option<&Assignment> {
        self.core.image.cluster.partition(partition)
    }

    /// The partitions that have a replica on this core.
    #[must_use]
    pub fn replicated_logs(&self) -> Vec<(Partition, LogId)> {
        crate::owners::replicas::local_logs(self.core.image.topics_by_name(), &self.core.table)
    }

    /// On core 0: the start of the metadata log.
    #[must_use]
    pub fn metadata_log_start(&self) -> Option<Offset> {
        Some(self.core.store.log_start(self.owners.metadata.log_id()?))
    }

    /// On core 0: how far all cores have applied the metadata log, and how far it is durable here.
    #[must_use]
    pub fn metadata_applied_and_durable(&self) -> Option<(Offset, Offset)> {
        let durable = self.core.store.durable_end(self.owners.metadata.log_id()?);
        Some((self.core.metadata_applied, durable))
    }

    /// What this core is to its cluster, in words.
    #[must_use]
    pub fn describe_membership(&self) -> String {
        let Some(replicator) = &self.core.replicator else {
            return "standalone".to_owned();
        };
        let leadership = |(partition, log): (Partition, LogId)| {
            let replicas = self.core.image.cluster.partition(partition);
            let epoch = replicas.map(|it| (it.epoch, it.leader));
            format!(
                "{} {epoch:?} {:?}",
                partition.1.0, self.core.logs[log].leadership
            )
        };
        let logs = self.replicated_logs().into_iter().map(leadership);
        let (joined, control) = (replicator.member(), replicator.control());
        format!(
            "{joined:?}, {}\n  {:?}\n  {control:?}",
            logs.collect::<Vec<_>>().join("; "),
            replicator.replicas()
        )
    }
}
