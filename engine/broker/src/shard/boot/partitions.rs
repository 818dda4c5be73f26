//! The partitions of a core are recovered, and what is wrong with them is logged.
//!
//! A partition that cannot be recovered or rebuilt is offline and keeps nobody else from serving: its
//! reason goes into the partition table, its files stay as they are. What is the process's own trouble, no
//! descriptors or no memory, ends the start: every partition after it would be offline for nothing.

use std::sync::Arc;

use highwater_base::CoreId;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::mutants::mutant;
use highwater_meta::{Image, Topic};
use highwater_store::{Hole, LogId, RecoverError, RecoveryReport, Store};

use super::{BootFacts, advice};
use crate::base::partition_table::PartitionTable;
use crate::owners::replicas::{Replicas, partition_spec};

/// ENOMEM, ENFILE, EMFILE.
const OWN_TROUBLES: [i32; 3] = [12, 23, 24];

/// What a core has found of its partitions.
#[derive(Default)]
pub(super) struct RecoveredPartitions {
    pub table: PartitionTable,
    /// All logs, also those that the table lacks because their metadata may not be committed.
    pub logs: Vec<LogId>,
    pub replicas: Replicas,
}

impl BootFacts<'_> {
    /// The logs of a core. `known` has the topics of the image, and those that may be in it soon.
    /// `certain` is the image, or the snapshot that it is about to load.
    pub(super) fn recover_partitions(
        &self,
        core: CoreId,
        (image, certain, known): (&Image, &Image, &Image),
        store: &mut Store,
        boot: &mut dyn BootDisk,
    ) -> Result<RecoveredPartitions, String> {
        let mut found = RecoveredPartitions::default();
        let ledgers = self.partition_ledgers();
        // A topic that was deleted and created again may be there twice, under one name.
        let topics = match mutant("B52") {
            true => known.topics_by_name().collect(),
            false => known.topics_by_id(),
        };
        for topic in topics {
            let (mut opened, mut offline) = (Vec::new(), Vec::new());
            let there = image.topic(topic.id);
            for partition in 0..topic.partitions {
                let cores = self.identity.cores;
                let has_it = |image: &Image| image.core_of(topic, partition, cores) == Some(core);
                if !(has_it(known) || certain.topic(topic.id).is_some() && has_it(certain)) {
                    continue;
                }
                let is_there = there.is_some_and(|topic| partition < topic.partitions);
                let mut spec = partition_spec(topic, partition, self.quorum());
                spec.has_peers = self.has_peers(known, topic, partition);
                match self.recover_or_rebuild(store, boot, spec, &ledgers) {
                    Ok((log, report)) => {
                        found.logs.push(log);
                        found
                            .replicas
                            .unverified
                            .extend((!report.vouch).then_some(log));
                        if is_there {
                            self.report_recovered(topic, partition, &report);
                            opened.push((partition, log));
                        } else {
                            found
                                .replicas
                                .uncommitted
                                .insert(topic.partition(partition), log);
                        }
                    }
                    Err(error) if is_own_trouble(&error) => {
                        return Err(format!("{}-{partition}: {error}", topic.name));
                    }
                    Err(error) if !is_there => {
                        return Err(format!("{}-{partition}: {error}", topic.name));
                    }
                    Err(error) => {
                        self.report_offline(topic, partition, &error);
                        offline.push((partition, Arc::from(error.to_string())));
                    }
                }
            }
            if let Some(topic) = there {
                found.table.put(image, topic, &opened);
                if !offline.is_empty() {
                    found.table.put_offline(image, topic, &offline);
                }
            }
        }
        Ok(found)
    }

    /// Whether another node has a replica of a partition.
    fn has_peers(&self, image: &Image, topic: &Topic, partition: u32) -> bool {
        let assignment = image.cluster.partition(topic.partition(partition));
        assignment.is_some_and(|it| {
            let mut nodes = it.quorum.voters().iter().chain(&it.target.nodes);
            nodes.any(|node| node.0 != self.identity.config.node_id)
        })
    }

    fn report_recovered(&self, topic: &Topic, partition: u32, report: &RecoveryReport) {
        if report.torn {
            tracing::info!(topic = %topic.name, partition, end = report.end.0,
                ledger_lag_ms = self.identity.config.ledger_lag_ms,
                "truncated a torn tail: writes that were incomplete when the process ended; it \
                 includes a record acknowledged within the last ledger_lag_ms only if the disk \
                 lost that record");
        }
        if !report.set_aside.is_empty() {
            tracing::error!(topic = %topic.name, partition, files = ?report.set_aside,
                "ignored files that are named like segments: their headers do not match, or \
                 another file holds more of the same segment; they are left unchanged, and {} has \
                 details",
                self.verify_command(topic, partition));
        }
        if !report.holes.is_empty() && self.cluster.is_some() {
            tracing::warn!(topic = %topic.name, partition, holes = %ranges(&report.holes),
                "records are lost or corrupt on disk; requesting them from other replicas");
        } else if !report.holes.is_empty() {
            tracing::error!(topic = %topic.name, partition, holes = %ranges(&report.holes),
                log_start = report.log_start.0, end = report.end.0,
                "records are lost or corrupt on disk: reads in holes fail with \
                 KAFKA_STORAGE_ERROR, all other offsets are served, and the partition rejects new \
                 records while it has holes; {} lists them. Restore the directory from a backup \
                 to get the records back, or give them up with `highwater partition accept-loss {}`",
                self.verify_command(topic, partition), topic.name);
        }
    }

    fn report_offline(&self, topic: &Topic, partition: u32, error: &RecoverError) {
        tracing::error!(topic = %topic.name, partition, %error,
            "the partition is offline: it cannot be read as a log, and its files are left \
             unchanged; other partitions are served. {} has details. Fix the cause and restart \
             the node; if that is not possible, {}",
            self.verify_command(topic, partition), advice::remedy(self.cluster.is_some()));
    }

    fn verify_command(&self, topic: &Topic, partition: u32) -> String {
        let data_dir = self.identity.config.data_dir.display();
        let (name, id) = (&topic.name, topic.id);
        format!("`highwater log verify {data_dir}/topics/{name}/{id}/{partition}` (node stopped)")
    }
}

/// Whether the process lacks something, whatever the partition is like.
pub(super) fn is_own_trouble(error: &RecoverError) -> bool {
    let RecoverError::Disk { error, .. } = error else {
        return false;
    };
    matches!(error, DiskError::Io(errno) if OWN_TROUBLES.contains(errno))
}

/// Holes as people read them: the first and the last offset of each.
pub(crate) fn ranges(holes: &[Hole]) -> String {
    let ranges = holes.iter().map(|hole| match hole.to - hole.from {
        1 => hole.from.to_string(),
        _ => format!("{}-{}", hole.from, hole.to - 1),
    });
    ranges.collect::<Vec<_>>().join(", ")
}
