//! Checks that the journals have nothing of the topics that `log quarantine purge` has removed.
//!
//! A node wipes its journals when a topic is deleted, and at a startup that finds a deleted topic in
//! quarantine. So only a crash or an earlier release leaves such records. This tool must not touch the
//! journals itself: they may have the only copy of other topics' records.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use highwater_base::TopicId;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::limits::BLOCK_BYTES;
use highwater_broker::quarantine::{Entry, Reason};
use highwater_reactor::OsBootDisk;
use highwater_store::journal::{self, block};

use super::LogToolError;
use super::verify::topics_of;

/// A running node may have begun its wipe just now, so it gets so many pauses to end it.
const PAUSES_MAX: u32 = 10;
const PAUSE: Duration = Duration::from_millis(500);
const READ_BYTES: usize = 256 * BLOCK_BYTES;

/// Those of these topics that have an entry in a journal.
fn journalled(
    disk: &OsBootDisk,
    topics: &BTreeSet<TopicId>,
) -> Result<BTreeSet<TopicId>, DiskError> {
    let files = match disk.list(journal::DIRECTORY) {
        Err(DiskError::NotFound) => Vec::new(),
        listed => listed?,
    };

    let (mut found, mut bytes) = (BTreeSet::new(), vec![0; READ_BYTES]);
    for file in files.iter().filter(|file| !file.is_directory) {
        let path = format!("{}/{}", journal::DIRECTORY, file.name);
        for position in (0..file.size_bytes).step_by(READ_BYTES) {
            let len = disk.read(&path, position, &mut bytes)?;
            let blocks = bytes[..len].chunks(BLOCK_BYTES).filter_map(block::decode);
            let entries = blocks.flat_map(|(_, entries)| entries);
            found.extend(
                entries
                    .map(|it| it.segment.key.topic_id)
                    .filter(|id| topics.contains(id)),
            );
        }
    }
    Ok(found)
}

/// Fails if a journal keeps records of a purged topic. Its entry then returns as an empty directory, which
/// makes the next startup wipe the journals.
pub(super) fn require_none(
    disk: &OsBootDisk,
    data_dir: &Path,
    purged: &[Entry],
) -> Result<(), LogToolError> {
    let of_topics = || {
        let is_whole_topic =
            |entry: &&Entry| matches!(entry.reason, Reason::Deleted | Reason::Unknown);
        purged.iter().filter(is_whole_topic)
    };
    let mut left: BTreeSet<TopicId> = of_topics().map(|entry| entry.topic_id).collect();

    for pauses in 0..=PAUSES_MAX {
        if left.is_empty() {
            return Ok(());
        }
        if pauses > 0 {
            #[allow(clippy::disallowed_methods)] // This is a command, not a node.
            std::thread::sleep(PAUSE);
        }
        left = journalled(disk, &left).map_err(|error| LogToolError::Disk {
            path: journal::DIRECTORY.to_owned(),
            error,
        })?;
        // An unknown topic may be in the metadata again, and then its records belong there.
        if pauses == 0 && !left.is_empty() {
            let live = topics_of(disk).unwrap_or_default();
            left.retain(|id| !live.contains_key(id));
        }
    }

    for entry in of_topics().filter(|entry| left.contains(&entry.topic_id)) {
        let path = entry.path();
        std::fs::create_dir_all(data_dir.join(&path)).map_err(|error| LogToolError::Disk {
            path,
            error: DiskError::from_errno(error.raw_os_error().unwrap_or_default()),
        })?;
    }
    match left.len() {
        0 => Ok(()),
        topics => Err(LogToolError::InJournal { topics }),
    }
}
