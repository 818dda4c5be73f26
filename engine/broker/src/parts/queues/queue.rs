//! One share group at the leader of one partition: it loads and saves the window, and wakes sessions.
//!
//! An acknowledgement is answered when a save that contains it is committed. Each save has the whole state,
//! so saves may overtake each other. Locks are not saved, and end with the leadership.

mod archiving;
mod delivering;

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::account::{Account, Charge, Resource};
use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};
use highwater_groups::{
    Acknowledgement, Backoff, DeliveryState, Finding, Holder, Lock, QueueCall, Window,
};
use highwater_meta::config::group::{self, by_duration_ms};
use highwater_store::LogId;

use crate::base::envelope::Address;
use crate::base::message::QueryResult;
use crate::base::partition_table::Owner;
use crate::base::timestamp_lookup::{TimeSearch, Wanted};
use crate::core::Core;
use crate::parts::queues::chunks::Chunks;
use crate::parts::queues::line::Line;
use crate::parts::queues::mail::{Awaited, QueueContext, QueueMail, ToQueue, ToSession};
use crate::parts::queues::scan::{Goal, Scan};

const SAVES_IN_FLIGHT_MAX: usize = 3;
/// How often a queue saves a changed number of locks, for operators.
const REFRESH_MS: u64 = 1000;
/// After so long without a save, a queue checks that it was not reset, or ends if it has no session.
const IDLE_MS: u64 = 5000;
/// How long a failed queue returns its error before the next attempt.
const FAILED_MS: u64 = 200;
/// A queue logs removed jobs at most this often.
const REPORT_INTERVAL_MS: u64 = 60_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Loading,
    /// The group has no start offset yet.
    Starting,
    Searching,
    Open,
    Failed(ErrorCode),
    Ended,
}

/// What the queues of a core read with.
#[derive(Default)]
pub struct Readers {
    pub chunks: Chunks,
    pub scan: Option<Box<Scan>>,
}

/// An acknowledgement that waits for a save.
struct Unanswered {
    save: i64,
    holder: Holder,
    locked_until_ns: Option<u64>,
}

pub struct Queue {
    id: u64,
    pub group: Arc<str>,
    pub partition: Address,
    pub log: LogId,
    leader_epoch: i32,
    stage: Stage,
    window: Window,
    lock_ms: u64,
    hides_aborted: bool,
    /// [`DeliveryState::owed_since_ms`] of the loaded state.
    owed_since_ms: Option<i64>,
    state_epoch: i64,
    /// The sequence numbers of the last save, and of the last that is committed.
    sent: i64,
    committed: i64,
    saves_in_flight: usize,
    saved_locks: i64,
    /// Nothing is delivered until this save is committed.
    opens_with: i64,
    unanswered: VecDeque<Unanswered>,
    line: Line,
    /// Removed jobs that the log has not reported yet.
    unreported: i64,
    reports_at_ns: u64,
    /// Nobody is woken until then, or until a read ends.
    pub stalled_until_ns: u64,
    archiving: archiving::Archiving,
    refresh_ns: u64,
    idle_ns: u64,
    pub armed_ns: u64,
    /// For its memory, to the party whose session has loaded it.
    pub charge: Charge,
}

/// A queue delivers one batch even without free memory, so it pays for that from its start.
const WINDOW_BYTES_MIN: usize = 1024;

impl Queue {
    pub fn load(
        cx: &mut QueueContext<'_>,
        account: &Account,
        id: u64,
        group: Arc<str>,
        partition: Address,
        log: LogId,
    ) -> Queue {
        let leader_epoch = cx.core.store.epoch(log).as_leader_epoch();
        let call = QueueCall::Load {
            group: Arc::clone(&group),
            partition,
            leader_epoch,
            lease: cx.policies.calls.unique() as i64,
        };
        let queue = Queue {
            id,
            group,
            partition,
            log,
            leader_epoch,
            stage: Stage::Loading,
            window: Window::default(),
            lock_ms: 0,
            hides_aborted: false,
            owed_since_ms: None,
            state_epoch: 0,
            sent: 0,
            committed: 0,
            saves_in_flight: 0,
            saved_locks: 0,
            opens_with: 0,
            unanswered: VecDeque::new(),
            line: Line::default(),
            unreported: 0,
            reports_at_ns: 0,
            stalled_until_ns: 0,
            archiving: Default::default(),
            refresh_ns: 0,
            idle_ns: cx.now.plus_ms(IDLE_MS),
            armed_ns: u64::MAX,
            charge: account.charge(Resource::GroupBytes, 0),
        };
        cx.ask_coordinator(&queue.group, call, Awaited::Load(id));
        queue
    }

    /// Whether the leadership in which it was loaded goes on.
    pub fn is_led(&self, core: &Core) -> bool {
        led_log(core, self.partition) == Some(self.log)
            && core.store.epoch(self.log).as_leader_epoch() == self.leader_epoch
    }

    /// With room for its saves in flight.
    pub fn bytes(&self) -> usize {
        2048 + 4 * self.group.len()
            + WINDOW_BYTES_MIN.max(3 * self.window.heap_bytes() / 2)
            + self.archiving.bytes
            + self.line.bytes()
    }

    /// Takes the settings in force, and the start of the log.
    pub fn follow(&mut self, cx: &QueueContext<'_>) {
        let image = &cx.core.image;
        let number = |key| image.group_number(&cx.core.node.config, &self.group, key);
        self.lock_ms = number(&group::LOCK_DURATION) as u64;
        self.window.delivery_limit = number(&group::DELIVERY_LIMIT) as i16;
        self.window.locks_max = number(&group::LOCKS_MAX).into();
        self.window.backoff = Backoff {
            first_ms: number(&group::BACKOFF) as u64,
            max_ms: number(&group::BACKOFF_MAX) as u64,
        };
        self.hides_aborted = image.group_text(&self.group, &group::ISOLATION) == "read_committed";
        if self.stage == Stage::Open {
            self.window.expire(cx.now);
            self.unreported += self.window.remove_before(cx.core.log_start(self.log).0);
        }
    }

    /// Logs the jobs that were removed since the last report.
    pub fn report_removed(&mut self, cx: &QueueContext<'_>) {
        let (topic, partition) = self.partition;
        if self.unreported > 0
            && let Some(topic) = cx.core.image.topic(topic)
        {
            self.reports_at_ns = cx.now.plus_ms(REPORT_INTERVAL_MS);
            tracing::warn!(
                group = &*self.group,
                topic = &*topic.name,
                partition,
                jobs = std::mem::take(&mut self.unreported),
                "retention or a deletion has removed jobs that a share group had not finished"
            );
        }
    }

    fn fail(&mut self, now: Now, code: ErrorCode) {
        self.stage = Stage::Failed(code);
        self.idle_ns = now.plus_ms(FAILED_MS);
    }

    pub fn loaded(&mut self, cx: &QueueContext<'_>, result: Result<Vec<u8>, ErrorCode>) {
        let restore = |bytes: Vec<u8>| {
            let state = DeliveryState::decode(&bytes)?;
            Window::restore(&state, cx.core.store.log_end(self.log).0).map(|it| (it, state))
        };
        match result.and_then(|it| restore(it).map_err(|_| ErrorCode::KafkaStorageError)) {
            Ok((window, state)) => {
                self.stage = if state.end < 0 {
                    Stage::Starting
                } else {
                    Stage::Open
                };
                self.window = window;
                self.owed_since_ms = state.owed_since_ms();
                self.state_epoch = state.state_epoch;
                self.sent = state.sequence;
                self.committed = state.sequence;
            }
            // Clients retry after these three, and stop after most others.
            Err(ErrorCode::GroupIdNotFound) => {
                self.fail(cx.now, ErrorCode::UnknownTopicOrPartition)
            }
            Err(ErrorCode::FencedStateEpoch | ErrorCode::CoordinatorNotAvailable) => {
                self.fail(cx.now, ErrorCode::NotLeaderOrFollower)
            }
            Err(code) => {
                tracing::warn!(
                    group = &*self.group,
                    code = code.kafka_name(),
                    "a share group cannot start on a partition: it has reached group_bytes_max or \
                     group_memory_bytes, or its state is lost (see `highwater group accept-loss`)"
                );
                self.fail(cx.now, ErrorCode::KafkaStorageError);
                self.idle_ns = cx.now.plus_ms(IDLE_MS);
            }
        }
    }

    fn find_start(&mut self, cx: &mut QueueContext<'_>) {
        let setting = cx.core.image.group_text(&self.group, &group::START);
        let by_duration = by_duration_ms(setting).map(|ms| cx.now.wall_ms - ms);
        let since_ms = by_duration.into_iter().chain(self.owed_since_ms).min();
        if let Some(since_ms) = since_ms.filter(|_| setting != "earliest") {
            self.stage = Stage::Searching;
            let search = TimeSearch::new(Wanted::AtOrAfter(since_ms.max(0)));
            cx.queries
                .search(cx.core, self.id, self.log, search, cx.out);
        } else {
            self.start_at(
                cx.core,
                (setting == "earliest").then(|| cx.core.log_start(self.log).0),
            );
        }
    }

    pub fn found(&mut self, cx: &QueueContext<'_>, result: &QueryResult) {
        if let QueryResult::Offset { offset, .. } = *result {
            self.start_at(cx.core, (offset >= 0).then_some(offset));
        } else if let QueryResult::Error(ErrorCode::OffsetNotAvailable) = result {
            self.fail(cx.now, ErrorCode::NotLeaderOrFollower);
        } else {
            self.fail(cx.now, ErrorCode::KafkaStorageError);
        }
    }

    /// `None` is the end. The choice is committed first, or the next leader would make another.
    fn start_at(&mut self, core: &Core, offset: Option<i64>) {
        let end = if self.hides_aborted {
            core.store.stable_end(self.log)
        } else {
            core.store.committed_end(self.log)
        };
        self.window.skip(-1..offset.unwrap_or(end.0));
        self.opens_with = self.sent + 1;
        self.stage = Stage::Open;
    }

    fn tell(&self, cx: &mut QueueContext<'_>, holder: Holder, message: ToSession) {
        cx.send(
            holder.core,
            QueueMail::Session(holder.session, self.partition, message),
        );
    }

    fn is_open(&self) -> bool {
        self.stage == Stage::Open && self.committed >= self.opens_with
    }

    /// The save that will have the window as it is now.
    fn covering_save(&self) -> i64 {
        self.sent + i64::from(self.window.is_dirty)
    }

    pub fn receive(
        &mut self,
        cx: &mut QueueContext<'_>,
        readers: &mut Readers,
        holder: Holder,
        message: ToQueue,
    ) {
        self.line.heard(holder);
        let lock = Lock {
            holder,
            until_ns: cx.now.plus_ms(self.lock_ms),
        };
        match message {
            ToQueue::Pass => {}
            ToQueue::Acknowledge(all) => self.acknowledge(cx, lock, &all),
            ToQueue::Acquire {
                demand,
                is_new,
                account,
            } => {
                self.line.visits(holder);
                // The group may have been empty, and reset. A save finds that out.
                if is_new && self.is_open() && self.window.held() == 0 {
                    self.window.is_dirty = true;
                    self.opens_with = self.covering_save();
                }
                let result = if let Stage::Failed(code) = self.stage {
                    Err(code)
                } else {
                    self.deliver(cx, readers, lock, demand, account)
                };
                if let Ok((Finding::Nothing, _)) = result {
                    self.line.wait(holder);
                }
                self.tell(cx, holder, ToSession::Acquired(result));
            }
        }
    }

    fn acknowledge(&mut self, cx: &mut QueueContext<'_>, lock: Lock, all: &[Acknowledgement]) {
        let result = self.window.acknowledge(cx.now, lock, all);
        let (holder, locked_until_ns) = (lock.holder, self.window.locked_until_ns(lock.holder));
        if result.is_ok() && !mutant("Q09") {
            let save = self.covering_save();
            self.unanswered.push_back(Unanswered {
                save,
                holder,
                locked_until_ns,
            });
        } else {
            self.tell(
                cx,
                holder,
                ToSession::Acknowledged {
                    result,
                    locked_until_ns,
                },
            );
        }
    }

    pub fn leave(&mut self, now: Now, holder: Holder) {
        self.line.leave(holder);
        self.window.release(now, holder);
    }

    pub fn saved(&mut self, cx: &mut QueueContext<'_>, sequence: i64, error: Option<ErrorCode>) {
        self.saves_in_flight -= 1;
        match error {
            None => self.committed = self.committed.max(sequence),
            Some(ErrorCode::CoordinatorNotAvailable) => {
                self.window.is_dirty |= sequence > self.committed;
                self.answer(cx, sequence, Err(ErrorCode::RequestTimedOut));
            }
            Some(_) => self.stage = Stage::Ended,
        }
    }

    fn answer(&mut self, cx: &mut QueueContext<'_>, upto: i64, result: Result<(), ErrorCode>) {
        while let Some(waiting) = self.unanswered.pop_front_if(|it| it.save <= upto) {
            // The locks end with the queue.
            let has_ended = result == Err(ErrorCode::NotLeaderOrFollower);
            let locked_until_ns = waiting.locked_until_ns.filter(|_| !has_ended);
            self.tell(
                cx,
                waiting.holder,
                ToSession::Acknowledged {
                    result,
                    locked_until_ns,
                },
            );
        }
    }

    fn save(&mut self, cx: &mut QueueContext<'_>) {
        self.sent = self.covering_save();
        self.window.is_dirty = false;
        self.saves_in_flight += 1;
        self.saved_locks = self.window.held();
        self.idle_ns = cx.now.plus_ms(IDLE_MS);
        self.refresh_ns = cx.now.plus_ms(REFRESH_MS);

        let state = DeliveryState {
            state_epoch: self.state_epoch,
            sequence: self.sent,
            ..self.window.state()
        };
        let call = QueueCall::Save {
            group: Arc::clone(&self.group),
            partition: self.partition,
            state,
        };
        cx.ask_coordinator(&self.group, call, Awaited::Save(self.id, self.sent));
    }

    /// Does what is due. Returns when to call again at the latest, or `None` if the queue has ended.
    pub fn advance(&mut self, cx: &mut QueueContext<'_>, readers: &mut Readers) -> Option<u64> {
        let now = cx.now;
        if self.stage == Stage::Starting && cx.core.check_knows_end(self.log).is_ok() {
            self.find_start(cx);
        }
        self.answer(cx, self.committed, Ok(()));
        match self.stage {
            Stage::Loading | Stage::Starting | Stage::Searching => return Some(u64::MAX),
            Stage::Ended => return None,
            Stage::Failed(_) => {
                self.dismiss(cx);
                return Some(self.idle_ns).filter(|it| !now.reached(*it));
            }
            Stage::Open => {}
        }
        self.archive(cx, readers);
        if now.reached(self.reports_at_ns) {
            self.report_removed(cx);
        }
        if now.reached(self.refresh_ns) {
            self.refresh_ns = now.plus_ms(REFRESH_MS);
            self.window.is_dirty |= self.window.held() != self.saved_locks;
        }
        let is_idle =
            now.reached(self.idle_ns) && self.saves_in_flight == 0 && !self.window.is_dirty;
        // A slow worker is in no line, but would lose its turn to every load. Delays are not saved.
        if is_idle
            && !self.line.has_sessions()
            && self.window.deadline_ns() == u64::MAX
            && self.window.dead().next().is_none()
        {
            return None;
        }
        if is_idle || self.window.is_dirty && self.saves_in_flight < SAVES_IN_FLIGHT_MAX {
            self.save(cx);
        }
        if now.reached(self.stalled_until_ns) {
            self.wake_session(cx);
        }
        let pauses = [self.stalled_until_ns, self.archiving.paused_until_ns]
            .into_iter()
            .filter(|it| !now.reached(*it));
        pauses
            .chain([self.refresh_ns, self.window.deadline_ns()])
            .min()
    }

    fn wake_session(&mut self, cx: &mut QueueContext<'_>) {
        let mut line = std::mem::take(&mut self.line);
        if let Some(holder) = line.wake(|| self.wanted(cx, 0).is_some()) {
            self.tell(cx, holder, ToSession::Wake);
        }
        self.line = line;
    }

    /// Lets go of every session that waits.
    pub fn dismiss(&mut self, cx: &mut QueueContext<'_>) {
        self.answer(cx, i64::MAX, Err(ErrorCode::NotLeaderOrFollower));
        while let Some(holder) = self.line.pop() {
            self.tell(cx, holder, ToSession::Wake);
        }
    }

    pub fn scanned(&mut self, cx: &mut QueueContext<'_>, goal: Goal, error: Option<String>) {
        if let Some(error) = &error {
            let partition = cx.core.name_of(self.log);
            tracing::error!(error, ?partition, "a share group cannot read a batch");
        }
        match goal {
            Goal::Letters(letters) => self.post_letters(cx, *letters),
            Goal::Offsets { .. } if error.is_some() => {
                self.fail(cx.now, ErrorCode::KafkaStorageError)
            }
            Goal::Offsets { rest, found, .. } => {
                self.stalled_until_ns = 0;
                if found.into_iter().all(|it| self.window.admit(it..it + 1)) {
                    self.window.skip(self.window.end()..rest.start);
                }
            }
        }
    }
}

/// The log of a partition that this core leads.
pub fn led_log(core: &Core, (topic, number): Address) -> Option<LogId> {
    let Some(Owner::Here(log)) = core.owner_of(topic, number) else {
        return None;
    };
    (core.store.key(log).is_some() && core.check_leads(log).is_ok()).then_some(log)
}
