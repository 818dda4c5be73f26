//! What an unclean stop means for the partitions of a member that this startup does not recover.
//!
//! The tail of the metadata log is in doubt like any other. If it lost records, this disk may hold a
//! partition that the local metadata does not list, or may have been a replica without knowing it now.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::disk::BootDisk;
use highwater_base::{CoreId, Offset, PartitionIndex, TopicId};
use highwater_meta::{Image, METADATA_TOPIC_ID};
use highwater_store::segment::TOPICS_DIRECTORY;
use highwater_store::{LogId, PartitionKey, Store};

use super::metadata_copy::{KEY, UNOPENED};
use super::set_aside::directories;
use super::{BootFacts, LoggedMetadata};
use crate::owners::metadata::log::Unlisted;

/// The partitions that have a directory. Those that cannot be listed are left out.
fn stored_partitions(boot: &dyn BootDisk) -> Vec<PartitionKey> {
    let list = |path: &str| directories(boot, path).unwrap_or_default();
    let mut keys = Vec::new();
    for topic in list(TOPICS_DIRECTORY) {
        let parent = format!("{TOPICS_DIRECTORY}/{topic}");
        for topic_id in list(&parent).iter().filter_map(|it| TopicId::parse(it)) {
            let names = list(&format!("{parent}/{topic_id}"));
            let numbers = names.iter().filter_map(|it| it.parse().ok());
            keys.extend(numbers.map(|number| PartitionKey {
                topic_id,
                partition: PartitionIndex(number),
            }));
        }
    }
    keys
}

impl BootFacts<'_> {
    /// Records the doubts that [`Store::recover`] cannot know. `logs` are the recovered partitions.
    /// Returns whether the metadata log may have lost records, and the partitions that it does not list.
    pub(super) fn record_doubts(
        &self,
        (core, boot): (CoreId, &dyn BootDisk),
        store: &mut Store,
        (known, metadata): (&Image, &LoggedMetadata),
        logs: &[LogId],
    ) -> (bool, Unlisted) {
        let is_in_doubt = |key| self.ledgers.get(key).is_some_and(|it| it.is_tail_in_doubt);
        let is_unclean = self.ledgers.stopped_uncleanly() || is_in_doubt(&UNOPENED);
        let may_lack_metadata = is_unclean || is_in_doubt(&KEY);
        let mut stored: BTreeSet<_> = self.ledgers.keys().copied().collect();
        if may_lack_metadata && core == CoreId(0) {
            // A new partition may have no marks yet.
            stored.extend(stored_partitions(boot));
        }
        stored.retain(|key| key.topic_id != METADATA_TOPIC_ID);
        let mut lowest = BTreeMap::new();
        for key in &stored {
            let number = key.partition.0 as u32;
            if known
                .topic(key.topic_id)
                .is_none_or(|it| number >= it.partitions)
            {
                lowest.entry(key.topic_id).or_insert(number);
            }
        }
        if is_unclean {
            let recovered: Vec<_> = logs.iter().filter_map(|log| store.key(*log)).collect();
            for key in stored.into_iter().chain(recovered) {
                store.doubt_tail(key);
            }
        }
        // Without metadata this process only copies them, and the next one needs the record.
        if known.version() > 0 {
            store.forget_marks(self.now, [UNOPENED].into_iter());
        }
        let log_end = Offset((metadata.first + metadata.records.len() as u64) as i64);
        (may_lack_metadata, Unlisted { lowest, log_end })
    }
}
