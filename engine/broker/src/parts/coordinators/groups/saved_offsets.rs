//! Keeps the groups' offsets of a deleted topic in its quarantine entry, so that they return with it.
//!
//! Each core of a standalone node writes those of its own groups to `offsets-CORE.json`. The restore moves
//! these files to the entry `restoring`. Every core reads all of them at the next startup, because the
//! number of cores may have changed.

use std::sync::Arc;

use highwater_base::TopicId;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::mutants::mutant;
use highwater_groups::SavedOffset;
use serde::{Deserialize, Serialize};

use super::Groups;
use crate::base::quarantine::{DIRECTORY, Entry, Reason};
use crate::core::Core;
use crate::parts::context::Context;

const FILE_PREFIX: &str = "offsets-";
const FILE_SUFFIX: &str = ".json";

/// One element of a file's array. The topic may return under another name, so it has none.
#[derive(Serialize, Deserialize)]
struct Row {
    group: String,
    partition: i32,
    offset: i64,
    metadata: String,
}

/// Saves this core's offsets in a topic that is about to lose them.
pub fn save(cx: &mut Context<'_>, topic: &Arc<str>, entry: Entry) {
    // A cluster restores no topic from quarantine.
    if cx.core.cluster.is_some() || mutant("O82") {
        return;
    }

    let offsets = cx.coordinators.groups.coordinator().offsets_in(topic);
    let row = |saved: SavedOffset| Row {
        group: saved.group.to_string(),
        partition: saved.partition,
        offset: saved.offset,
        metadata: saved.metadata.to_string(),
    };
    let rows: Vec<Row> = offsets.into_iter().map(row).collect();
    if !rows.is_empty() {
        let path = format!(
            "{}/{FILE_PREFIX}{}{FILE_SUFFIX}",
            entry.path(),
            cx.core.id.0
        );
        let bytes = serde_json::to_vec(&rows).expect("names and numbers are JSON");
        cx.core.store.write_note(path, bytes, cx.out.disk());
    }
}

/// The names and sizes of an entry's files with offsets.
fn files(disk: &dyn BootDisk, entry: Entry) -> Result<Vec<(String, u64)>, DiskError> {
    let all = disk.list(&entry.path())?.into_iter();
    Ok(all
        .filter(|file| file.name.starts_with(FILE_PREFIX) && file.name.ends_with(FILE_SUFFIX))
        .map(|file| (file.name, file.size_bytes))
        .collect())
}

/// Moves the saved offsets from one entry to another, which exists.
pub fn move_files(disk: &mut dyn BootDisk, from: Entry, to: Entry) -> Result<(), DiskError> {
    for (name, _) in files(disk, from)? {
        disk.rename(
            &format!("{}/{name}", from.path()),
            &format!("{}/{name}", to.path()),
        )?;
    }
    Ok(())
}

/// Hands the saved offsets of the topics that this startup has `restored` to the core's coordinator.
///
/// # Errors
/// A message that names the path. Without its offsets, a group would repeat or skip the whole topic.
pub fn revive(
    core: &Core,
    groups: &mut Groups,
    disk: &dyn BootDisk,
    restored: &[TopicId],
) -> Result<(), String> {
    if restored.is_empty() {
        return Ok(());
    }

    let listed = disk
        .list(DIRECTORY)
        .map_err(|error| format!("{DIRECTORY}: {error}"))?;
    let entries = listed.iter().filter_map(|it| Entry::parse(&it.name));
    for entry in
        entries.filter(|it| it.reason == Reason::Restoring && restored.contains(&it.topic_id))
    {
        let Some(topic) = core.image.topic(entry.topic_id) else {
            continue;
        };
        let files = files(disk, entry).map_err(|error| format!("{}: {error}", entry.path()))?;
        for (name, size_bytes) in files {
            let rows = read(disk, &format!("{}/{name}", entry.path()), size_bytes)?;
            groups
                .coordinator_mut()
                .revive(rows.into_iter().map(|row| SavedOffset {
                    group: row.group.into(),
                    topic: Arc::clone(&topic.name),
                    partition: row.partition,
                    offset: row.offset,
                    metadata: row.metadata.into(),
                }));
        }
    }
    Ok(())
}

fn read(disk: &dyn BootDisk, path: &str, size_bytes: u64) -> Result<Vec<Row>, String> {
    let mut bytes = vec![0; size_bytes as usize];
    let length = disk
        .read(path, 0, &mut bytes)
        .map_err(|error| format!("{path}: {error}"))?;
    serde_json::from_slice(&bytes[..length]).map_err(|error| {
        format!("{path} is corrupt: {error}; delete it to restore the topic without these offsets")
    })
}
