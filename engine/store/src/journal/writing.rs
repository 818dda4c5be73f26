//! The writes of the journal.
//!
//! It takes the small appends of a turn when `journal_logs_min` logs are dirty, or have something in it. An
//! entry begins where its log is durable or where the log's last entry ends, and writes count in the order
//! in which they were issued: so no entry rests on a write into a segment that is still under way.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use highwater_base::disk::{DiskError, DiskOperation, WriteClass};
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_base::{AlignedBuffer, Now};

use super::block::{Encoder, Header};
use super::entries::Share;
use super::ring::path_of;
use crate::config::Barrier;
use crate::log::{LogEnd, LogId};
use crate::log_queue::LogQueue;
use crate::outbox::SHORT_WRITE;
use crate::shutdown::Shutdown;
use crate::store::Store;
use crate::tokens::{TokenKind, token};

/// Larger batches are written twice only while the device has bandwidth to spare.
pub(crate) const SMALL_BATCH_BYTES_MAX: usize = 32 << 10;
/// On a busy device, logs with more than one small batch's worth divide this much among them.
const SHARED_BYTES: u64 = 256 << 10;
/// Blocks of one write at most.
const WRITE_BLOCKS_MAX: u64 = 128;
/// Where no cache is flushed, writes overlap freely, so up to this many are in flight. Those beyond
/// `barriers_in_flight_max` are short, which bounds their memory.
const WRITE_THROUGH_FLIGHTS_MAX: usize = 16;
const SHORT_WRITE_BLOCKS_MAX: u64 = 4;
/// Bulk makes way for appends up to this size, on the device and on links. Larger ones are the full
/// batches of bulk producers.
pub const URGENT_BYTES_MAX: usize = 8 << 10;

/// One write.
#[derive(Debug)]
pub(super) struct Flight {
    buffer: Rc<AlignedBuffer>,
    blocks_max: u64,
    is_urgent: bool,
    pub first_block: u64,
    /// The release that its blocks record.
    released: u64,
    pub issued_ns: u64,
    requests_left: usize,
    written_bytes: usize,
    /// How far it makes logs durable.
    ends: Vec<(LogId, LogEnd)>,
}

/// The writes of a journal.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// Logs with appends for the next one.
    pub waiting: LogQueue,
    /// Oldest first.
    under_way: VecDeque<Flight>,
    /// The memory of those that have ended.
    ended: Vec<Flight>,
}

impl Writes {
    pub fn oldest(&self) -> Option<&Flight> {
        self.under_way.front()
    }

    /// A write behind the blocks that are in use.
    fn begin(&mut self, now: Now, used: Range<u64>, blocks_max: u64) -> Flight {
        let alike = self
            .ended
            .iter()
            .rposition(|it| it.blocks_max == blocks_max);
        let former = alike.map(|at| self.ended.swap_remove(at));
        let (buffer, ends) = former.map(|flight| (flight.buffer, flight.ends)).unzip();
        let emptied = buffer.and_then(|mut buffer| {
            Rc::get_mut(&mut buffer)?.reset();
            Some(buffer)
        });
        let fresh = || AlignedBuffer::pooled(blocks_max as usize * BLOCK_BYTES);
        Flight {
            buffer: emptied.unwrap_or_else(|| Rc::new(fresh())),
            blocks_max,
            is_urgent: false,
            first_block: used.end,
            released: used.start,
            issued_ns: now.monotonic_ns,
            requests_left: 0,
            written_bytes: 0,
            ends: ends.unwrap_or_default(),
        }
    }
}

impl Store {
    /// What one log may put into the next write.
    fn journal_share(&self) -> Share {
        let logs = (self.group_commit.dirty.len() + self.journal.writes.waiting.len()).max(1);
        Share {
            load: self.group_commit.utilization.load(),
            bytes: (SHARED_BYTES / logs as u64).max(SMALL_BATCH_BYTES_MAX as u64),
        }
    }

    /// Takes from the dirty logs what is for the journal, and writes it. What finds no room is dirty again.
    pub(crate) fn issue_journal_writes(&mut self, now: Now) {
        let dirty = self.group_commit.dirty.len();
        let is_wanted = dirty.max(self.journal.settling.logs()) >= self.config.journal_logs_min;
        if dirty > 0
            && is_wanted
            && self.journal.ring.blocks > 0
            && self.shutdown == Shutdown::Serving
        {
            let share = self.journal_share();
            for _ in 0..dirty {
                let log = self.group_commit.dirty.pop().expect("counted just now");
                let state = &self.logs[log];
                // No node could start without this log if the journal's device were lost, and all
                // nodes of a cluster may lose theirs at once.
                let stays_out =
                    state.is_essential && self.config.journal_barrier.is_some() && !mutant("J18");
                match state.appends_to_journal(share).filter(|_| !stays_out) {
                    Some(_) => self.journal.writes.waiting.push(log),
                    None => self.group_commit.dirty.push(log),
                }
            }
        }
        while !self.journal.writes.waiting.is_empty()
            && let Some(blocks_max) = self.next_flight_blocks()
        {
            self.prepare_journal(now);
            let used = self.journal.ring.used.clone();
            let mut flight = self.journal.writes.begin(now, used, blocks_max);
            self.journal.ring.used.end = self.fill(now, &mut flight);
            if flight.ends.is_empty() {
                // Logs that still wait need a longer write.
                return self.journal.writes.ended.push(flight);
            }
            self.issue_flight(flight);
        }
    }

    /// How many blocks the next write may have, if it may begin now.
    fn next_flight_blocks(&self) -> Option<u64> {
        let under_way = &self.journal.writes.under_way;
        let long = under_way
            .iter()
            .filter(|it| it.blocks_max == WRITE_BLOCKS_MAX);
        if long.count() < self.config.barriers_in_flight_max {
            return Some(WRITE_BLOCKS_MAX);
        }
        let overlaps = self.config.is_journal_uncached || self.is_journal_write_through();
        let has_place = overlaps && under_way.len() < WRITE_THROUGH_FLIGHTS_MAX;
        has_place.then_some(SHORT_WRITE_BLOCKS_MAX)
    }

    /// Puts the appends of waiting logs into a write; the sequence behind it.
    fn fill(&mut self, now: Now, flight: &mut Flight) -> u64 {
        let (sequence, limit) = (flight.first_block, self.journal.ring.limit());
        let header = Header {
            core: self.config.core,
            run: self.ledger.run(),
            sequence,
            released: flight.released,
            completed: self
                .journal
                .writes
                .oldest()
                .map_or(sequence, |it| it.first_block),
        };
        let buffer = Rc::get_mut(&mut flight.buffer).expect("it is not issued yet");
        let mut encoder = Encoder::new(buffer, header);
        let share = self.journal_share();
        while let Some(log) = self.journal.writes.waiting.pop() {
            let Some(state) = self.logs.live(log) else {
                continue;
            };
            let Some(appends) = state
                .appends_to_journal(share)
                .filter(|_| self.journal.settling.has_memory_for(state))
            else {
                self.group_commit.dirty.push(log);
                continue;
            };
            let end = state.journal_end_with(appends, &encoder);
            if end > limit {
                self.journal.settling.note_no_room(&self.journal.ring);
                self.group_commit.dirty.push(log);
                continue;
            }
            if end > sequence + flight.blocks_max {
                self.journal.writes.waiting.push(log);
                break;
            }
            if appends.lacks_file && !self.owe_file(now, log) {
                self.group_commit.dirty.push(log);
                continue;
            }

            let (state, first_block) = (&mut self.logs[log], encoder.sequence());
            state.put_entries(appends, &mut encoder);
            flight.is_urgent |= appends.bytes <= URGENT_BYTES_MAX && !state.is_essential;
            flight.ends.push((log, state.memory_end()));
            let blocks = first_block..encoder.sequence() + 1;
            self.journal
                .settling
                .note_journalled(now, (log, state), blocks);

            if appends.begins_segment {
                // The sooner it has a file, the sooner its part of the reserve is free again.
                self.settle_soon(log);
            }
            self.prepare_ahead(now, log);
        }
        encoder.finish()
    }

    fn is_journal_write_through(&self) -> bool {
        let own = self.config.journal_barrier.filter(|_| !mutant("J05"));
        own.unwrap_or(self.config.barrier) == Barrier::WriteThrough
    }

    fn issue_flight(&mut self, mut flight: Flight) {
        let ring = &self.journal.ring;
        let file = ring.file().expect("there was room in it");
        let token = token(TokenKind::Journal, flight.first_block as u32);
        let mut start = 0;
        let is_plain = self.is_journal_write_through() && (!ring.lacks_zeros || mutant("S13"));
        let shares_device = self.config.journal_barrier.is_none();
        let class = match flight.is_urgent {
            true => WriteClass::Urgent,
            false => WriteClass::Overwrite,
        };
        for place in ring.places(flight.first_block..ring.used.end) {
            let len = (place.end - place.start) as usize;
            let write = DiskOperation::Write {
                file,
                offset: place.start,
                buffer: Rc::clone(&flight.buffer),
                start,
                len,
                durable: !is_plain && !mutant("S70"),
                class,
            };
            self.outbox.request(token, write);
            flight.requests_left += 1;
            start += len;
        }
        self.group_commit.utilization.begin(flight.buffer.filled());
        self.journal.writes.under_way.push_back(flight);
        if self.config.barrier == Barrier::DeviceFlush && (shares_device || mutant("J06")) {
            self.ledger_lag.note_device_flush();
        }
    }

    /// A request of the write that begins with this block has ended.
    pub(crate) fn journal_written(
        &mut self,
        now: Now,
        block: u32,
        result: Result<usize, DiskError>,
    ) {
        let under_way = &mut self.journal.writes.under_way;
        let at = under_way
            .iter()
            .position(|it| it.first_block as u32 == block);
        let at = at.expect("a write is under way until it ends");
        let flight = &mut under_way[at];
        flight.requests_left -= 1;
        flight.written_bytes += result.unwrap_or(0);
        let is_short = flight.requests_left == 0 && flight.written_bytes != flight.buffer.filled();
        if let Some(error) = result.err().or(is_short.then_some(SHORT_WRITE)) {
            return self.fail(path_of(self.config.core), error);
        }
        if mutant("S71") {
            under_way.swap(0, at);
        }
        while self
            .journal
            .writes
            .oldest()
            .is_some_and(|it| it.requests_left == 0)
        {
            let flight = self.journal.writes.under_way.pop_front();
            let mut flight = flight.expect("looked at just now");
            self.journal.ring.note_durable_release(flight.released);
            let blocks = (flight.written_bytes / BLOCK_BYTES) as u64;
            self.ledger
                .note_journal_written(flight.first_block + blocks);
            self.group_commit
                .note_time(now, flight.issued_ns, flight.written_bytes);
            for (log, end) in flight.ends.drain(..) {
                self.advance(now, log, end);
            }
            self.journal.writes.ended.push(flight);
        }
    }
}
