//! Decides whether the copy of a moved replica is redundant.
//!
//! Other nodes normally have its records. After an unclean election it may be the last copy of the records
//! that the election gave up, so only an operator who names it removes it early.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use highwater_base::TopicId;
use highwater_broker::quarantine::{Entry, Reason};
use highwater_reactor::OsBootDisk;
use highwater_store::Superblock;

use crate::stored_metadata::StoredMetadata;

/// Reads the metadata log at most once, and only if the quarantine has a moved replica.
#[derive(Default)]
pub(super) struct MovedCopies {
    /// The topics that have had an unclean election. `None` if the metadata log cannot be read.
    unclean_topics: OnceCell<Option<BTreeSet<TopicId>>>,
}

fn unclean_topics(disk: &OsBootDisk) -> Option<BTreeSet<TopicId>> {
    let stored = StoredMetadata::read(disk, Superblock::open(disk).ok()?.node_id);
    if stored.corruption.is_some() {
        return None;
    }

    let image = &stored.image;
    let ids = image.topics_by_name().map(|topic| topic.id);
    Some(
        ids.filter(|id| image.cluster.had_unclean_election_in(*id))
            .collect(),
    )
}

impl MovedCopies {
    /// Why an entry may have records that no other node has. `None` for any entry but a moved replica.
    pub fn doubt(&self, disk: &OsBootDisk, entry: Entry) -> Option<&'static str> {
        if entry.reason != Reason::Moved {
            return None;
        }
        match self.unclean_topics.get_or_init(|| unclean_topics(disk)) {
            None => {
                Some("the metadata log cannot be read, so it may be the last copy of some records")
            }
            Some(topics) => topics
                .contains(&entry.topic_id)
                .then_some("it may have the last copy of records that an unclean election gave up"),
        }
    }
}
