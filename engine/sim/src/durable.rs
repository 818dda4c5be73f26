//! The batches in the files of a disk, read without the store; and the bytes that recovery must leave as
//! they are: every batch below the durable end that the marks ledgers have for its partition.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::disk::BootDisk;
use highwater_base::limits::FRAME_BYTES_MAX;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, GenerationId, Offset};
use highwater_sim_disk::SimDisk;
use highwater_store::LedgerImage;
use highwater_store::generation::parse_directory;
use highwater_store::segment::HEADER_BLOCK_BYTES;

use crate::client::recycler;

/// The intact batches at the front of one segment file. There is at least one.
pub struct Stretch {
    pub path: String,
    pub offsets: Range<i64>,
    pub batches: Vec<BatchHeader>,
    pub end_position: u64,
}

/// The generation that a file belongs to, if any.
pub fn generation_of(path: &str) -> Option<GenerationId> {
    path.split('/').find_map(parse_directory)
}

/// Looks up every batch that is durable and not deleted, which shows that no mark is ahead of its data, and
/// makes the disk reject any change to them.
///
/// # Panics
/// When a mark covers records that are not on the disk.
pub fn protect(disk: &mut SimDisk, ledgers: &LedgerImage) {
    let all = disk.paths("topics/");
    let is_recycled = |path: &String| path["topics/".len()..].starts_with(recycler::PREFIX);
    for key in ledgers.keys() {
        let marks = ledgers.get(key).expect("the key is from there");
        let directory = format!("/{}/{}/", key.topic_id, key.partition.0);
        let paths = all.iter().filter(|path| path.contains(&directory));
        // A standalone node takes a whole generation even if it has not marked it.
        let whole = paths.clone().filter(|path| path.ends_with("/manifest"));
        let base = whole
            .filter_map(|path| generation_of(path))
            .map(|id| id.base);
        let (start, end) = (
            base.fold(marks.live_start(), Offset::max),
            marks.persisted_end,
        );
        let paths: Vec<&String> = paths
            .filter(|path| path.ends_with(".log") && generation_of(path).is_none())
            .collect();
        // The marks of a deleted topic may outlive its files. The final read finds a log that has vanished.
        if paths.iter().all(|path| is_recycled(path)) {
            continue;
        }
        let stretches = paths.into_iter();
        let stretches = stretches.filter_map(|path| stretch_of(disk, path.clone(), end));
        let mut stretches: Vec<Stretch> = stretches.collect();
        stretches.retain(|stretch| stretch.offsets.end > start.0);
        stretches.sort_by_key(|stretch| stretch.offsets.start);
        let mut next = start.0;
        for stretch in &stretches {
            assert!(
                stretch.offsets.start <= next,
                "{directory} is durable up to {} and has nothing at {next}",
                end.0
            );
            next = next.max(stretch.offsets.end);
            let to = stretch.end_position as usize;
            // The header block may be written again.
            disk.protect_path(&stretch.path, HEADER_BLOCK_BYTES as usize, to);
        }
        assert!(
            next >= end.0,
            "{directory} is durable up to {} and ends at {next}",
            end.0
        );
    }
}

/// The live segments of a topic that have batches, by partition directory and in the order of their
/// offsets.
pub fn logs_of(disk: &SimDisk, topic: &str) -> BTreeMap<String, Vec<Stretch>> {
    let mut logs: BTreeMap<String, Vec<Stretch>> = BTreeMap::new();
    for path in disk.paths(&format!("topics/{topic}/")) {
        let directory = path.rsplit_once('/').map_or("", |it| it.0).to_owned();
        if path.ends_with(".log")
            && generation_of(&path).is_none()
            && let Some(stretch) = stretch_of(disk, path, Offset(i64::MAX))
        {
            logs.entry(directory).or_default().push(stretch);
        }
    }
    for stretches in logs.values_mut() {
        stretches.sort_by_key(|stretch| stretch.offsets.start);
    }
    logs
}

/// The batches of a segment that end at or below `end`, if there are any.
pub fn stretch_of(disk: &SimDisk, path: String, end: Offset) -> Option<Stretch> {
    let mut position = HEADER_BLOCK_BYTES;
    let mut batches: Vec<BatchHeader> = Vec::new();
    loop {
        let mut bytes = [0; HEADER_BYTES];
        let read = disk.read(&path, position, &mut bytes);
        let read = read.expect("the file is there");
        let Ok(header) = BatchHeader::parse(&bytes[..read]) else {
            break;
        };
        let last = batches.last();
        let follows = last.is_none_or(|it| it.next_offset().0 == header.base_offset);
        if !follows || header.next_offset() > end || header.total_bytes() > FRAME_BYTES_MAX {
            break;
        }
        // A batch that was torn may have a whole header.
        let mut batch = vec![0; header.total_bytes()];
        let read = disk.read(&path, position, &mut batch);
        let is_whole = header.verify_crc(&batch[..read.expect("the file is there")]);
        if is_whole.is_err() {
            break;
        }
        position += header.total_bytes() as u64;
        batches.push(header);
    }
    Some(Stretch {
        path,
        offsets: batches.first()?.base_offset..batches.last()?.next_offset().0,
        batches,
        end_position: position,
    })
}
