//! How a leader begins: it reads the head, compares it with its log, and only then takes it over.

use std::sync::Arc;

use highwater_base::BatchHeader;
use highwater_base::mutants::mutant;

use super::comparing::{Comparison, Verdict};
use super::{Context, Coverage, Leader, Permission, Role, Stage};
use crate::bucket::{Bucket, TierError};
use crate::chain::Version;
use crate::head::{self, Dropped, Edit, Head, Reason, Span};
use crate::host::jobs::{Done, Job, Output, job};
use crate::lineage::Undone;
use crate::owner::{self, Renewal, Tenure};

/// Without a head, nothing records that `tier accept-loss` is used up. So it counts only for this long.
const HEADLESS_ACCEPTANCE_MS: i64 = 60_000;
/// Records that wait for a catalog for longer are reported as a failed upload.
const CATALOG_WAIT_MS: u64 = 10_000;

/// What a leader has read in the bucket.
#[derive(Debug)]
pub struct Found {
    head: Version<Head>,
    owner: Result<Version<Tenure>, TierError>,
    /// The metadata's renewal and the end of the log when the read began.
    renewal: Renewal,
    log_end: i64,
    /// The bucket's batch with the last offset that both have, where the head alone does not decide.
    counterpart: Result<Option<BatchHeader>, TierError>,
}

fn offsets_from(span: &Span, from: i64) -> u64 {
    (span.end - from.max(span.start)).max(0) as u64
}

impl Leader {
    /// The job that reads the head and the owner.
    pub(super) fn find(&self, cx: &Context<'_>) -> Job {
        let (session, prefix, renewal) = (self.session, self.settings.prefix, cx.renewal);
        let log_end = cx.store.log_end(session.log).0;
        let known = self.known_sequence();
        let is_compacted = self.settings.role == Role::Compacted;
        let accepts_lost_head = self.settings.accepted_ms > 0
            && cx.now.wall_ms
                < self
                    .settings
                    .accepted_ms
                    .saturating_add(HEADLESS_ACCEPTANCE_MS);
        let read = async move |bucket: &dyn Bucket| {
            let head = match head::read_since(bucket, prefix, known).await {
                Err(TierError::Missing(_)) if accepts_lost_head => Version::default(),
                other => other?,
            };
            let spans = [&head.body.span, head.body.complete()];
            let counterpart = match spans.into_iter().find(|span| span.end > log_end) {
                Some(span) if span.start >= log_end => {
                    let dropped = head.body.as_of(i64::MIN);
                    dropped.batch_at(bucket, prefix, log_end - 1).await
                }
                Some(span) => span.batch_at(bucket, prefix, log_end - 1).await,
                None if is_compacted && head.author.owner != renewal.owner => {
                    head.body
                        .span
                        .batch_at(bucket, prefix, head.body.span.end - 1)
                        .await
                }
                None => Ok(None),
            };

            // The owner is read last. If that is this cluster, a head of another one is a former owner's.
            let owner = owner::read(bucket).await;
            Ok(Found {
                head,
                owner,
                renewal,
                log_end,
                counterpart,
            })
        };
        job(async move |bucket| Done::Found {
            session,
            result: read(bucket).await,
        })
    }

    pub fn found(&mut self, cx: &mut Context<'_>, result: Result<Found, TierError>) {
        self.is_writing = false;
        cx.out.push(Output::Changed(self.session.log));
        let found = match result {
            Ok(found) => found,
            Err(error) => return self.stay_closed(cx, &error),
        };

        let may_write = self.check_ownership(cx, &found);
        cx.holds.note_ownership(&may_write);
        match may_write {
            Err(error @ (TierError::StaleBucket | TierError::NoOwner)) => {
                // Such a head says nothing about later records, but serves those that it has.
                if self.head.is_none() && !found.head.body.span.extents.is_empty() {
                    self.head = Some(Arc::new(found.head));
                }
                return self.stay_closed(cx, &error);
            }
            // In the bucket of an unrelated cluster, the lack of a head says nothing about this partition.
            Err(error) if found.head.sequence == 0 && error != TierError::StaleCluster => {
                return self.stay_closed(cx, &error);
            }
            Ok(()) | Err(_) => {}
        }

        let counterpart = match &found.counterpart {
            Ok(counterpart) => *counterpart,
            Err(error) => {
                // The head alone shows that new records would take the offsets of uploaded ones.
                let head = &found.head.body;
                if head.span.end.max(head.complete().end) > found.log_end && !mutant("O74") {
                    cx.holds.confirm(self.session.log);
                }
                return self.stay_closed(cx, error);
            }
        };

        self.foreign_cut = self
            .find_foreign_cut(&found)
            .map(|it| (it.span.start, it.reason));
        self.view = self.view_of(&found);
        self.head = Some(Arc::new(found.head));
        self.comparison = Some(Box::new(Comparison {
            may_write,
            keeps_hidden: None,
            log_end: found.log_end,
            counterpart,
        }));
        self.stage = Stage::Comparing;
    }

    fn check_ownership(&self, cx: &Context<'_>, found: &Found) -> Result<(), TierError> {
        let owner = found.owner.clone()?;
        // The controller may have renewed the bucket during the read.
        found
            .renewal
            .check(&owner)
            .or_else(|_| cx.renewal.check(&owner))?;

        let author = found.head.author;
        let is_of_later_leader =
            author.owner == cx.renewal.owner && author.epoch > cx.store.epoch(self.session.log).0;
        if self
            .head
            .as_ref()
            .is_some_and(|known| known.sequence > found.head.sequence)
        {
            Err(TierError::StaleBucket)
        } else if is_of_later_leader && !mutant("O29") {
            Err(TierError::Fenced(author.epoch))
        } else {
            Ok(())
        }
    }

    /// The cut by which another cluster has dropped records of this log, in a restore or after a claim.
    fn find_foreign_cut<'a>(&self, found: &'a Found) -> Option<&'a Dropped> {
        let settings = &self.settings;
        let history = found
            .head
            .body
            .history
            .as_ref()
            .filter(|_| matches!(settings.role, Role::History { .. }))?;
        let is_within_log = |cut: &&Dropped| {
            Some(cut.span.start) > settings.restored_start
                && (settings.resumes_at..found.log_end).contains(&cut.span.start)
        };
        let cuts = |reason| history.drops.iter().filter(move |it| it.reason == reason);

        // This cluster's own acceptance of the conflict is the later one, and changes nothing about the
        // cut.
        let has_other_accepted = history.accepted_ms > settings.accepted_ms
            || self
                .foreign_cut
                .is_some_and(|(_, reason)| reason == Reason::Conflict);
        let is_of_other = has_other_accepted && Some(found.head.author.owner) != settings.owner;
        let conflict = cuts(Reason::Conflict)
            .next_back()
            .filter(|it| is_of_other && it.at_ms >= history.accepted_ms);
        cuts(Reason::Restore).chain(conflict).find(is_within_log)
    }

    /// The records that belong to this log, if those are not the head's span.
    fn view_of(&self, found: &Found) -> Option<(Span, i64)> {
        let head = &found.head.body;
        match self.settings.role {
            Role::History { .. } => {
                let moment_ms = self.find_foreign_cut(found)?.at_ms.saturating_sub(1);
                Some((head.as_of(moment_ms), moment_ms))
            }
            // A new backup is under way, so the previous one has more of the records that were lost.
            Role::Compacted
                if self.settings.is_unsettled
                    || found.log_end < self.settings.resumes_at.max(head.complete_at) =>
            {
                let previous = head.previous.clone()?;
                (previous.end > head.span.end.max(found.log_end)).then_some((previous, i64::MAX))
            }
            Role::Compacted | Role::Rewritten | Role::Attached { .. } => None,
        }
    }

    pub(super) fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        head: &Head,
        verdict: Verdict,
        may_write: Result<(), TierError>,
    ) {
        let (log, end) = (self.session.log, self.span().map_or(0, |span| span.end));
        let is_accepted = self.is_loss_accepted();
        let start = cx.store.log_start(log).0;

        // An operator's override also ends a copy from a backup, which may be corrupt.
        let verdict = match verdict {
            Verdict::Short if is_accepted && self.settings.role == Role::Compacted => {
                Verdict::Outdated
            }
            Verdict::Stranded if is_accepted => Verdict::Conflicts(start),
            other => other,
        };
        if verdict == Verdict::Short {
            self.close(cx.prng);
            self.coverage = Coverage::Short { bucket_end: end };
            // `Tiering::resume` ends this wait.
            self.retry_ns = cx.now.plus_ms(cx.config.interval_ms);
            cx.out.push(Output::Hold(log));
            return cx.holds.begin(cx.store, log);
        }
        self.coverage = match verdict {
            Verdict::Agrees | Verdict::Outdated => Coverage::Complete,
            _ => Coverage::Unknown,
        };
        if verdict == Verdict::Stranded {
            cx.out.push(Output::Freeze(log));
            cx.holds.begin(cx.store, log);
        } else {
            cx.holds.end(log, cx.out);
        }

        match self.takeover_edits(cx, head, verdict) {
            Some(edits) => self.take_over(cx, edits, may_write),
            None => self.report_mismatch(cx, head, verdict, may_write),
        }
        self.conflicting = match (verdict, self.stage) {
            (Verdict::Conflicts(from), Stage::Closed) => offsets_from(head.complete(), from),
            (Verdict::Stranded | Verdict::Short, _) => offsets_from(head.complete(), start),
            _ => 0,
        };
    }

    /// `None` if the verdict needs an operator.
    fn takeover_edits(&self, cx: &Context<'_>, head: &Head, verdict: Verdict) -> Option<Vec<Edit>> {
        let log = self.session.log;
        let (start, end) = (cx.store.log_start(log).0, self.span()?.end);
        let (accepted_ms, is_accepted) = (self.settings.accepted_ms, self.is_loss_accepted());

        let mut edits = vec![Edit::TakeOver { accepted_ms }];
        match verdict {
            Verdict::Conflicts(from) if is_accepted => {
                edits.push(Edit::Cut(from, Reason::Conflict))
            }
            Verdict::Outdated => edits.push(Edit::Restart {
                complete_at: self.uploadable_end(cx.store),
            }),
            Verdict::Gap if is_accepted => {}
            // Uploads have stopped at corrupt records that no replica repairs.
            Verdict::Agrees
                if is_accepted
                    && cx.store.intact_end(log).0 <= end.max(start)
                    && !cx.store.awaits_repair(log) =>
            {
                let hole = cx
                    .store
                    .holes(log)
                    .first()
                    .filter(|_| self.settings.role != Role::Compacted);
                edits.extend(hole.map(|it| Edit::Skip(it.to)));
            }
            Verdict::Agrees => {}
            _ => return None,
        }

        // The former backup of another history would count until the new one reaches that history's end.
        let is_of_other = self.head.as_ref().map(|it| it.author.owner) != self.settings.owner;
        if self.settings.role == Role::Compacted
            && head.previous.is_some()
            && verdict != Verdict::Outdated
            && (is_of_other || verdict != Verdict::Agrees)
            && !mutant("O76")
        {
            edits.push(Edit::Restart {
                complete_at: self.uploadable_end(cx.store),
            });
        }

        // A restore can abort transactions without a cut.
        let is_foreign = |it: &Undone| Some(it.range.marker) >= self.settings.restored_start;
        let has_undone = head
            .lineage()
            .undone
            .iter()
            .any(|it| is_foreign(it) && it.range.marker + 1 < cx.store.log_end(log).0);
        let reason = self.foreign_cut.map(|(_, reason)| reason);
        edits.extend(
            reason
                .or(has_undone.then_some(Reason::Restore))
                .map(Edit::Uncut),
        );

        // The first head records where uploads begin, so that an old copy of it shows a gap.
        let is_first = end == 0 && start > 0 && matches!(self.settings.role, Role::History { .. });
        edits.extend((verdict == Verdict::Gap || is_first).then_some(Edit::Skip(start)));
        Some(edits)
    }

    /// Whether an operator has accepted a loss that no takeover has used up.
    fn is_loss_accepted(&self) -> bool {
        self.has_unused_acceptance() && !self.is_acceptance_outdated()
    }

    fn has_unused_acceptance(&self) -> bool {
        self.head.as_ref().is_some_and(|head| {
            head.body.history.as_ref().map_or(0, |it| it.accepted_ms) < self.settings.accepted_ms
        })
    }

    /// An acceptance does not cover what another owner has written since.
    fn is_acceptance_outdated(&self) -> bool {
        self.head.as_ref().is_some_and(|head| {
            Some(head.author.owner) != self.settings.owner
                && head.author.at_ms > self.settings.accepted_ms
                && !mutant("O31")
        })
    }

    fn take_over(
        &mut self,
        cx: &mut Context<'_>,
        edits: Vec<Edit>,
        may_write: Result<(), TierError>,
    ) {
        let is_first = self.head.as_ref().is_none_or(|head| head.sequence == 0);
        match (may_write, self.settings.permission) {
            (_, Permission::Recovered) => self.stay_closed(cx, &TierError::Recovered),
            (Err(error), _) => self.stay_closed(cx, &error),
            (Ok(()), Permission::Suspended) => self.wait_for_operator(
                cx,
                "the controller has suspended writes to the bucket; its log has the reason"
                    .to_owned(),
            ),
            (Ok(()), Permission::Granted) if !cx.now.reached(cx.writes_from_ns) => {
                self.close(cx.prng);
                self.retry_ns = cx.writes_from_ns;
            }
            (Ok(()), Permission::Granted)
                if is_first && self.settings.awaits_catalog && !mutant("O32") =>
            {
                self.wait_for_catalog(cx)
            }
            (Ok(()), Permission::Granted) => {
                if let (Some(&Edit::Cut(from, _)), Some(head)) = (edits.get(1), &self.head) {
                    cx.out
                        .push(Output::Cut(self.session.log, from..head.body.span.end));
                }
                self.takeover = edits;
                self.stage = Stage::Opening;
            }
        }
    }

    /// An upload lets the local log drop records, and a restore finds only the partitions of the catalog.
    fn wait_for_catalog(&mut self, cx: &mut Context<'_>) {
        let deadline_ns = self
            .behind_since_ns
            .map(|ns| ns + CATALOG_WAIT_MS * 1_000_000);
        if deadline_ns.is_some_and(|ns| cx.now.reached(ns)) {
            let problem =
                "the catalog does not list this partition; the controller's log has the reason";
            return self.wait_for_operator(cx, problem.to_owned());
        }

        self.close(cx.prng);
        self.retry_ns = cx.now.plus_ms(CATALOG_WAIT_MS);
    }

    fn report_mismatch(
        &mut self,
        cx: &mut Context<'_>,
        head: &Head,
        verdict: Verdict,
        may_write: Result<(), TierError>,
    ) {
        let start = cx.store.log_start(self.session.log).0;
        let end = head.span.end.max(head.complete().end);
        let log_end = cx.store.log_end(self.session.log).0;
        let mut problem = match verdict {
            Verdict::Gap => format!(
                "the bucket ends at offset {end}, but this log starts at {start}, so nothing is written or \
                 deleted there; bring the current bucket back, or run `highwater tier accept-loss`"
            ),
            Verdict::Stranded if self.settings.role == Role::Compacted => format!(
                "the backup goes on to offset {end}, but does not continue this log, which takes no \
                 records; copy the backup with `highwater cluster restore --until`, or drop it with \
                 `highwater tier accept-loss`"
            ),
            Verdict::Stranded => format!(
                "the bucket goes on to offset {end}, but lacks records of this log, which takes no \
                 records; copy those, and run `highwater topic delete-records --before {}` to continue \
                 at the bucket's end",
                if head.span.start > start {
                    head.span.start.min(log_end)
                } else {
                    log_end
                }
            ),
            _ => format!(
                "the bucket has records up to offset {} that this log lacks, so nothing is uploaded; \
                 `highwater tier accept-loss` drops them from the bucket",
                end - 1
            ),
        };
        if self.has_unused_acceptance() && self.is_acceptance_outdated() {
            problem +=
                ". The last acceptance is void, because another cluster has written there since";
        }
        if let Err(error) = may_write {
            problem = format!("{error}. Also, {problem}");
        }

        self.wait_for_operator(cx, problem);
    }

    fn stay_closed(&mut self, cx: &mut Context<'_>, error: &TierError) {
        cx.holds.give_up(self.session.log, cx.out);
        match error {
            TierError::OtherOwner
            | TierError::StaleCluster
            | TierError::StaleBucket
            | TierError::Recovered
            | TierError::Fenced(_) => self.wait_for_operator(cx, error.to_string()),
            TierError::Missing(key) if *key == self.settings.prefix.heads() => self
                .wait_for_operator(
                    cx,
                    format!(
                        "{error}; bring it back, or give up the partition's uploaded records with \
                         `highwater tier accept-loss`"
                    ),
                ),
            _ => self.fail(cx, error),
        }
    }

    /// The log has reached the offset at which it resumes, so the comparison can succeed now.
    pub fn compare_again(&mut self) {
        self.coverage = Coverage::Unknown;
        self.retry_ns = 0;
    }
}
