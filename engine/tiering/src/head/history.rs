//! What a head has dropped and can still give back: an undo log of its span.
//!
//! Each object belongs to the span or to one drop, and becomes garbage when that drop expires. Only a cut
//! divides an object. The span keeps it then, and the drop refers to it as `shared`.

use highwater_base::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Head, Span, is_root};
use crate::format::Extent;
use crate::lineage::Lineage;
use crate::object::Aborted;

/// Beyond this many drops, neighbouring trims are merged. They are then undone and expire together.
pub const DROPS_MAX: usize = 32;
/// Replaced backups in a history.
pub const BACKUPS_MAX: usize = 16;
/// The newest replaced backups are never thinned out, because a checkpoint may end in one.
const RECENT_BACKUPS: usize = 4;

/// Why records were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    Retention,
    /// DeleteRecords, from a client or a mirror.
    Deletion,
    /// A new backup of a compacted or rewritten log is complete.
    Replaced,
    /// An operator has accepted a log with other records at these offsets.
    Conflict,
    /// They are beyond the checkpoint at which a restore has ended.
    Restore,
}

impl Reason {
    /// Whether the records were taken from the start of the span.
    pub fn is_trim(self) -> bool {
        matches!(self, Reason::Retention | Reason::Deletion)
    }
}

/// Records that left the span together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dropped {
    pub reason: Reason,
    /// When the first of them were dropped. It is earlier than `at_ms` only after a merge.
    pub first_ms: Timestamp,
    pub at_ms: Timestamp,
    /// When the objects become garbage.
    pub due_ms: Timestamp,
    /// The start of the head's span before the drop.
    pub former_start: i64,
    /// The dropped offsets, and the objects that only this drop keeps alive.
    pub span: Span,
    /// The dropped part of the object that a cut has divided.
    pub shared: Option<Extent>,
    /// The [`Lineage::number`] of a replaced backup.
    pub lineage: Option<u32>,
}

impl Dropped {
    pub(super) fn is_valid(&self) -> bool {
        let own_start = self
            .span
            .extents
            .first()
            .map_or(self.span.end, |it| it.from);
        let fits = |it: &Extent| is_root(it) && it.from == self.span.start && it.to <= own_start;
        (0..=self.span.end).contains(&self.former_start) && self.shared.iter().all(fits)
    }

    /// The span before this drop, with the uploads that have continued it since.
    fn undo(&self, later: &Span) -> Span {
        let own = &self.span;
        let (extents, end): (Vec<Extent>, _) = match self.reason {
            Reason::Retention | Reason::Deletion => {
                let kept_from = later.extents.first().map_or(later.end, |it| it.from);
                let kept = later.extents.iter().copied();
                (own.clipped(0..kept_from).chain(kept).collect(), later.end)
            }
            Reason::Replaced => {
                let newer = later.clipped(own.end..i64::MAX);
                (
                    own.extents.iter().copied().chain(newer).collect(),
                    own.end.max(later.end),
                )
            }
            Reason::Conflict | Reason::Restore => {
                let common = later.clipped(0..own.start).chain(self.shared);
                let extents = common.chain(own.clipped(own.start..own.end));
                // An extent that ends at the former start stays, because an earlier trim needs it.
                (extents.collect(), own.end)
            }
        };

        let first = extents.first().map_or(end, |it| it.from);
        Span {
            start: self.former_start.max(first).min(end),
            end,
            extents,
        }
    }
}

/// The part of a head that format 2 adds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Every drop after this time can be undone.
    pub since_ms: Timestamp,
    /// Ascending by time.
    pub drops: Vec<Dropped>,
    /// The last `tier purge` that the head has followed.
    pub purged_ms: Timestamp,
    /// The last `tier accept-loss` that a takeover has used up.
    pub accepted_ms: Timestamp,
    pub lineage: Lineage,
}

impl History {
    /// Adds the newest drop. Returns the extents that have become garbage.
    pub(super) fn push(&mut self, mut dropped: Dropped) -> Vec<Extent> {
        // Clocks and settings may go back, but an earlier trim needs the objects of the later drops.
        for earlier in &self.drops {
            dropped.at_ms = dropped.at_ms.max(earlier.at_ms);
            if earlier.reason.is_trim() {
                dropped.due_ms = dropped.due_ms.max(earlier.due_ms);
            }
        }
        self.drops.push(dropped);

        if self.drops.len() > DROPS_MAX {
            self.merge_closest_trims();
        }
        self.surplus_backup()
            .map_or_else(Vec::new, |at| self.remove(at).span.extents)
    }

    fn merge_closest_trims(&mut self) {
        let costs = self
            .drops
            .array_windows()
            .enumerate()
            .filter_map(|(at, [a, b])| {
                let can_merge =
                    a.reason.is_trim() && b.reason.is_trim() && a.span.end <= b.span.start;
                can_merge.then_some((b.at_ms.saturating_sub(a.first_ms), at))
            });
        let Some((_, at)) = costs.min() else {
            return;
        };

        let later = self.drops.remove(at + 1);
        let merged = &mut self.drops[at];
        merged.at_ms = later.at_ms;
        merged.due_ms = later.due_ms;
        merged.span.end = later.span.end;
        merged.span.extents.extend(later.span.extents);
    }

    /// The positions of the replaced backups.
    pub fn backups(&self) -> impl Iterator<Item = usize> {
        (0..self.drops.len()).filter(|at| self.drops[*at].reason == Reason::Replaced)
    }

    /// Beyond the limit, the backup that was current for the shortest time. Only the backup of the group
    /// offsets gets there: its log is cut whatever the bucket has, so its replacement cannot wait.
    fn surplus_backup(&self) -> Option<usize> {
        let backups = Vec::from_iter(self.backups());
        if backups.len() <= BACKUPS_MAX {
            return None;
        }

        let older = backups[..backups.len() - RECENT_BACKUPS].array_windows();
        let lives =
            older.map(|&[a, b]| (self.drops[b].at_ms.saturating_sub(self.drops[a].at_ms), b));
        lives.min().map(|(_, at)| at)
    }

    /// Ends the drops that are over. Returns the extents that have become garbage.
    pub(super) fn expire(&mut self, is_over: impl Fn(&Dropped) -> bool) -> Vec<Extent> {
        let mut garbage = Vec::new();
        while let Some(at) = self.drops.iter().position(&is_over) {
            let dropped = self.remove(at);
            self.since_ms = self.since_ms.max(dropped.at_ms);
            garbage.extend(dropped.span.extents);
        }
        garbage
    }

    fn remove(&mut self, at: usize) -> Dropped {
        let removed = self.drops.remove(at);
        // An earlier cut that stays longer loses the object that it has shared.
        for earlier in &mut self.drops[..at] {
            earlier
                .shared
                .take_if(|it| removed.span.clipped(it.from - 1..it.from).next().is_some());
        }
        removed
    }
}

impl Head {
    /// The drops that can be undone, oldest first.
    pub fn drops(&self) -> &[Dropped] {
        self.history.as_ref().map_or(&[], |history| &history.drops)
    }

    pub fn lineage(&self) -> &Lineage {
        self.history
            .as_ref()
            .map_or(Lineage::FIRST, |history| &history.lineage)
    }

    /// The span or the backup with this [`Lineage::number`], if the head still has it.
    pub fn span_of_lineage(&self, number: u32) -> Option<&Span> {
        if number == self.lineage().number {
            return Some(&self.span);
        }
        let previous = self
            .previous
            .as_ref()
            .filter(|_| number == self.lineage().previous);
        let replaced = self
            .drops()
            .iter()
            .find(|dropped| dropped.lineage == Some(number));
        previous.or(replaced.map(|dropped| &dropped.span))
    }

    /// The transactions of [`Head::as_of`] that restores have aborted.
    pub fn aborted_as_of(&self, moment_ms: Timestamp) -> impl Iterator<Item = Aborted> {
        // Once a restore's cut has expired, the rest of its transactions cannot come back.
        let since_ms = self
            .history
            .as_ref()
            .map_or(moment_ms, |history| history.since_ms);
        self.lineage().aborted_by(moment_ms.max(since_ms))
    }

    /// The complete span, with the records that were dropped after a moment.
    pub fn as_of(&self, moment_ms: Timestamp) -> Span {
        let of_format_1 = self.cut.as_ref().map(|cut| Dropped {
            reason: Reason::Conflict,
            first_ms: cut.at_ms,
            at_ms: cut.at_ms,
            due_ms: cut.due_ms,
            former_start: self
                .drops()
                .first()
                .map_or(self.span.start, |it| it.former_start)
                .min(cut.span.start),
            span: cut.span.clone(),
            shared: None,
            lineage: None,
        });

        let newest_first = self.drops().iter().rev().chain(&of_format_1);
        newest_first
            .filter(|dropped| dropped.at_ms > moment_ms)
            .fold(self.complete().clone(), |span, dropped| dropped.undo(&span))
    }

    /// Whether [`Head::as_of`] is known to have all that the bucket had at that moment.
    pub fn is_whole_as_of(&self, moment_ms: Timestamp) -> bool {
        match &self.history {
            Some(history) => history.since_ms <= moment_ms,
            None => self.complete().start == 0,
        }
    }
}
