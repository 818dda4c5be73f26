//! What the leader of one partition does with the bucket.
//!
//! ```text
//!  Closed ──reads the head──▶ Comparing ──agrees, and may write──▶ Opening ──takes over──▶ Open
//!    ▲                            │ otherwise                                               │
//!    └────────────────────────────┴───────────────── any write fails ───────────────────────┘
//! ```
//!
//! The local log never starts beyond `safe_end`, unless its records are deleted in both tiers.

pub(super) mod attached;
mod cleaning;
mod comparing;
mod failing;
mod opening;
mod purging;

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use highwater_base::{Now, Offset};
use highwater_store::Store;

use crate::bucket::TierError;
use crate::chain::{Author, Version};
use crate::format::{Extent, Name, batch_bytes};
use crate::head::{BACKUPS_MAX, Edit, GARBAGE_MAX, Head, LastBatch, Reason, Span, Trim, Writer};
use crate::host::draft::Draft;
use crate::host::forecast::expiry;
use crate::host::holds::Holds;
use crate::host::jobs::{Config, Done, Job, Output, Session, job};
use crate::host::outage::{Outages, Rest};
use crate::host::settings::{Permission, Role, Settings};
use crate::lineage::Note;
use crate::moment::TransactionCut;
use crate::object::put_object;
use crate::owner::Renewal;

pub use self::opening::Found;

/// The time that the controller gets to claim the bucket, before a leader reports a problem.
const CLAIM_MS: u64 = 5000;
/// Objects of one partition that are uploaded and not committed.
const UNCOMMITTED_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Closed,
    Comparing,
    /// It writes a head after which uploads begin anew: a takeover, or the start of a backup.
    Opening,
    Open,
}

/// Whether a log has reached the end of its uploaded records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// The two have not been compared, or they conflict.
    Unknown,
    Complete,
    Short {
        bucket_end: i64,
    },
}

/// What a leader borrows.
pub(super) struct Context<'a> {
    pub now: Now,
    pub config: &'a Config,
    pub store: &'a mut Store,
    pub prng: &'a mut Prng,
    pub holds: &'a mut Holds,
    pub outages: &'a mut Outages,
    pub renewal: Renewal,
    /// No leader takes a head over before this time.
    pub writes_from_ns: u64,
    pub out: &'a mut Vec<Output>,
}

#[derive(Debug)]
pub(super) struct Leader {
    pub session: Session,
    pub settings: Settings,
    pub stage: Stage,
    /// The newest head that it has read or written.
    pub head: Option<Arc<Version<Head>>>,
    /// The end of the last head that it has written, and that agrees with the log.
    pub safe_end: i64,
    pub problem: Option<String>,
    /// Since when records wait for their upload, at most.
    pub behind_since_ns: Option<u64>,
    /// When the controller should have claimed the bucket. `None` once it has.
    claim_due_ns: Option<u64>,
    /// The uploaded records that `tier accept-loss` would drop.
    pub conflicting: u64,
    /// What it serves instead of the head's span, and as of which moment.
    pub view: Option<(Span, i64)>,
    pub hidden_end: Option<attached::HiddenEnd>,
    /// Set for an attached moment of a partition that has transactions.
    pub transaction_cut: Option<Arc<TransactionCut>>,
    /// The result of the last comparison.
    pub coverage: Coverage,
    /// The offset and the reason of a cut by which another cluster has dropped records of this log.
    foreign_cut: Option<(i64, Reason)>,
    /// The log's end at the first read of the head. No other leader can have uploaded the records that
    /// clients have sent since. It is `i64::MAX` once this one may have.
    inherited_end: Option<i64>,
    /// While it compares.
    comparison: Option<Box<comparing::Comparison>>,
    /// The edits of its takeover.
    takeover: Vec<Edit>,
    /// The first offset that no draft has taken.
    drafted: i64,
    /// No draft has had records of transactions from this offset on.
    transactional_end: i64,
    /// By their first offsets. `None` while the upload is under way.
    uploads: BTreeMap<i64, Option<(Extent, LastBatch)>>,
    /// Pages of garbage that are deleted, and that the head still lists.
    deleted: Vec<Name>,
    /// Objects that a sweep has found, and that the head does not list as garbage yet.
    orphans: Vec<Name>,
    is_writing: bool,
    is_cleaning: bool,
    failures: u32,
    retry_ns: u64,
    /// After many failures in a row it also waits for this.
    rest: Option<Rest>,
    /// Records before this offset do not wait for a full object.
    flush_to: i64,
    flush_ns: u64,
    trim_ns: u64,
    clean_ns: u64,
    sweep_ns: u64,
    /// The next sweep follows a takeover, so a write may land after it.
    sweeps_twice: bool,
    purge: purging::Purge,
}

impl Leader {
    pub fn new(session: Session, settings: Settings) -> Leader {
        Leader {
            session,
            settings,
            stage: Stage::Closed,
            head: None,
            safe_end: 0,
            problem: None,
            behind_since_ns: None,
            claim_due_ns: None,
            conflicting: 0,
            view: None,
            hidden_end: None,
            transaction_cut: None,
            coverage: Coverage::Unknown,
            foreign_cut: None,
            inherited_end: None,
            comparison: None,
            takeover: Vec::new(),
            drafted: 0,
            transactional_end: 0,
            uploads: BTreeMap::new(),
            deleted: Vec::new(),
            orphans: Vec::new(),
            is_writing: false,
            is_cleaning: false,
            failures: 0,
            retry_ns: 0,
            rest: None,
            flush_to: 0,
            flush_ns: 0,
            trim_ns: 0,
            clean_ns: 0,
            sweep_ns: u64::MAX,
            sweeps_twice: false,
            purge: purging::Purge::default(),
        }
    }

    pub fn span(&self) -> Option<&Span> {
        let view = self.view.as_ref().map(|(span, _)| span);
        view.or(self.head.as_ref().map(|it| &it.body.span))
    }

    fn known_sequence(&self) -> u64 {
        self.head.as_ref().map_or(0, |head| head.sequence)
    }

    /// Follows the metadata. After a change in what it may do, it reads the head again at once.
    pub fn reconfigure(&mut self, settings: Settings, prng: &mut Prng) {
        let former = std::mem::replace(&mut self.settings, settings);
        let has_new_order =
            (former.owner, former.accepted_ms) != (settings.owner, settings.accepted_ms);
        let obstacles = |it: Settings| (it.first_kept, it.role, it.awaits_catalog);
        if self.stage == Stage::Closed && obstacles(former) != obstacles(settings) {
            // A stranded log may be able to resume now, or a new one to begin.
            self.retry_ns = 0;
        }
        if former.purged_ms != settings.purged_ms {
            self.clean_ns = 0;
        }
        if has_new_order {
            // The operator may have accepted a bucket that is older than the known head.
            *self = Leader {
                foreign_cut: self.foreign_cut,
                inherited_end: self.inherited_end,
                ..Leader::new(self.session, settings)
            };
        }
        if has_new_order || former.permission != settings.permission {
            self.close(prng);
        }
    }

    /// The first offset that waits for its upload, or the local start while the head is unknown.
    pub fn pending_from(&self, store: &Store) -> Offset {
        store
            .log_start(self.session.log)
            .max(Offset(self.span().map_or(0, |it| it.end)))
    }

    fn uploadable_end(&self, store: &Store) -> i64 {
        let log = self.session.log;
        let stable = if mutant("O04") {
            store.log_end(log)
        } else {
            store.stable_end(log)
        };
        stable.min(store.committed_durable_end(log)).0
    }

    /// Abandons all work under way. The known head still serves consumers.
    fn close(&mut self, prng: &mut Prng) {
        let session = Session {
            number: prng.next_u64(),
            ..self.session
        };
        *self = Leader {
            head: self.head.take(),
            view: self.view.take(),
            transaction_cut: self.transaction_cut.take(),
            foreign_cut: self.foreign_cut,
            inherited_end: self.inherited_end,
            coverage: self.coverage,
            problem: self.problem.take(),
            safe_end: self.safe_end,
            behind_since_ns: self.behind_since_ns,
            failures: self.failures,
            sweep_ns: self.sweep_ns,
            purge: self.purge.after_failure(),
            ..Leader::new(session, self.settings)
        };
    }

    pub fn flush(&mut self, now: Now, config: &Config) {
        // The next check lowers this to the stable end.
        self.flush_to = i64::MAX;
        // The timer gives way to a caller that flushes once per interval, or each would make its own
        // objects.
        self.flush_ns = now.plus_ms(config.interval_ms + config.interval_ms / 10 + config.check_ms);
    }

    /// Whether the bucket has no owner for longer than the first tiered topic usually waits for one.
    pub fn lacks_claim(&self, now: Now) -> bool {
        self.settings.owner.is_none() && self.claim_due_ns.is_some_and(|at_ns| now.reached(at_ns))
    }

    /// Follows the clock and the log, and applies retention to the local log.
    pub fn check(&mut self, cx: &mut Context<'_>) {
        let awaits_claim = self.settings.owner.is_none() && !self.settings.is_attached();
        self.claim_due_ns =
            awaits_claim.then(|| self.claim_due_ns.unwrap_or(cx.now.plus_ms(CLAIM_MS)));

        self.accept_empty_backup(cx);
        let log = self.session.log;
        let end = self.uploadable_end(cx.store);
        let is_behind = self.settings.copies && self.pending_from(cx.store).0 < end;
        self.behind_since_ns =
            is_behind.then(|| self.behind_since_ns.unwrap_or(cx.now.monotonic_ns));
        if !is_behind && self.stage == Stage::Open {
            self.succeed(cx);
        }
        self.flush_to = self.flush_to.min(end);
        if self.stage == Stage::Open && self.drafted < end && cx.now.reached(self.flush_ns) {
            (self.flush_to, self.flush_ns) = (end, cx.now.plus_ms(cx.config.interval_ms));
        }
        let Role::History { mut total, local } = self.settings.role else {
            return;
        };
        let safe_end = Offset(if mutant("O03") {
            self.drafted
        } else {
            self.safe_end
        });
        let start = Offset(self.span().map_or(0, |it| it.start)).min(safe_end);
        // Records that are corrupt here and that no replica repairs are intact in the bucket.
        let hole = cx
            .store
            .holes(log)
            .first()
            .filter(|it| it.to <= safe_end.0 && !cx.store.awaits_repair(log));
        cx.store
            .follow_log_start(log, hole.map_or(start, |it| Offset(it.to)));
        if let Some(start) = cx.store.expired_end_of_copies(cx.now, log, local, safe_end) {
            cx.store.expire_below(log, start);
        }

        // Expiring local records that are not uploaded also drops everything before them in the bucket.
        let may_have_since = |since_ms| {
            self.span()
                .is_none_or(|span| span.extents.iter().any(|it| it.youngest_ms >= since_ms))
        };
        if total.floor_ms > 0 && may_have_since(total.kept_from_ms(cx.now)) {
            return;
        }
        if may_have_since(total.oldest_ms(cx.now)) {
            total.ms = -1;
        }
        if let Some(start) = cx.store.expired_end(cx.now, log, total)
            && start.0 > self.safe_end.max(self.settings.first_kept)
        {
            // Records pass through a working bucket, where a mistaken retention can be undone.
            if self.settings.copies
                && self.settings.owner.is_some()
                && self.failures == 0
                && start.0 <= end
            {
                self.flush_to = self.flush_to.max(start.0);
            } else {
                cx.out.push(Output::Expired(log, start.0));
            }
        }
    }

    fn trim(&self, cx: &Context<'_>, span: &Span) -> Trim {
        let log = self.session.log;
        match self.settings.role {
            Role::History { total, .. } => Trim {
                before: self.settings.first_kept,
                ..expiry(cx.store, log, span, total, cx.now)
            },
            Role::Compacted => Trim {
                before: cx.store.log_start(log).0,
                ..Trim::NOTHING
            },
            Role::Rewritten | Role::Attached { .. } => Trim::NOTHING,
        }
    }

    /// Whether a backup has become much larger than its log, or cannot be continued.
    fn needs_restart(&self, cx: &Context<'_>) -> bool {
        let log = self.session.log;
        let Some(span) = self.span().filter(|it| !it.extents.is_empty()) else {
            return false;
        };
        let history = self.head.iter().flat_map(|head| &head.body.history);
        // One more replaced backup would push out another that has to stay restorable.
        let has_room = history.flat_map(|it| it.backups()).count() < BACKUPS_MAX;
        let is_large = || {
            batch_bytes(&span.extents)
                > 2 * cx.store.size_bytes(log) + cx.config.object_bytes as u64
        };
        match self.settings.role {
            Role::History { .. } | Role::Attached { .. } => false,
            Role::Compacted => has_room && is_large() || self.restarts_for_purge(cx),
            Role::Rewritten => is_large() || self.drafted < cx.store.log_start(log).0,
        }
    }

    fn edits(&self, cx: &Context<'_>) -> Vec<Edit> {
        let Some(head) = self.head.as_ref().map(|it| &it.body) else {
            return Vec::new();
        };
        match self.stage {
            Stage::Closed | Stage::Comparing => return Vec::new(),
            Stage::Opening => return self.takeover.clone(),
            Stage::Open => {}
        }
        let mut edits = Vec::from_iter(
            self.uploads
                .values()
                .map_while(|it| it.map(|(extent, last)| Edit::Append(extent, last))),
        );
        if let Some(Edit::Append(last, _)) = edits.last() {
            let end = self.transactional_end.min(last.to);
            edits.push(Edit::Note(Note::Transactional { end }));
        }
        let purge = self.purge_edits();
        let is_due = cx.now.reached(self.trim_ns) || !purge.is_empty();
        let soon_ms = cx.now.wall_ms + cx.config.interval_ms as i64;
        if is_due
            && head
                .garbage
                .iter()
                .filter(|it| it.due_ms <= soon_ms)
                .count()
                < GARBAGE_MAX
        {
            edits.extend(
                Some(self.trim(cx, &head.span))
                    .filter(|it| it.changes(&head.span))
                    .map(Edit::Trim),
            );
            if head.drops().iter().any(|it| it.due_ms <= cx.now.wall_ms) {
                edits.push(Edit::Expire);
            }
            if purge.is_empty() && !self.orphans.is_empty() && head.garbage.len() < GARBAGE_MAX {
                edits.push(Edit::Orphans(self.orphans.clone()));
            }
        }
        edits.extend(purge);
        // A backup is replaced once per flush at most, so the head keeps the one of the last checkpoint.
        let is_flush_due = self.drafted < self.flush_to || cx.now.reached(self.flush_ns);
        let may_restart = is_flush_due || self.has_backup_to_purge();
        if may_restart && self.uploads.is_empty() && self.needs_restart(cx) {
            edits.push(Edit::Restart {
                complete_at: self.uploadable_end(cx.store),
            });
        }
        if is_due || !edits.is_empty() {
            edits.extend(self.deleted.iter().copied().map(Edit::Forget));
        }
        edits
    }

    pub fn wants_to_write(&self, cx: &Context<'_>) -> bool {
        !self.is_writing
            && (self.settings.owner.is_some() || self.settings.is_attached())
            && if self.stage == Stage::Closed {
                self.may_retry(cx)
            } else {
                !self.edits(cx).is_empty()
            }
    }

    /// The read of the head, the takeover or the commit that is due.
    pub fn write(&mut self, cx: &mut Context<'_>) -> Option<Job> {
        if !self.wants_to_write(cx) {
            return None;
        }
        self.is_writing = true;
        if let Role::Attached { bucket, until_ms } = self.settings.role {
            return Some(self.look(cx, bucket, until_ms));
        }
        let owner = self.settings.owner?;
        let Some(known) = self.head.clone().filter(|_| self.stage != Stage::Closed) else {
            self.inherited_end
                .get_or_insert(cx.store.log_end(self.session.log).0);
            return Some(self.find(cx));
        };

        let author = Author {
            owner,
            epoch: cx.store.epoch(self.session.log).0,
            at_ms: cx.now.wall_ms,
        };
        let (prefix, edits) = (self.settings.prefix, self.edits(cx));
        for edit in &edits {
            match edit {
                Edit::TakeOver { .. }
                | Edit::Append(..)
                | Edit::Cut(..)
                | Edit::Note(_)
                | Edit::Uncut(_)
                | Edit::Skip(_)
                | Edit::Purge { .. }
                | Edit::PurgeAll { .. } => {}
                Edit::Orphans(_) => self.orphans.clear(),
                Edit::Trim(_) | Edit::Expire | Edit::Forget(_) => {
                    self.trim_ns = cx.now.plus_ms(cx.config.interval_ms / 10)
                }
                // A draft that is under way must not follow.
                Edit::Restart { .. } => {
                    self.purge.begin_backup(self.settings.purged_ms);
                    (self.stage, self.session.number, self.is_cleaning) =
                        (Stage::Opening, cx.prng.next_u64(), false)
                }
            }
        }

        let session = self.session;
        let writer = Writer {
            prefix,
            author,
            nonces: Prng::new(cx.prng.next_u64()),
            page_extents: cx.config.page_extents,
            grace_ms: cx.config.interval_ms as i64,
            keep_ms: cx.config.quarantine_ms as i64,
        };
        Some(job(async move |bucket| {
            let result = writer.commit(bucket, &known, edits).await;
            Done::Head { session, result }
        }))
    }

    pub fn written(&mut self, cx: &mut Context<'_>, result: Result<Version<Head>, TierError>) {
        self.is_writing = false;
        cx.out.push(Output::Changed(self.session.log));
        let head = match result {
            Ok(head) => head,
            Err(_) if mutant("O08") && self.stage == Stage::Open => return,
            Err(error) => return self.fail(cx, &error),
        };
        self.purge.note_commit();
        let end = head.body.span.end;
        self.deleted
            .retain(|name| head.body.garbage.iter().any(|it| it.page.name == *name));
        if self.uploads.extract_if(..end, |_, _| true).count() > 0 {
            self.succeed(cx);
            if cx.store.bytes_from(self.session.log, Offset(self.drafted))
                < cx.config.object_bytes as u64
            {
                self.behind_since_ns = None;
            }
        }
        self.sweeps_twice |= head.sequence == head.body.takeover && head.sequence > 1;
        let intervals = if self.sweeps_twice {
            1
        } else {
            cleaning::sweep_intervals(head.sequence)
        };
        self.sweep_ns = self
            .sweep_ns
            .min(cx.now.plus_ms(intervals * cx.config.interval_ms));
        self.head = Some(Arc::new(head));
        self.safe_end = end;
        if self.stage == Stage::Opening {
            self.stage = Stage::Open;
            self.view = None;
            self.foreign_cut = None;
            self.inherited_end = Some(i64::MAX);
            self.drafted = end;
            self.flush_ns = 0;
        }
    }

    pub fn wants_to_read(&self, cx: &Context<'_>) -> bool {
        cx.now.reached(self.retry_ns)
            && (self.stage == Stage::Comparing || self.draft(cx).is_some())
    }

    /// The next object, if one is due.
    pub fn draft(&self, cx: &Context<'_>) -> Option<Draft> {
        let log = self.session.log;
        let from = self.drafted.max(cx.store.log_start(log).0);
        let end = self.uploadable_end(cx.store);
        if self.stage != Stage::Open
            || !self.settings.copies
            || from >= end
            || self.uploads.len() >= UNCOMMITTED_MAX
            || self.needs_restart(cx)
        {
            return None;
        }
        let bytes = cx.store.bytes_from(log, Offset(from)) as usize;
        let undecided = cx.store.bytes_from(log, Offset(end)) as usize;
        // After a gap, `needs_restart` has to see the objects before it.
        let is_next = from == self.drafted || self.uploads.is_empty();
        (is_next && (from < self.flush_to || bytes >= undecided + cx.config.object_bytes))
            .then(|| Draft::new(from..end, bytes))
    }

    /// Uploads a draft, unless the log could not be read at its first offset.
    pub fn upload(&mut self, cx: &mut Context<'_>, draft: Draft) -> Option<Job> {
        let Draft {
            from, memory_bytes, ..
        } = draft;
        let last = draft.last?;
        let name = Name {
            takeover: self.head.as_ref()?.body.takeover,
            nonce: cx.prng.next_u64(),
        };
        self.drafted = draft.next;
        self.transactional_end = self.transactional_end.max(draft.transactional_end);
        self.uploads.insert(from, None);
        let (session, prefix, now_ms) = (self.session, self.settings.prefix, cx.now.wall_ms);
        Some(job(async move |bucket| {
            let result =
                put_object(bucket, (prefix, name), from, draft.into_chunks(), now_ms).await;
            Done::Uploaded {
                session,
                memory_bytes,
                result: result.map(|it| (it, last)),
            }
        }))
    }

    pub fn uploaded(
        &mut self,
        cx: &mut Context<'_>,
        result: Result<(Extent, LastBatch), TierError>,
    ) {
        match result {
            Ok((extent, last)) => _ = self.uploads.insert(extent.from, Some((extent, last))),
            Err(error) => self.fail(cx, &error),
        }
    }
}
