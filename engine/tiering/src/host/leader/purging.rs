//! How a leader follows `tier purge`.
//!
//! 1. The backup of a compacted log has every value since its first upload, so it is uploaded anew. The
//!    former backup counts until the new one is complete.
//! 2. A sweep finds the objects that earlier leaders have uploaded and not committed.
//! 3. One commit makes those objects and the dropped records garbage, and records the order in the head.
//!
//! Only the last step is durable, so a new leader starts over.

use highwater_base::mutants::mutant;

use super::{Context, Leader, Role, Stage};
use crate::head::Edit;

/// How far a leader is. Each field is the time of the order for which the step was taken, or 0.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Purge {
    /// The commit under way begins a new backup.
    replacing_ms: i64,
    /// Everything in the head's span was read from the log after this order.
    replaced_ms: i64,
    sweeping_ms: i64,
    swept_ms: i64,
}

impl Purge {
    /// What still holds after a failure. The takeover that follows may leave new objects for a sweep.
    pub fn after_failure(self) -> Purge {
        Purge {
            replaced_ms: self.replaced_ms,
            ..Purge::default()
        }
    }

    pub fn begin_backup(&mut self, order_ms: i64) {
        self.replacing_ms = order_ms;
    }

    pub fn note_commit(&mut self) {
        self.replaced_ms = self.replaced_ms.max(self.replacing_ms);
    }

    pub fn begin_sweep(&mut self, order_ms: i64) {
        self.sweeping_ms = order_ms;
    }

    /// A failed sweep counts too, or one unreadable page would prevent every purge.
    pub fn end_sweep(&mut self) {
        self.swept_ms = self.swept_ms.max(self.sweeping_ms);
    }
}

impl Leader {
    fn has_purge_order(&self) -> bool {
        let history = self.head.as_ref().and_then(|it| it.body.history.as_ref());
        history.is_some_and(|it| it.purged_ms < self.settings.purged_ms)
    }

    fn purges_backup(&self) -> bool {
        self.settings.role == Role::Compacted && self.settings.copies && !mutant("K36")
    }

    /// Whether a purge is under way that erases all drops, also the backup that it replaces.
    pub(in crate::host) fn is_purging_all(&self) -> bool {
        self.purges_backup() && self.has_purge_order()
    }

    /// Whether a purge waits for the backup to begin anew.
    pub(super) fn has_backup_to_purge(&self) -> bool {
        self.purges_backup()
            && self.has_purge_order()
            && self.purge.replaced_ms < self.settings.purged_ms
    }

    /// No upload would complete the new backup of a log without records. A trim empties that one instead.
    pub(super) fn restarts_for_purge(&self, cx: &Context<'_>) -> bool {
        self.has_backup_to_purge()
            && cx.store.log_start(self.session.log).0 < self.uploadable_end(cx.store)
    }

    /// An empty backup needs no replacement. A draft that was read before the order must not follow.
    pub(super) fn accept_empty_backup(&mut self, cx: &mut Context<'_>) {
        let is_at_rest = self.stage == Stage::Open && !self.is_writing && self.uploads.is_empty();
        if is_at_rest
            && self.has_backup_to_purge()
            && self.span().is_some_and(|span| span.extents.is_empty())
        {
            (self.session.number, self.is_cleaning) = (cx.prng.next_u64(), false);
            self.purge.replaced_ms = self.settings.purged_ms;
        }
    }

    /// Whether there is an order, and the backup has nothing from before it.
    fn may_purge(&self) -> bool {
        let has_previous = self.head.iter().any(|it| it.body.previous.is_some());
        self.has_purge_order()
            && !self.has_backup_to_purge()
            && !(self.purges_backup() && has_previous)
    }

    /// Whether a purge waits for its sweep.
    pub(super) fn wants_purge_sweep(&self) -> bool {
        self.may_purge() && self.purge.swept_ms < self.settings.purged_ms
    }

    /// The edits that complete a purge, once they are due.
    pub(super) fn purge_edits(&self) -> Vec<Edit> {
        if !self.may_purge() || self.wants_purge_sweep() {
            return Vec::new();
        }

        let requested_ms = self.settings.purged_ms;
        let purge = if self.purges_backup() {
            Edit::PurgeAll { requested_ms }
        } else {
            Edit::Purge { requested_ms }
        };
        let orphans = (!self.orphans.is_empty()).then(|| Edit::Orphans(self.orphans.clone()));
        orphans.into_iter().chain([purge]).collect()
    }
}
