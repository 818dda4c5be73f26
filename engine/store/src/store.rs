//! The store of one core: what it consists of, and the calls that drive it.
//!
//! Data path of an append: `append` copies the batch into the log's append window; `end_turn` turns what
//! is dirty into one write per log and one barrier per group (`group_commit`), or into one write for all of
//! them (`journal`); `complete` moves the durable end and reports it to the host.
//! Everything else (rolling, retention, sidecars,
//! retries after a full disk) happens beside that path and never in front of it.
//!
//! Each part is in a file of its own, with the steps of the store that are its business.

use highwater_base::disk::{BootDisk, DiskCompletion, DiskError, DiskRequest};
use highwater_base::mutants::mutant;
use highwater_base::time::earliest;
use highwater_base::{ClusterId, Epoch, Now, Offset};

pub use crate::append::{AppendError, Appended};
use crate::awaited_marks::{AwaitedMark, AwaitedMarks};
use crate::cache::Buffers;
use crate::cache_size::CacheSize;
use crate::checkpoint::FormerCheckpoint;
use crate::compare::Comparisons;
pub use crate::config::{BARRIERS_IN_FLIGHT_MAX, Barrier, StoreConfig};
use crate::creating::Creating;
use crate::dropped::Dropped;
pub use crate::event::StoreEvent;
use crate::files::Files;
use crate::format::Raising;
use crate::full_disk::FullDisk;
use crate::generation::Generations;
use crate::group_commit::GroupCommit;
use crate::journal::{self, Journal};
use crate::ledger_lag::LedgerLag;
use crate::log::{Log, LogConfig, LogId, PartitionSpec, Quorum};
use crate::log_queue::LogQueue;
use crate::logs::Logs;
use crate::lookup::Lookups;
use crate::outbox::Outbox;
use crate::preallocation::Trimming;
use crate::producer_memory::ProducerMemory;
use crate::producer_snapshots::ProducerSnapshots;
use crate::removals::Removals;
use crate::repair::Repair;
use crate::retention::Housekeeping;
use crate::scrub::Scrub;
use crate::shutdown::Shutdown;
use crate::tokens::{TokenKind, may_have_lost_writes};
use crate::truncate::quarantine::Quarantine;
pub use crate::truncate::quarantine::TruncatedBytes;
use crate::utilization::Utilization;
use crate::{LedgerError, Mark, MarksLedger, PartitionKey};

/// The logs of one core.
pub struct Store {
    pub(crate) config: StoreConfig,
    pub(crate) cluster_id: ClusterId,
    pub(crate) logs: Logs,
    /// What the logs' files are called.
    pub(crate) files: Files,
    /// The memory that the logs share: append windows, the tail cache, and what readers have borrowed.
    pub(crate) buffers: Buffers,
    pub(crate) cache_size: CacheSize,
    /// The memory of their producer state.
    pub(crate) producer_memory: ProducerMemory,
    /// Snapshots of it that are being encoded.
    pub(crate) snapshots: ProducerSnapshots,

    /// Appends on their way to the disk.
    pub(crate) group_commit: GroupCommit,
    /// Logs that wait for a segment file.
    pub(crate) creating: Creating,
    /// The short way there for small appends to many logs.
    pub(crate) journal: Journal,
    /// How far each log is durable, as recovery will read it.
    pub(crate) ledger: MarksLedger,
    /// Marks that are not durable in it yet.
    pub(crate) ledger_lag: LedgerLag,
    /// Marks that something waits for.
    pub(crate) awaited_marks: AwaitedMarks,
    /// Logs being cut.
    pub(crate) truncating: LogQueue,
    /// Logs whose host waits until they are quiet.
    pub(crate) quieting: LogQueue,

    /// Reads of files under way: by time, by offset, and to check what is stored.
    pub(crate) lookups: Lookups,
    /// Who reads everything in turn, to find damage before a consumer does.
    pub(crate) scrub: Scrub,
    /// Digests of other replicas that it has to hold against these.
    pub(crate) comparisons: Comparisons,
    /// Batches on their way into a hole.
    pub(crate) repair: Option<Box<Repair>>,

    /// Generations that are being written or read for a copy.
    pub(crate) generations: Generations,
    /// The superblock while its format is being raised.
    pub(crate) raising: Option<Raising>,

    /// Logs that wait for room.
    pub(crate) full_disk: FullDisk,
    /// Where the round is in which logs return reserved space.
    pub(crate) trimming: Trimming,
    /// Where the round is that applies retention to every log.
    pub(crate) housekeeping: Housekeeping,
    /// Files that it took.
    pub(crate) removals: Removals,
    /// What is left of partitions that are gone.
    pub(crate) dropped: Dropped,
    /// Copies of truncated bytes.
    pub(crate) quarantine: Quarantine,

    /// What the clean stop before this start left.
    pub(crate) former_checkpoint: FormerCheckpoint,
    /// Whether it serves, stops or has failed.
    pub(crate) shutdown: Shutdown,
    /// Disk requests and events for the host.
    pub(crate) outbox: Outbox,
}

impl Store {
    /// An empty store. Partitions come by [`Store::recover`] and [`Store::create`].
    #[must_use]
    pub fn new(config: StoreConfig, cluster_id: ClusterId, ledger: MarksLedger) -> Store {
        assert!(
            (1..=BARRIERS_IN_FLIGHT_MAX).contains(&config.barriers_in_flight_max),
            "barriers_in_flight_max is {}, allowed is 1 to {BARRIERS_IN_FLIGHT_MAX}",
            config.barriers_in_flight_max
        );
        Store {
            buffers: Buffers::new(config.tail_cache_bytes),
            cache_size: CacheSize::default(),
            group_commit: GroupCommit::new(
                config.barriers_in_flight_max,
                Utilization::new(config.writing_bytes.clone()),
            ),
            journal: Journal::new(&config),
            producer_memory: ProducerMemory::new(&config),
            snapshots: ProducerSnapshots::default(),
            trimming: Trimming::new(&config),
            config,
            cluster_id,
            logs: Logs::default(),
            files: Files::default(),
            ledger,
            ledger_lag: LedgerLag::default(),
            awaited_marks: AwaitedMarks::default(),
            truncating: LogQueue::default(),
            quieting: LogQueue::default(),
            lookups: Lookups::default(),
            scrub: Scrub::default(),
            comparisons: Comparisons::default(),
            repair: None,
            generations: Generations::default(),
            raising: None,
            creating: Creating::default(),
            full_disk: FullDisk::default(),
            housekeeping: Housekeeping::default(),
            removals: Removals::default(),
            dropped: Dropped::default(),
            quarantine: Quarantine::default(),
            former_checkpoint: FormerCheckpoint::default(),
            shutdown: Shutdown::Serving,
            outbox: Outbox::default(),
        }
    }

    /// The first generation of the ledger, with all that recovery has found out. Before the first turn.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn begin_ledger(
        &mut self,
        boot: &mut dyn BootDisk,
        owned: impl Fn(&PartitionKey) -> bool,
    ) -> Result<(), LedgerError> {
        self.find_truncated_bytes(boot);
        self.ledger.begin(boot, owned)
    }

    /// A new partition at run time: no disk work until its first append.
    pub fn create(&mut self, spec: PartitionSpec) -> LogId {
        let log = self.empty_log(spec);
        self.add_log(log)
    }

    pub(crate) fn add_log(&mut self, log: Log) -> LogId {
        let id = self.logs.add(log);
        self.housekeeping.look_soon(id, &mut self.logs[id]);
        self.count_producers(id);
        id
    }

    /// Begins a leader epoch where the log ends; appends are stamped with it from now on. In a quorum of
    /// several [`StoreEvent::EpochBegun`] follows when that is durable.
    ///
    /// # Panics
    /// When the log has that epoch or a later one.
    pub fn begin_epoch(&mut self, log: LogId, epoch: Epoch) {
        let state = &mut self.logs[log];
        let (key, start) = (state.key, state.ends.end());
        state.epochs.begin(epoch, start);
        self.ledger.record(Mark::Epoch { key, epoch, start });
        if state.ends.quorum() == Quorum::OfSeveral {
            self.awaited_marks.push(log, AwaitedMark::Epoch(epoch));
        }
    }

    /// The quorum has everything in front of `upto`: whole batches there are committed. A mark that is
    /// ahead of this replica's log counts as far as the log goes.
    pub fn commit(&mut self, log: LogId, upto: Offset, events: &mut Vec<StoreEvent>) {
        let state = &mut self.logs[log];
        if !state.ends.commit(upto) {
            return;
        }
        state.note_committed();
        // It goes with the next marks: a restart that knows an earlier one is told the rest.
        let mark = state.progress_mark();
        self.ledger.record(mark);
        events.push(state.advanced(log));
    }

    /// Asks for [`StoreEvent::Quiet`], which comes when all that was appended so far and until then is
    /// durable.
    pub fn quiesce(&mut self, log: LogId) {
        self.quieting.push(log);
    }

    /// Logs that were to become quiet and are.
    fn report_quiet_logs(&mut self) {
        for _ in 0..self.quieting.len() {
            let log = self.quieting.pop().expect("counted just now");
            match self.logs.live(log) {
                Some(state) if state.is_quiet() => {
                    let end = state.ends.end();
                    self.outbox.event(StoreEvent::Quiet { log, end });
                }
                Some(_) => {
                    self.settle_soon(log);
                    self.quieting.push(log);
                }
                None => {}
            }
        }
    }

    /// Whether retention is applied to the log here, as it is where no other replica leads it.
    pub fn set_decides_retention(&mut self, log: LogId, decides: bool) {
        self.logs[log].decides_retention = decides;
    }

    pub(crate) fn empty_log(&mut self, spec: PartitionSpec) -> Log {
        let topic = self.logs.topic_name(spec.topic_id, &spec.topic);
        Log::empty(spec, topic)
    }

    /// Ends a turn of the event loop: one write per dirty log, one barrier per group.
    pub fn end_turn(&mut self, now: Now, disk: &mut Vec<DiskRequest>) {
        self.former_checkpoint = FormerCheckpoint::OutOfDate;
        self.buffers.allow_sweep();
        self.buffers.allow_eviction();
        self.buffers.chunks.end_turn();
        if self.shutdown != Shutdown::Failed {
            self.free_dropped_ids();
            self.issue(now);
        }
        self.outbox.hand_over_requests(disk);
    }

    /// Steps with a finished disk request of the store or its ledger.
    pub fn complete(
        &mut self,
        now: Now,
        completion: DiskCompletion,
        disk: &mut Vec<DiskRequest>,
        events: &mut Vec<StoreEvent>,
    ) {
        self.buffers.allow_eviction();
        if self.shutdown != Shutdown::Failed {
            if MarksLedger::owns(completion.token) {
                match self.ledger.complete(completion) {
                    Some(Ok(flush)) => self.ledger_flushed(now, flush),
                    Some(Err(error)) => self.fail("marks ledger".to_owned(), error),
                    None => {}
                }
            } else {
                self.request_done(now, completion);
            }
        }
        if self.shutdown != Shutdown::Failed {
            self.step_truncations();
            self.report_quiet_logs();
            self.step_leaving();
            self.step_settling(now);
            self.step_shutdown();
        }
        self.outbox.hand_over(disk, events);
    }

    /// Does what is due: retention, retries after a full disk, marks that lag, scrubbing.
    pub fn tick(&mut self, now: Now, disk: &mut Vec<DiskRequest>, events: &mut Vec<StoreEvent>) {
        if self.shutdown == Shutdown::Serving {
            self.retry_full_disk(now);
            self.trim_if_due(now);
            self.retry_moves(now);
            self.buffers.end_reservations(now);
            self.resize_cache_if_due(now);
            self.wake_readers(now);
            self.prepare_first_journal(now);
            self.housekeep_if_due(now);
            self.evict_producers_if_due(now);
            self.step_snapshots();
            self.step_scrub(now);
            self.step_quarantine(now);
        }
        if self.shutdown != Shutdown::Failed {
            self.issue(now);
            self.report_quiet_logs();
            self.step_leaving();
            self.step_shutdown();
        }
        self.outbox.hand_over(disk, events);
    }

    /// When `tick` has something to do next.
    #[must_use]
    pub fn next_deadline_ns(&self) -> Option<u64> {
        let lag_ns = self.ledger_lag.deadline_ns();
        if self.shutdown != Shutdown::Serving {
            // The rest is given up, and would be due for ever.
            return lag_ns.filter(|_| self.shutdown != Shutdown::Failed);
        }
        let all = [
            // Only logs have producers, and every log has housekeeping.
            self.housekeeping
                .deadline_ns()
                .map(|at_ns| at_ns.min(self.producer_memory.deadline_ns())),
            self.buffers.chunks.deadline_ns(),
            self.cache_size_deadline_ns(),
            self.lookups.readers.deadline_ns(),
            self.full_disk.deadline_ns(),
            self.trimming.due_at_ns,
            self.dropped.deadline_ns(),
            self.quarantine.deadline_ns(),
            lag_ns,
            self.journal
                .settling
                .deadline_ns(self.config.journal_settle_ms),
            self.snapshots.deadline_ns(),
            self.removals.deadline_ns(),
            self.scrub_deadline_ns(),
        ];
        earliest(all)
    }

    /// Issues what waits, as far as there are places and memory for it.
    fn issue(&mut self, now: Now) {
        self.issue_writes(now);
        self.step_truncations();
        self.step_settling(now);
        self.flush_awaited_marks();
        self.flush_ledger_if_due(now);
        self.issue_drafts();
        self.issue_locates();
        self.issue_checks();
        self.plan_waking_readers(now);
        self.remove_due_files(now);
    }

    /// A request of the store has ended.
    fn request_done(&mut self, now: Now, completion: DiskCompletion) {
        let DiskCompletion { token, result } = completion;
        let (kind, id) = (TokenKind::of(token), token.0 as u32);
        if let Err(error) = result
            && may_have_lost_writes(kind, error)
            && !mutant("S23")
        {
            let path = match kind {
                TokenKind::QuarantineWrite => "quarantine".to_owned(),
                TokenKind::MoveAside => self.path_of_move(id),
                TokenKind::Journal | TokenKind::JournalFile => journal::DIRECTORY.to_owned(),
                _ => self.directory_of(LogId(id)),
            };
            return self.fail(path, error);
        }
        match kind {
            TokenKind::Lookup => self.finish_lookup(id, result),
            TokenKind::Locate => self.finish_locate(id, result),
            TokenKind::Check => self.finish_check(id, result),
            TokenKind::Sidecar => self.sidecar_read(result),
            TokenKind::MoveAside => self.move_done(now, id, result),
            TokenKind::Checkpoint => self.checkpoint_written(result),
            TokenKind::Write => self.write_done(now, LogId(id), completion),
            TokenKind::Journal => self.journal_written(now, id, result),
            TokenKind::JournalFile => self.journal_prepared(now, result),
            TokenKind::CreatePrepared => self.prepared_done(now, LogId(id), result),
            TokenKind::Draft => self.draft_step_done(LogId(id), result),
            TokenKind::Piece => self.piece_read(id, result),
            TokenKind::FormatRead | TokenKind::FormatWrite => self.format_step_done(result),
            TokenKind::Truncation => self.truncation_request_done(LogId(id), result),
            TokenKind::QuarantineRead | TokenKind::QuarantineWrite => {
                self.copy_request_done(now, id, result);
            }
            TokenKind::Load => self.load_done(LogId(id), result),
            TokenKind::Rename => self.rename_done(LogId(id), result),
            TokenKind::Repair | TokenKind::RepairRead => {
                self.repair_step_done(now, LogId(id), result)
            }
            TokenKind::Background | TokenKind::Remove => {
                self.outbox.background_done();
                self.operation_done(LogId(id));
            }
            TokenKind::Producers => {
                self.outbox.background_done();
                self.producers_saved(LogId(id), result.is_ok());
            }
            TokenKind::HostFile => {
                self.outbox.background_done();
                let (ticket, result) = (id, result.map(drop));
                self.outbox
                    .event(StoreEvent::FileWritten { ticket, result });
            }
        }
        if !kind.is_read_of_slot() && self.group_commit.has_few_dirty() {
            // What is dirty may have waited for that.
            self.issue_writes(now);
        }
    }

    /// A write or a flush failed. What is on disk is not known, so that nothing more is issued.
    pub(crate) fn fail(&mut self, path: String, error: DiskError) {
        self.shutdown = Shutdown::Failed;
        self.outbox.requests.clear();
        self.outbox.event(StoreEvent::Fatal { path, error });
    }

    /// Changes a partition's topic settings.
    pub fn set_config(&mut self, log: LogId, config: LogConfig) {
        let sealed = self.sealed_log(log);
        if config.verify_on_fetch && !self.logs[log].config.verify_on_fetch {
            for part in sealed.into_iter().chain([log]) {
                for segment in self.logs[part].segments.iter() {
                    self.buffers.drop_chunks_of(segment.file.file);
                }
            }
        }

        sealed
            .into_iter()
            .for_each(|sealed| self.logs[sealed].config = config.clone());
        let state = &mut self.logs[log];
        state.config = config;
        self.housekeeping.look_soon(log, state);
    }

    /// Producers silent for so long are forgotten, from the next round of retention on.
    pub fn set_producer_id_expiration_ms(&mut self, expiration_ms: i64) {
        self.config.producer_id_expiration_ms = expiration_ms;
    }

    /// Changes how long copies of truncated bytes stay.
    pub fn set_quarantine_ms(&mut self, quarantine_ms: u64) {
        self.config.quarantine_ms = quarantine_ms;
    }
}
