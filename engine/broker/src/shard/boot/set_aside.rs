//! What lies below `topics/` and is not in the metadata image goes to quarantine when a node starts.
//!
//! Only a tombstone that was read makes data `deleted`: a crash came between the tombstone and the
//! move. Everything else is `unknown`, however whole the metadata log looks: a log that lost its end,
//! or an old copy of it, lacks topics that nobody deleted. Nothing with a file in it is removed here,
//! unless deleted data is not to be kept at all.

use highwater_base::mutants::mutant;
use highwater_meta::controller::Controller;
use highwater_meta::internal_topics;
use std::collections::BTreeMap;

use highwater_base::TopicId;
use highwater_base::disk::{BootDisk, DiskError};
use highwater_meta::{Image, METADATA_TOPIC, MetadataRecord, Topic};

use crate::base::quarantine::{DIRECTORY, DeleteRetention, Entry, Note, Reason};

const TOPICS: &str = "topics";
/// Levels below `topics/{topic}/{topic id}` that are looked into for files.
const LEVELS_MAX: u32 = 8;

/// Topics whose tombstone was read, with what they were, where that is known.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    topics: BTreeMap<TopicId, Option<Topic>>,
}

impl Tombstones {
    /// Takes note of a record before the image folds it in.
    pub fn note(&mut self, record: &MetadataRecord, image: &Image) {
        if let MetadataRecord::TopicDeleted { topic_id } = record {
            let id = TopicId(*topic_id);
            let was = image.topic(id).cloned();
            let known = self.topics.entry(id).or_default();
            *known = was.or(known.take());
        } else if let MetadataRecord::Topic { topic_id, .. } = record {
            // It was put back: its tombstone no longer counts.
            self.topics.remove(&TopicId(*topic_id));
        }
    }

    /// Whether the topic was deleted.
    pub fn has(&self, id: TopicId) -> bool {
        self.topics.contains_key(&id) || mutant("B11")
    }

    fn note_of(&self, id: TopicId) -> Option<Note> {
        let topic = self.topics.get(&id)?.as_ref()?;
        Some(Note::of(topic))
    }
}

/// Whether data of a topic is in quarantine that nobody has deleted.
pub(super) fn holds(boot: &dyn BootDisk, topic: &str) -> bool {
    let entries = entries(boot).unwrap_or_default();
    entries
        .iter()
        .any(|it| it.reason == Reason::Unknown && boot.list(&it.topic_path(topic)).is_ok())
}

/// Tells the controller of internal topics that the metadata lacks although their data is in quarantine.
pub(super) fn note_lost_topics(image: &Image, boot: &dyn BootDisk, controller: &mut Controller) {
    for row in internal_topics::ALL {
        let (topic, what, state) = (row.name, row.command, row.content);
        if image.topic_by_name(topic).is_none() && holds(boot, topic) {
            tracing::error!(
                "the metadata log has lost {topic}, whose data is in quarantine, so {what}s are \
                 unavailable. Restore it (`highwater log quarantine restore`, then restart), or \
                 continue without the {state} (`highwater {what} accept-loss --execute`)"
            );
            controller.note_lost_topic(topic);
        }
    }
}

/// What a start did about one directory of a topic.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Moved {
    /// To this entry.
    ToQuarantine { from: String, entry: Entry },
    /// Deleted data that is not kept.
    Removed { from: String },
    /// It stays where it is.
    Failed { from: String, error: DiskError },
}

/// Says what became of data that no topic has.
pub(super) fn report_moved(moved: &Moved) {
    match moved {
        Moved::Removed { from } => {
            tracing::info!(directory = %from, "removed data of a deleted topic");
        }
        Moved::ToQuarantine { from, entry } if entry.reason == Reason::Unknown => {
            tracing::error!(
                directory = %from,
                %entry,
                "the metadata log has neither this topic nor its deletion, so its data is kept in \
                 quarantine; `highwater log quarantine restore` restores it, and `purge` removes \
                 it"
            );
        }
        Moved::ToQuarantine { from, entry } => {
            tracing::info!(directory = %from, %entry, "moved data of a deleted topic to quarantine");
        }
        Moved::Failed { from, error } => {
            tracing::error!(directory = %from, %error, "cannot move the data of an unknown topic \
                to quarantine; it stays in place and is not served");
        }
    }
}

/// Moves every directory of a topic that the image does not have. What cannot be moved stays and is
/// reported. With `postponed`, unknown topics are only listed there: their records may still come.
pub(super) fn set_aside(
    boot: &mut dyn BootDisk,
    image: &Image,
    tombstones: &Tombstones,
    (retention, now_ms): (DeleteRetention, i64),
    mut postponed: Option<&mut Vec<(String, TopicId)>>,
) -> Result<Vec<Moved>, DiskError> {
    let mut all = Vec::new();
    for topic in directories(boot, TOPICS)? {
        if topic == METADATA_TOPIC {
            continue;
        }
        let parent = format!("{TOPICS}/{topic}");
        for name in directories(boot, &parent)? {
            // Names that are not ours are left alone.
            let Some(id) = TopicId::parse(&name) else {
                continue;
            };
            let is_live = image
                .topic(id)
                .is_some_and(|known| *known.name == *topic.as_str());
            if is_live {
                continue;
            }
            let reason = match tombstones.has(id) {
                true => Reason::Deleted,
                false => Reason::Unknown,
            };
            let from = format!("{parent}/{name}");
            if let Some(postponed) = postponed.as_mut().filter(|_| reason == Reason::Unknown)
                && holds_files(boot, &from)?
            {
                postponed.push((topic.clone(), id));
                continue;
            }
            let entry = Entry {
                since_ms: now_ms,
                reason,
                topic_id: id,
            };
            let kept = reason == Reason::Unknown || retention.keeps();
            all.extend(take_away(boot, from, kept, |boot, from| {
                let entry = begun(boot, from, &topic, entry)?.unwrap_or(entry);
                if let Some(note) = tombstones.note_of(id) {
                    boot.write_whole(&entry.note_path(), &note.encode())?;
                }
                Ok((entry, entry.topic_path(&topic)))
            }));
        }
        match boot.list(&parent) {
            Ok(left) if left.is_empty() => boot.remove(&parent)?,
            Ok(_) | Err(DiskError::NotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// Moves partitions that are on other nodes: this one has ended before it could. `images` are what the
/// metadata may come to.
pub(super) fn set_moved_aside(
    boot: &mut dyn BootDisk,
    images: [&Image; 2],
    retention: DeleteRetention,
    now_ms: i64,
) -> Result<Vec<Moved>, DiskError> {
    let mut all = Vec::new();
    for topic in images[0].topics_by_name() {
        let parent = format!("{TOPICS}/{}/{}", topic.name, topic.id);
        for name in directories(boot, &parent)? {
            let Ok(partition) = name.parse::<u32>() else {
                continue;
            };
            let may_have = |image: &&Image| match image.topic(topic.id) {
                Some(topic) if partition < topic.partitions => {
                    image.core_slot(topic, partition).is_some()
                }
                Some(_) | None => true,
            };
            if images.iter().any(may_have) {
                continue;
            }
            let from = format!("{parent}/{name}");
            let entry = Entry {
                since_ms: now_ms,
                reason: Reason::Moved,
                topic_id: topic.id,
            };
            all.extend(take_away(boot, from, retention.keeps(), |_, _| {
                Ok((entry, format!("{}/{name}", entry.topic_path(&topic.name))))
            }));
        }
    }
    Ok(all)
}

/// Moves a directory where `place` says, which is part of an entry; or removes it, if it holds no file or
/// is not to be kept.
fn take_away(
    boot: &mut dyn BootDisk,
    from: String,
    kept: bool,
    place: impl FnOnce(&mut dyn BootDisk, &str) -> Result<(Entry, String), DiskError>,
) -> Option<Moved> {
    let take = || {
        let holds_files = holds_files(boot, &from)?;
        if !holds_files || !kept {
            boot.remove(&from)?;
            return Ok(holds_files.then(|| Moved::Removed { from: from.clone() }));
        }
        let (entry, to) = place(boot, &from)?;
        join(boot, &from, &to)?;
        let from = from.clone();
        Ok(Some(Moved::ToQuarantine { from, entry }))
    };
    take().unwrap_or_else(|error| Some(Moved::Failed { from, error }))
}

/// The entry to which other partitions of a topic went before a crash.
fn begun(
    boot: &dyn BootDisk,
    from: &str,
    topic: &str,
    entry: Entry,
) -> Result<Option<Entry>, DiskError> {
    Ok(entries(boot)?.into_iter().find(|known| {
        (known.reason, known.topic_id) == (entry.reason, entry.topic_id)
            && can_join(boot, from, &known.topic_path(topic))
    }))
}

/// Moves what is in a directory beside what is in another, which may not be there yet.
fn join(boot: &mut dyn BootDisk, from: &str, to: &str) -> Result<(), DiskError> {
    if boot.list(to) == Err(DiskError::NotFound) {
        return boot.rename(from, to);
    }
    for child in boot.list(from)? {
        let name = child.name;
        boot.rename(&format!("{from}/{name}"), &format!("{to}/{name}"))?;
    }
    boot.remove(from)
}

/// Whether nothing in one directory has the name of something in the other.
pub fn can_join(boot: &dyn BootDisk, from: &str, to: &str) -> bool {
    let (Ok(ours), there) = (boot.list(from), boot.list(to)) else {
        return false;
    };
    match there {
        Err(DiskError::NotFound) => true,
        Err(_) => false,
        Ok(there) => !ours
            .iter()
            .any(|entry| there.iter().any(|other| other.name == entry.name)),
    }
}

/// The entries of the quarantine.
pub fn entries(boot: &dyn BootDisk) -> Result<Vec<Entry>, DiskError> {
    let names = directories(boot, DIRECTORY)?;
    Ok(names.iter().filter_map(|name| Entry::parse(name)).collect())
}

/// Whether there is anything but directories below `path`. What is too deep to be ours counts.
pub fn holds_files(boot: &dyn BootDisk, path: &str) -> Result<bool, DiskError> {
    let mut below = vec![(path.to_owned(), 0)];
    while let Some((path, level)) = below.pop() {
        let entries = match boot.list(&path) {
            Ok(entries) => entries,
            Err(DiskError::NotFound) => Vec::new(),
            Err(error) => return Err(error),
        };
        if entries.iter().any(|entry| !entry.is_directory) || level > LEVELS_MAX {
            return Ok(true);
        }
        let inner = entries.iter().map(|entry| &entry.name);
        below.extend(inner.map(|name| (format!("{path}/{name}"), level + 1)));
    }
    Ok(false)
}

pub fn directories(boot: &dyn BootDisk, path: &str) -> Result<Vec<String>, DiskError> {
    let entries = match boot.list(path) {
        Ok(entries) => entries,
        Err(DiskError::NotFound) => Vec::new(),
        Err(error) => return Err(error),
    };
    let directories = entries.into_iter().filter(|entry| entry.is_directory);
    Ok(directories.map(|entry| entry.name).collect())
}
