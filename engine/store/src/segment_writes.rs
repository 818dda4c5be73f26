//! The writes of one log into its segments: what the next one covers, and what follows when one ends.
//!
//! A write covers whole blocks, the last one padded, so the next write begins with the same block and has
//! to wait. A log that streams leaves that block to what follows it, and has up to
//! `barriers_in_flight_max` writes under way, each of one buffer at most. They count in the order in which
//! they were issued.

use std::rc::Rc;

use highwater_base::Now;
use highwater_base::disk::{DiskCompletion, DiskError, DiskOperation, DiskToken, WriteClass};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;

use crate::group_commit::{CREATE_GROUP, SETTLING_GROUP};
use crate::log::{Log, LogEnd, LogId, Quorum};
use crate::outbox::SHORT_WRITE;
use crate::segment::{FileState, HEADER_BLOCK_BYTES, block_ceil, block_floor};
use crate::store::{Barrier, Store};
use crate::tail::{DurableBy, InFlight, TailBuffer};
use crate::tokens::{TokenKind, token};

/// What a dirty log can do now.
pub(crate) enum Readiness {
    /// Nothing, until something under way ends; that marks it dirty again.
    Waits,
    /// Its segment's file must be created first, which carries the bytes along.
    NeedsCreate,
    Writes,
}

/// The token of a log's write, with the group it belongs to.
fn write_token(log: LogId, group: u8) -> DiskToken {
    DiskToken(token(TokenKind::Write, log.0).0 | u64::from(group) << 32)
}

impl Log {
    /// What the next write covers of the first buffer that is not written, and how far the log is settled
    /// with it.
    fn next_write(&self, tail: &TailBuffer, whole_blocks: bool) -> (usize, LogEnd) {
        let mut end = LogEnd {
            offset: tail.end_offset,
            segment_base: tail.segment_base,
            position: tail.end_position(),
        };
        let to = block_floor(end.position);
        if !whole_blocks || to == end.position {
            return (tail.buffer.filled(), end);
        }
        let segment = self.segments.holding(tail.segment_base);
        let segment = segment.expect("a buffer has its segment");
        let last = segment
            .index
            .floor_position(to)
            .map(|at| segment.boundary(at));
        if !mutant("S78") {
            (end.position, end.offset) = last.unwrap_or((HEADER_BLOCK_BYTES, tail.segment_base));
        }
        ((to - tail.file_start) as usize, end)
    }
}

impl Store {
    /// Whether the next write of a log is a large one.
    fn has_much_to_write(&self, log: LogId) -> bool {
        self.logs[log].tail.next_write_bytes() >= self.config.large_write_bytes
    }

    pub(crate) fn readiness(&mut self, log: LogId) -> Readiness {
        if self.logs[log].tail.loading.is_some() {
            return Readiness::Waits;
        }
        self.logs[log].tail.pass_on_last_block();
        let state = &self.logs[log];
        let Some(buffer) = state.tail.first_unwritten() else {
            return Readiness::Waits;
        };
        if let Some(last) = state.tail.in_flight.back() {
            let may_follow = (last.written_to.is_multiple_of(BLOCK_BYTES) || mutant("S22"))
                && last.durable_by == DurableBy::Itself
                && last.end.segment_base == buffer.segment_base
                && state.tail.in_flight.len() < self.config.barriers_in_flight_max
                && self.has_much_to_write(log);
            if !may_follow {
                return Readiness::Waits;
            }
        }
        let segment = state.segments.holding(buffer.segment_base);
        let file = &segment.expect("a buffer has its segment").file;
        match file.state {
            FileState::Creating => Readiness::Waits,
            FileState::Absent => Readiness::NeedsCreate,
            FileState::Ready => Readiness::Writes,
        }
    }

    pub(crate) fn needs_create(&mut self, log: LogId) -> bool {
        matches!(self.readiness(log), Readiness::NeedsCreate)
    }

    /// The first write of a segment whose file does not exist: `Create` carries header and batches.
    pub(crate) fn create_with_appends(&mut self, log: LogId) {
        self.creating.begin();
        let state = &mut self.logs[log];
        let buffer = state.tail.first_unwritten().expect("it has bytes to write");
        assert_eq!(buffer.file_start, 0, "a file begins with its first buffer");
        let first_block = Rc::clone(&buffer.buffer);
        let serial = buffer.serial;
        let (written_to, end) = state.next_write(buffer, false);
        let base = buffer.segment_base;
        let first_len = first_block.filled().next_multiple_of(BLOCK_BYTES);
        let segment = state.segments.at_base(base).expect("its segment exists");
        segment.file.state = FileState::Creating;
        let (file, size_bytes) = (segment.file.file, segment.file.size_bytes);
        state.tail.in_flight.push_back(InFlight {
            serial,
            written_to,
            bytes: 0,
            end,
            durable_by: DurableBy::Creation,
            group: CREATE_GROUP,
            is_done: false,
        });
        state.journalled.note_segment_write();
        state.operations += 1;
        self.outbox.request(
            write_token(log, CREATE_GROUP),
            DiskOperation::Create {
                file,
                size_bytes,
                first_block,
                first_len,
                is_essential: state.needs_files_now(),
            },
        );
    }

    pub(crate) fn issue_write(&mut self, now: Now, log: LogId, group: u8, individually: bool) {
        let (barrier, is_large) = (self.config.barrier, self.has_much_to_write(log));
        let class = match usize::from(group) == SETTLING_GROUP && self.is_journal_filling_up() {
            true => WriteClass::Pressing,
            false => WriteClass::Bulk,
        };
        let state = &mut self.logs[log];
        let tail = state.tail.first_unwritten().expect("it has bytes to write");
        let is_followed = usize::from(group) != SETTLING_GROUP
            && (state.tail.is_streaming || !state.tail.in_flight.is_empty());
        let (written_to, end) = state.next_write(tail, is_large && is_followed);
        let (buffer, serial) = (Rc::clone(&tail.buffer), tail.serial);
        let start = block_floor(tail.written as u64) as usize;
        let written_end = block_ceil(tail.file_start + tail.written as u64);
        let offset = tail.file_start + start as u64;
        let len = written_to.next_multiple_of(BLOCK_BYTES) - start;
        let to = offset + len as u64;
        let segment = state.segments.at_base(end.segment_base);
        let file = &segment.expect("its segment exists").file;
        assert!(to <= file.size_bytes, "a write stays inside its segment");
        let inside_written_blocks = to <= written_end || mutant("S18");
        let durable = match barrier {
            Barrier::DeviceFlush => individually || is_large || !inside_written_blocks,
            Barrier::PerWrite => true,
            Barrier::WriteThrough => !inside_written_blocks,
        };
        let file = file.file;
        if durable && barrier == Barrier::DeviceFlush {
            self.ledger_lag.note_device_flush();
        }
        let durable_by = match durable || barrier == Barrier::WriteThrough || mutant("S01") {
            true => DurableBy::Itself,
            false => DurableBy::Barrier,
        };
        state.tail.set_written(serial, written_to);
        state.tail.in_flight.push_back(InFlight {
            serial,
            written_to,
            bytes: len,
            end,
            durable_by,
            group,
            is_done: false,
        });
        state.journalled.note_segment_write();
        state.operations += 1;
        let write = DiskOperation::Write {
            file,
            offset,
            buffer,
            start,
            len,
            durable,
            class,
        };
        self.outbox.request(write_token(log, group), write);
        self.prepare_ahead(now, log);
    }

    /// A log's write or first `Create` ended.
    pub(crate) fn write_done(&mut self, now: Now, log: LogId, completion: DiskCompletion) {
        let group = (completion.token.0 >> 32) as u8;
        if self.operation_done(log) {
            self.log_written(now, log, group, completion.result);
        }
        self.group_write_done(now, group);
    }

    fn log_written(&mut self, now: Now, log: LogId, group: u8, result: Result<usize, DiskError>) {
        let state = &mut self.logs[log];
        let in_flight = &mut state.tail.in_flight;
        let at = in_flight
            .iter()
            .position(|it| it.group == group && !it.is_done);
        let at = at.expect("a log has one write in a group, and this is its end");
        let write = &mut in_flight[at];
        write.is_done = true;
        let is_create = write.durable_by == DurableBy::Creation;
        let failed = match result {
            Ok(_) if mutant("S32") => None,
            Ok(bytes) if is_create || bytes == write.bytes => None,
            Ok(_) => Some(SHORT_WRITE),
            Err(DiskError::Full) if is_create => {
                let base = write.end.segment_base;
                in_flight.clear();
                return self.segment_has_no_room(now, log, base);
            }
            Err(DiskError::Io(_)) if mutant("S23") => None,
            Err(error) => Some(error),
        };
        if let Some(error) = failed {
            let path = state.directory();
            return self.fail(path, error);
        }
        if mutant("S77") {
            in_flight.swap(0, at);
        }
        while let Some(&write) = self.logs[log]
            .tail
            .in_flight
            .front()
            .filter(|it| it.is_done)
        {
            self.logs[log].tail.in_flight.pop_front();
            self.count_write(now, log, &write);
        }
        self.logs[log].tail.pass_on_last_block();
        let is_streaming = self.has_much_to_write(log) || !self.logs[log].tail.in_flight.is_empty();
        self.logs[log].tail.is_streaming = is_streaming;
        if self.logs[log].has_unissued_appends() {
            self.group_commit.dirty.push(log);
        }
    }

    /// A write has ended, and so have all before it.
    fn count_write(&mut self, now: Now, log: LogId, write: &InFlight) {
        let state = &mut self.logs[log];
        match write.durable_by {
            DurableBy::Creation => {
                state.tail.set_written(write.serial, write.written_to);
                let segment = state.segments.at_base(write.end.segment_base);
                segment.expect("its segment exists").file.state = FileState::Ready;
                state.room.try_larger();
                let is_replicated = state.ends.quorum() == Quorum::OfSeveral;
                if self.release_owed_file(log, write.end.segment_base) || is_replicated {
                    self.logs[log].room.end_shortage(now);
                }
                self.settle(now, log, write.end);
            }
            DurableBy::Itself => self.settle(now, log, write.end),
            DurableBy::Barrier => self.await_barrier(now, log, write),
        }
    }
}
