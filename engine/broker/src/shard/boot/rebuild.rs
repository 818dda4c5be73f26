//! A member rebuilds a replica that it cannot read, or that its majority has outvoted.
//!
//! Startup moves the directory to quarantine and keeps the marks. So recovery finds one hole where the log
//! was, the replica keeps its place in elections, and the other replicas repair it. A crash changes
//! nothing.

use highwater_base::disk::BootDisk;
use highwater_store::segment::partition_directory;
use highwater_store::{LedgerImage, LogId, PartitionSpec, RecoverError, RecoveryReport, Store};

use super::{BootFacts, Unusable};
use crate::base::quarantine::{Entry, Reason};
use crate::owners::cluster::marker_path;

impl BootFacts<'_> {
    /// [`Store::recover`], on an empty directory if the replica's own is of no use and others can refill
    /// it.
    pub(super) fn recover_or_rebuild(
        &self,
        store: &mut Store,
        boot: &mut dyn BootDisk,
        spec: PartitionSpec,
        ledgers: &LedgerImage,
    ) -> Result<(LogId, RecoveryReport), RecoverError> {
        if !spec.has_peers {
            return store.recover(boot, spec, ledgers, self.now);
        }
        let marker = marker_path(&spec.topic, spec.topic_id, spec.partition);
        let why = match boot.read(&marker, 0, &mut [0]) {
            Ok(_) => format!("{marker} exists"),
            Err(_) => match store.recover(boot, spec.clone(), ledgers, self.now) {
                Err(error) if matches!(Unusable::of("", &error), Unusable::Damaged(_)) => {
                    error.to_string()
                }
                recovered => return recovered,
            },
        };
        let entry = Entry {
            since_ms: self.now.wall_ms,
            reason: Reason::Corrupt,
            topic_id: spec.topic_id,
        };
        let (topic, partition) = (&spec.topic, spec.partition.0);
        let from = partition_directory(topic, spec.topic_id, spec.partition);
        match boot.rename(&from, &format!("{}/{partition}", entry.topic_path(topic))) {
            Ok(()) => tracing::error!(%topic, partition, why, %entry,
                "this replica is copied again from the others; its former files stay in quarantine \
                 until `highwater log quarantine purge` removes them"),
            Err(error) => tracing::error!(%topic, partition, why, %error,
                "cannot move this replica to quarantine, so it is not copied again"),
        }
        store.recover(boot, spec, ledgers, self.now)
    }
}
