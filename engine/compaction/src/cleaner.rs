//! The cleaner of one core: looks at its compacted logs in turn, and runs one pass at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use highwater_base::disk::{DiskError, DiskRequest};
use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use highwater_base::{BufferSlice, GenerationId, NodeId, Now, Offset, Timestamp};
use highwater_store::{Hole, LogId, Store};

use crate::backlog::Backlogs;
use crate::key_map::KeyMap;
use crate::laggards::{Follower, Laggards, Tolerance};
use crate::pace::Pace;
use crate::pass::{Obstacle, PAGE_COST, Pass, Plan, Step};
use crate::policy::{Facts, Request, Settings};
use crate::status::{Progress, Report, Status, Totals};

const LOGS_PER_LOOK: usize = 256;
/// How often a pass that waits looks again, if no event comes.
const POLL_MS: u64 = 5;
/// After an obstacle a log rests for so many check intervals, and as long as the pass has taken.
const BACKOFF_INTERVALS: u64 = 10;
/// During a pass, the backlogs of its log and of so many others are measured at this interval.
const LOGS_PER_SURVEY: usize = 32;
const SURVEY_MS: u64 = 50;

/// The node's settings.
#[derive(Clone, Copy, Debug)]
pub struct CleanerConfig {
    pub map_bytes: usize,
    /// The pause after a look at all logs.
    pub check_interval_ms: u64,
    /// Fresh randomness.
    pub seed: u64,
}

/// What the cleaner has to know of a log's other replicas.
pub trait Host {
    /// Whether this replica is the one that cleans.
    fn cleans(&self, log: LogId) -> bool;
    /// Whether a replica is copying the generation. The next one would make it start over.
    fn is_being_copied(&self, log: LogId) -> bool;
    /// The followers that can be reached.
    fn followers(&self, log: LogId) -> Vec<Follower>;
    /// The lowest base that another replica has had for `delete.retention.ms`, and that replica.
    fn aged_elsewhere(&self, log: LogId) -> Option<(Offset, NodeId)>;
    /// Whether the followers that can be reached have the log up to there.
    fn is_replicated(&self, log: LogId, upto: Offset) -> bool;
}

#[derive(Debug, Default)]
struct Entry {
    /// `None` while a log that is no longer compacted replaces a corrupt generation.
    settings: Option<Settings>,
    request: Option<Request>,
    /// The holes of a replica when their loss was accepted. Its peers may have the records of any other.
    accepted_holes: Option<Vec<Hole>>,
    /// The last pass has ended before its range did.
    has_backlog: bool,
    obstacle: Option<(Obstacle, Timestamp)>,
    rests_until_ns: u64,
    /// When this replica has last made a generation.
    passed_ns: Option<u64>,
    /// A pass up to here has left only aborted records whose marker comes later.
    exhausted_upto: Offset,
    laggards: Laggards,
    waits_for_replica: bool,
}

impl Entry {
    /// A pass has ended without an obstacle.
    fn note_pass(&mut self, now: Now, pass: &Pass) {
        self.obstacle = None;
        if pass.id.is_some() {
            self.passed_ns = Some(now.monotonic_ns);
            self.laggards.start_over();
        }
        if !pass.has_more && !pass.has_young {
            self.exhausted_upto = pass.plan.upto;
        }
    }

    /// A pass has failed. Returns a report if the reason is new.
    fn note_obstacle(&mut self, now: Now, obstacle: Obstacle) -> Option<Report> {
        let former = self.obstacle.take();
        let is_new = former
            .as_ref()
            .is_none_or(|it| discriminant(&it.0) != discriminant(&obstacle));
        self.obstacle = Some((obstacle.clone(), former.map_or(now.wall_ms, |it| it.1)));
        is_new.then_some(Report::Blocked(obstacle))
    }
}

/// See the module.
#[derive(Debug)]
pub struct Cleaner {
    config: CleanerConfig,
    prng: Prng,
    logs: BTreeMap<LogId, Entry>,
    /// Logs with a new request, which are looked at first.
    requested: BTreeSet<LogId>,
    next_log: LogId,
    look_at_ns: u64,
    backlogs: Backlogs,
    next_surveyed: LogId,
    survey_at_ns: u64,
    pass: Option<Box<Pass>>,
    /// The map of the last pass, while it is being freed.
    spent: Option<KeyMap>,
    is_reading: bool,
    /// The host tells it what the core receives.
    pub pace: Pace,
    step_at_ns: u64,
    totals: Totals,
}

impl Cleaner {
    /// A cleaner without logs.
    #[must_use]
    pub fn new(config: CleanerConfig) -> Cleaner {
        Cleaner {
            config,
            prng: Prng::new(config.seed),
            logs: BTreeMap::new(),
            requested: BTreeSet::new(),
            next_log: LogId(0),
            look_at_ns: 0,
            backlogs: Backlogs::default(),
            next_surveyed: LogId(0),
            survey_at_ns: 0,
            pass: None,
            spent: None,
            is_reading: false,
            pace: Pace::default(),
            step_at_ns: 0,
            totals: Totals::default(),
        }
    }

    /// A log is compacted with these settings. `None` when it is not, or is about to be dropped.
    pub fn configure(&mut self, store: &mut Store, log: LogId, settings: Option<Settings>) {
        let is_kept = settings.is_some() && self.settings(log) == settings;
        if !is_kept && self.current() == Some(log) {
            self.end_pass(store);
        }
        if !is_kept {
            self.backlogs.forget(log);
        }
        match settings {
            Some(_) => self.logs.entry(log).or_default().settings = settings,
            None => drop(self.logs.remove(&log)),
        }
    }

    /// A compacted log has received a batch. If the cleaner cannot keep up with that log, returns the time
    /// until which the producer has to pause.
    #[inline]
    pub fn note_input(&mut self, now: Now, log: LogId, bytes: usize) -> Option<u64> {
        self.pace.note_input(bytes);
        self.backlogs.charge(now, log, bytes)
    }

    /// Asks for a pass. False if the log is not compacted.
    pub fn request(&mut self, log: LogId, request: Request) -> bool {
        let is_compacted = self.settings(log).is_some();
        if is_compacted {
            self.enqueue(log, request);
        }
        is_compacted
    }

    /// Limits what the next requests of a log accept to the holes that it has now, if it has peers.
    pub fn limit_accepted_loss(&mut self, store: &Store, log: LogId) {
        if let Some(entry) = self.logs.get_mut(&log) {
            entry.accepted_holes = store
                .has_several_replicas(log)
                .then(|| store.all_holes(log));
        }
    }

    /// Makes a greater generation than a corrupt one, also if the log is no longer compacted.
    pub fn replace(&mut self, log: LogId, corrupt: GenerationId) {
        let pending = self.logs.get(&log).and_then(|it| it.request);
        let request = Request {
            upto: pending.map_or(corrupt.base, |it| it.upto.max(corrupt.base)),
            accepts_loss: false,
            outdoes: Some(corrupt.counter),
        };
        self.enqueue(log, request);
    }

    fn enqueue(&mut self, log: LogId, request: Request) {
        let entry = self.logs.entry(log).or_default();
        (entry.request, entry.obstacle, entry.rests_until_ns) = (Some(request), None, 0);
        self.requested.insert(log);
        self.look_at_ns = 0;
    }

    /// The read with [`crate::READ_TICKET`] has ended. Call [`Cleaner::step`] soon.
    pub fn take_read(&mut self, result: Result<BufferSlice, DiskError>) {
        self.is_reading = false;
        if let Some(pass) = &mut self.pass {
            pass.take_read(result);
        }
    }

    fn running(&self) -> Option<&Pass> {
        self.pass.as_deref()
    }

    /// The log whose pass is under way.
    #[must_use]
    pub fn current(&self) -> Option<LogId> {
        self.running().map(|pass| pass.plan.log)
    }

    /// Whether the log's generation is, or is about to be, one that the next pass replaces at once.
    #[must_use]
    pub fn has_backlog(&self, log: LogId) -> bool {
        self.running()
            .is_some_and(|it| it.plan.log == log && it.has_more)
            || self.logs.get(&log).is_some_and(|it| it.has_backlog)
    }

    /// When [`Cleaner::step`] has something to do, at the latest.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        match self.pass.is_some() || self.spent.is_some() {
            true => Some(self.step_at_ns),
            false => (!self.logs.is_empty() && !self.is_reading).then_some(self.look_at_ns),
        }
    }

    /// What it has done.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// The settings of a log, if it is compacted.
    #[must_use]
    pub fn settings(&self, log: LogId) -> Option<Settings> {
        self.logs.get(&log)?.settings
    }

    /// `None` for a log that is not compacted.
    #[must_use]
    pub fn status(
        &self,
        now: Now,
        (store, host): (&Store, &dyn Host),
        log: LogId,
    ) -> Option<Status> {
        let entry = self.logs.get(&log)?;
        let aged = store.aged_base(now, log, entry.settings?.delete_retention_ms);
        let has_tombstones = store.generation(log).is_some_and(|it| it.has_tombstones);
        let slowest = host
            .aged_elsewhere(log)
            .filter(|it| has_tombstones && it.0 < aged);
        Some(match host.cleans(log) {
            true => Status {
                percent: self
                    .running()
                    .filter(|it| it.plan.log == log)
                    .map(Pass::percent),
                is_requested: entry.request.is_some(),
                obstacle: entry.obstacle.clone(),
                purge_waits_for: slowest.map(|it| it.1),
            },
            false => Status::default(),
        })
    }

    /// Does one slice of work.
    pub fn step(
        &mut self,
        now: Now,
        store: &mut Store,
        host: &dyn Host,
        disk: &mut Vec<DiskRequest>,
    ) -> Progress {
        if now.reached(self.survey_at_ns) {
            self.survey(now, store, host);
        }
        let allowed = self.pace.budget(now);
        let mut budget = allowed;
        while let Some(map) = self.spent.as_mut().filter(|_| budget.lasts()) {
            budget.spend(PAGE_COST);
            if !map.shrink() {
                self.spent = None;
            }
        }
        if self.pass.is_none()
            && self.spent.is_none()
            && !self.is_reading
            && now.reached(self.look_at_ns)
        {
            self.look(now, store, host);
        }
        let mut progress = Progress {
            goes_on: self.spent.is_some(),
            report: None,
        };
        if let Some(pass) = &mut self.pass {
            let log = pass.plan.log;
            let may_clean = host.cleans(log)
                || self.logs[&log]
                    .request
                    .is_some_and(|it| it.outdoes.is_some());
            let stepped = match may_clean || pass.is_swapping() {
                true => pass.step(now, (store, host), self.is_reading, &mut budget),
                false => Err(Obstacle::Outdated),
            };
            progress = match stepped {
                Ok(Step::Done) => self.conclude(now, store, host, Ok(())),
                Err(obstacle) => self.conclude(now, store, host, Err(obstacle)),
                Ok(step) => {
                    let had_input = pass.has_input();
                    self.is_reading = self.is_reading || pass.fetch(store, disk);
                    Progress {
                        goes_on: step == Step::GoesOn || pass.has_input() && !had_input,
                        report: None,
                    }
                }
            };
        }
        self.pace.spend(allowed.0 - budget.0);
        self.step_at_ns = now.plus_ms(if progress.goes_on { 1 } else { POLL_MS });
        progress.goes_on &= self.pace.budget(now).lasts();
        progress
    }

    /// Adapts the pace of the current pass to the backlogs.
    fn survey(&mut self, now: Now, store: &Store, host: &dyn Host) {
        let Some(plan) = self
            .running()
            .filter(|it| !it.is_swapping())
            .map(|it| it.plan)
        else {
            return;
        };
        self.measure_backlog(now, store, host, plan.log);
        for _ in 0..LOGS_PER_SURVEY {
            let Some((&log, _)) = self.logs.range(self.next_surveyed..).next() else {
                self.next_surveyed = LogId(0);
                break;
            };
            self.next_surveyed = LogId(log.0 + 1);
            self.measure_backlog(now, store, host, log);
        }
        self.pace.urgency = if plan.is_urgent {
            100
        } else {
            self.backlogs.urgency()
        };
        self.survey_at_ns = now.plus_ms(SURVEY_MS);
    }

    /// A log that waits for anything but the cleaner has no backlog.
    fn measure_backlog(&mut self, now: Now, store: &Store, host: &dyn Host, log: LogId) {
        let is_ready =
            |it: &&Entry| it.obstacle.is_none() && !it.waits_for_replica && host.cleans(log);
        let settings = self
            .logs
            .get(&log)
            .filter(is_ready)
            .and_then(|it| it.settings);
        let percent = settings.map_or(0, |it| it.backlog_percent(now, store, log));
        self.backlogs.set(log, percent);
    }

    /// Begins a pass over the next log that is due.
    fn look(&mut self, now: Now, store: &Store, host: &dyn Host) {
        for _ in 0..LOGS_PER_LOOK {
            let Some(log) = self.requested.pop_first().or_else(|| {
                let (&log, _) = self.logs.range(self.next_log..).next()?;
                self.next_log = LogId(log.0 + 1);
                Some(log)
            }) else {
                (self.next_log, self.look_at_ns) =
                    (LogId(0), now.plus_ms(self.config.check_interval_ms));
                return;
            };
            if let Some(plan) = self.plan(now, store, host, log) {
                let accepted_holes = self.logs[&log].accepted_holes.clone();
                self.pass = Some(Box::new(Pass::new(store, plan, accepted_holes)));
                self.survey_at_ns = 0;
                return;
            }
            self.backlogs.set(log, 0);
        }
    }

    fn plan(&mut self, now: Now, store: &Store, host: &dyn Host, log: LogId) -> Option<Plan> {
        let entry = self.logs.get_mut(&log)?;
        let outdoes = entry.request.and_then(|it| it.outdoes);
        if entry.settings.is_none() && (outdoes.is_none() || mutant("K33")) {
            self.logs.remove(&log);
            return None;
        } else if !host.cleans(log) && outdoes.is_none() {
            *entry = Entry {
                settings: entry.settings,
                ..Entry::default()
            };
            return None;
        } else if !now.reached(entry.rests_until_ns) || store.has_draft(log) {
            return None;
        }
        let dirty = Vec::from_iter(store.dirty_segments(log));
        let mut facts = Facts {
            generation: store.generation(log),
            dirty: &dirty,
            committed: store.stable_end(log).min(store.durable_end(log)),
            rested_ms: entry
                .passed_ns
                .map_or(u64::MAX, |at_ns| (now.monotonic_ns - at_ns) / 1_000_000),
            stored_bytes: store.replaced_bytes(log, store.log_end(log)),
            spare_bytes: store.draft_space().spare_bytes,
            is_follower_full: false,
        };
        let tolerance = Tolerance {
            grace_ms: 2 * self.config.check_interval_ms,
            burst_bytes: entry.settings.map_or(0, |it| it.segment_bytes),
        };
        let has_laggard = entry
            .laggards
            .check(now, &host.followers(log), &facts, tolerance);
        facts.is_follower_full = entry.laggards.may_be_full(now, store.live_start(log));
        // No follower gets past corruption.
        let repairs = outdoes.is_some() || facts.generation.is_some_and(|it| it.is_corrupt);
        entry.waits_for_replica =
            (host.is_being_copied(log) || has_laggard && !repairs) && !facts.is_out_of_space();
        if entry.waits_for_replica {
            return None;
        }
        self.plan_range(now, (store, host), log, &facts)
    }

    /// The pass that is due or requested, for a log that may have one now.
    fn plan_range(
        &mut self,
        now: Now,
        (store, host): (&Store, &dyn Host),
        log: LogId,
        facts: &Facts<'_>,
    ) -> Option<Plan> {
        let entry = &self.logs[&log];
        let outdoes = entry.request.and_then(|it| it.outdoes);
        let settings = entry.settings;
        let generation = facts.generation;
        let live_start = store.live_start(log);
        let aged = settings.map_or(Offset::ZERO, |it| {
            store.aged_base(now, log, it.delete_retention_ms)
        });
        let elsewhere = host.aged_elsewhere(log).filter(|_| !mutant("K03"));
        let purge_below = elsewhere.map_or(aged, |it| it.0.min(aged));
        let accepts_loss =
            entry.request.is_some_and(|it| it.accepts_loss) && !store.awaits_repair(log);
        // Corruption outside of all batches, in padding for example, goes with the next generation.
        let is_mendable = store.generation_holes(log).is_empty() || accepts_loss;
        let purges = |below| generation.is_some_and(|it| it.has_tombstones && purge_below >= below);
        let rewrites = outdoes.is_some()
            || purges(if entry.request.is_some() {
                Offset(1)
            } else {
                live_start
            })
            || generation.is_some_and(|it| it.is_corrupt && is_mendable);
        let due = settings
            .and_then(|it| it.due_upto(now, facts))
            .filter(|upto| *upto != entry.exhausted_upto);
        // On a full disk the end of a request may not become durable without a pass.
        let yields = due.is_some() && outdoes.is_none() && facts.is_out_of_space();
        let upto = entry
            .request
            .map(|it| it.upto)
            .filter(|upto| *upto <= facts.committed || !yields)
            .or(due)
            .or(rewrites.then_some(live_start))?;
        if upto > facts.committed {
            return None;
        }
        Some(Plan {
            log,
            upto,
            youngest_ms: settings
                .filter(|_| outdoes.is_none())
                .map_or(Timestamp::MAX, |it| it.youngest_ms(now)),
            purge_below,
            accepts_loss,
            rewrites,
            counter: generation
                .map(|it| it.id.counter)
                .max(outdoes)
                .map_or(1, |it| it.saturating_add(1)),
            keys_max: KeyMap::keys_in(self.config.map_bytes),
            is_urgent: facts.is_short_of_space(),
            began_ns: now.monotonic_ns,
            random: [(); 3].map(|()| self.prng.next_u64()),
        })
    }

    fn end_pass(&mut self, store: &mut Store) {
        if let Some(pass) = self.pass.take() {
            pass.id
                .into_iter()
                .for_each(|id| store.discard_draft(pass.plan.log, id));
            (self.spent, self.step_at_ns) = (Some(pass.map), 0);
        }
    }

    fn conclude(
        &mut self,
        now: Now,
        store: &mut Store,
        host: &dyn Host,
        result: Result<(), Obstacle>,
    ) -> Progress {
        let pass = self.pass.as_ref().expect("a pass has ended");
        let (plan, read_bytes, written_bytes) = (pass.plan, pass.read_bytes, pass.written_bytes);
        let entry = self
            .logs
            .get_mut(&plan.log)
            .expect("a pass ends with its log's settings");
        let took_ms = (now.monotonic_ns - plan.began_ns) / 1_000_000;
        let is_for_request = |it: &mut Request| it.upto <= plan.upto;
        entry.has_backlog = result.is_ok() && pass.has_more;
        let report = match result {
            Ok(()) => {
                entry.note_pass(now, pass);
                // The time of a pass that has mostly rewritten the generation says little.
                if pass.has_more || 2 * pass.speed.bytes >= written_bytes {
                    self.backlogs.note_pass(plan.log, pass.speed);
                }
                if pass.has_more {
                    entry.request.get_or_insert(Request {
                        upto: plan.upto,
                        ..Request::default()
                    });
                    self.requested.insert(plan.log);
                    self.look_at_ns = 0;
                } else {
                    entry.request.take_if(is_for_request);
                }
                self.totals.passes += u64::from(pass.id.is_some());
                self.totals.read_bytes += read_bytes;
                self.totals.written_bytes += written_bytes;
                pass.id.map(|id| Report::Passed {
                    base: id.base,
                    read_bytes,
                    written_bytes,
                    took_ms,
                })
            }
            Err(Obstacle::Outdated) => None,
            Err(obstacle) => {
                entry.request.take_if(is_for_request);
                entry.rests_until_ns =
                    now.plus_ms(self.config.check_interval_ms * BACKOFF_INTERVALS + took_ms);
                entry.note_obstacle(now, obstacle)
            }
        };
        self.end_pass(store);
        self.measure_backlog(now, store, host, plan.log);
        Progress {
            goes_on: true,
            report: report.map(|it| (plan.log, it)),
        }
    }
}
