//! Saves the offsets of topics whose deletion a crash has interrupted.
//!
//! The files are written after the deletion is durable. Just after it, `__consumer_offsets` still has the
//! offsets before their tombstones, so the startup replays that log up to the time of the deletion.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use highwater_base::disk::BootDisk;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Timestamp, TopicId};
use highwater_groups::{Coordinator, SavedOffset};
use highwater_store::LogId;

use super::{encode, files, offsets_logs, path_in};
use crate::base::quarantine::{DIRECTORY, Entry, Note, Reason};
use crate::core::Core;

/// A node that has made another deletion so much later has finished this one.
const FINISHED_AFTER_MS: i64 = 60_000;

/// A deletion that may be unfinished.
struct Deletion {
    at_ms: Timestamp,
    topic: Arc<str>,
    entry: Entry,
    /// The partitions of `__consumer_offsets` that have their file.
    saved: Vec<u32>,
}

/// The last deletions that have an entry in quarantine, oldest first.
fn last_deletions(disk: &dyn BootDisk, deleted_ms: &BTreeMap<TopicId, Timestamp>) -> Vec<Deletion> {
    let Some(last_ms) = deleted_ms.values().max() else {
        return Vec::new();
    };
    let deletion = |entry: Entry| {
        let at_ms = *deleted_ms
            .get(&entry.topic_id)
            .filter(|ms| last_ms.saturating_sub(**ms) < FINISHED_AFTER_MS)?;
        // Without its note, an entry cannot be restored.
        let topic = Note::read(disk, entry).ok()?.topic.into();
        let saved = files(disk, &entry.path())
            .ok()?
            .into_iter()
            .map(|(index, _)| index)
            .collect();
        Some(Deletion {
            at_ms,
            topic,
            entry,
            saved,
        })
    };

    let listed = disk.list(DIRECTORY).unwrap_or_default();
    let entries = listed.iter().filter_map(|it| Entry::parse(&it.name));
    let mut deletions: Vec<_> = entries
        .filter(|it| it.reason == Reason::Deleted)
        .filter_map(deletion)
        .collect();
    deletions.sort_by_key(|it| it.at_ms);
    deletions
}

/// The offsets that one log had in each topic at the time of its deletion.
fn replay(
    (core, disk): (&Core, &dyn BootDisk),
    mut scratch: Coordinator,
    (index, log): (u32, LogId),
    mut deletions: VecDeque<&Deletion>,
) -> Vec<(Entry, Vec<SavedOffset>)> {
    let mut found = Vec::new();
    let mut note_until = |scratch: &Coordinator, until_ms: Timestamp| {
        while let Some(deletion) = deletions.pop_front_if(|it| it.at_ms <= until_ms) {
            found.extend(
                scratch
                    .offsets_in(&deletion.topic)
                    .map(|(_, offsets)| (deletion.entry, offsets)),
            );
        }
    };

    // The coordinator itself reports a corrupt log when it loads it. Earlier offsets are better than none.
    scratch.begin_loading(index);
    let mut visit = |header: &BatchHeader, batch: &[u8]| {
        note_until(&scratch, header.max_timestamp);
        let _ = scratch.load_batch(index, header, batch);
    };
    let _ = core
        .store
        .scan(disk, log, core.store.log_start(log), &mut visit);
    note_until(&scratch, Timestamp::MAX);
    found
}

/// Writes the files that the last deletions lack, for this core's partitions of `__consumer_offsets`.
pub fn complete(
    core: &Core,
    disk: &mut dyn BootDisk,
    deleted_ms: &BTreeMap<TopicId, Timestamp>,
    groups: &Coordinator,
) {
    let deletions = last_deletions(disk, deleted_ms);
    for (index, log) in offsets_logs(core) {
        let unsaved: VecDeque<_> = deletions
            .iter()
            .filter(|it| !it.saved.contains(&index))
            .collect();
        if unsaved.is_empty() || mutant("O87") {
            continue;
        }

        for (entry, offsets) in replay((core, disk), groups.scratch(), (index, log), unsaved) {
            // A node has to start on a full disk.
            let path = path_in(&entry.path(), index);
            if let Err(error) = disk.write_whole(&path, &encode(offsets)) {
                tracing::warn!(%error, path, "cannot save the offsets of a deleted topic");
            }
        }
    }
}
