//! A start of a cluster's node finds its metadata log corrupt, or cannot verify where it ends, and begins
//! with an empty one. That process only copies the log from the controller (`cluster/copying`).
//!
//! The file `metadata-copy` is there from before the log is given up until a start has found the copy
//! whole. It is empty at first; then it has, as a little-endian i64, the offset up to which the copy is
//! committed. A start that finds less begins anew, so a crash at any moment does no harm.
//!
//! That process opens no partition, but it replaces the ledgers and stops cleanly. So it records under the
//! key [`UNOPENED`] whether marks were lost and whether the stop before it was unclean, and the next
//! process applies that to every partition.

use std::borrow::Cow;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Epoch, NodeId, Offset, PartitionIndex};
use highwater_consensus::Vote;
use highwater_meta::{METADATA_PARTITION, METADATA_TOPIC, METADATA_TOPIC_ID, MetadataRecord};
use highwater_store::log_file::LogFile;
use highwater_store::segment::partition_directory;
use highwater_store::{LedgerImage, PartitionKey, Quorum, Store};

use super::{BootFacts, Replayed, Unusable, metadata_spec};
use crate::owners::cluster::copying::COPY_PATH;
use crate::owners::cluster::start::{ClusterStart, MetadataStart};
use crate::owners::cluster::vote_file;

/// The last log that was given up is kept here.
const DAMAGED_PATH: &str = "damaged-metadata";
pub(super) const KEY: PartitionKey = PartitionKey {
    topic_id: METADATA_TOPIC_ID,
    partition: METADATA_PARTITION,
};
/// Stands for all partitions in the ledger of a process that copies.
pub(super) const UNOPENED: PartitionKey = PartitionKey {
    topic_id: METADATA_TOPIC_ID,
    partition: PartitionIndex(METADATA_PARTITION.0 + 1),
};

/// The latest epoch in the names of a log's segments.
fn last_segment_epoch(boot: &dyn BootDisk, directory: &str) -> Option<Epoch> {
    let entries = boot.list(directory).ok()?;
    let epochs = entries
        .iter()
        .filter_map(|it| match LogFile::parse(&it.name)? {
            LogFile::Segment(_, epoch) => Some(epoch),
            LogFile::Index(..)
            | LogFile::Producers(..)
            | LogFile::Manifest
            | LogFile::CompactionTimes
            | LogFile::Prepared(_) => None,
        });
    epochs.max()
}

fn disk_trouble(error: DiskError) -> Unusable {
    Unusable::Otherwise(format!("cannot copy the metadata log again: {error}"))
}

/// How far the log has to be committed, if a copy was begun.
fn wanted_end(boot: &dyn BootDisk) -> Result<Option<Offset>, DiskError> {
    let mut bytes = [0; 8];
    match boot.read(COPY_PATH, 0, &mut bytes) {
        Ok(8) => Ok(Some(Offset(i64::from_le_bytes(bytes)))),
        Ok(_) => Ok(Some(Offset(i64::MAX))),
        Err(DiskError::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// A shortened log may begin before its snapshot, and the records up to that one are skipped.
pub(super) fn yields_no_image(log_start: Offset, records: &[MetadataRecord]) -> bool {
    let lacks_snapshot = || !records.contains(&MetadataRecord::SnapshotBegin) && !mutant("B86");
    records.is_empty() || (log_start > Offset::ZERO && lacks_snapshot())
}

impl BootFacts<'_> {
    /// The metadata log as it is on disk, or an empty one where that is of no use and others can fill it.
    pub(super) fn replay_or_copy(
        &self,
        cluster: &ClusterStart,
        store: &mut Store,
        boot: &mut dyn BootDisk,
    ) -> Result<Replayed, Unusable> {
        let wanted = wanted_end(boot).map_err(disk_trouble)?;
        let may_copy = wanted.is_some() || self.may_copy(cluster);
        let is_short = |store: &Store, it: &Replayed| {
            wanted.is_some_and(|end| store.committed_end(it.start.log) < end) && !mutant("B24")
        };
        let why = match self.replay_metadata(store, boot) {
            Ok(it) if is_short(store, &it) => "its last copy was interrupted".to_owned(),
            Ok(it) if may_copy && !it.start.vouches && !mutant("B49") => {
                "its marks are lost, so its end cannot be verified".to_owned()
            }
            Ok(mut it)
                if may_copy
                    && yields_no_image(store.log_start(it.start.log), &it.records)
                    && self.ledgers.keys().any(|key| *key != KEY) =>
            {
                // A log that fell behind a snapshot is emptied, and the process may end just then. The node
                // has lost nothing: a majority has that snapshot, and it replaces all that was here.
                if it.start.vouches && store.log_start(it.start.log) > Offset::ZERO {
                    tracing::warn!(
                        "this node waits for a snapshot of the metadata, and then restarts"
                    );
                    self.note_unopened(store);
                    it.start.is_copying = true;
                    return Ok(it);
                }
                "it is empty, and this node has partitions".to_owned()
            }
            Ok(it) if wanted.is_some() => {
                boot.remove(COPY_PATH).map_err(disk_trouble)?;
                return Ok(it);
            }
            Err(Unusable::Damaged(why)) if may_copy => why,
            replayed => return replayed,
        };
        tracing::warn!(
            why,
            "this node copies the metadata log from the other nodes and then restarts; it waits \
             until they have a controller. Its former log is kept in {DAMAGED_PATH}"
        );
        if wanted.is_none() {
            boot.remove(DAMAGED_PATH).map_err(disk_trouble)?;
        }
        self.give_log_up(cluster, boot).map_err(disk_trouble)?;
        *store = self.empty_store(CoreId(0));
        store.forget_marks(self.now, [KEY].into_iter());
        self.note_unopened(store);
        let start = MetadataStart {
            log: store.create(metadata_spec(Quorum::OfSeveral)),
            vouches: false,
            is_copying: true,
        };
        let records = Vec::new();
        Ok(Replayed {
            start,
            records,
            deleted_ms: Default::default(),
        })
    }

    /// Records what the next process has to doubt in all partitions.
    fn note_unopened(&self, store: &mut Store) {
        if !self.ledgers.is_readable() && !mutant("B50") {
            store.doubt_log(UNOPENED);
        } else if self.ledgers.stopped_uncleanly() {
            store.doubt_tail(UNOPENED);
        }
    }

    /// The ledgers by which partitions are recovered.
    pub(super) fn partition_ledgers(&self) -> Cow<'_, LedgerImage> {
        let unopened = self.ledgers.get(&UNOPENED);
        match unopened.is_some_and(|it| it.unvouched_below > Offset::ZERO) {
            true => Cow::Owned(self.ledgers.as_unreadable()),
            false => Cow::Borrowed(self.ledgers),
        }
    }

    /// The others can elect a controller without this node.
    fn may_copy(&self, cluster: &ClusterStart) -> bool {
        let (me, voters) = (
            NodeId(self.identity.config.node_id),
            cluster.state.voters.nodes(),
        );
        let others = voters.iter().filter(|node| **node != me).count();
        2 * others > voters.len()
    }

    fn give_log_up(
        &self,
        cluster: &ClusterStart,
        boot: &mut dyn BootDisk,
    ) -> Result<(), DiskError> {
        let state = self.with_followed_term(cluster, boot).state;
        for (path, bytes) in vote_file::files(&state, cluster.starts) {
            boot.write_whole(&path, &bytes)?;
        }
        boot.write_whole(COPY_PATH, &[])?;
        let directory = partition_directory(METADATA_TOPIC, KEY.topic_id, KEY.partition);
        match boot.rename(&directory, DAMAGED_PATH) {
            Err(DiskError::Exists | DiskError::NotFound) => boot.remove(&directory),
            renamed => renamed,
        }
    }

    /// The last epoch of a log is a promise, too: a former leader may lack what was acknowledged in it.
    pub(super) fn with_followed_term(
        &self,
        cluster: &ClusterStart,
        boot: &dyn BootDisk,
    ) -> ClusterStart {
        let mut cluster = cluster.clone();
        let last = self.ledgers.get(&KEY).and_then(|marks| marks.epochs.last());
        let directory = partition_directory(METADATA_TOPIC, KEY.topic_id, KEY.partition);
        let named = [&directory, DAMAGED_PATH].map(|it| last_segment_epoch(boot, it));
        let last = named.into_iter().flatten().max().max(last.map(|it| it.0));
        if let Some(term) = last.filter(|last| *last > cluster.state.vote.term) {
            let candidate = None;
            cluster.state.vote = Vote { term, candidate };
        }
        cluster
    }
}
