//! A leader deletes the garbage that is due, and sweeps for objects that no head names.

use highwater_base::Now;

use super::{Context, Leader, Stage};
use crate::bucket::TierError;
use crate::format::{Extent, Name};
use crate::garbage;
use crate::host::jobs::{Done, Job, Output, job};

/// An active partition is swept every so many intervals, for writes of former leaders that landed late.
const SWEEP_INTERVALS: u64 = 144;
/// The commits whose objects, deleted or not, fill a few pages of a listing.
const COMMITS_PER_SWEEP: u64 = 4096;
const SWEEP_FACTOR_MAX: u64 = 100;

/// A sweep lists all objects, so a long history is swept less often, and costs no more per day.
pub(super) fn sweep_intervals(sequence: u64) -> u64 {
    SWEEP_INTERVALS * (sequence / COMMITS_PER_SWEEP).clamp(1, SWEEP_FACTOR_MAX)
}

impl Leader {
    fn due_garbage(&self, now: Now) -> Option<Extent> {
        let mut all = self.head.iter().flat_map(|it| &it.body.garbage);
        all.find(|it| it.due_ms <= now.wall_ms && !self.deleted.contains(&it.page.name))
            .map(|it| it.page)
    }

    pub fn wants_to_clean(&self, now: Now) -> bool {
        self.stage == Stage::Open
            && !self.is_cleaning
            && now.reached(self.clean_ns)
            && (now.reached(self.sweep_ns)
                || self.wants_purge_sweep()
                || self.due_garbage(now).is_some())
    }

    /// The deletion or the sweep that is due.
    pub fn clean(&mut self, cx: &mut Context<'_>) -> Option<Job> {
        let head = self.head.clone().filter(|_| self.wants_to_clean(cx.now))?;
        let (session, prefix, page) =
            (self.session, self.settings.prefix, self.due_garbage(cx.now));
        self.is_cleaning = true;
        if page.is_none() && self.wants_purge_sweep() {
            self.purge.begin_sweep(self.settings.purged_ms);
        }
        Some(job(async move |bucket| {
            let result = match page {
                Some(page) => garbage::delete_page(bucket, prefix, page)
                    .await
                    .and(Ok(Vec::new())),
                None => garbage::sweep(bucket, prefix, &head.body).await,
            };
            Done::Cleaned {
                session,
                page: page.map(|it| it.name),
                result,
            }
        }))
    }

    pub fn cleaned(
        &mut self,
        cx: &mut Context<'_>,
        page: Option<Name>,
        result: Result<Vec<Name>, TierError>,
    ) {
        self.is_cleaning = false;
        if page.is_none() {
            self.purge.end_sweep();
        }
        match (result, page) {
            (Ok(_), Some(page)) => self.deleted.push(page),
            // The sweep of a purge leaves the schedule of the others as it is.
            (Ok(orphans), None) if !cx.now.reached(self.sweep_ns) => self.orphans = orphans,
            (Ok(orphans), None) => {
                self.orphans = orphans;
                self.sweep_ns = match std::mem::take(&mut self.sweeps_twice) {
                    true => cx
                        .now
                        .plus_ms(sweep_intervals(self.known_sequence()) * cx.config.interval_ms),
                    false => u64::MAX,
                };
            }
            (Err(error), _) => {
                self.clean_ns = cx.now.plus_ms(cx.config.interval_ms);
                cx.out.push(Output::Failed(
                    self.session.log,
                    format!("cannot delete expired objects: {error}"),
                ));
            }
        }
    }
}
