//! Which file gets the bytes that a journal has for a segment.
//!
//! If the segment has begun in the journal, a crash may have left its file missing, empty, or without a
//! header. A replay completes or makes that file, and never replaces one that holds anything.

use std::collections::BTreeMap;

use highwater_base::TopicId;
use highwater_base::disk::BootDisk;
use highwater_base::limits::BLOCK_BYTES;

use super::block::{Beginning, SegmentName};
use super::image::{Found, JournalError, Patches, at, list};
use crate::batch_scan::BatchScan;
use crate::log_file::LogFile;
use crate::segment::{
    HEADER_BLOCK_BYTES, SegmentHeader, TOPICS_DIRECTORY, block_ceil, block_floor,
    partition_directory,
};

/// A file, and what a replay writes into it.
#[derive(Debug)]
pub(super) struct Target {
    pub size_bytes: u64,
    /// The replay makes it, in place of any blank file of that name.
    pub is_new: bool,
    pub patches: Patches,
}

/// Finds the files of segments.
pub(super) struct Targets<'a> {
    boot: &'a dyn BootDisk,
    topics: BTreeMap<TopicId, String>,
    /// No new file has got this number of a prepared file yet, nor a higher one.
    next_number: u32,
}

impl<'a> Targets<'a> {
    pub fn new(boot: &'a dyn BootDisk) -> Result<Targets<'a>, JournalError> {
        let mut topics = BTreeMap::new();
        for topic in list(boot, TOPICS_DIRECTORY)?
            .iter()
            .filter(|it| it.is_directory)
        {
            let ids = list(boot, &format!("{TOPICS_DIRECTORY}/{}", topic.name))?;
            let ids = ids.iter().filter_map(|id| TopicId::parse(&id.name));
            topics.extend(ids.map(|id| (id, topic.name.clone())));
        }
        Ok(Targets {
            boot,
            topics,
            next_number: 0,
        })
    }

    /// The path and the target of a segment. `None` if it has no file: it was deleted, or recovery will
    /// report it.
    pub fn choose(
        &mut self,
        segment: SegmentName,
        found: Found,
    ) -> Result<Option<(String, Target)>, JournalError> {
        let Found {
            beginning,
            mut patches,
        } = found;
        let known = self.topics.get(&segment.key.topic_id).map(String::as_str);
        let topic = known.or(beginning.as_ref().map(|it| &*it.topic));
        let (Some(topic), Some((position, bytes))) = (topic, patches.0.last_key_value()) else {
            return Ok(None);
        };
        let directory = partition_directory(topic, segment.key.topic_id, segment.key.partition);
        let needed_bytes = block_ceil(position + bytes.len() as u64);

        let prepared = beginning.as_ref().and_then(|it| it.prepared);
        let mut existing = self.largest_file(&directory, segment, prepared)?;
        if let Some(beginning) = &beginning {
            patches.0.insert(0, header_block(segment, beginning));
            existing.take_if(|(size_bytes, _)| *size_bytes < needed_bytes);
        }

        let is_new = existing.is_none();
        let (size_bytes, path) = match existing {
            Some(file) => file,
            None if beginning.is_some() => (needed_bytes, self.new_path(&directory, segment)?),
            None => return Ok(None),
        };
        Ok(Some((
            path,
            Target {
                size_bytes,
                is_new,
                patches,
            },
        )))
    }

    /// The size and path of a segment's file, under its final name or a prepared one. A header that can be
    /// read has the last word.
    fn largest_file(
        &self,
        directory: &str,
        segment: SegmentName,
        prepared: Option<u32>,
    ) -> Result<Option<(u64, String)>, JournalError> {
        let SegmentName {
            key,
            base_offset,
            epoch,
        } = segment;
        let mut largest = None;
        for entry in list(self.boot, directory)?
            .iter()
            .filter(|it| !it.is_directory)
        {
            let is_named = match LogFile::parse(&entry.name) {
                Some(LogFile::Prepared(number)) => prepared == Some(number),
                Some(name) if name == LogFile::Segment(base_offset, epoch) => true,
                _ => continue,
            };

            let path = format!("{directory}/{}", entry.name);
            let mut file = BatchScan::new(&path, HEADER_BLOCK_BYTES);
            let header =
                SegmentHeader::decode(file.raw(self.boot, 0, BLOCK_BYTES).map_err(at(&path))?);
            let says = header.map(|it| (it.topic_id, it.partition, it.base_offset, it.epoch));
            if says.map_or(is_named, |it| {
                it == (key.topic_id, key.partition, base_offset, epoch)
            }) {
                largest = largest.max(Some((block_floor(entry.size_bytes), path)));
            }
        }
        Ok(largest)
    }

    /// The segment's final name, unless a file with any content has that. Then recovery chooses.
    fn new_path(&mut self, directory: &str, segment: SegmentName) -> Result<String, JournalError> {
        let name = LogFile::Segment(segment.base_offset, segment.epoch);
        let path = name.path(directory);
        let mut is_taken = false;
        for entry in list(self.boot, directory)? {
            match LogFile::parse(&entry.name) {
                Some(LogFile::Prepared(number)) => {
                    self.next_number = self.next_number.max(number.saturating_add(1));
                }
                Some(other) if other == name => {
                    let mut file = BatchScan::new(&path, entry.size_bytes);
                    is_taken = entry.is_directory
                        || file.first_nonzero(self.boot, 0, entry.size_bytes) != Ok(None);
                }
                _ => {}
            }
        }
        if !is_taken {
            return Ok(path);
        }

        let number = self.next_number;
        self.next_number = number.saturating_add(1);
        Ok(LogFile::Prepared(number).path(directory))
    }
}

fn header_block(segment: SegmentName, beginning: &Beginning) -> Vec<u8> {
    let header = SegmentHeader {
        cluster_id: beginning.cluster_id,
        topic_id: segment.key.topic_id,
        partition: segment.key.partition,
        epoch: segment.epoch,
        base_offset: segment.base_offset,
        prev_epoch: beginning.prev_epoch,
        prev_end: segment.base_offset,
    };
    let mut block = vec![0; BLOCK_BYTES];
    header.encode(&mut block);
    block
}
