//! What recovery must leave as it is: every batch below the durable end that the marks ledgers tell of its
//! partition. Before a start these bytes are looked up, which shows that no mark is ahead of its data, and
//! the disk is told to refuse their change.

use std::ops::Range;

use highwater_base::disk::BootDisk;
use highwater_base::limits::FRAME_BYTES_MAX;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Offset};
use highwater_sim_disk::SimDisk;
use highwater_store::segment::HEADER_BLOCK_BYTES;
use highwater_store::{LedgerImage, PartitionKey};

/// Batches at the front of one segment's file.
pub struct Stretch {
    pub path: String,
    pub offsets: Range<i64>,
    pub end_position: u64,
}

/// Protects every batch that is durable and not deleted.
///
/// # Panics
/// When a mark tells of records that are not on the disk.
pub fn protect(disk: &mut SimDisk, ledgers: &LedgerImage) {
    let keys: Vec<&PartitionKey> = ledgers.keys().collect();
    for key in keys {
        let marks = ledgers.get(key).expect("the key is from there");
        let (start, end) = (marks.log_start, marks.persisted_end);
        let directory = format!("/{}/{}/", key.topic_id, key.partition.0);
        let paths = disk.paths("topics/").into_iter();
        let paths = paths.filter(|path| path.contains(&directory) && path.ends_with(".log"));
        let stretches = paths.filter_map(|path| stretch_of(disk, path, end));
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

/// How far behind the beginning of its batch a byte of a segment is.
pub fn place_in_batch(disk: &SimDisk, path: &str, position: u64) -> u64 {
    let mut begins_at = HEADER_BLOCK_BYTES;
    loop {
        let mut bytes = [0; HEADER_BYTES];
        let read = disk.read(path, begins_at, &mut bytes);
        let header = BatchHeader::parse(&bytes[..read.expect("the file is there")]);
        let ends_at = begins_at + header.expect("a batch has the byte").total_bytes() as u64;
        if position < ends_at {
            return position - begins_at;
        }
        begins_at = ends_at;
    }
}

/// The batches of a segment that end at or below `end`, if there are any.
pub fn stretch_of(disk: &SimDisk, path: String, end: Offset) -> Option<Stretch> {
    let mut position = HEADER_BLOCK_BYTES;
    let mut offsets: Option<Range<i64>> = None;
    loop {
        let mut bytes = [0; HEADER_BYTES];
        let read = disk.read(&path, position, &mut bytes);
        let read = read.expect("the file is there");
        let Ok(header) = BatchHeader::parse(&bytes[..read]) else {
            break;
        };
        let follows = offsets
            .as_ref()
            .is_none_or(|it| it.end == header.base_offset);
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
        let from = offsets.map_or(header.base_offset, |it| it.start);
        offsets = Some(from..header.next_offset().0);
        position += header.total_bytes() as u64;
    }
    Some(Stretch {
        path,
        offsets: offsets?,
        end_position: position,
    })
}
