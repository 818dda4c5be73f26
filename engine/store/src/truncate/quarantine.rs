//! Copies of truncated bytes, in `quarantine/{unix ms}-truncated-{topic id}/{topic}/{partition}/`.
//!
//! A copy is a segment file that begins at the first truncated offset, so `highwater log dump` reads it.
//! The bytes are read into memory before they are truncated. Writing them must never hold up a node:
//!
//! * A truncation at run time waits for its copy only while few copies are being written. When many logs
//!   are truncated at once, the other copies are written afterwards, one at a time.
//! * Recovery's copies are written after startup, so they cannot take the space that startup needs.
//! * A copy that finds no memory or no disk space is discarded, and the host logs that.
//!
//! A crash loses the copies that are still in memory. Each core removes its entries when they expire, or
//! earlier to stay within [`DISK_BYTES_MAX`]; core 0 also has the entries of earlier runs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use highwater_base::disk::{BootDisk, DiskError, DiskOperation};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::{AlignedBuffer, ClusterId, CoreId, Epoch, Now, Offset, TopicId};

use crate::log::{Log, LogEnd, LogId};
use crate::log_file::LogFile;
use crate::segment::{
    HEADER_BLOCK_BYTES, NO_PREVIOUS_EPOCH, SegmentHeader, block_ceil, block_floor,
};
use crate::store::{Store, StoreEvent};
use crate::tokens::{TokenKind, token};

const DIRECTORY: &str = "quarantine";
/// Between the time and the topic id in the name of an entry.
const REASON: &str = "-truncated-";

/// Of each segment, the first so many truncated bytes are kept.
const COPY_BYTES_MAX: u64 = 8 << 20;
/// Copies in the memory of a core.
const MEMORY_BYTES_MAX: u64 = 32 << 20;
/// Copies on disk, for each core.
const DISK_BYTES_MAX: u64 = 256 << 20;
/// Writes that truncations wait for. They share a thread with the creation of segments.
const AWAITED_WRITES_MAX: usize = 4;
/// Copies of one topic share an entry for so long. The wall clock is also checked this often.
const ENTRY_MS: u64 = 60_000;

/// Bytes that were truncated from one segment, for the host's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncatedBytes {
    /// Of the partition.
    pub directory: String,
    pub from: Offset,
    /// The offset after the last one. Recovery does not know it.
    pub to: Option<Offset>,
    pub bytes: u64,
    /// How many of them the copy has, if there is one.
    pub kept_bytes: u64,
}

#[derive(Debug)]
struct SegmentCopy {
    truncated: TruncatedBytes,
    topic: Rc<str>,
    header: SegmentHeader,
    /// The file, from its header block on.
    content: Vec<u8>,
}

impl SegmentCopy {
    fn new(
        (cluster_id, log): (ClusterId, &Log),
        (epoch, from, to): (Epoch, Offset, Option<Offset>),
        positions: &Range<u64>,
    ) -> SegmentCopy {
        let bytes = positions.end - positions.start;
        SegmentCopy {
            truncated: TruncatedBytes {
                directory: log.directory(),
                from,
                to,
                bytes,
                kept_bytes: bytes.min(COPY_BYTES_MAX),
            },
            topic: Rc::clone(&log.topic),
            header: SegmentHeader {
                cluster_id,
                topic_id: log.key.topic_id,
                partition: log.key.partition,
                epoch,
                base_offset: from,
                prev_epoch: NO_PREVIOUS_EPOCH,
                prev_end: from,
            },
            content: Vec::new(),
        }
    }

    fn file_bytes(&self) -> u64 {
        HEADER_BLOCK_BYTES + block_ceil(self.truncated.kept_bytes)
    }

    fn fill(&mut self, bytes: &[u8]) {
        self.content = vec![0; self.file_bytes() as usize];
        let (header, rest) = self.content.split_at_mut(BLOCK_BYTES);
        self.header.encode(header);
        rest[..bytes.len()].copy_from_slice(bytes);
    }
}

/// A disk request for a copy.
#[derive(Debug)]
enum Request {
    /// The copy begins at this position in the buffer.
    Read(LogId, Rc<AlignedBuffer>, usize),
    /// To this path. A log may wait for it.
    Write(Option<LogId>, String),
}

/// A directory in quarantine.
#[derive(Debug)]
struct Entry {
    since_ms: i64,
    topic_id: TopicId,
    bytes: u64,
}

impl Entry {
    fn path(&self) -> String {
        format!("{DIRECTORY}/{}{REASON}{}", self.since_ms, self.topic_id)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// Copies whose write has not begun.
    queued: VecDeque<SegmentCopy>,
    /// Copies that recovery could not make.
    discarded: Vec<(SegmentCopy, String)>,
    /// By the number in their token.
    requests: BTreeMap<u32, (SegmentCopy, Request)>,
    next_number: u32,
    writes: usize,
    memory_bytes: u64,
    /// Oldest first.
    entries: VecDeque<Entry>,
    disk_bytes: u64,
    look_at_ns: u64,
}

const NO_MEMORY: &str = "too many other copies are waiting to be written";

impl Quarantine {
    pub fn deadline_ns(&self) -> Option<u64> {
        let has_work = !self.discarded.is_empty() || self.writes == 0 && !self.queued.is_empty();
        let look_at_ns = (!self.entries.is_empty()).then_some(self.look_at_ns);
        has_work.then_some(0).or(look_at_ns)
    }

    /// The topics of the copies that are not on disk yet.
    pub fn unwritten_topics(&self) -> impl Iterator<Item = TopicId> {
        let under_way = self.requests.values().map(|(copy, _)| copy);
        let copies = self.queued.iter().chain(under_way);
        copies.map(|copy| copy.header.topic_id)
    }

    fn reserve_memory(&mut self, copy: &SegmentCopy) -> bool {
        let fits = self.memory_bytes + copy.file_bytes() <= MEMORY_BYTES_MAX;
        self.memory_bytes += copy.file_bytes() * u64::from(fits);
        fits
    }

    fn add_request(&mut self, copy: SegmentCopy, request: Request) -> u32 {
        self.next_number = self.next_number.wrapping_add(1);
        self.requests.insert(self.next_number, (copy, request));
        self.next_number
    }

    /// Recovery is about to truncate these positions of a segment file, whose first offset would be `from`.
    pub fn copy_at_startup(
        &mut self,
        boot: &dyn BootDisk,
        log: (ClusterId, &Log),
        (path, epoch, from): (&str, Epoch, Offset),
        positions: Range<u64>,
    ) {
        let mut copy = SegmentCopy::new(log, (epoch, from, None), &positions);
        if !self.reserve_memory(&copy) {
            return self.discarded.push((copy, NO_MEMORY.to_owned()));
        }
        let mut bytes = vec![0; copy.truncated.kept_bytes as usize];
        match boot.read(path, positions.start, &mut bytes) {
            Ok(_) => {
                copy.fill(&bytes);
                self.queued.push_back(copy);
            }
            Err(error) => {
                self.memory_bytes -= copy.file_bytes();
                self.discarded.push((copy, error.to_string()));
            }
        }
    }

    /// The path for a copy, whose size counts from now on.
    fn place(&mut self, now: Now, copy: &SegmentCopy) -> String {
        let (header, bytes) = (&copy.header, copy.file_bytes());
        let is_recent = |entry: &&mut Entry| now.wall_ms.abs_diff(entry.since_ms) < ENTRY_MS;
        let mut recent = self.entries.iter_mut().rev().take_while(is_recent);
        let path = match recent.find(|entry| entry.topic_id == header.topic_id) {
            Some(entry) => {
                entry.bytes += bytes;
                entry.path()
            }
            None => {
                let entry = Entry {
                    since_ms: now.wall_ms,
                    topic_id: header.topic_id,
                    bytes,
                };
                let path = entry.path();
                self.entries.push_back(entry);
                path
            }
        };
        self.disk_bytes += bytes;
        let directory = format!("{path}/{}/{}", copy.topic, header.partition.0);
        LogFile::Segment(header.base_offset, header.epoch).path(&directory)
    }
}

/// Bytes of the files that lie so many directories below `path`.
fn bytes_below(boot: &dyn BootDisk, path: &str, levels: u32) -> u64 {
    let children = boot.list(path).unwrap_or_default().into_iter();
    let sizes = children.map(|child| match child.is_directory && levels > 0 {
        true => bytes_below(boot, &format!("{path}/{}", child.name), levels - 1),
        false => child.size_bytes,
    });
    sizes.sum()
}

impl Store {
    /// Core 0 takes over the entries of earlier runs, at startup.
    pub fn find_truncated_bytes(&mut self, boot: &dyn BootDisk) {
        if self.config.core != CoreId(0) {
            return;
        }
        let parse = |name: &str| {
            let (since_ms, topic_id) = name.split_once(REASON)?;
            Some(Entry {
                since_ms: since_ms.parse().ok()?,
                topic_id: TopicId::parse(topic_id)?,
                bytes: bytes_below(boot, &format!("{DIRECTORY}/{name}"), 2),
            })
        };
        let names = boot.list(DIRECTORY).unwrap_or_default();
        let mut entries: Vec<Entry> = names.iter().filter_map(|it| parse(&it.name)).collect();
        entries.sort_by_key(|entry| entry.since_ms);
        self.quarantine.disk_bytes = entries.iter().map(|entry| entry.bytes).sum();
        self.quarantine.entries = entries.into();
    }

    /// Begins to read what a log has after `to`. Its truncation waits for those reads like for any other
    /// operation of the log.
    pub(super) fn copy_truncated_bytes(&mut self, log: LogId, to: LogEnd) {
        if self.config.quarantine_ms == 0 || mutant("S93") {
            return;
        }
        let state = &self.logs[log];
        let first = state
            .segments
            .partition_point(|it| it.base_offset < to.offset);
        let mut copies = Vec::new();
        for segment in state.segments.iter().skip(first.saturating_sub(1)) {
            let (from, position) = match segment.base_offset < to.offset {
                true => (to.offset, to.position.max(HEADER_BLOCK_BYTES)),
                false => (segment.base_offset, HEADER_BLOCK_BYTES),
            };
            if position < segment.end_position {
                let offsets = (segment.epoch, from, Some(segment.next_offset));
                let positions = position..segment.end_position;
                let copy = SegmentCopy::new((self.cluster_id, state), offsets, &positions);
                copies.push((copy, segment.file.file, position));
            }
        }
        for (copy, file, position) in copies {
            if !self.quarantine.reserve_memory(&copy) {
                self.report_copy(copy, Err(NO_MEMORY.to_owned()));
                continue;
            }
            let offset = block_floor(position);
            let len = (block_ceil(position + copy.truncated.kept_bytes) - offset) as usize;
            let buffer = Rc::new(AlignedBuffer::with_capacity(len));
            let request = Request::Read(log, Rc::clone(&buffer), (position - offset) as usize);
            let number = self.quarantine.add_request(copy, request);
            let read = DiskOperation::Read {
                file,
                offset,
                len,
                buffer,
                aside: false,
            };
            self.logs[log].operations += 1;
            let token = token(TokenKind::QuarantineRead, number);
            self.outbox.request_in_background(token, read);
        }
    }

    /// The read or the write of a copy has ended.
    pub(crate) fn copy_request_done(
        &mut self,
        now: Now,
        number: u32,
        result: Result<usize, DiskError>,
    ) {
        self.outbox.background_done();
        let request = self.quarantine.requests.remove(&number);
        let (mut copy, request) = request.expect("a request ends once");
        match (request, result) {
            (Request::Read(log, buffer, start), Ok(len)) => {
                let kept = len
                    .saturating_sub(start)
                    .min(copy.truncated.kept_bytes as usize);
                copy.fill(buffer.slice(start.min(len), kept));
                match self.operation_done(log) && self.quarantine.writes < AWAITED_WRITES_MAX {
                    true => self.write_copy(now, copy, Some(log)),
                    false => self.quarantine.queued.push_back(copy),
                }
            }
            (Request::Read(log, ..), Err(error)) => {
                self.operation_done(log);
                self.end_copy(copy, Err(error.to_string()));
            }
            (Request::Write(log, path), result) => {
                self.quarantine.writes -= 1;
                if let Some(log) = log {
                    self.operation_done(log);
                }
                if result.is_err() {
                    // The partial file has the last free space.
                    self.outbox.remove(format!("{path}.new"));
                }
                self.end_copy(copy, result.map(|_| path).map_err(|it| it.to_string()));
            }
        }
        self.step_quarantine(now);
    }

    fn write_copy(&mut self, now: Now, mut copy: SegmentCopy, awaited_by: Option<LogId>) {
        let room_bytes = DISK_BYTES_MAX.saturating_sub(self.quarantine.disk_bytes);
        if self.lacks_room() {
            return self.end_copy(copy, Err(DiskError::Full.to_string()));
        } else if copy.file_bytes() > room_bytes && !self.remove_oldest(now, copy.file_bytes()) {
            let reason = format!(
                "this core has {} MiB of recent copies",
                DISK_BYTES_MAX >> 20
            );
            return self.end_copy(copy, Err(reason));
        }
        if let Some(log) = awaited_by {
            self.logs[log].operations += 1;
        }
        let quarantine = &mut self.quarantine;
        let (path, bytes) = (
            quarantine.place(now, &copy),
            std::mem::take(&mut copy.content),
        );
        let number = quarantine.add_request(copy, Request::Write(awaited_by, path.clone()));
        quarantine.writes += 1;
        let write = DiskOperation::WriteWhole { path, bytes };
        let token = token(TokenKind::QuarantineWrite, number);
        self.outbox.request_in_background(token, write);
    }

    fn end_copy(&mut self, copy: SegmentCopy, result: Result<String, String>) {
        self.quarantine.memory_bytes -= copy.file_bytes();
        self.report_copy(copy, result);
    }

    fn report_copy(&mut self, copy: SegmentCopy, result: Result<String, String>) {
        let event = StoreEvent::Quarantined(Box::new((copy.truncated, result)));
        self.outbox.event(event);
    }

    /// Removes entries that have expired, and more until `wanted_bytes` fit. Entries that still get copies
    /// stay. Returns whether the bytes fit.
    fn remove_oldest(&mut self, now: Now, wanted_bytes: u64) -> bool {
        let quarantine = &mut self.quarantine;
        loop {
            let fits = quarantine.disk_bytes + wanted_bytes <= DISK_BYTES_MAX;
            let kept_ms = if fits {
                self.config.quarantine_ms
            } else {
                ENTRY_MS
            };
            let is_old = |entry: &&Entry| {
                u64::try_from(now.wall_ms.saturating_sub(entry.since_ms))
                    .is_ok_and(|it| it >= kept_ms)
            };
            let Some(entry) = quarantine.entries.front().filter(is_old) else {
                return fits;
            };
            quarantine.disk_bytes -= entry.bytes;
            self.outbox.remove(entry.path());
            quarantine.entries.pop_front();
        }
    }

    /// Writes the next queued copy, and removes what has expired.
    pub(crate) fn step_quarantine(&mut self, now: Now) {
        while let Some((copy, reason)) = self.quarantine.discarded.pop() {
            self.report_copy(copy, Err(reason));
        }
        while self.quarantine.writes == 0
            && let Some(copy) = self.quarantine.queued.pop_front()
        {
            self.write_copy(now, copy, None);
        }
        if self
            .quarantine
            .deadline_ns()
            .is_some_and(|at_ns| now.reached(at_ns))
        {
            self.quarantine.look_at_ns = now.plus_ms(ENTRY_MS);
            self.remove_oldest(now, 0);
        }
    }
}
