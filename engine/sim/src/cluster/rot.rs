//! Bits flip on the disk of a node, in segments that take no more records and in its journals. It is always
//! the same node: what it has lost the others have.
//! Now and then its vote or its whole metadata log is gone as well.

use std::collections::BTreeMap;

use highwater_base::Offset;
use highwater_base::disk::BootDisk;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::prng::Prng;
use highwater_meta::{METADATA_TOPIC, METADATA_TOPIC_ID};
use highwater_sim_disk::SimDisk;
use highwater_store::LedgerImage;
use highwater_store::inspect::PartitionPlace;
use highwater_store::journal;
use highwater_store::journal::block::{Entry, decode};
use highwater_store::segment::HEADER_BLOCK_BYTES;
use highwater_store::spare::Spare;

use super::guests;
use crate::durable::stretch_of;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const FLIPS_MAX: u64 = 3;

/// Flips a few bits; how many.
pub fn flip_bits(disk: &mut SimDisk, prng: &mut Prng) -> u64 {
    let mut partitions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for topic in [guests::TOPIC, OFFSETS_TOPIC, METADATA_TOPIC] {
        for path in disk.paths(&format!("topics/{topic}/")) {
            let (directory, name) = path.rsplit_once('/').expect("it is in a directory");
            if name.ends_with(".log") && name.starts_with(|first: char| first.is_ascii_digit()) {
                partitions
                    .entry(directory.to_owned())
                    .or_default()
                    .push(path);
            }
        }
    }
    let mut sealed: Vec<String> = Vec::new();
    for (_, mut paths) in partitions {
        paths.sort();
        paths.pop();
        sealed.extend(paths);
    }
    let mut flipped = 0;
    for _ in 0..prng.below(FLIPS_MAX + 1) {
        let Some(path) = sealed.get(prng.below(sealed.len().max(1) as u64) as usize) else {
            break;
        };
        if let Some(batches) = stretch_of(disk, path.clone(), Offset(i64::MAX)) {
            let bytes = batches.end_position - HEADER_BLOCK_BYTES;
            let position = HEADER_BLOCK_BYTES + prng.below(bytes);
            let block_bytes = BLOCK_BYTES as u64;
            let bit = (position % block_bytes * 8 + prng.below(8)) as usize;
            if is_marked(disk, path, position) {
                disk.flip(path, position / block_bytes, bit);
                flipped += 1;
            }
        }
    }
    flipped
}

/// Whether a byte of a segment lies below the mark of its log. Behind that damage is taken for a torn tail,
/// which the fault model says.
fn is_marked(disk: &SimDisk, path: &str, position: u64) -> bool {
    let ledgers = LedgerImage::read(&disk.after_power_loss()).expect("the disk is well");
    let place = path
        .rsplit_once('/')
        .and_then(|it| PartitionPlace::of(it.0));
    let marks = place.and_then(|place| ledgers.get(&place.key?));
    let marked = marks.and_then(|marks| stretch_of(disk, path.to_owned(), marks.persisted_end));
    marked.is_some_and(|batches| position < batches.end_position)
}

/// Takes away the vote or the metadata log, or nothing. Only what the disk can miss is taken.
pub fn lose_files(disk: &mut SimDisk, prng: &mut Prng) {
    let has_marked_records = |disk: &SimDisk| {
        let ledgers = LedgerImage::read(disk).expect("the disk is well");
        let key = ledgers.keys().find(|key| key.topic_id == METADATA_TOPIC_ID);
        let marks = key.and_then(|key| ledgers.get(key));
        marks.is_some_and(|it| it.persisted_end > it.log_start)
    };
    let path = match prng.below(4) {
        0 if Spare::read(disk, "vote").is_some() => "vote".to_owned(),
        1 if has_marked_records(disk) => format!("topics/{METADATA_TOPIC}"),
        _ => return,
    };
    disk.remove(&path).expect("it is in memory");
}

/// Flips a bit in a block of a journal that no process has open; whether there was one. The
/// marks know of all that is in it: behind them nothing tells damage from a torn write.
pub fn flip_in_journal(disk: &mut SimDisk, prng: &mut Prng) -> bool {
    let ledgers = LedgerImage::read(&disk.after_power_loss()).expect("the disk is well");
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
            let read = disk.read(&path, number * BLOCK_BYTES as u64, &mut block);
            if let Some((header, entries)) = decode(&block[..read.expect("the file is there")])
                && header.sequence >= ledgers.journal_released(header.core, header.run)
                && entries.iter().all(is_marked)
            {
                found.push((path.clone(), number));
            }
        }
    }
    if found.is_empty() {
        return false;
    }
    let (path, number) = found.swap_remove(prng.below(found.len() as u64) as usize);
    disk.flip(&path, number, prng.below(8 * BLOCK_BYTES as u64) as usize);
    true
}
