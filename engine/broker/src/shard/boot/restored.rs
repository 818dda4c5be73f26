//! Topics that an operator has put back: `highwater log quarantine restore` left an entry `restoring`
//! with a note and moved the data below `topics/`. The start registers the topic under its old id,
//! so that its files, which carry that id, are its own again.
//!
//! The entry stays until the record is durable; a crash before that finds it again.

use highwater_base::disk::{BootDisk, DiskError};
use highwater_meta::image::{is_internal, is_topic_name};
use highwater_meta::{Image, MetadataRecord};

use super::set_aside::{can_join, entries, holds_files};
use crate::base::quarantine::{Entry, Note, Reason};
use crate::parts::coordinators::groups::saved_offsets;

/// Why [`put_back`] has failed.
#[derive(Debug)]
pub enum PutBackError {
    Occupied { path: String },
    Disk { path: String, error: DiskError },
}

fn at(path: &str) -> impl Fn(DiskError) -> PutBackError + '_ {
    move |error| PutBackError::Disk {
        path: path.to_owned(),
        error,
    }
}

/// Writes the note by which the next start registers the topic, then moves the data: after an
/// interruption the command can be repeated.
///
/// # Errors
/// The disk fails, or the topic's directory has some of the partitions.
pub fn put_back(
    disk: &mut dyn BootDisk,
    entry: Entry,
    former: &str,
    note: &Note,
) -> Result<(), PutBackError> {
    let from = entry.topic_path(former);
    let parent = format!("topics/{}", note.topic);
    let to = format!("{parent}/{}", entry.topic_id);
    let is_empty = !holds_files(disk, &to).map_err(at(&to))?;
    if is_empty {
        disk.remove(&to).map_err(at(&to))?;
    } else if !can_join(disk, &from, &to) {
        return Err(PutBackError::Occupied { path: to });
    }
    let restoring = Entry {
        reason: Reason::Restoring,
        ..entry
    };
    let path = restoring.note_path();
    let written = disk.write_whole(&path, &note.encode());
    written.map_err(at(&path))?;
    saved_offsets::put_back(disk, entry).map_err(at(&entry.path()))?;
    if is_empty {
        disk.rename(&from, &to).map_err(at(&from))?;
    } else {
        for child in disk.list(&from).map_err(at(&from))? {
            let (from, to) = (
                format!("{from}/{}", child.name),
                format!("{to}/{}", child.name),
            );
            disk.rename(&from, &to).map_err(at(&from))?;
        }
    }
    let path = entry.path();
    disk.remove(&path).map_err(at(&path))
}

/// What the start does about the entries `restoring`.
#[derive(Debug, Default)]
pub(super) struct Restored {
    /// What has to be logged, with the entry that is done with then.
    pub records: Vec<(MetadataRecord, Entry)>,
    /// Entries that are done with, because the metadata log has the topic.
    pub done: Vec<Entry>,
    /// Entries that cannot be followed, and why.
    pub refused: Vec<(Entry, String)>,
}

/// Folds the topics that were put back into the image.
pub(super) fn restored(boot: &dyn BootDisk, image: &mut Image) -> Result<Restored, DiskError> {
    let mut found = Restored::default();
    for entry in entries(boot)? {
        if entry.reason != Reason::Restoring {
            continue;
        }
        if image.topic(entry.topic_id).is_some() {
            found.done.push(entry);
            continue;
        }
        let note = Note::read(boot, entry);
        match note.and_then(|note| check(boot, image, entry, note)) {
            Err(why) => found.refused.push((entry, why)),
            Ok(note) => {
                let record = note.record(entry.topic_id, image.next_core_slot());
                image.apply(&record);
                found.records.push((record, entry));
            }
        }
    }
    Ok(found)
}

fn check(boot: &dyn BootDisk, image: &Image, entry: Entry, note: Note) -> Result<Note, String> {
    let topic = &note.topic;
    if !is_topic_name(topic) && !is_internal(topic) {
        return Err(format!("{topic:?} is not a valid topic name"));
    }
    if let Some(other) = image.topic_by_name(topic) {
        return Err(format!(
            "there is another topic {topic}, with id {}; restore it under another name",
            other.id
        ));
    }
    let directory = format!("topics/{topic}/{}", entry.topic_id);
    match holds_files(boot, &directory) {
        Ok(true) => Ok(note),
        Ok(false) => Err(format!("there is no data in {directory}")),
        Err(error) => Err(format!("{directory}: {error}")),
    }
}
