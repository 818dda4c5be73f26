//! What an unclean stop means for the partitions of a member that this startup does not recover.
//!
//! The tail of the metadata log is in doubt like any other. If it lost records, this disk may hold a
//! partition that the local metadata does not list, or may have been a replica without knowing it now.

use std::collections::BTreeMap;

use highwater_base::Offset;
use highwater_meta::{Image, METADATA_TOPIC_ID};
use highwater_store::{LogId, Store};

use super::metadata_copy::{KEY, UNOPENED};
use super::{BootFacts, LoggedMetadata};
use crate::cluster::doubts::StartupDoubts;

impl BootFacts<'_> {
    /// Records the doubts that [`Store::recover`] cannot know. `logs` are the recovered partitions.
    pub(super) fn record_doubts(
        &self,
        store: &mut Store,
        (known, metadata): (&Image, &LoggedMetadata),
        logs: impl Iterator<Item = LogId>,
    ) -> StartupDoubts {
        let is_in_doubt = |key| self.ledgers.get(key).is_some_and(|it| it.is_tail_in_doubt);
        let is_unclean = self.ledgers.stopped_uncleanly() || is_in_doubt(&UNOPENED);
        let keys = self.ledgers.keys().copied();
        let marked: Vec<_> = keys
            .filter(|key| key.topic_id != METADATA_TOPIC_ID)
            .collect();
        let mut unlisted = BTreeMap::new();
        for key in &marked {
            let number = key.partition.0 as u32;
            if known
                .topic(key.topic_id)
                .is_none_or(|it| number >= it.partitions)
            {
                unlisted.entry(key.topic_id).or_insert(number);
            }
        }
        if is_unclean {
            let recovered: Vec<_> = logs.filter_map(|log| store.key(log)).collect();
            for key in marked.into_iter().chain(recovered) {
                store.doubt_tail(key);
            }
        }
        // Without metadata this process only copies them, and the next one needs the record.
        if !metadata.records.is_empty() {
            store.forget_marks(self.now, [UNOPENED].into_iter());
        }
        let metadata_end = Offset((metadata.first + metadata.records.len() as u64) as i64);
        StartupDoubts::new(is_unclean || is_in_doubt(&KEY), unlisted, metadata_end)
    }
}
