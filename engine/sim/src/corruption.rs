//! Corrupts the files of one disk: segments, journals, the marks, the metadata log and the vote. Each
//! function returns what it has changed, for the trace.

use std::ops::Range;

use highwater_base::Offset;
use highwater_base::disk::BootDisk;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::prng::Prng;
use highwater_meta::{METADATA_TOPIC, METADATA_TOPIC_ID};
use highwater_sim_disk::SimDisk;
use highwater_sim_disk::pages::SECTOR;
use highwater_store::LedgerImage;
use highwater_store::inspect::PartitionPlace;
use highwater_store::journal;
use highwater_store::journal::block::{Entry, decode};
use highwater_store::segment::HEADER_BLOCK_BYTES;
use highwater_store::spare::Spare;

use crate::client::TOPIC;
use crate::durable::{Stretch, generation_of, logs_of, stretch_of};
use crate::shape::pick;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topics whose segments are corrupted.
pub const TOPICS: [&str; 3] = [TOPIC, OFFSETS_TOPIC, METADATA_TOPIC];
const BLOCK: u64 = BLOCK_BYTES as u64;

/// Flips a bit within a range of a file, or zeroes the part of the range that is in one sector.
pub fn corrupt(disk: &mut SimDisk, path: &str, range: Range<u64>, prng: &mut Prng) -> String {
    let position = range.start + prng.below(range.end - range.start);
    if prng.chance(2, 3) {
        let bit = (position % BLOCK * 8 + prng.below(8)) as usize;
        disk.flip(path, position / BLOCK, bit);
        return format!("a bit flips at {position} of {path}");
    }
    let sector = position - position % SECTOR as u64;
    let (from, to) = (sector, range.end.min(sector + SECTOR as u64));
    let (start, length) = ((from % BLOCK) as usize, (to - from) as usize);
    disk.damage_block(path, from / BLOCK, |it| it[start..start + length].fill(0));
    format!("{from}..{to} of {path} is zeroed")
}

fn marks_of(disk: &SimDisk) -> LedgerImage {
    LedgerImage::read(&disk.after_power_loss()).expect("the disk can be read")
}

/// The part of a segment that lies below the mark of its log.
fn marked_part(disk: &SimDisk, marks: &LedgerImage, stretch: &Stretch) -> Option<Stretch> {
    let place = PartitionPlace::of(stretch.path.rsplit_once('/')?.0)?;
    let end = marks.get(&place.key?)?.persisted_end;
    stretch_of(disk, stretch.path.clone(), end)
}

/// Corrupts up to three places below the marks, in any segments of these topics.
pub fn in_segments(disk: &mut SimDisk, topics: &[&str], prng: &mut Prng) -> Vec<String> {
    let logs = topics.iter().flat_map(|it| logs_of(disk, it).into_values());
    let segments: Vec<Stretch> = logs.flatten().collect();
    let (marks, mut changes) = (marks_of(disk), Vec::new());
    for _ in 0..segments.len().min(1 + prng.below(3) as usize) {
        let segment = &segments[prng.below(segments.len() as u64) as usize];
        if let Some(marked) = marked_part(disk, &marks, segment) {
            let range = HEADER_BLOCK_BYTES..marked.end_position;
            changes.push(corrupt(disk, &marked.path, range, prng));
        }
    }
    changes
}

/// Corrupts or removes a file of a generation that the marks name, or removes the whole generation.
pub fn in_generation(disk: &mut SimDisk, may_remove: bool, prng: &mut Prng) -> Option<String> {
    let marks = marks_of(disk);
    let named = Vec::from_iter(marks.keys().filter_map(|key| marks.get(key)?.generation));
    let mut paths = disk.paths(&format!("topics/{TOPIC}/"));
    paths.retain(|path| generation_of(path).is_some_and(|id| named.contains(&id)));
    let path = (!paths.is_empty()).then(|| pick(prng, &paths))?;
    let (directory, _) = path.rsplit_once('/')?;
    if may_remove && prng.chance(1, 3) {
        let path = pick(prng, &[&path, &path, directory]);
        disk.remove(path).expect("it is in memory");
        return Some(format!("{path} is removed"));
    }
    let Some(stretch) = stretch_of(disk, path.clone(), Offset(i64::MAX)) else {
        disk.damage(&path, |bytes| bytes[prng.below(64) as usize] ^= 1);
        return Some(format!("a bit flips in {path}"));
    };
    Some(corrupt(
        disk,
        &path,
        HEADER_BLOCK_BYTES..stretch.end_position,
        prng,
    ))
}

/// Corrupts one of the last batches of each log of these topics, whether a mark covers it or not.
pub fn in_tails(disk: &mut SimDisk, topics: &[&str], prng: &mut Prng) -> Vec<String> {
    let logs = topics.iter().flat_map(|it| logs_of(disk, it).into_values());
    let last_segments: Vec<Stretch> = logs.filter_map(|mut it| it.pop()).collect();
    let mut changes = Vec::new();
    for segment in last_segments {
        let last = segment.batches.iter().rev().take(pick(prng, &[1, 1, 3]));
        let bytes: u64 = last.map(|it| it.total_bytes() as u64).sum();
        let range = segment.end_position - bytes..segment.end_position;
        changes.push(corrupt(disk, &segment.path, range, prng));
    }
    changes
}

/// Flips a bit in a journal block that is not released: one whose entries the marks cover, or one of the
/// others, which are the newest. No process has the journal open.
pub fn in_journal(disk: &mut SimDisk, is_below_marks: bool, prng: &mut Prng) -> Option<String> {
    let ledgers = marks_of(disk);
    let is_marked = |entry: &Entry<'_>| {
        ledgers.get(&entry.segment.key).is_some_and(|marks| {
            marks.persisted_end > entry.segment.base_offset
                && marks.position >= entry.position + entry.bytes.len() as u32
        })
    };
    let mut found = Vec::new();
    for path in disk.paths(journal::DIRECTORY) {
        for number in disk.written_blocks(&path) {
            let mut block = [0; BLOCK_BYTES];
            let read = disk.read(&path, number * BLOCK, &mut block);
            if let Some((header, entries)) = decode(&block[..read.expect("the file is there")])
                && header.run >= ledgers.newest_run()
                && header.sequence >= ledgers.journal_released(header.core, header.run)
                && entries.iter().all(is_marked) == is_below_marks
            {
                found.push((path.clone(), number));
            }
        }
    }
    let (path, number) = (!found.is_empty()).then(|| pick(prng, &found))?;
    disk.flip(&path, number, prng.below(8 * BLOCK) as usize);
    Some(format!("a bit flips in block {number} of {path}"))
}

/// Empties all marks ledgers, or corrupts one block of them: in one file, or in every file that has it.
pub fn in_marks(disk: &mut SimDisk, prng: &mut Prng) -> Vec<String> {
    let paths = disk.paths("marks/");
    if prng.chance(1, 2) || paths.is_empty() {
        paths.iter().for_each(|it| disk.damage(it, Vec::clear));
        return vec!["all marks ledgers are emptied".to_owned()];
    }
    let first = pick(prng, &paths);
    let blocks = disk.written_blocks(&first);
    let Some(block) = (!blocks.is_empty()).then(|| pick(prng, &blocks)) else {
        return Vec::new();
    };
    let is_everywhere = prng.chance(2, 3);
    let mut changes = Vec::new();
    for path in paths.iter().filter(|it| is_everywhere || **it == first) {
        if disk.written_blocks(path).contains(&block) {
            changes.push(corrupt(disk, path, block * BLOCK..block * BLOCK + 64, prng));
        }
    }
    changes
}

/// Whether all marks ledgers are empty.
pub fn has_no_marks(disk: &SimDisk) -> bool {
    let paths = disk.paths("marks/");
    paths.iter().all(|it| disk.written_blocks(it).is_empty())
}

/// Removes the vote, if it has a spare, or the metadata log, if the marks show that it had records.
pub fn remove_metadata(disk: &mut SimDisk, prng: &mut Prng) -> Option<String> {
    let has_marked_records = |disk: &SimDisk| {
        let ledgers = LedgerImage::read(disk).expect("the disk can be read");
        let key = ledgers.keys().find(|key| key.topic_id == METADATA_TOPIC_ID);
        let marks = key.and_then(|key| ledgers.get(key));
        marks.is_some_and(|it| it.persisted_end > it.log_start)
    };
    let path = match prng.below(2) {
        0 if Spare::read(disk, "vote").is_some() => "vote".to_owned(),
        1 if has_marked_records(disk) => format!("topics/{METADATA_TOPIC}"),
        _ => return None,
    };
    disk.remove(&path).expect("it is in memory");
    Some(format!("{path} is removed"))
}
