//! The directory thread's part of an erasure. It judges files by their names, so it needs to read no
//! record, and corrupt or compressed ones cannot hide a value.
//!
//! It removes only what no log uses: entries of the quarantine, and superseded files. A directory that
//! cannot be listed counts as a copy.

use std::collections::BTreeMap;

use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};
use highwater_base::mutants::mutant;
use highwater_base::{Offset, TopicId};
use highwater_meta::image::tiers::is_enabled;
use highwater_store::generation::parse_directory;
use highwater_store::log_file::LogFile;

use crate::base::erasure::{Bounds, Findings, FoundCopy, Order, Place, Subject};
use crate::base::quarantine::{DIRECTORY, Entry, Note, Reason};

const TOPICS: &str = "topics";
/// A generation's files lie three directories below an entry of the quarantine.
const LEVELS_MAX: u32 = 4;

struct Search<'a> {
    disk: &'a mut dyn BootDisk,
    order: &'a Order,
    may_remove: bool,
    findings: Findings,
}

/// `bounds` has the partitions for which the order has no extent.
pub(super) fn search(
    disk: &mut dyn BootDisk,
    order: &Order,
    mut bounds: BTreeMap<u32, Bounds>,
    may_remove: bool,
) -> Findings {
    let mut search = Search {
        disk,
        order,
        may_remove,
        findings: Findings::default(),
    };

    // Files move from their topic to the quarantine, so that is searched last.
    match &order.subject {
        Subject::Topic {
            name, id, extents, ..
        } => {
            bounds.extend(
                extents
                    .iter()
                    .map(|(partition, extent)| (*partition, Bounds::from(*extent))),
            );
            search.topic(&format!("{TOPICS}/{name}/{id}"), &bounds);
            // A purge has no extents, and is not about earlier topics.
            if !extents.is_empty() {
                search.earlier_topics(name, *id);
            }
        }
        Subject::Deleted(_) => search.deleted_topics(),
    }
    search.quarantine();
    search.findings
}

impl Search<'_> {
    fn note(&mut self, partition: Option<u32>, detail: String) {
        let copy = FoundCopy::new(Place::Replica, partition, detail);
        self.findings.copies.push(copy);
    }

    fn list(&mut self, path: &str) -> Vec<DirectoryEntry> {
        self.disk.list(path).unwrap_or_else(|error| {
            if error != DiskError::NotFound {
                self.note(None, format!("{path} cannot be listed: {error}"));
            }
            Vec::new()
        })
    }

    fn bytes_of(&mut self, path: &str, entry: &DirectoryEntry, levels: u32) -> u64 {
        if !entry.is_directory || levels == 0 {
            return entry.size_bytes;
        }
        let children = self.list(path).into_iter();
        children
            .map(|child| self.bytes_of(&format!("{path}/{}", child.name), &child, levels - 1))
            .sum()
    }

    fn topic(&mut self, path: &str, bounds: &BTreeMap<u32, Bounds>) {
        for directory in self.list(path) {
            if let Ok(partition) = directory.name.parse() {
                let bounds = bounds.get(&partition).copied().unwrap_or_default();
                self.partition(&format!("{path}/{partition}"), partition, bounds);
            }
        }
    }

    fn partition(&mut self, directory: &str, partition: u32, bounds: Bounds) {
        for entry in self.list(directory) {
            let path = format!("{directory}/{}", entry.name);
            let is_former = if let Some(generation) = parse_directory(&entry.name) {
                let files = self.list(&path);
                generation.base < bounds.generation_base
                    || files
                        .iter()
                        .any(|file| begins_before(file, bounds.generation_from))
            } else {
                begins_before(&entry, bounds.live_from)
            };

            if is_former {
                self.note(Some(partition), format!("{path} is not removed yet"));
            } else if entry.name.ends_with(".superseded") {
                // Recovery could not place it, so it may have records that the log lacks.
                self.set_aside(path, &entry, true, true);
            }
        }
    }

    /// A node that has not applied a deletion yet still has the topic's partitions.
    fn deleted_topics(&mut self) {
        for topic in self.list(TOPICS).iter().filter(|it| it.is_directory) {
            let parent = format!("{TOPICS}/{}", topic.name);
            for directory in self.list(&parent) {
                let path = format!("{parent}/{}", directory.name);
                let id = TopicId::parse(&directory.name);
                if id.is_some_and(|id| self.order.subject.has(id)) && !self.list(&path).is_empty() {
                    self.note(None, format!("{path} is not removed yet"));
                }
            }
        }
    }

    /// Reports the files of other topics that had this name. A restore or a mirror may have copied their
    /// records, but they may also have the last copy of others, so they stay.
    fn earlier_topics(&mut self, name: &str, current: TopicId) {
        let mut details = Vec::new();
        let parent = format!("{TOPICS}/{name}");
        for directory in self.list(&parent) {
            let path = format!("{parent}/{}", directory.name);
            let is_earlier = TopicId::parse(&directory.name).is_some_and(|id| id != current);
            if is_earlier && !self.list(&path).is_empty() {
                details.push(format!("is not removed from {path} yet"));
            }
        }

        for directory in self.list(DIRECTORY) {
            let Some(entry) = Entry::parse(&directory.name).filter(|it| it.topic_id != current)
            else {
                continue;
            };
            let children = self.list(&entry.path());
            if !children.iter().any(|it| it.is_directory && it.name == name) {
                continue;
            }
            details.push(
                if entry.reason == Reason::Deleted && self.was_tiered(entry) {
                    format!(
                        "is in {}; run `highwater tier purge --deleted`",
                        entry.path()
                    )
                } else {
                    format!(
                        "is in quarantine; run `highwater log quarantine purge DIR {entry}` there"
                    )
                },
            );
        }

        self.findings.copies.extend(details.iter().map(|detail| {
            let detail = format!("an earlier topic {name} {detail}");
            FoundCopy::new(Place::EarlierTopic, None, detail)
        }));
    }

    fn quarantine(&mut self) {
        for directory in self.list(DIRECTORY) {
            let Some(entry) = Entry::parse(&directory.name) else {
                continue;
            };
            let may_be_last = match (&self.order.subject, entry.reason) {
                (_, Reason::Restoring) => continue,
                (Subject::Deleted(_), reason) => {
                    if reason == Reason::Deleted && self.was_tiered(entry) {
                        self.findings.deleted_topics.insert(entry.topic_id);
                    }
                    false
                }
                (
                    Subject::Topic {
                        had_unclean_election,
                        ..
                    },
                    Reason::Moved | Reason::Truncated,
                ) => *had_unclean_election,
                (Subject::Topic { .. }, Reason::Deleted | Reason::Unknown | Reason::Corrupt) => {
                    true
                }
            };

            if self.order.subject.has(entry.topic_id)
                || self.findings.deleted_topics.contains(&entry.topic_id)
            {
                // A core may be moving files into an entry that is newer than its inspection.
                let is_complete = entry.since_ms < self.order.began_ms;
                self.set_aside(entry.path(), &directory, may_be_last, is_complete);
            }
        }
    }

    /// The metadata forgets a deleted topic once the bucket is purged, but its note has its settings.
    /// Tiered storage can be turned off only with `remote.log.delete.on.disable=true`.
    fn was_tiered(&self, entry: Entry) -> bool {
        let note = Note::read(&*self.disk, entry).ok();
        let is_turned_off = |(key, value): &(String, String)| {
            key == "remote.log.delete.on.disable" && value == "true"
        };
        note.is_some_and(|note| is_enabled(&note.config) || note.config.iter().any(is_turned_off))
    }

    fn set_aside(
        &mut self,
        path: String,
        entry: &DirectoryEntry,
        may_be_last: bool,
        is_complete: bool,
    ) {
        let mut copy = FoundCopy {
            bytes: self.bytes_of(&path, entry, LEVELS_MAX),
            may_be_last,
            ..FoundCopy::new(Place::SetAside, None, path)
        };

        let is_accepted = !may_be_last || self.order.accepts_loss || mutant("K38");
        if self.may_remove && is_complete && is_accepted {
            match self.disk.remove(&copy.detail) {
                Ok(()) => copy.is_removed = true,
                Err(error) => copy.detail += &format!(" cannot be removed: {error}"),
            }
        }
        self.findings.copies.push(copy);
    }
}

fn begins_before(file: &DirectoryEntry, offset: Offset) -> bool {
    matches!(LogFile::parse(&file.name), Some(LogFile::Segment(base, _)) if base < offset)
}
