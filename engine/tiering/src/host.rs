//! The tiered logs of one core: schedules the work of their leaders, and serves reads from the bucket.

mod cache;
mod draft;
mod forecast;
mod holds;
mod jobs;
mod leader;
mod outage;
mod queue;
mod reads;
mod resuming;
mod settings;
mod status;

use std::collections::{BTreeSet, VecDeque};

use highwater_base::disk::{DiskError, DiskRequest};
use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use highwater_base::{BufferSlice, Now, Offset};
use highwater_store::{BACKGROUND_LOOKUP, LogId, Lookup, Store};

use crate::chain::Version;
use crate::head::Head;
use crate::host::cache::Cache;
use crate::host::draft::Draft;
use crate::host::holds::Holds;
use crate::host::jobs::{CLEANINGS_MAX, HEAD_JOBS_MAX, Session, UPLOADS_MAX};
use crate::host::leader::{Context, Leader, Stage};
use crate::host::outage::Outages;
use crate::host::queue::Queue;
use crate::owner::Renewal;

pub use self::cache::Miss;
pub use self::jobs::{Config, Done, Job, Output, Requests, Runner, fail, job};
pub use self::reads::Records;
pub use self::settings::{Permission, Role, Settings};
pub use self::status::{Remainder, Status, Sums, Totals};

/// The tickets of its reads of local logs: those that give way to producers, and those of a large backlog.
pub const READ_TICKET: u64 = BACKGROUND_LOOKUP + 1;
pub const URGENT_READ_TICKET: u64 = BACKGROUND_LOOKUP - 1;
const URGENT_OBJECTS: u64 = 32;
const CHECKS_PER_STEP: usize = 32;

#[derive(Debug)]
enum Tiered {
    Follower(Settings),
    Leader(Box<Leader>),
}

#[derive(Debug, Default)]
struct Logs(Vec<Option<Tiered>>);

impl Logs {
    #[inline]
    fn get(&self, log: LogId) -> Option<&Tiered> {
        self.0.get(log.0 as usize)?.as_ref()
    }

    fn leader(&self, log: LogId) -> Option<&Leader> {
        match self.get(log)? {
            Tiered::Follower(_) => None,
            Tiered::Leader(it) => Some(it),
        }
    }

    fn leader_mut(&mut self, log: LogId) -> Option<&mut Leader> {
        match self.0.get_mut(log.0 as usize)?.as_mut()? {
            Tiered::Follower(_) => None,
            Tiered::Leader(it) => Some(it),
        }
    }

    fn of(&mut self, session: Session) -> Option<&mut Leader> {
        self.leader_mut(session.log)
            .filter(|it| it.session == session)
    }
}

/// The one reader of local logs.
#[derive(Debug)]
struct Reading {
    session: Session,
    /// `None` while the leader compares its head.
    draft: Option<Draft>,
    /// While the disk is read: the start of the live log when the read began.
    pending: Option<Offset>,
}

/// An input of [`Tiering::step`].
#[derive(Debug)]
pub enum Input {
    Tick,
    Done(Box<Done>),
    Read(Result<BufferSlice, DiskError>),
}

/// See the module.
pub struct Tiering {
    config: Config,
    prng: Prng,
    work: Work,
    cache: Cache,
    holds: Holds,
    outages: Outages,
    /// See [`Tiering::pause`].
    is_paused: bool,
    /// The results that have arrived during a pause: at most one for each job or read under way.
    postponed: VecDeque<Input>,
    /// The last renewal in the metadata. The owner sets it before each step.
    pub renewal: Renewal,
    /// The node writes nothing to the bucket before this time.
    pub writes_from_ns: u64,
    /// The owner empties it.
    pub outputs: Vec<Output>,
}

#[derive(Debug, Default)]
struct Work {
    logs: Logs,
    led: BTreeSet<LogId>,
    checks: Queue,
    writes: Queue,
    uploads: Queue,
    cleanings: Queue,
    reading: Option<Reading>,
    /// The logs that this step has checked.
    checked: Vec<LogId>,
    round_ns: u64,
    /// The next log of the round under way, and the sums of those before it.
    round: Option<(LogId, Sums)>,
    /// Of the last complete round.
    sums: Sums,
    totals: Totals,
}

impl Tiering {
    pub fn new(config: Config, seed: u64) -> Tiering {
        Tiering {
            config,
            prng: Prng::new(seed),
            work: Work::default(),
            cache: Cache::new(config.memory_bytes / 2, config.chunk_bytes),
            holds: Holds::default(),
            outages: Outages::default(),
            is_paused: false,
            postponed: VecDeque::new(),
            renewal: Renewal::default(),
            writes_from_ns: 0,
            outputs: Vec::new(),
        }
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Changes how long the records that are dropped from now on stay restorable.
    pub fn set_quarantine_ms(&mut self, quarantine_ms: u64) {
        self.config.quarantine_ms = quarantine_ms.max(self.config.interval_ms);
    }

    /// Sets whether a log is tiered, and whether this node is its confirmed leader.
    pub fn configure(&mut self, log: LogId, settings: Option<Settings>, leads: bool) {
        let accepted_ms = self.settings(log).map(|it| it.accepted_ms);
        if settings.is_none_or(|new| accepted_ms.is_some_and(|ms| ms != new.accepted_ms)) {
            self.holds.forget(log);
        }

        let Work {
            logs, led, checks, ..
        } = &mut self.work;
        if settings.is_none() && logs.get(log).is_none() {
            return;
        }
        let slot = highwater_store::log_table::entry(&mut logs.0, log);
        let former = slot.take();
        if !leads || settings.is_none() {
            led.remove(&log);
        }
        *slot = settings.map(|settings| {
            if !leads {
                return Tiered::Follower(settings);
            }
            led.insert(log);
            checks.push(log);
            Tiered::Leader(match former {
                Some(Tiered::Leader(mut it)) if it.settings.prefix == settings.prefix => {
                    it.reconfigure(settings, &mut self.prng);
                    it
                }
                _ => Box::new(Leader::new(
                    Session {
                        log,
                        number: self.prng.next_u64(),
                    },
                    settings,
                )),
            })
        });
        self.outputs.push(Output::Changed(log));
    }

    /// No leader starts a job or gets a result until [`Tiering::unpause`]. The owner can then configure
    /// many logs over several turns, and none of them acts on its former settings meanwhile.
    pub fn pause(&mut self) {
        self.is_paused = !mutant("O70");
    }

    /// Ends a pause, if there is one.
    pub fn unpause(&mut self) {
        if std::mem::take(&mut self.is_paused) {
            self.work.round_ns = 0;
        }
    }

    /// Uploads the stable records of a log that is led here, without waiting for a full object.
    pub fn flush(&mut self, now: Now, log: LogId) {
        if let Some(leader) = self.work.logs.leader_mut(log) {
            leader.flush(now, &self.config);
            self.work.checks.push(log);
        }
    }

    /// The last head that this leader has written, while it agrees with the log.
    pub fn written_head(&self, log: LogId) -> Option<&Version<Head>> {
        let leader = self.work.logs.leader(log)?;
        leader
            .head
            .as_deref()
            .filter(|_| leader.stage == Stage::Open)
    }

    /// When [`Input::Tick`] is due, unless [`Tiering::has_work`].
    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        let is_in_use =
            !self.work.led.is_empty() || self.cache.bytes > 0 || !self.postponed.is_empty();
        (is_in_use && !self.is_paused).then_some(self.work.round_ns)
    }

    /// Whether another step should follow in the next turn.
    pub fn has_work(&self) -> bool {
        if self.is_paused {
            return false;
        }

        let work = &self.work;
        !self.postponed.is_empty()
            || !work.checks.is_empty()
            || work.round.is_some()
            || match &work.reading {
                Some(it) => it.pending.is_none(),
                None => work.may_draft(&self.config) && !work.uploads.is_empty(),
            }
    }

    /// Does a bounded amount of work, which includes at most one read of a local log.
    pub fn step(&mut self, now: Now, input: Input, store: &mut Store, disk: &mut Vec<DiskRequest>) {
        let input = match input {
            Input::Tick if self.is_paused => return,
            Input::Tick => self.postponed.pop_front().unwrap_or(Input::Tick),
            result if self.is_paused => return self.postponed.push_back(result),
            result => result,
        };

        self.cache.now = now;
        if now.reached(self.work.round_ns) {
            self.work.round_ns = now.plus_ms(self.config.check_ms);
            self.work.round.get_or_insert((LogId(0), Sums::default()));
            self.cache
                .expire(self.config.check_ms / 4, &mut self.outputs);
        }

        // Many results can arrive in one turn, so each makes only one check.
        let is_tick = matches!(input, Input::Tick);
        let checks_max = if is_tick { CHECKS_PER_STEP } else { 1 };
        if is_tick {
            self.continue_round(store);
        }

        let cx = &mut Context {
            now,
            config: &self.config,
            store,
            prng: &mut self.prng,
            holds: &mut self.holds,
            outages: &mut self.outages,
            renewal: self.renewal,
            writes_from_ns: self.writes_from_ns,
            out: &mut self.outputs,
        };
        let work = &mut self.work;
        match input {
            Input::Tick => work.read(cx, disk),
            Input::Done(done) => work.complete(cx, &mut self.cache, *done),
            Input::Read(result) => work.take(cx, result.as_ref().map_or(&[], BufferSlice::bytes)),
        }
        work.schedule(cx, checks_max);

        while let Some(log) = self.work.checked.pop() {
            self.resume(store, log);
        }
    }

    /// Queues the checks of the round's next logs.
    fn continue_round(&mut self, store: &Store) {
        let Some((from, mut sums)) = self.work.round.take() else {
            return;
        };

        let mut logs = self.work.led.range(from..).copied();
        for log in logs.by_ref().take(CHECKS_PER_STEP) {
            self.work.checks.push(log);
            sums = self.status(store, log).into_iter().fold(sums, Sums::with);
        }

        match logs.next() {
            Some(next) => self.work.round = Some((next, sums)),
            None => self.work.sums = sums,
        }
    }
}

impl Work {
    fn complete(&mut self, cx: &mut Context<'_>, cache: &mut Cache, done: Done) {
        let session = match done {
            Done::Found { session, result } => {
                self.writes.running -= 1;
                if let Some(it) = self.logs.of(session) {
                    it.found(cx, result);
                }
                session
            }
            Done::Viewed { session, result } => {
                self.writes.running -= 1;
                if let Some(it) = self.logs.of(session) {
                    it.viewed(cx, result);
                }
                session
            }
            Done::Head { session, result } => {
                self.writes.running -= 1;
                if let Some(it) = self.logs.of(session) {
                    it.written(cx, result);
                }
                session
            }
            Done::Uploaded {
                session,
                memory_bytes,
                result,
            } => {
                self.uploads.running -= 1;
                self.totals.upload_memory_bytes -= memory_bytes;
                self.totals.uploaded_bytes += result.as_ref().map_or(0, |(it, _)| it.batch_bytes);
                if let Some(it) = self.logs.of(session) {
                    it.uploaded(cx, result);
                }
                session
            }
            Done::Cleaned {
                session,
                page,
                result,
            } => {
                self.cleanings.running -= 1;
                if let Some(it) = self.logs.of(session) {
                    it.cleaned(cx, page, result);
                }
                session
            }
            Done::Loaded(source, extent, result) => {
                self.totals.downloaded_bytes += result
                    .as_ref()
                    .map_or(0, |_| cache.load_bytes(&extent) as u64);
                // A log that is copied back from the bucket may wait for it.
                return self
                    .checks
                    .push(cache.loaded(source, extent, result, cx.out));
            }
            Done::Checkpoint(..) | Done::Other(..) | Done::Response(..) => {
                unreachable!("the owner keeps its own results")
            }
        };
        self.checks.push(session.log);
    }

    fn schedule(&mut self, cx: &mut Context<'_>, checks_max: usize) {
        for log in std::iter::from_fn(|| self.checks.pop(usize::MAX)).take(checks_max) {
            let Some(leader) = self.logs.leader_mut(log) else {
                continue;
            };
            leader.check(cx);
            // Once the controller has doubts about the bucket, a slow read is worth waiting for.
            if leader.settings.permission == Permission::Granted {
                cx.holds.check(cx.now, log, cx.out);
            }
            self.checked.push(log);
            if leader.wants_to_write(cx) {
                // Thousands of new, empty leaders must not keep the records of the others waiting.
                if leader.stage == Stage::Open || leader.behind_since_ns.is_some() {
                    self.writes.push(log);
                } else {
                    self.writes.push_aside(log);
                }
            }
            if leader.wants_to_read(cx) {
                self.uploads.push(log);
            }
            if leader.wants_to_clean(cx.now) {
                self.cleanings.push(log);
            }
        }
        while let Some(log) = self.writes.pop(HEAD_JOBS_MAX) {
            self.writes.start(
                self.logs.leader_mut(log).and_then(|it| it.write(cx)),
                cx.out,
            );
        }
        while let Some(log) = self.cleanings.pop(CLEANINGS_MAX) {
            self.cleanings.start(
                self.logs.leader_mut(log).and_then(|it| it.clean(cx)),
                cx.out,
            );
        }
    }

    fn may_draft(&self, config: &Config) -> bool {
        self.uploads.running < UPLOADS_MAX
            && self.totals.upload_memory_bytes + config.object_bytes <= config.memory_bytes / 2
    }

    fn read(&mut self, cx: &mut Context<'_>, disk: &mut Vec<DiskRequest>) {
        if self.reading.is_none() && self.may_draft(cx.config) {
            let leader = self
                .uploads
                .pop(UPLOADS_MAX)
                .and_then(|log| self.logs.leader(log))
                .filter(|it| it.wants_to_read(cx));
            self.reading = leader.map(|it| Reading {
                session: it.session,
                draft: it.draft(cx),
                pending: None,
            });
        }
        let Some(reading) = self.reading.as_mut().filter(|it| it.pending.is_none()) else {
            return;
        };
        let log = reading.session.log;
        let from = self
            .logs
            .of(reading.session)
            .and_then(|leader| match &reading.draft {
                Some(draft) => Some(draft.next),
                None => leader.compare(cx, &[]),
            });
        let Some(from) = from.map(Offset) else {
            self.reading = None;
            return self.checks.push(log);
        };
        let is_urgent =
            cx.store.bytes_from(log, from) > URGENT_OBJECTS * cx.config.object_bytes as u64;
        match cx.store.read_batches(
            log,
            from,
            if is_urgent {
                URGENT_READ_TICKET
            } else {
                READ_TICKET
            },
            disk,
        ) {
            Lookup::Ready(bytes) => self.take(cx, bytes.bytes()),
            Lookup::Pending => reading.pending = Some(cx.store.live_start(log)),
            Lookup::Empty | Lookup::Busy => self.take(cx, &[]),
        }
    }

    /// A read has ended. One that brings nothing ends the draft, and the next round tries again.
    fn take(&mut self, cx: &mut Context<'_>, mut bytes: &[u8]) {
        let Reading {
            session,
            draft,
            pending,
        } = self.reading.take().expect("it has begun the read");
        let log = session.log;
        let Some(leader) = self.logs.of(session) else {
            return;
        };
        let Some(mut draft) = draft else {
            if leader.compare(cx, bytes).is_none() {
                self.checks.push(log);
            }
            return;
        };
        // Compaction or deletion has passed these batches, and the log has forgotten which are aborted.
        let live_start = cx.store.live_start(log);
        if pending.is_some_and(|it| it != live_start) && draft.next < live_start.0 {
            bytes = &[];
        }
        if draft.take(cx.config, cx.store, log, bytes) {
            self.reading = Some(Reading {
                session,
                draft: Some(draft),
                pending: None,
            });
        } else if draft.last.is_some() {
            self.totals.upload_memory_bytes += draft.memory_bytes;
            self.uploads.start(leader.upload(cx, draft), cx.out);
            self.checks.push(log);
        } else if cx.store.intact_end(log).0 <= draft.from && !cx.store.awaits_repair(log) {
            leader.report(
                cx,
                format!(
                    "the local log is corrupt at offset {}, so uploads have stopped there; `highwater tier \
                     accept-loss` skips the corrupt records, and keeps the history",
                    draft.from
                ),
            );
        }
    }
}
