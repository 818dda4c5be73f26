//! Compares a partition's head with its local log.
//!
//! | the log | the leader |
//! |---|---|
//! | has the last uploaded batch | takes over, if the cluster is the bucket's current owner |
//! | ends earlier, with a batch that the bucket has too | resumes it at the bucket's end (`holds`) |
//! | ends earlier, but would lose records by resuming | only serves consumers, until an operator decides |
//! | has other records at uploaded offsets | uploads nothing until `tier accept-loss` |
//! | starts beyond the bucket's end | the same |

use highwater_base::BatchHeader;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;

use super::{Context, Leader, Permission, Role};
use crate::bucket::TierError;
use crate::format::batch_bytes;
use crate::head::LastBatch;
use crate::host::resuming::is_from_bucket;

/// What a leader keeps of what it has found in the bucket while it reads its log.
#[derive(Debug)]
pub(super) struct Comparison {
    pub may_write: Result<(), TierError>,
    /// Whether retention still keeps the local records that resuming would hide. `None` until that is read.
    pub keeps_hidden: Option<bool>,
    pub log_end: i64,
    pub counterpart: Option<BatchHeader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Agrees,
    /// The log lacks the uploaded records from its end on, or has only superseded ones there.
    Short,
    /// The uploaded records from this offset on may differ from the log's.
    Conflicts(i64),
    /// The log is short, but resuming would hide records that only it has, or bring deleted keys back.
    Stranded,
    /// The log starts beyond the bucket's end.
    Gap,
    /// The backup may not match the log, so it begins anew. The former one stays restorable.
    Outdated,
    /// The comparison needs the local batch with this offset.
    Needs(i64),
}

fn header_at(bytes: &[u8], offset: i64) -> Option<BatchHeader> {
    batches_in(bytes)
        .map(|(header, _)| header)
        .find(|header| header.next_offset().0 > offset)
}

impl Leader {
    /// Compares the head with the log. Returns the offset whose batch it needs, unless `bytes` has it.
    pub fn compare(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Option<i64> {
        if let Some(offset) = self.weigh_hidden(cx, bytes) {
            return Some(offset);
        }

        let keeps_hidden = self.comparison.as_ref()?.keeps_hidden == Some(true);
        let verdict = match self.judge(cx, bytes)? {
            Verdict::Needs(offset) => return Some(offset),
            _ if mutant("O17") => Verdict::Agrees,
            Verdict::Short if keeps_hidden && !mutant("O30") => Verdict::Stranded,
            // The coordinator has loaded this log already, and its latest state is what counts.
            Verdict::Short | Verdict::Stranded | Verdict::Conflicts(_)
                if self.settings.role == Role::Rewritten =>
            {
                Verdict::Outdated
            }
            other => other,
        };
        let (comparison, head) = (self.comparison.take()?, self.head.clone()?);
        self.conclude(cx, &head.body, verdict, comparison.may_write);
        None
    }

    /// Resuming hides the local records that the bucket lacks, and a backup may be their last copy. This
    /// finds out whether they have expired. Returns the offset whose batch it needs, unless `bytes` has it.
    fn weigh_hidden(&mut self, cx: &Context<'_>, bytes: &[u8]) -> Option<i64> {
        let (settings, log) = (self.settings, self.session.log);
        let Role::History { total, .. } = settings.role else {
            return None;
        };
        let (span, comparison) = (self.span()?, self.comparison.as_ref()?);
        let log_end = comparison.log_end;
        let hidden_end = comparison
            .counterpart
            .map_or(log_end, |_| span.start.min(log_end));
        let local_start = cx
            .store
            .log_start(log)
            .0
            .max(settings.first_kept)
            .max(settings.resumes_at);

        // The bucket's current owner has dropped those records itself, and this replica has missed that.
        let is_own_drop = settings.is_unsettled
            && settings.permission == Permission::Granted
            && comparison.may_write.is_ok()
            && settings.owner == Some(self.head.as_ref()?.author.owner);
        if comparison.keeps_hidden.is_some()
            || log_end >= span.end
            || hidden_end <= local_start
            || is_own_drop
        {
            return None;
        }

        let youngest_ms = match header_at(bytes, hidden_end - 1) {
            Some(header) if header.max_timestamp >= 0 => header.max_timestamp,
            None if cx.store.holes(log).is_empty() => return Some(hidden_end - 1),
            Some(_) | None => cx.now.wall_ms,
        };
        let is_full = u64::try_from(total.bytes).is_ok_and(|max| batch_bytes(&span.extents) >= max);
        let kept_from_ms = if is_full {
            total.kept_from_ms(cx.now)
        } else {
            total.oldest_ms(cx.now)
        };
        self.comparison.as_mut()?.keeps_hidden = Some(youngest_ms >= kept_from_ms);
        None
    }

    fn judge(&self, cx: &Context<'_>, bytes: &[u8]) -> Option<Verdict> {
        let (log, store) = (self.session.log, &*cx.store);
        let (head, span, comparison) =
            (self.head.as_ref()?, self.span()?, self.comparison.as_ref()?);
        let start = store.log_start(log).0;
        let is_history = matches!(self.settings.role, Role::History { .. });

        if let Some((from, _)) = self
            .foreign_cut
            .filter(|(from, _)| *from < head.body.span.end)
        {
            return Some(Verdict::Conflicts(from));
        }
        // While a backup is replaced, the previous one has the offsets that a short log may have reused.
        let own_from = self.inherited_end?.max(self.settings.resumes_at);
        let previous_end = head
            .body
            .previous
            .as_ref()
            .map_or(0, |it| it.end.min(head.body.complete_at));
        if self.settings.role == Role::Compacted
            && own_from < previous_end.min(store.log_end(log).0)
            && !mutant("O75")
        {
            return Some(Verdict::Conflicts(start));
        }
        if span.end <= start {
            let has_begun = span.end > 0 || head.body.history.is_some();
            let has_gap = is_history && has_begun && span.end.max(self.settings.first_kept) < start;
            return Some(if has_gap && !mutant("O25") {
                Verdict::Gap
            } else {
                Verdict::Agrees
            });
        }
        if comparison.log_end < self.settings.resumes_at {
            return Some(Verdict::Short);
        }
        // The log has accepted records since the read, at offsets that the bucket has.
        if comparison.log_end < span.end.min(store.log_end(log).0) {
            return Some(Verdict::Conflicts(start));
        }
        // The same before the read. Compaction may have rewritten the batches that would show it.
        if self.settings.role == Role::Compacted && own_from < span.end.min(comparison.log_end) {
            return Some(Verdict::Conflicts(start));
        }
        // Another cluster has restored this log's records in new batches, and has added none.
        if span.end <= comparison.log_end
            && comparison
                .counterpart
                .is_some_and(|it| it.is_imported() && !is_from_bucket(&it))
            && !is_history
        {
            return Some(Verdict::Outdated);
        }
        self.judge_last_batch(cx, bytes)
    }

    /// Where the log and the bucket overlap, the last batch that both have decides.
    fn judge_last_batch(&self, cx: &Context<'_>, bytes: &[u8]) -> Option<Verdict> {
        let (log, store) = (self.session.log, &*cx.store);
        let (head, span, comparison) =
            (self.head.as_ref()?, self.span()?, self.comparison.as_ref()?);
        let start = store.log_start(log).0;
        let is_history = matches!(self.settings.role, Role::History { .. });
        let is_short = comparison.log_end < span.end;
        let if_equal = match is_short {
            true => Verdict::Short,
            false => Verdict::Agrees,
        };

        let end = span.end.min(comparison.log_end);
        let uploaded = match is_short {
            true => comparison.counterpart.map(|it| LastBatch {
                epoch: it.partition_leader_epoch,
                crc: Some(it.crc),
            }),
            false => head.body.last,
        };
        if end <= start || uploaded.is_none() && !is_short {
            return Some(if_equal);
        }
        // A copy from the backup cannot begin within a batch.
        let is_divided = |it: BatchHeader| it.next_offset().0 != end;
        if is_short && !is_history && comparison.counterpart.is_some_and(is_divided) {
            return Some(Verdict::Stranded);
        }

        let is_compacted =
            uploaded.is_some_and(|it| it.crc.is_none()) || end <= store.live_start(log).0;
        let mut holes = store.holes(log).iter();
        if is_compacted || holes.any(|it| (it.from..it.to).contains(&(end - 1))) {
            let may_differ = Some(head.author.owner) != self.settings.owner
                || self.settings.unclean_epoch > uploaded.map(|it| it.epoch);
            return Some(match (is_history, is_short) {
                (false, false) if may_differ => Verdict::Outdated,
                // A backup that has begun anew lacks the tombstones for keys that this log still has.
                (false, true) if head.body.lineage().number > 0 => Verdict::Stranded,
                (false, true) if is_compacted => self.judge_compacted_end(comparison, bytes),
                _ => if_equal,
            });
        }
        let Some(local) = header_at(bytes, end - 1) else {
            return Some(Verdict::Needs(end - 1));
        };

        // If the bucket no longer has the batch, `weigh_hidden` has decided whether the log may lose it.
        let is_equal = uploaded.map_or(is_history, |it| {
            (local.next_offset().0, Some(local.crc)) == (end, it.crc)
        });
        // Uploaded records were committed. An uncleanly elected log may have an earlier leader's instead.
        let is_superseded = is_history
            && self.settings.is_unsettled
            && uploaded.is_some_and(|it| local.partition_leader_epoch < it.epoch);
        Some(match is_equal || is_from_bucket(&local) {
            true => if_equal,
            false if is_superseded => Verdict::Short,
            false if is_short && !is_history => Verdict::Stranded,
            false => Verdict::Conflicts(start),
        })
    }

    /// Compaction has rewritten the last batch of a short log, so only its timestamp can be compared. A
    /// copy of the cluster may have taken records of its own, which the backup must not be appended to.
    fn judge_compacted_end(&self, comparison: &Comparison, bytes: &[u8]) -> Verdict {
        // Such a log has been held since its election, or has taken nothing since it resumed.
        if self.settings.is_unsettled || comparison.log_end == self.settings.resumes_at {
            return Verdict::Short;
        }

        let last = comparison.log_end - 1;
        match (header_at(bytes, last), comparison.counterpart) {
            (None, Some(_)) => Verdict::Needs(last),
            (Some(local), Some(uploaded)) if local.max_timestamp != uploaded.max_timestamp => {
                Verdict::Stranded
            }
            _ => Verdict::Short,
        }
    }
}
