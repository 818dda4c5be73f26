//! Partitions that are gone: what is still under way for them, and when their ids may serve again.
//!
//! Queues hold ids, and a dropped log is not searched in all of them: it is passed over where it
//! turns up. Once many ids are of dropped logs, one pass takes them out of every queue, so that
//! topics that come and go leave nothing behind; then the ids are free.
//!
//! The directory of a dropped partition is removed or moved aside, as the host says; what moves ends
//! with the operations under way. Where that fails the host is told, and it is tried again: a full
//! disk has no room for a directory in quarantine.
//!
//! A log that has something in the journal is settled first, so that its directory has all its records.
//! The journal is wiped afterwards, so that only this directory has them.
//!
//! A partition of a cluster may come back. Its marks are gone from the disk before its directory is:
//! otherwise a new log in its place would lack what the former one had.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use highwater_base::Now;
use highwater_base::disk::{DiskError, DiskOperation, DiskRequest};
use highwater_base::mutants::mutant;

use crate::awaited_marks::AwaitedMark;
use crate::log::LogId;
use crate::store::{Store, StoreEvent};
use crate::tokens::{TokenKind, token};
use crate::{Mark, PartitionKey, Quorum};

/// The queues are gone through when this part of all ids are of dropped logs.
const RETIRED_SHARES: usize = 4;
/// What could not be moved, written or removed is tried again after this time.
const AGAIN_MS: u64 = 1_000;
/// How many other names a move tries when its target exists.
const COLLISIONS_MAX: usize = 100;

/// What is to become of a path that no log has.
#[derive(Debug)]
enum Fate {
    MovedTo(String),
    Written(Vec<u8>),
    Removed,
}

#[derive(Debug)]
struct Move {
    path: String,
    fate: Fate,
    /// The host knows that it has failed.
    is_told: bool,
}

/// A dropped partition whose last disk operations are still under way.
#[derive(Debug)]
struct Dropping {
    operations: u32,
    directory: String,
    /// Where the directory goes after that; `None` when it is removed.
    aside: Option<String>,
}

/// What is left of dropped partitions.
#[derive(Debug, Default)]
pub(crate) struct Dropped {
    /// Logs that have yet to leave the journal, and where their directories go then.
    leaving: Vec<(LogId, Option<String>)>,
    dropping: BTreeMap<LogId, Dropping>,
    /// Ids of dropped logs that queues or disk operations may still name.
    pub retired: Vec<LogId>,
    /// Moves and notes that are not done, by the number in their token.
    moving: BTreeMap<u32, Move>,
    next_move: u32,
    /// Those that have failed, and when they are tried again.
    failed: Vec<u32>,
    again_at_ns: Option<u64>,
}

impl Dropped {
    pub fn deadline_ns(&self) -> Option<u64> {
        self.again_at_ns
    }

    /// The dropped logs that have yet to leave the journal.
    pub fn leaving_logs(&self) -> impl Iterator<Item = LogId> {
        self.leaving.iter().map(|(log, _)| *log)
    }

    /// The paths that are still to be moved, written or removed.
    pub fn directories(&self) -> impl Iterator<Item = &str> {
        let dropping = self.dropping.values().map(|it| it.directory.as_str());
        dropping.chain(self.moving.values().map(|it| it.path.as_str()))
    }
}

impl Store {
    /// Forgets the partition and removes its directory. The caller holds a durable tombstone.
    pub fn drop_partition(&mut self, log: LogId, disk: &mut Vec<DiskRequest>) {
        self.drop_log(log, None);
        self.outbox.hand_over_requests(disk);
    }

    /// Forgets the partition and moves its directory to `aside`. True when there is something to
    /// keep: a directory without records is removed. The caller holds a durable tombstone.
    pub fn drop_partition_to(
        &mut self,
        log: LogId,
        aside: String,
        disk: &mut Vec<DiskRequest>,
    ) -> bool {
        let state = &self.logs[log];
        let keeps =
            !state.segments.is_empty() || !state.holes.is_empty() || state.compacted.is_some();
        self.drop_log(log, keeps.then_some(aside));
        self.outbox.hand_over_requests(disk);
        keeps
    }

    /// Whether what a dropped partition has left is still being moved or removed: until then none may be
    /// created in its place.
    #[must_use]
    pub fn is_clearing(&self, directory: &str) -> bool {
        let dropping = self.dropped.dropping.values();
        let mut directories = dropping.map(|dropping| &dropping.directory);
        let mut leaving = self.dropped.leaving.iter();
        directories.any(|it| it == directory)
            || leaving.any(|(log, _)| self.logs[*log].directory() == directory)
            || self.dropped.moving.values().any(|it| it.path == directory)
    }

    /// Moves a file or directory that no log of this store has. [`StoreEvent::StaysBehind`] follows
    /// when that fails; a path that is not there is fine.
    pub fn move_aside(&mut self, from: String, to: String, disk: &mut Vec<DiskRequest>) {
        self.push_move(from, Fate::MovedTo(to));
        self.outbox.hand_over_requests(disk);
    }

    /// Writes a small file beside what was moved. [`StoreEvent::StaysBehind`] follows when that
    /// fails.
    pub fn write_note(&mut self, path: String, bytes: Vec<u8>, disk: &mut Vec<DiskRequest>) {
        self.push_move(path, Fate::Written(bytes));
        self.outbox.hand_over_requests(disk);
    }

    /// Removes a file or directory that no log of this store has.
    pub fn discard(&mut self, path: String, disk: &mut Vec<DiskRequest>) {
        self.push_move(path, Fate::Removed);
        self.outbox.hand_over_requests(disk);
    }

    fn push_move(&mut self, path: String, fate: Fate) {
        let (number, is_told) = (self.dropped.next_move, false);
        self.dropped.next_move = number.wrapping_add(1);
        self.dropped.moving.insert(
            number,
            Move {
                path,
                fate,
                is_told,
            },
        );
        self.issue_move(number);
    }

    fn issue_move(&mut self, number: u32) {
        let path = self.path_of_move(number);
        let operation = match &self.dropped.moving[&number].fate {
            Fate::MovedTo(to) => DiskOperation::Rename {
                from: path,
                to: to.clone(),
            },
            Fate::Written(bytes) => DiskOperation::WriteWhole {
                path,
                bytes: bytes.clone(),
            },
            Fate::Removed => DiskOperation::Remove { path },
        };
        let token = token(TokenKind::MoveAside, number);
        self.outbox.request_in_background(token, operation);
    }

    /// A move or a note has ended.
    pub(crate) fn move_done(&mut self, now: Now, number: u32, result: Result<usize, DiskError>) {
        self.outbox.background_done();
        let dropped = &mut self.dropped;
        let mut ended = dropped.moving.remove(&number).expect("a move ends once");
        let Some(error) = result.err().filter(|error| *error != DiskError::NotFound) else {
            return;
        };
        if let (DiskError::Exists, Fate::MovedTo(to)) = (error, &mut ended.fate)
            && to.matches('+').count() < COLLISIONS_MAX
        {
            // Names in quarantine come from a wall clock, which can repeat itself.
            to.push('+');
            dropped.moving.insert(number, ended);
            return self.issue_move(number);
        }
        if !std::mem::replace(&mut ended.is_told, true) {
            let path = ended.path.clone();
            self.outbox.event(StoreEvent::StaysBehind { path, error });
        }
        dropped.moving.insert(number, ended);
        dropped.failed.push(number);
        dropped.again_at_ns.get_or_insert(now.plus_ms(AGAIN_MS));
    }

    pub(crate) fn retry_moves(&mut self, now: Now) {
        let again_at_ns = &mut self.dropped.again_at_ns;
        if again_at_ns.take_if(|at_ns| now.reached(*at_ns)).is_some() {
            for number in std::mem::take(&mut self.dropped.failed) {
                self.issue_move(number);
            }
        }
    }

    /// What a move is about, for the message.
    pub(crate) fn path_of_move(&self, number: u32) -> String {
        self.dropped.moving[&number].path.clone()
    }

    fn drop_log(&mut self, log: LogId, aside: Option<String>) {
        if self.leaves_journal(log) {
            return self.forget_log(log, aside);
        }
        self.logs[log].is_leaving = true;
        self.dropped.leaving.push((log, aside));
    }

    /// Keeps from the host what happens to logs that it has dropped, and forgets those that have left the
    /// journal.
    pub(crate) fn step_leaving(&mut self) {
        if self.dropped.leaving.is_empty() {
            return;
        }
        let logs = &self.logs;
        let is_leaving = |log: LogId| logs.is_live(log) && logs[log].is_leaving;
        self.outbox
            .events
            .retain(|event| !event.subject().is_some_and(is_leaving));
        for (log, aside) in std::mem::take(&mut self.dropped.leaving) {
            self.drop_log(log, aside);
        }
    }

    fn forget_log(&mut self, log: LogId, aside: Option<String>) {
        self.forget_generations(log);
        for path in self.removals.take_within(&self.logs[log].directory()) {
            self.request_in_background(log, DiskOperation::Remove { path });
        }
        let mut state = self.logs.remove(log);
        if state.journalled.has_had_entries() {
            self.wipe_journal();
        }
        self.count_producers(log);
        self.housekeeping.forget(log, &state);
        self.ledger.record(Mark::Dropped { key: state.key });
        let prepared = state.segments.prepared.iter().map(|prepared| prepared.file);
        let files = state.segments.iter().map(|segment| segment.file.file);
        for file in files.chain(prepared) {
            self.detach_segment(file);
        }
        while let Some(buffer) = state.tail.pop_oldest() {
            self.buffers.release(buffer);
        }
        if let Some(loading) = state.tail.loading.take() {
            for buffer in loading.into_buffers() {
                self.buffers.release(buffer);
            }
        }
        self.group_commit.dirty.retain(|dirty| *dirty != log);
        let may_return = state.ends.quorum() == Quorum::OfSeveral && !mutant("S67");
        if may_return {
            self.awaited_marks.push(log, AwaitedMark::Dropped);
        }
        let dropping = Dropping {
            operations: state.operations + u32::from(may_return),
            directory: state.directory(),
            aside,
        };
        if dropping.operations == 0 {
            self.clear_away(dropping);
        } else {
            self.dropped.dropping.insert(log, dropping);
        }
        self.dropped.retired.push(log);
    }

    /// Takes ids of dropped logs out of every queue and makes them free, when there are many.
    /// Between two turns, because the host may still be told of what they did in this one.
    pub(crate) fn free_dropped_ids(&mut self) {
        // Ids that disk operations still name would cause the same pass in every turn.
        let retired = self.dropped.retired.len() - self.dropped.dropping.len();
        if retired == 0 || retired * RETIRED_SHARES < self.logs.id_count() {
            return;
        }
        self.sweep_borrowed();
        let logs = &self.logs;
        let is_live = |log: &LogId| logs.is_live(*log);
        self.buffers.retain_logs(is_live);
        self.journal.retain(is_live);
        self.creating.retain(is_live);
        self.full_disk.retain(is_live);
        self.awaited_marks.retain(is_live);
        self.truncating.retain(is_live);
        self.quieting.retain(is_live);
        self.group_commit.retain_waiting(is_live);
        self.lookups.locates.retain_waiting(is_live);
        self.lookups.checks.retain_waiting(is_live);
        let logs = &mut self.logs;
        self.dropped.retired.retain(|log| {
            let is_busy = self.dropped.dropping.contains_key(log);
            if !is_busy {
                logs.free_id(*log);
            }
            is_busy
        });
    }

    /// The partition behind an id, unless it was dropped. What was asked of a partition may end
    /// after that, and its id may be another one's by then.
    #[must_use]
    pub fn key(&self, log: LogId) -> Option<PartitionKey> {
        let is_there = self.logs.is_live(log) && !self.logs[log].is_leaving;
        is_there.then(|| self.logs[log].key)
    }

    /// Where a failed operation of a log was, for the message.
    pub(crate) fn directory_of(&mut self, log: LogId) -> String {
        if let Some(state) = self.logs.live(log) {
            return state.directory();
        }
        let dropping = self.dropped.dropping.get(&log);
        dropping.map_or("a file".to_owned(), |entry| entry.directory.clone())
    }

    /// Counts down the operations of a log, and removes a dropped one after its last. False when the
    /// log is gone: nobody waits for what the operation brought.
    pub(crate) fn operation_done(&mut self, log: LogId) -> bool {
        if let Some(state) = self.logs.live(log) {
            state.operations -= 1;
            return true;
        }
        let Entry::Occupied(mut dropping) = self.dropped.dropping.entry(log) else {
            // It was for a file of no log.
            return false;
        };
        dropping.get_mut().operations -= 1;
        if dropping.get().operations == 0 {
            let gone = dropping.remove();
            self.clear_away(gone);
        }
        false
    }

    fn clear_away(&mut self, gone: Dropping) {
        self.push_move(
            gone.directory,
            gone.aside.map_or(Fate::Removed, Fate::MovedTo),
        );
    }
}
