//! Group commit: which logs are dirty, which writes go out together, and what makes them durable.
//!
//! ```text
//! append ... append          end_turn                     complete (last write)   complete (flush)
//!   dirty = {a, b, c} ──────> group: write a, b, c ──────> one barrier ──────────> ends advance
//! ```
//! At most `barriers_in_flight_max` groups are under way per core; what becomes dirty meanwhile joins the
//! next group, which goes out when a group ends. With one or two dirty logs each write is durable itself
//! and there is no barrier. The `journal` has the first choice of the dirty logs, and one more group for
//! itself, in which it settles them.
//!
//! The barrier is a durable write of the marks ledger. It carries the marks of *earlier* groups:
//! a device may persist the ledger's block before the data blocks it is flushed with, and a mark
//! that is ahead of its data would make recovery take a torn tail for rot.

use highwater_base::Now;
use highwater_base::mutants::mutant;

use crate::log::{Log, LogEnd, LogId, Quorum};
use crate::log_queue::LogQueue;
use crate::segment_writes::Readiness;
use crate::shutdown::Shutdown;
use crate::store::{Store, StoreEvent};
use crate::tail::InFlight;
use crate::utilization::Utilization;
use crate::{LedgerFlush, Mark};

/// With so many dirty logs or fewer, each write is its own barrier.
const INDIVIDUALLY_DURABLE_MAX: usize = 2;
const FEW_DIRTY_MAX: usize = 256;
/// `group` byte of a token whose request is a `Create`.
pub(crate) const CREATE_GROUP: u8 = 0xff;
/// The group that settles; those behind it are for appends.
pub(crate) const SETTLING_GROUP: usize = 0;
/// Its writes and bytes at most: an append may find them in front of its own.
const SETTLING_WRITES_MAX: usize = 16;
const SETTLING_BYTES_MAX: usize = 4 << 20;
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
    bytes: usize,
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
    /// How long the groups took that ended since the host last asked.
    times_ns: Vec<u64>,
    pub utilization: Utilization,
}

impl GroupCommit {
    pub fn new(groups: usize, utilization: Utilization) -> GroupCommit {
        let group = || Group {
            state: GroupState::Free,
            writes_in_flight: 0,
            issued_ns: 0,
            bytes: 0,
            waiting: Vec::new(),
        };
        GroupCommit {
            dirty: LogQueue::default(),
            writing: Vec::new(),
            groups: (0..=groups).map(|_| group()).collect(),
            times_ns: Vec::with_capacity(TIMES_KEPT_MAX),
            utilization,
        }
    }

    pub fn retain_waiting(&mut self, keeps: impl Fn(&LogId) -> bool) {
        for group in &mut self.groups {
            group.waiting.retain(|(log, _)| keeps(log));
        }
    }

    /// A group's writes are durable: the next one may have its place.
    fn end_group(&mut self, group: usize, now: Now) {
        self.groups[group].state = GroupState::Free;
        let Group {
            issued_ns, bytes, ..
        } = self.groups[group];
        match group {
            SETTLING_GROUP => self.utilization.flushing_bytes = 0,
            _ => self.note_time(now, issued_ns, bytes),
        }
    }

    /// Appends are durable whose writes were issued then.
    pub fn note_time(&mut self, now: Now, issued_ns: u64, bytes: usize) {
        self.utilization.end(bytes, issued_ns, now.monotonic_ns);
        if self.times_ns.len() < TIMES_KEPT_MAX {
            self.times_ns
                .push(now.monotonic_ns.saturating_sub(issued_ns));
        }
    }

    /// When the oldest group was issued that is under way.
    pub fn oldest_issued_ns(&self) -> Option<u64> {
        let under_way = self.groups.iter().filter(|it| it.state != GroupState::Free);
        under_way.map(|group| group.issued_ns).min()
    }

    fn free_group(&self) -> Option<usize> {
        (SETTLING_GROUP + 1..self.groups.len())
            .find(|at| self.groups[*at].state == GroupState::Free)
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
        self.dirty.is_empty() && all_free
    }
}

impl Store {
    /// The writes of a log have waited for a file, and may go on: those of appends, and those that settle.
    pub(crate) fn resume_writes(&mut self, log: LogId) {
        self.group_commit.dirty.push(log);
        self.settle_soon(log);
    }

    /// Sends out what is dirty, as far as a group is free.
    pub(crate) fn issue_writes(&mut self, now: Now) {
        if self.shutdown == Shutdown::Failed {
            return;
        }
        self.issue_journal_writes(now);
        if self.group_commit.dirty.is_empty() {
            return self.issue_creates();
        }
        let group = self.group_commit.free_group();
        for _ in 0..self.group_commit.dirty.len() {
            let log = self.group_commit.dirty.pop().expect("counted just now");
            match self.readiness(log) {
                Readiness::Waits => {}
                Readiness::NeedsCreate => self.await_file(log),
                Readiness::Writes if self.logs[log].is_all_journalled() => {}
                Readiness::Writes if group.is_some() => self.group_commit.writing.push(log),
                Readiness::Writes => self.group_commit.dirty.push(log),
            }
            self.issue_load(log);
        }
        if let Some(group) = group {
            self.issue_group(now, group);
        }
        self.issue_creates();
    }

    /// Sends out what is to be settled. A log that has to wait is due again when its wait ends.
    pub(crate) fn issue_settling_writes(&mut self, now: Now) {
        if self.group_commit.groups[SETTLING_GROUP].state != GroupState::Free {
            return;
        }
        if self.journal.settling.due.is_empty() {
            return self.issue_creates();
        }

        let mut bytes = 0;
        while self.group_commit.writing.len() < SETTLING_WRITES_MAX
            && bytes < SETTLING_BYTES_MAX
            && let Some(log) = self.journal.settling.due.pop()
        {
            let is_due = self.logs.live(log).is_some_and(|it| it.is_to_be_settled());
            match is_due.then(|| self.readiness(log)) {
                Some(Readiness::Writes) => {
                    self.group_commit.writing.push(log);
                    bytes += self.logs[log].tail.next_write_bytes();
                }
                Some(Readiness::NeedsCreate) => self.await_file(log),
                Some(Readiness::Waits) | None => {}
            }
        }
        self.issue_group(now, SETTLING_GROUP);
        self.issue_creates();
    }

    /// The writes that were put together, if there are any.
    fn issue_group(&mut self, now: Now, group: usize) {
        let count = self.group_commit.writing.len();
        if count == 0 {
            return;
        }
        let entry = &mut self.group_commit.groups[group];
        (entry.state, entry.issued_ns) = (GroupState::Writing, now.monotonic_ns);
        entry.writes_in_flight = count as u32;
        let writing = self.group_commit.writing.iter();
        entry.bytes = writing
            .map(|log| self.logs[*log].tail.next_write_bytes())
            .sum();
        match group {
            SETTLING_GROUP => self.group_commit.utilization.flushing_bytes = entry.bytes,
            _ => self.group_commit.utilization.begin(entry.bytes),
        }

        for at in 0..count {
            let log = self.group_commit.writing[at];
            self.issue_write(now, log, group as u8, count <= INDIVIDUALLY_DURABLE_MAX);
        }
        self.group_commit.writing.clear();
    }

    /// Tells how long each group of writes took that ended since the last call, from its writes to
    /// their durability.
    pub fn take_group_times(&mut self, mut told: impl FnMut(u64)) {
        self.group_commit.times_ns.drain(..).for_each(&mut told);
    }

    /// Groups of writes under way.
    #[must_use]
    pub fn groups_in_flight(&self) -> usize {
        let groups = self.group_commit.groups[SETTLING_GROUP + 1..].iter();
        groups
            .filter(|group| group.state != GroupState::Free)
            .count()
    }

    /// A plain write has ended.
    pub(crate) fn await_barrier(&mut self, now: Now, log: LogId, write: &InFlight) {
        if mutant("S79") && usize::from(write.group) == SETTLING_GROUP {
            self.settle(now, log, write.end);
        }
        if mutant("S04") {
            let early = self.logs[log].progress_mark_at(write.end);
            self.ledger.record(early);
        }
        let group = &mut self.group_commit.groups[usize::from(write.group)];
        group.waiting.push((log, write.end));
    }

    /// Counts down the group a write belonged to; the last one asks for the barrier.
    pub(crate) fn group_write_done(&mut self, now: Now, group: u8) {
        if group == CREATE_GROUP {
            return self.creating.end();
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
                    self.settle(now, log, end);
                }
            }
            self.group_commit.groups[group].waiting = waiting;
        }
        self.awaited_marks_flushed(now, flush);
        self.release_flushed(flush);
        self.clean_marks_flushed(flush);
        self.issue_writes(now);
    }

    /// The log is durable up to `end`.
    pub(crate) fn advance(&mut self, now: Now, log: LogId, end: LogEnd) {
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
    }

    /// Its segments are.
    pub(crate) fn settle(&mut self, now: Now, log: LogId, end: LogEnd) {
        self.advance(now, log, end);
        let state = &mut self.logs[log];
        let moves = state.ends.settle(end);
        self.journal.settling.note_settled(log, state);
        if moves {
            self.name_for_good(log);
            self.finalize_sealed(log);
        }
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
            if let Some(transactions) = &mut producers.transactions {
                transactions.apply_before(self.holes.replayed_upto(committed));
            }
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
