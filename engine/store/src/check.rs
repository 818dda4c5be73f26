//! Reading what is stored and holding it against what must be there, before it is sent.
//!
//! A check covers the batches between two boundaries that the index knows, at most some hundred
//! KiB: they are read by direct I/O and walked. Each header must continue the one before it (magic,
//! the segment's epoch, the base offset, a length that leads to the next one), each CRC must be
//! right, and the last batch must end at the second boundary. Before the first one of a segment its
//! header block is held against the file's name. What passes enters the cache (`chunks`), and what does not
//! becomes a hole (`damage`). Who waits reads again on [`StoreEvent::Located`].
//!
//! The segment also notes what has passed ([`Unchecked`]). Such bytes may go out from the file, verified
//! by the sender, when the cache cannot lend them.
//!
//! A read that the device refuses is repeated block by block: what cannot be read is damage.
//!
//! [`Unchecked`]: crate::unchecked::Unchecked

use highwater_base::mutants::mutant;
use std::collections::VecDeque;
use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::{AlignedBuffer, Offset};

use crate::damage::is_damage;
use crate::log::LogId;
use crate::segment::SegmentHeader;
use crate::shutdown::Shutdown;
use crate::slots::Slots;
use crate::store::Store;
use crate::stretch::Stretch;
use crate::tokens::{TokenKind, token};

/// Bytes of one check, unless two boundaries lie further apart; with the blocks around them a power
/// of two.
const CHECK_BYTES: u64 = 504 << 10;
/// The same in a small cache: this share of it.
const CHECK_SHARES: usize = 128;
/// Checks under way at once.
const CHECKS_IN_FLIGHT_MAX: usize = 16;
/// Readers that wait for a place; for those beyond see `waiting_readers`.
const CHECKS_WAITING_MAX: usize = 256;
/// The chunks that are read ahead of a reader double as it goes on, up to this number.
const READ_AHEAD_CHUNKS_MAX: usize = 32;

/// What is being read for a check.
#[derive(Debug)]
enum Stage {
    /// The header block.
    Header,
    /// All of the batches.
    Batches,
    /// The batches block by block, because the device refused to read them at once; `whole` takes
    /// what could be read.
    Blocks { whole: Rc<AlignedBuffer> },
}

/// Whom a check is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckFor {
    Reader,
    Scrubber,
}

/// What the header block of a segment file says.
pub(crate) enum HeaderVerdict {
    /// It belongs to the file's name, or says nothing.
    Passes,
    /// The file holds another segment: a hole by now.
    Foreign,
    Failed(DiskError),
}

/// What is to be checked for whom.
#[derive(Clone, Copy, Debug)]
struct CheckRequest {
    stretch: Stretch,
    /// A reader looks for it.
    offset: Offset,
    purpose: CheckFor,
    /// How many further chunks the first reader of this one asks for.
    read_ahead: usize,
}

#[derive(Debug)]
struct Check {
    request: CheckRequest,
    stage: Stage,
    buffer: Rc<AlignedBuffer>,
}

/// Checks under way and in line.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    under_way: Slots<Check, CHECKS_IN_FLIGHT_MAX>,
    /// Those that a reader waits for.
    waiting: VecDeque<(LogId, Offset)>,
    /// Those that read ahead, each with its `read_ahead`. They go after the others.
    ahead: VecDeque<(LogId, Offset, usize)>,
}

impl Checks {
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.under_way.is_idle()
    }

    pub fn has_line(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn retain_waiting(&mut self, keeps: impl Fn(&LogId) -> bool) {
        self.waiting.retain(|(log, _)| keeps(log));
        self.ahead.retain(|(log, ..)| keeps(log));
    }

    /// A reader needs what may be in line to be read ahead. Returns the `read_ahead` of its chunk.
    fn read_ahead_of(&self, log: LogId, offset: Offset) -> usize {
        let planned = self.ahead.iter().find(|it| (it.0, it.1) == (log, offset));
        planned.map_or(1, |it| it.2)
    }

    fn is_known(&self, log: LogId, offset: Offset) -> bool {
        let under_way = self.under_way.iter().any(|check| {
            let stretch = &check.request.stretch;
            let covers = stretch.from.1 <= offset && offset < stretch.to.1;
            stretch.log == log && covers && check.request.purpose == CheckFor::Reader
        });
        under_way || self.waiting.contains(&(log, offset))
    }
}

impl Store {
    /// Puts an offset in line for a check of the batches around it.
    pub(crate) fn check(&mut self, log: LogId, offset: Offset) {
        let checks = &mut self.lookups.checks;
        if !checks.is_known(log, offset) {
            match checks.waiting.len() < CHECKS_WAITING_MAX {
                true => checks.waiting.push_back((log, offset)),
                false => self.lookups.readers.push(log),
            }
        }
    }

    /// Reads so many chunks from `offset` on while a reader is busy with the one before, as far as the
    /// cache has room for that.
    pub(crate) fn check_ahead(&mut self, log: LogId, mut offset: Offset, chunks: usize) {
        let (bytes, next_read_ahead) = (self.check_bytes(), READ_AHEAD_CHUNKS_MAX.min(2 * chunks));
        let room = self.buffers.read_ahead_room() / bytes as usize;
        for _ in 0..chunks {
            let (state, checks) = (&self.logs[log], &self.lookups.checks);
            let planned =
                checks.ahead.len() + checks.waiting.len() + checks.under_way.iter().count();
            if planned >= room || state.tail.find(offset).is_some() {
                return;
            }
            let Some(stretch) = state.stretch_at(log, offset, bytes) else {
                return;
            };

            let is_planned = checks.ahead.iter().any(|it| (it.0, it.1) == (log, offset));
            if !is_planned && self.lacks(&stretch, offset) {
                self.lookups
                    .checks
                    .ahead
                    .push_back((log, offset, next_read_ahead));
            }
            let cached = self.buffers.chunks.find(stretch.file, offset);
            offset = cached.map_or(stretch.to.1, |it| it.end_offset);
        }
    }

    /// Whether a reader at `offset` would start a check.
    fn lacks(&self, stretch: &Stretch, offset: Offset) -> bool {
        let state = &self.logs[stretch.log];
        let segment = state.segments.holding(offset);
        let is_unchecked = segment.is_some_and(|it| state.is_unchecked(it, offset));
        is_unchecked
            && self.buffers.chunks.find(stretch.file, offset).is_none()
            && !self.lookups.checks.is_known(stretch.log, offset)
    }

    pub(crate) fn check_bytes(&self) -> u64 {
        let share = self.config.tail_cache_bytes / CHECK_SHARES;
        CHECK_BYTES.min(share.max(BLOCK_BYTES) as u64)
    }

    /// Starts the checks in line, as far as there are places and memory.
    pub(crate) fn issue_checks(&mut self) {
        while let Some(&(log, offset)) = self.lookups.checks.waiting.front() {
            let Some(slot) = self.lookups.checks.under_way.free() else {
                return;
            };
            let bytes = self.check_bytes();
            let state = self.logs.live(log);
            let stretch = state.and_then(|state| state.stretch_at(log, offset, bytes));
            let Some(stretch) = stretch else {
                // What was asked for is gone meanwhile.
                self.lookups.readers.push(log);
                self.lookups.checks.waiting.pop_front();
                continue;
            };
            let request = CheckRequest {
                stretch,
                offset,
                purpose: CheckFor::Reader,
                read_ahead: self.lookups.checks.read_ahead_of(log, offset),
            };
            if !self.begin_check(slot, request) {
                return;
            }
            self.lookups.checks.waiting.pop_front();
            self.lookups
                .checks
                .ahead
                .retain(|it| (it.0, it.1) != (log, offset));
        }
        self.issue_checks_ahead();
    }

    /// Nobody waits for these, so one that cannot begin is dropped.
    fn issue_checks_ahead(&mut self) {
        while !self.lookups.checks.ahead.is_empty()
            && let Some(slot) = self.lookups.checks.under_way.free()
            && let Some((log, offset, read_ahead)) = self.lookups.checks.ahead.pop_front()
        {
            let bytes = self.check_bytes();
            let state = self
                .logs
                .live(log)
                .filter(|_| self.shutdown == Shutdown::Serving);
            let stretch = state.and_then(|state| state.stretch_at(log, offset, bytes));
            if let Some(stretch) = stretch.filter(|it| self.lacks(it, offset)) {
                let request = CheckRequest {
                    stretch,
                    offset,
                    purpose: CheckFor::Reader,
                    read_ahead,
                };
                self.begin_check(slot, request);
            }
        }
    }

    /// Begins a check for the scrubber; false when there is no place or no memory for it.
    pub(crate) fn begin_scrub(&mut self, stretch: Stretch) -> bool {
        let Some(slot) = self.lookups.checks.under_way.free() else {
            return false;
        };
        let request = CheckRequest {
            stretch,
            offset: stretch.from.1,
            purpose: CheckFor::Scrubber,
            read_ahead: 0,
        };
        match stretch.is_first() {
            true => self.read_stage(slot, request, Stage::Header),
            false => self.begin_check(slot, request),
        }
    }

    /// Begins a check; false when there is no memory for it.
    fn begin_check(&mut self, slot: u32, request: CheckRequest) -> bool {
        let segment = self.logs.segment_of(&request.stretch);
        let stage = match segment.unchecked.has_header() {
            true => Stage::Header,
            false => Stage::Batches,
        };
        self.read_stage(slot, request, stage)
    }

    fn read_stage(&mut self, slot: u32, request: CheckRequest, stage: Stage) -> bool {
        let len = match stage {
            Stage::Header | Stage::Blocks { .. } => BLOCK_BYTES,
            Stage::Batches => request.stretch.len(),
        };
        let Some(buffer) = self.take_buffer(len) else {
            return false;
        };
        let check = Check {
            request,
            stage,
            buffer,
        };
        self.read_for_check(slot, check);
        true
    }

    fn read_for_check(&mut self, slot: u32, check: Check) {
        let stretch = &check.request.stretch;
        let (offset, len) = match &check.stage {
            Stage::Header => (0, BLOCK_BYTES),
            Stage::Batches => (stretch.start(), stretch.len()),
            Stage::Blocks { whole } => (stretch.start() + whole.filled() as u64, BLOCK_BYTES),
        };
        self.outbox.request(
            token(TokenKind::Check, slot),
            DiskOperation::Read {
                file: stretch.file,
                offset,
                len,
                buffer: Rc::clone(&check.buffer),
                aside: check.request.purpose == CheckFor::Scrubber,
            },
        );
        self.lookups.checks.under_way.put(slot, check);
    }

    /// A read for a check has ended.
    pub(crate) fn finish_check(&mut self, slot: u32, result: Result<usize, DiskError>) {
        let check = self.lookups.checks.under_way.take(slot);
        let stretch = check.request.stretch;
        if self.is_of_log(&stretch) {
            match &check.stage {
                Stage::Header => self.header_read(slot, check, result),
                Stage::Batches => self.batches_read(slot, check, result),
                Stage::Blocks { .. } => self.block_read(slot, check, result),
            }
        } else {
            match check.request.purpose {
                CheckFor::Scrubber => self.scrub_given_up(&stretch),
                CheckFor::Reader => self.lookups.readers.push(stretch.log),
            }
            self.end_check(check);
        }
        self.issue_checks();
    }

    fn end_check(&mut self, check: Check) {
        self.buffers.release(check.buffer);
        if let Stage::Blocks { whole } = check.stage {
            self.buffers.release(whole);
        }
    }

    /// The header block of the segment was read.
    fn header_read(&mut self, slot: u32, check: Check, result: Result<usize, DiskError>) {
        let request = check.request;
        let verdict = self.judge_header(&request.stretch, result, &check.buffer);
        self.end_check(check);
        match verdict {
            HeaderVerdict::Passes => {
                if !self.read_stage(slot, request, Stage::Batches) {
                    self.request_again(&request);
                }
            }
            HeaderVerdict::Foreign => self.checked(&request, 1),
            HeaderVerdict::Failed(error) => self.check_failed(&request, error),
        }
    }

    /// There is no memory for the next read of a check.
    fn request_again(&mut self, request: &CheckRequest) {
        match request.purpose {
            CheckFor::Reader => self.check(request.stretch.log, request.offset),
            CheckFor::Scrubber => self.scrub_waits(),
        }
    }

    /// A check is over; whoever waits reads again.
    fn checked(&mut self, request: &CheckRequest, holes: usize) {
        let log = request.stretch.log;
        if request.purpose == CheckFor::Scrubber {
            self.scrubbed(&request.stretch, holes);
        }
        if request.purpose == CheckFor::Reader || holes > 0 {
            self.wake(log);
        }
    }

    /// Takes in what was read of the header block of a segment that the log still has.
    pub(crate) fn judge_header(
        &mut self,
        stretch: &Stretch,
        result: Result<usize, DiskError>,
        block: &AlignedBuffer,
    ) -> HeaderVerdict {
        if let Err(error) = result
            && !is_damage(error)
        {
            return HeaderVerdict::Failed(error);
        }
        let bytes = block.slice(0, block.filled().min(BLOCK_BYTES));
        match SegmentHeader::decode(bytes) {
            Ok(header) if self.is_header_of(&header, stretch) || mutant("S53") => {}
            Ok(_) => {
                self.foreign_segment(stretch);
                return HeaderVerdict::Foreign;
            }
            // The batches say as well where they belong.
            Err(error) => self.damaged_header(stretch, error),
        }
        let segment = self.logs.segment_of(stretch);
        segment.unchecked.header_checked();
        HeaderVerdict::Passes
    }

    /// Whether a header block is the one that belongs into the file with this name.
    fn is_header_of(&self, header: &SegmentHeader, stretch: &Stretch) -> bool {
        let key = self.logs[stretch.log].key;
        header.cluster_id == self.cluster_id
            && header.topic_id == key.topic_id
            && header.partition == key.partition
            && header.base_offset == stretch.segment_base
            && header.epoch == stretch.epoch
    }

    fn batches_read(&mut self, slot: u32, mut check: Check, result: Result<usize, DiskError>) {
        let request = check.request;
        match result {
            Ok(_) => self.judge(&request, check.buffer),
            Err(error) if is_damage(error) => {
                let Some(block) = self.take_buffer(BLOCK_BYTES) else {
                    self.end_check(check);
                    return self.check_failed(&request, error);
                };
                let whole = std::mem::replace(&mut check.buffer, block);
                whole.set_filled(0);
                check.stage = Stage::Blocks { whole };
                self.read_for_check(slot, check);
            }
            Err(error) => {
                self.end_check(check);
                self.check_failed(&request, error);
            }
        }
    }

    /// One block of a stretch that could not be read at once.
    fn block_read(&mut self, slot: u32, mut check: Check, result: Result<usize, DiskError>) {
        let request = check.request;
        let Stage::Blocks { whole } = check.stage else {
            return self.end_check(check);
        };
        let readable = match result {
            Ok(_) => check.buffer.filled().min(BLOCK_BYTES),
            Err(_) => 0,
        };
        whole.append_with(BLOCK_BYTES, |block| {
            block[..readable].copy_from_slice(check.buffer.slice(0, readable));
            // No batch begins with zeros, and none goes on with them unnoticed.
            block[readable..].fill(0);
        });
        if whole.filled() < request.stretch.len() {
            check.buffer.set_filled(0);
            check.stage = Stage::Blocks { whole };
            return self.read_for_check(slot, check);
        }
        self.buffers.release(check.buffer);
        self.judge(&request, whole);
    }

    /// The bytes of a stretch are there: they pass, or become holes.
    fn judge(&mut self, request: &CheckRequest, whole: Rc<AlignedBuffer>) {
        let stretch = &request.stretch;
        let holes = self.logs[stretch.log].holes.as_slice().len();
        let passes = self.passes(stretch, &whole, request.purpose == CheckFor::Reader);
        if passes && request.purpose == CheckFor::Scrubber {
            self.digest(stretch, whole.slice(0, whole.filled()));
        }
        match passes && request.purpose == CheckFor::Reader {
            true => self.keep_chunk(stretch, whole, request.read_ahead),
            false => self.buffers.release(whole),
        }
        let found = self.logs[stretch.log]
            .holes
            .as_slice()
            .len()
            .saturating_sub(holes);
        let found = found.max(usize::from(!passes));
        self.checked(request, found);
    }

    /// Whether the log still has all of a stretch. Bytes that were truncated during a read are not corrupt.
    pub(crate) fn is_of_log(&mut self, stretch: &Stretch) -> bool {
        self.log_has_file(stretch.log, stretch.segment_base, stretch.file)
            && (stretch.to.0 <= self.logs.segment_of(stretch).end_position || mutant("S89"))
    }

    /// Whether what was read of a stretch is what must be there; what is not becomes a hole.
    pub(crate) fn passes(
        &mut self,
        stretch: &Stretch,
        whole: &AlignedBuffer,
        is_for_fetch: bool,
    ) -> bool {
        if !self.is_of_log(stretch) {
            // It is gone meanwhile.
            return false;
        }
        let bytes = whole.slice(0, whole.filled());
        let found = self.damage_in(stretch, bytes, stretch.start());

        // What counts as checked goes out from the file, so the scrubber would keep it out of the read
        // cache.
        if is_for_fetch || self.config.read_cache_bytes == 0 {
            let segment = self.logs.segment_of(stretch);
            segment.unchecked.remove(stretch.from.0..stretch.to.0);
        }
        self.declare(stretch, &found);
        found.is_empty()
    }

    /// The device did not say what is there: whoever waits is told, and nothing is concluded.
    fn check_failed(&mut self, request: &CheckRequest, error: DiskError) {
        let (stretch, log) = (&request.stretch, request.stretch.log);
        if request.purpose == CheckFor::Scrubber {
            return self.scrub_given_up(stretch);
        }
        self.logs[log].note_failure(stretch.segment_base, request.offset, error);
        self.wake(log);
    }
}
