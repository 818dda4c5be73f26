//! Group commit: which logs are dirty, which writes go out together, and what makes them durable.
//!
//! ```text
//! append ... append          end_turn                     complete (last write)   complete (flush)
//!   dirty = {a, b, c} ──────> group: write a, b, c ──────> one barrier ──────────> ends advance
//! ```
//! One write is under way per log and at most `barriers_in_flight_max` groups per core; what
//! becomes dirty meanwhile joins the next group, which goes out when a group ends. With one or two
//! dirty logs each write is durable itself and there is no barrier.
//!
//! The barrier is a durable write of the marks ledger. It carries the marks of *earlier* groups:
//! a device may persist the ledger's block before the data blocks it is flushed with, and a mark
//! that is ahead of its data would make recovery take a torn tail for rot.

use highwater_base::mutants::mutant;
use std::rc::Rc;

use highwater_base::Now;
use highwater_base::disk::{DiskCompletion, DiskError, DiskOperation, DiskToken};

use crate::log::{Log, LogEnd, LogId, Quorum};
use crate::log_queue::LogQueue;
use crate::segment::{FileState, block_ceil, block_floor};
use crate::shutdown::Shutdown;
use crate::store::{Barrier, Store, StoreEvent};
use crate::tail::{DurableBy, InFlight};
use crate::tokens::{TokenKind, token};
use crate::{LedgerFlush, Mark};

/// With so many dirty logs or fewer, each write is its own barrier.
const INDIVIDUALLY_DURABLE_MAX: usize = 2;
/// Segment files being created at once for logs that wait with appends.
const CREATES_IN_FLIGHT_MAX: usize = 64;
const FEW_DIRTY_MAX: usize = 256;
/// `group` byte of a token whose request is a `Create`.
const CREATE_GROUP: u64 = 0xff;
/// Times of ended groups that are kept until the host takes them; more are not kept.
const TIMES_KEPT_MAX: usize = 64;

#[derive(Debug, PartialEq, Eq)]
enum GroupState {
    Free,
    Writing,
    Flushing(LedgerFlush),
}

#[derive(Debug)]
struct Group {
    state: GroupState,
    writes_in_flight: u32,
    /// When its writes were issued.
    issued_ns: u64,
    /// Logs whose plain writes wait for the barrier, and up to where.
    waiting: Vec<(LogId, LogEnd)>,
}

/// Dirty logs and groups under way.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    /// Logs with bytes to write.
    pub dirty: LogQueue,
    /// Those that write with the group being put together; empty between calls.
    writing: Vec<LogId>,
    groups: Vec<Group>,
    creates_in_flight: usize,
    /// How long the groups took that ended since the host last asked.
    times_ns: Vec<u64>,
}

/// What a dirty log can do now.
enum Readiness {
    /// Nothing, until something under way ends; that marks it dirty again.
    Waits,
    /// Its segment's file must be created first, which carries the bytes along.
    NeedsCreate,
    Writes,
}

/// The token of a log's write, with the group it belongs to.
fn write_token(log: LogId, group: u64) -> DiskToken {
    DiskToken(token(TokenKind::Write, log.0).0 | group << 32)
}

impl GroupCommit {
    pub fn new(groups: usize) -> GroupCommit {
        let group = || Group {
            state: GroupState::Free,
            writes_in_flight: 0,
            issued_ns: 0,
            waiting: Vec::new(),
        };
        GroupCommit {
            dirty: LogQueue::default(),
            writing: Vec::new(),
            groups: (0..groups).map(|_| group()).collect(),
            creates_in_flight: 0,
            times_ns: Vec::with_capacity(TIMES_KEPT_MAX),
        }
    }

    pub fn retain_waiting(&mut self, keeps: impl Fn(&LogId) -> bool) {
        for group in &mut self.groups {
            group.waiting.retain(|(log, _)| keeps(log));
        }
    }

    /// A group's writes are durable: the next one may have its place.
    fn end_group(&mut self, group: usize, now: Now) {
        let group = &mut self.groups[group];
        group.state = GroupState::Free;
        if self.times_ns.len() < TIMES_KEPT_MAX {
            let took_ns = now.monotonic_ns.saturating_sub(group.issued_ns);
            self.times_ns.push(took_ns);
        }
    }

    /// When the oldest group was issued that is under way.
    pub fn oldest_issued_ns(&self) -> Option<u64> {
        let under_way = self.groups.iter().filter(|it| it.state != GroupState::Free);
        under_way.map(|group| group.issued_ns).min()
    }

    fn free_group(&self) -> Option<usize> {
        self.groups
            .iter()
            .position(|group| group.state == GroupState::Free)
    }

    /// Whether it is cheap to look at them whenever a request has ended, and not only when a turn does.
    pub fn has_few_dirty(&self) -> bool {
        self.dirty.len() <= FEW_DIRTY_MAX
    }

    /// Whether nothing is dirty and nothing is under way.
    pub fn is_idle(&self) -> bool {
        let all_free = self
            .groups
            .iter()
            .all(|group| group.state == GroupState::Free);
        self.dirty.is_empty() && self.creates_in_flight == 0 && all_free
    }
}

impl Store {
    /// Sends out what is dirty, as far as a group is free.
    pub(crate) fn issue_writes(&mut self, now: Now) {
        if self.group_commit.dirty.is_empty() || self.shutdown == Shutdown::Failed {
            return;
        }
        let group = self.group_commit.free_group();
        let may_create = |commit: &GroupCommit| commit.creates_in_flight < CREATES_IN_FLIGHT_MAX;
        let mut writing = std::mem::take(&mut self.group_commit.writing);
        for _ in 0..self.group_commit.dirty.len() {
            let log = self.group_commit.dirty.pop().expect("counted just now");
            match self.readiness(log) {
                Readiness::Waits => {}
                Readiness::NeedsCreate if may_create(&self.group_commit) => {
                    self.create_with_appends(log);
                }
                Readiness::Writes if group.is_some() => writing.push(log),
                Readiness::NeedsCreate | Readiness::Writes => self.group_commit.dirty.push(log),
            }
            self.issue_load(log);
        }
        if let (Some(group), false) = (group, writing.is_empty()) {
            let individually = writing.len() <= INDIVIDUALLY_DURABLE_MAX;
            let entry = &mut self.group_commit.groups[group];
            (entry.state, entry.issued_ns) = (GroupState::Writing, now.monotonic_ns);
            for &log in &writing {
                self.issue_write(now, log, group, individually);
            }
        }
        writing.clear();
        self.group_commit.writing = writing;
    }

    /// Tells how long each group of writes took that ended since the last call, from its writes to
    /// their durability.
    pub fn take_group_times(&mut self, mut told: impl FnMut(u64)) {
        self.group_commit.times_ns.drain(..).for_each(&mut told);
    }

    /// Groups of writes under way.
    #[must_use]
    pub fn groups_in_flight(&self) -> usize {
        let groups = self.group_commit.groups.iter();
        groups
            .filter(|group| group.state != GroupState::Free)
            .count()
    }

    fn readiness(&self, log: LogId) -> Readiness {
        let state = &self.logs[log];
        let is_writing = state.tail.in_flight.is_some() && !mutant("S22");
        if is_writing || state.tail.loading.is_some() {
            return Readiness::Waits;
        }
        let Some(buffer) = state.tail.first_unwritten() else {
            return Readiness::Waits;
        };
        let segment = state.segments.holding(buffer.segment_base);
        let file = &segment.expect("a buffer has its segment").file;
        match file.state {
            FileState::Creating => Readiness::Waits,
            FileState::Absent => Readiness::NeedsCreate,
            FileState::Ready => {
                let from = block_floor(buffer.file_start + buffer.written as u64);
                let to = block_ceil(buffer.end_position());
                match &file.zeroing {
                    // Zeros that arrive after the data would destroy it.
                    Some(_) if mutant("S13") => Readiness::Writes,
                    Some(zeroing) if from < zeroing.end && zeroing.start < to => Readiness::Waits,
                    _ => Readiness::Writes,
                }
            }
        }
    }

    /// The first write of a segment whose file does not exist: `Create` carries header and batches.
    fn create_with_appends(&mut self, log: LogId) {
        let state = &mut self.logs[log];
        let buffer = state.tail.first_unwritten().expect("it has bytes to write");
        assert_eq!(buffer.file_start, 0, "a file begins with its first buffer");
        let first_block = Rc::clone(&buffer.buffer);
        let (serial, written_to) = (buffer.serial, buffer.buffer.filled());
        let end = LogEnd {
            offset: buffer.end_offset,
            segment_base: buffer.segment_base,
            position: buffer.end_position(),
        };
        let base = buffer.segment_base;
        let first_len = first_block.zero_block_rest();
        let segment = state.segments.at_base(base).expect("its segment exists");
        segment.file.state = FileState::Creating;
        let (file, size_bytes) = (segment.file.file, segment.file.size_bytes);
        state.tail.in_flight = Some(InFlight {
            serial,
            written_to,
            bytes: 0,
            end,
            durable_by: DurableBy::Creation,
        });
        state.operations += 1;
        self.group_commit.creates_in_flight += 1;
        self.outbox.request(
            write_token(log, CREATE_GROUP),
            DiskOperation::Create {
                file,
                size_bytes,
                first_block,
                first_len,
            },
        );
    }

    fn issue_write(&mut self, now: Now, log: LogId, group: usize, individually: bool) {
        let barrier = self.config.barrier;
        let state = &mut self.logs[log];
        let tail = state.tail.first_unwritten().expect("it has bytes to write");
        let buffer = Rc::clone(&tail.buffer);
        let start = block_floor(tail.written as u64) as usize;
        let written_end = block_ceil(tail.file_start + tail.written as u64);
        let (serial, written_to) = (tail.serial, buffer.filled());
        let offset = tail.file_start + start as u64;
        let end = LogEnd {
            offset: tail.end_offset,
            segment_base: tail.segment_base,
            position: tail.end_position(),
        };
        let len = buffer.zero_block_rest() - start;
        let to = offset + len as u64;
        let segment = state.segments.at_base(end.segment_base);
        let file = &segment.expect("its segment exists").file;
        assert!(to <= file.size_bytes, "a write stays inside its segment");
        let inside_written_blocks =
            to <= written_end || (file.zeroed.start <= written_end && to <= file.zeroed.end);
        let inside_written_blocks = inside_written_blocks || mutant("S18");
        let durable = match barrier {
            Barrier::DeviceFlush => individually || !inside_written_blocks,
            Barrier::PerWrite => true,
            Barrier::WriteThrough => !inside_written_blocks,
        };
        let file = file.file;
        if durable && barrier == Barrier::DeviceFlush {
            self.ledger_lag.note_device_flush();
        }
        let by_itself = durable || barrier == Barrier::WriteThrough || mutant("S01");
        let state = &mut self.logs[log];
        state.tail.in_flight = Some(InFlight {
            serial,
            written_to,
            bytes: len,
            end,
            durable_by: if by_itself {
                DurableBy::Itself
            } else {
                DurableBy::Barrier { group: group as u8 }
            },
        });
        state.operations += 1;
        self.group_commit.groups[group].writes_in_flight += 1;
        self.outbox.request(
            write_token(log, group as u64),
            DiskOperation::Write {
                file,
                offset,
                buffer,
                start,
                len,
                durable,
            },
        );
        self.prepare_ahead(now, log);
    }

    /// A log's write or first `Create` ended.
    pub(crate) fn write_done(&mut self, now: Now, log: LogId, completion: DiskCompletion) {
        if self.operation_done(log) {
            self.log_written(now, log, completion.result);
        }
        self.group_write_done(now, completion.token);
    }

    fn log_written(&mut self, now: Now, log: LogId, result: Result<usize, DiskError>) {
        let state = &mut self.logs[log];
        let in_flight = state.tail.in_flight.take();
        let in_flight = in_flight.expect("a log has one write under way, and this is its end");
        let is_create = in_flight.durable_by == DurableBy::Creation;
        let failed = match result {
            Ok(_) if mutant("S32") => None,
            Ok(bytes) if is_create || bytes == in_flight.bytes => None,
            // The kernel wrote less than asked: what is on disk is unknown.
            Ok(_) => Some(DiskError::Io(5)),
            Err(DiskError::Full) if is_create => {
                let base = in_flight.end.segment_base;
                return self.segment_has_no_room(now, log, base);
            }
            Err(DiskError::Io(_)) if mutant("S23") => None,
            Err(error) => Some(error),
        };
        if let Some(error) = failed {
            let path = state.directory();
            return self.fail(path, error);
        }
        state
            .tail
            .set_written(in_flight.serial, in_flight.written_to);
        if is_create {
            let base = in_flight.end.segment_base;
            let segment = state.segments.at_base(base).expect("its segment exists");
            segment.file.state = FileState::Ready;
            state.room.try_larger();
            if state.ends.quorum() == Quorum::OfSeveral {
                state.room.end_shortage(now);
            }
        }
        match in_flight.durable_by {
            DurableBy::Creation | DurableBy::Itself => {
                self.advance(now, log, in_flight.end);
            }
            DurableBy::Barrier { group } => {
                if mutant("S04") {
                    let early = self.logs[log].progress_mark_at(in_flight.end);
                    self.ledger.record(early);
                }
                let group = &mut self.group_commit.groups[usize::from(group)];
                group.waiting.push((log, in_flight.end));
            }
        }
        self.queue_zeroing(log);
        if self.logs[log].tail.first_unwritten().is_some() {
            self.group_commit.dirty.push(log);
        }
    }

    /// Counts down the group a write belonged to; the last one asks for the barrier.
    fn group_write_done(&mut self, now: Now, completed: DiskToken) {
        let group = completed.0 >> 32 & 0xff;
        if group == CREATE_GROUP {
            self.group_commit.creates_in_flight -= 1;
            return;
        }
        let index = group as usize;
        let group = &mut self.group_commit.groups[index];
        group.writes_in_flight -= 1;
        if group.writes_in_flight > 0 {
            return;
        }
        if group.waiting.is_empty() {
            self.group_commit.end_group(index, now);
        } else if self.shutdown != Shutdown::Failed {
            let flush = self.ledger.flush(!mutant("S03"), &mut self.outbox.requests);
            group.state = GroupState::Flushing(flush);
            self.ledger_lag.note_barrier();
        }
    }

    /// Everything recorded in the ledger up to `flush` is written, and if it was a barrier, so is
    /// every write that completed before it.
    pub(crate) fn ledger_flushed(&mut self, now: Now, flush: LedgerFlush) {
        let confirm_at_ns = now.plus_ms(self.config.ledger_lag_ms);
        self.ledger_lag.note_flushed(flush, confirm_at_ns);
        for group in 0..self.group_commit.groups.len() {
            let entry = &mut self.group_commit.groups[group];
            let GroupState::Flushing(awaited) = &entry.state else {
                continue;
            };
            if awaited.0 > flush.0 + u64::from(mutant("S02")) {
                continue;
            }
            let mut waiting = std::mem::take(&mut entry.waiting);
            self.group_commit.end_group(group, now);
            for (log, end) in waiting.drain(..) {
                if self.logs.is_live(log) {
                    self.advance(now, log, end);
                }
            }
            self.group_commit.groups[group].waiting = waiting;
        }
        self.awaited_marks_flushed(flush);
        self.clean_marks_flushed(flush);
        self.issue_writes(now);
    }

    /// The log is durable up to `end`.
    fn advance(&mut self, now: Now, log: LogId, end: LogEnd) {
        let state = &mut self.logs[log];
        if !state.ends.persist(end) {
            return;
        }
        if state.ends.quorum() == Quorum::OfOne {
            state.note_committed();
        }
        let mark = state.progress_mark();
        self.ledger.record(mark);
        let due_at_ns = now.plus_ms(self.config.ledger_lag_ms);
        self.ledger_lag.note_marks(due_at_ns);
        let advanced = state.advanced(log);
        self.outbox.event(advanced);
        self.name_for_good(log);
        self.finalize_sealed(log);
    }
}

impl Log {
    /// What the ledger has to say of the ends of the log.
    pub(crate) fn progress_mark(&self) -> Mark {
        self.progress_mark_at(self.ends.durable())
    }

    fn progress_mark_at(&self, durable: LogEnd) -> Mark {
        let segment = self.segments.holding(durable.segment_base);
        Mark::Progress {
            key: self.key,
            epoch: segment.map_or(self.epochs.current(), |segment| segment.epoch),
            position: durable.position as u32,
            persisted_end: durable.offset,
            high_watermark: match mutant("S42") {
                true => durable.offset,
                false => self.ends.committed().offset.min(durable.offset),
            },
        }
    }

    /// The committed end has moved: what follows from the batches in front of it is for good.
    pub(crate) fn note_committed(&mut self) {
        let committed = self.ends.committed().offset;
        if let Some(producers) = &mut self.producers {
            producers.commit(committed);
        }
    }

    pub(crate) fn advanced(&self, log: LogId) -> StoreEvent {
        StoreEvent::Advanced {
            log,
            durable: self.ends.durable().offset,
            committed: self.ends.committed().offset,
        }
    }
}
