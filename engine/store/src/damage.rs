//! Damage that is met while the process runs: what it is, where the log goes on behind it, and the
//! hole it becomes.
//!
//! A hole declared here is as good as one of recovery: nothing is cut, the log takes no more
//! appends, a read in it is told so, and everything around it is served. It lasts until the process
//! ends, and the next start finds it again by itself: a log with holes is in no checkpoint, and the
//! sidecar that would spare the segment a scan is removed.
//!
//! Where the log goes on is decided by the evidence that recovery asks for (`resume`), with the end of
//! what was read as the landmark: a boundary that the index knows.

use highwater_base::disk::{DiskError, DiskOperation};
use highwater_base::mutants::mutant;
use highwater_base::{Offset, Timestamp};

use crate::batch_scan::BatchScan;
use crate::index::IndexEntry;
use crate::log::{Hole, Log, LogId};
use crate::log_file::LogFile;
use crate::read_only::{REFUSED, ReadOnly, View};
use crate::resume::{Damage, Resumption, resume};
use crate::segment::{HEADER_BLOCK_BYTES, Segment, SegmentHeaderError};
use crate::store::{Store, StoreEvent};
use crate::stretch::{Boundary, Stretch};

/// What a device says of bytes that it has lost: EIO, ENODATA, EBADMSG, EILSEQ, EUCLEAN. Anything
/// else (no descriptors, no memory) says nothing about them.
const LOST_BYTES: [i32; 5] = [5, 61, 74, 84, 117];

/// Whether a failed read means that the bytes are lost.
pub(crate) fn is_damage(error: DiskError) -> bool {
    match error {
        DiskError::NotFound => true,
        DiskError::Io(errno) => LOST_BYTES.contains(&errno) && !mutant("S57"),
        DiskError::Full | DiskError::Exists | DiskError::Denied(_) => false,
    }
}

/// Batches that are not what they must be, and where the log goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub at: Boundary,
    pub resumes: Boundary,
}

impl Store {
    /// What is wrong in a stretch whose bytes begin at `start`.
    pub(crate) fn damage_in(&self, stretch: &Stretch, bytes: &[u8], start: u64) -> Vec<Found> {
        let mut found: Vec<Found> = Vec::new();
        let mut at = stretch.from;
        while at.0 < stretch.to.0 {
            if let Some(header) = stretch.batch_at(bytes, start, at) {
                at = (at.0 + header.total_bytes() as u64, header.next_offset());
                continue;
            }
            let resumes = self.logs[stretch.log].resumption(stretch, (bytes, start), at);
            match found.last_mut() {
                Some(last) if last.resumes == at => last.resumes = resumes,
                _ => found.push(Found { at, resumes }),
            }
            at = resumes;
        }
        if at.1 < stretch.to.1 {
            let resumes = stretch.to;
            found.push(Found { at, resumes });
        }
        found
    }

    /// Makes holes of what was found.
    pub(crate) fn declare(&mut self, stretch: &Stretch, found: &[Found]) {
        let (log, partition) = (stretch.log, self.partition_log(stretch.log));
        let state = &mut self.logs[log];
        let mut declared = false;
        for damage in found {
            let hole = Hole {
                from: damage.at.1.0,
                to: damage.resumes.1.0,
            };
            if state.add_hole(stretch.segment_base, damage) {
                self.outbox.event(StoreEvent::Damaged {
                    log: partition,
                    hole,
                });
                declared = true;
            }
        }
        if !declared {
            return;
        }
        if partition != log {
            return self.note_corrupt_file(partition, stretch.segment_base);
        }
        // Should the log take appends again, they go into a file of their own.
        state.segments.close_active();
        if !mutant("S56") {
            // With it the next start would take the segment without a look.
            let directory = state.directory();
            let path = LogFile::Index(stretch.segment_base, stretch.epoch).path(&directory);
            self.request_in_background(log, DiskOperation::Remove { path });
        }
        // A repair will need that.
        self.leaves_journal(log);
    }

    /// The file holds another segment than its name says: nothing in it is of this log's place.
    pub(crate) fn foreign_segment(&mut self, stretch: &Stretch) {
        let log = stretch.log;
        let state = &mut self.logs[log];
        let settled = state.ends.settled();
        let segment = state.segments.at_base(stretch.segment_base);
        let segment = segment.expect("the log still has it");
        segment.unchecked = Default::default();
        let resumes = match segment.base_offset == settled.segment_base {
            true => (settled.position, settled.offset),
            false => (segment.end_position, segment.next_offset),
        };
        let found = Found {
            at: (HEADER_BLOCK_BYTES, stretch.segment_base),
            resumes,
        };
        self.declare(stretch, &[found]);
    }

    /// A header block that says nothing: its batches do.
    pub(crate) fn damaged_header(&mut self, stretch: &Stretch, error: SegmentHeaderError) {
        let name = self.file_name(stretch.file);
        let path = name.map_or_else(String::new, |name| name.path.clone());
        let log = self.partition_log(stretch.log);
        if log != stretch.log {
            self.note_corrupt_file(log, stretch.segment_base);
        }
        self.outbox
            .event(StoreEvent::DamagedHeader { log, path, error });
    }

    /// Somebody could not read what is at a position of a file, or met other bytes than there must
    /// be: nothing around it is sent before it was checked again. False when no log has the file.
    pub fn suspect(&mut self, path: &str, position: u64) -> bool {
        let Some(file) = self.files.find(path) else {
            return false;
        };
        let found = self.logs.iter().find_map(|(log, state)| {
            let mut segments = state.segments.iter();
            let segment = segments.find(|segment| segment.file.file == file)?;
            Some((log, segment.base_offset))
        });
        if let Some((log, base)) = found {
            self.suspect_in(log, base, position);
        }
        found.is_some()
    }

    /// Another replica received a corrupt batch at `offset`. The store verifies that batch from the device,
    /// declares a hole if it is corrupt there, and drops its copies in memory.
    ///
    /// A copy in the tail stays while it is not in the segment yet, or while the append window is in use; a
    /// later call drops it. An offset that the log does not have is ignored.
    pub fn distrust(&mut self, log: LogId, offset: Offset) {
        let Some(state) = self.logs.live(log) else {
            return;
        };
        let Some(segment) = state.segments.holding(offset) else {
            return;
        };
        let (base, file) = (segment.base_offset, segment.file.file);
        let entry = segment.index.floor_offset(base, offset);
        let position = entry.map_or(HEADER_BLOCK_BYTES, |at| segment.boundary(at).0);
        if offset >= segment.next_offset || mutant("S86") {
            return;
        }
        self.buffers.drop_chunks_of(file);
        self.drop_tail_through(log, offset);
        self.suspect_in(log, base, position);
    }

    /// Drops the tail buffers up to the one that holds `offset`, as far as the segment has their bytes.
    fn drop_tail_through(&mut self, log: LogId, offset: Offset) {
        while self.logs[log].tail.find(offset).is_some() {
            let state = &mut self.logs[log];
            let settled = state.ends.settled().offset;
            let is_writable = state.tail.written_buffers == 0 && !state.window_is_evictable();
            if is_writable || state.tail.buffers[0].end_offset > settled {
                return self.settle_soon(log);
            }
            let buffer = state.tail.pop_oldest().expect("one holds the offset");
            self.buffers.release(buffer);
        }
    }

    /// Checks the batches around a position now, and the rest of the segment when it is next read: the
    /// corruption may be in an earlier batch than the one that failed, and in more than one.
    pub(crate) fn suspect_in(&mut self, log: LogId, segment_base: Offset, position: u64) {
        let segment = self.logs[log].segments.at_base(segment_base);
        let segment = segment.expect("the log still has it");
        let before = segment.index.floor_position(position);
        let first = (HEADER_BLOCK_BYTES, segment_base);
        let from = before.map_or(first, |at| segment.boundary(at));
        segment.unchecked.add_all();
        self.check(log, from.1);
    }
}

impl Log {
    /// Where a stretch, whose bytes begin at `start`, goes on behind the damage at `at`.
    fn resumption(
        &self,
        stretch: &Stretch,
        (bytes, start): (&[u8], u64),
        at: Boundary,
    ) -> Boundary {
        let segment = self.segments.holding(stretch.segment_base);
        let segment = segment.expect("the stretch is of one of its segments");
        let damage = Damage {
            position: at.0,
            expected: at.1,
            epoch: stretch.epoch,
            base: stretch.segment_base,
            next: Some(stretch.to.1),
            durable: stretch.to.1,
            index: Some(&segment.index),
            boundaries: &[],
        };
        let read = ReadOnly(InMemory { bytes, start });
        let mut batches = BatchScan::new("", stretch.to.0);
        let resumed = resume(&mut batches, &read, &damage);
        match resumed.map(Resumption::batch) {
            Ok(Some((position, header))) => (position, Offset(header.base_offset)),
            Ok(None) | Err(_) => stretch.to,
        }
    }

    /// Declares a hole. False when it was known.
    fn add_hole(&mut self, segment_base: Offset, damage: &Found) -> bool {
        let is_new = self.holes.declare(damage.at.1, damage.resumes.1);
        // Of a batch that is damaged some records may be deleted.
        self.holes.forget_below(self.ends.start());
        if !is_new {
            return false;
        }
        let last_base = self.segments.last().map(|last| last.base_offset);
        let segment = self.segments.at_base(segment_base);
        let segment = segment.expect("the log still has it");
        segment.note_hole(damage, last_base == Some(segment_base));
        true
    }
}

/// What was read of a file, as a disk: nothing else can be asked of it.
pub(crate) struct InMemory<'a> {
    pub bytes: &'a [u8],
    pub start: u64,
}

impl View for InMemory<'_> {
    fn read(&self, _path: &str, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let from = offset.checked_sub(self.start).ok_or(REFUSED)?;
        let rest = self.bytes.get(from as usize..).unwrap_or_default();
        let len = rest.len().min(into.len());
        into[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }
}

impl Segment {
    /// The boundary of an index entry.
    pub(crate) fn boundary(&self, at: usize) -> Boundary {
        let entry = &self.index.entries()[at];
        let offset = self.base_offset.plus(i64::from(entry.relative_offset));
        (u64::from(entry.position), offset)
    }

    /// Where a hole begins, and, if batches may follow it, that a read can begin behind it.
    fn note_hole(&mut self, damage: &Found, takes_appends: bool) {
        if !self.hole_positions.contains(&damage.at) {
            self.hole_positions.push(damage.at);
        }
        let is_end = damage.resumes.0 >= self.end_position && !takes_appends;
        let entry = (!is_end).then(|| IndexEntry {
            relative_offset: (damage.resumes.1.0 - self.base_offset.0) as u32,
            position: damage.resumes.0 as u32,
            max_timestamp_before: self.max_timestamp_behind(damage.resumes.0),
        });
        self.index.skip(damage.at.0, damage.resumes.0, entry);
    }

    /// What the index says of the next batches: no less than what was before them.
    pub(crate) fn max_timestamp_behind(&self, position: u64) -> Timestamp {
        let entries = self.index.entries();
        let next = entries.partition_point(|entry| u64::from(entry.position) < position);
        let next = entries.get(next).map(|entry| entry.max_timestamp_before);
        next.unwrap_or(self.max_timestamp)
    }
}
