//! Keeps the groups' offsets of a deleted topic in its quarantine entry, so that they return with it.
//!
//! A standalone node writes one file for each partition of `__consumer_offsets` that has any. The restore
//! moves these files to `restored/{topic id}`. A file stays there until its offsets are durable in their
//! partition, so a startup after a crash finds it again.

pub mod interrupted;

use std::sync::Arc;

use highwater_base::TopicId;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::mutants::mutant;
use highwater_groups::{OFFSETS_TOPIC, Revival, SavedOffset};
use highwater_store::LogId;
use serde::{Deserialize, Serialize};

use super::Groups;
use crate::base::quarantine::{Entry, RESTORED_DIRECTORY};
use crate::core::Core;
use crate::parts::context::Context;
use crate::parts::host::HostContext;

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

    for (index, offsets) in cx.coordinators.groups.coordinator().offsets_in(topic) {
        cx.core.store.write_note(
            path_in(&entry.path(), index),
            encode(offsets),
            cx.out.disk(),
        );
    }
}

fn encode(offsets: Vec<SavedOffset>) -> Vec<u8> {
    let rows = offsets.into_iter().map(|saved| Row {
        group: saved.group.to_string(),
        partition: saved.partition,
        offset: saved.offset,
        metadata: saved.metadata.to_string(),
    });
    serde_json::to_vec(&rows.collect::<Vec<_>>()).expect("names and numbers are JSON")
}

/// This core's partitions of `__consumer_offsets`.
fn offsets_logs(core: &Core) -> impl Iterator<Item = (u32, LogId)> {
    let topic = core.image.topic_by_name(OFFSETS_TOPIC);
    let here = topic.and_then(|topic| core.table.by_id(topic.id));
    here.into_iter().flat_map(|it| it.local_logs())
}

fn path_in(directory: &str, index: u32) -> String {
    format!("{directory}/{FILE_PREFIX}{index}{FILE_SUFFIX}")
}

fn directory_of(restored: TopicId) -> String {
    format!("{RESTORED_DIRECTORY}/{restored}")
}

/// The partition of `__consumer_offsets` and the size of each file with offsets in a directory.
fn files(disk: &dyn BootDisk, directory: &str) -> Result<Vec<(u32, u64)>, DiskError> {
    let index_of = |name: &str| {
        name.strip_prefix(FILE_PREFIX)?
            .strip_suffix(FILE_SUFFIX)?
            .parse()
            .ok()
    };
    let all = disk.list(directory)?.into_iter();
    Ok(all
        .filter_map(|file| Some((index_of(&file.name)?, file.size_bytes)))
        .collect())
}

/// Moves the saved offsets of an entry to where a startup looks for them.
pub fn put_back(disk: &mut dyn BootDisk, entry: Entry) -> Result<(), DiskError> {
    let (from, to) = (entry.path(), directory_of(entry.topic_id));
    for (index, _) in files(disk, &from)? {
        // An earlier restore of the topic may have left a file, whose offsets are older.
        disk.remove(&path_in(&to, index))?;
        disk.rename(&path_in(&from, index), &path_in(&to, index))?;
    }
    Ok(())
}

/// Hands the saved offsets of restored topics to the core's coordinator, for the partitions that it has.
///
/// # Errors
/// A message that names the path. Without its offsets, a group would repeat or skip the whole topic.
pub fn revive(core: &Core, groups: &mut Groups, disk: &dyn BootDisk) -> Result<(), String> {
    let listed = match disk.list(RESTORED_DIRECTORY) {
        Err(DiskError::NotFound) => return Ok(()),
        other => other.map_err(|error| format!("{RESTORED_DIRECTORY}: {error}"))?,
    };

    for topic in listed
        .iter()
        .filter_map(|it| core.image.topic(TopicId::parse(&it.name)?))
    {
        let directory = directory_of(topic.id);
        let files = files(disk, &directory).map_err(|error| format!("{directory}: {error}"))?;
        for (index, size_bytes) in files {
            if offsets_logs(core).all(|(local, _)| local != index) {
                continue;
            }

            let rows = read(disk, &path_in(&directory, index), size_bytes)?;
            let offsets = rows.into_iter().map(|row| SavedOffset {
                group: row.group.into(),
                partition: row.partition,
                offset: row.offset,
                metadata: row.metadata.into(),
            });
            groups.coordinator_mut().revive(Revival {
                topic: Arc::clone(&topic.name),
                topic_id: topic.id,
                index,
                offsets: offsets.collect(),
            });
        }
    }
    Ok(())
}

/// Removes a file whose offsets are durable, or a later startup would bring deleted groups back.
pub(super) fn discard(cx: &mut HostContext<'_>, topic: TopicId, index: u32) {
    cx.core
        .store
        .discard(path_in(&directory_of(topic), index), cx.out.disk());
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
