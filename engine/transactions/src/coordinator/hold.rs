//! A hold: for a short time the coordinator decides no commit, so that its host can observe all logs while
//! no commit marker is under way. EndTxn waits meanwhile. Aborts and all other requests go on.

use highwater_base::Now;
use highwater_base::coordinator::Phase;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Outcome;

use super::Coordinator;
use crate::Output;
use crate::request::Action;

/// The hold in force.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    since_ns: u64,
    pub until_ns: u64,
}

impl Coordinator {
    /// Holds the commits of the active partitions until [`Coordinator::release`], or for `limit_ms`.
    pub fn hold(&mut self, now: Now, limit_ms: u64, out: &mut Vec<Output>) {
        // Commits get their turn between two holds.
        self.release(now, out);

        for partition in self.partitions.values_mut() {
            partition.holds_commits = partition.phase == Phase::Active;
        }
        if self.partitions.values().any(|it| it.holds_commits) {
            self.hold = Some(Hold {
                since_ns: now.monotonic_ns,
                until_ns: now.plus_ms(limit_ms),
            });
        }
    }

    pub fn release(&mut self, now: Now, out: &mut Vec<Output>) {
        let Some(hold) = self.hold.take() else {
            return;
        };
        self.totals.holds += 1;
        self.totals.held_ns += now.monotonic_ns.saturating_sub(hold.since_ns);

        for partition in self.partitions.values_mut() {
            partition.holds_commits = false;
        }
        self.retry_held(now, |_| true, out);
    }

    /// The partitions that have decided no commit since the hold began. One that is loaded anew drops out.
    pub fn holding_partitions(&self) -> impl Iterator<Item = u32> {
        let holding = self.partitions.values().filter(|it| it.holds_commits);
        holding.map(|it| it.index)
    }

    /// Whether a partition is writing the decision of a commit, whose markers it has yet to order.
    #[must_use]
    pub fn is_writing_commit(&self, index: u32) -> bool {
        self.partitions
            .get(&index)
            .is_some_and(|it| it.is_writing_commit())
    }

    pub(super) fn must_hold(&self, index: u32, action: &Action) -> bool {
        self.hold.is_some()
            && matches!(
                action,
                Action::End {
                    outcome: Outcome::Commit,
                    ..
                }
            )
            && self.partitions[&index].holds_commits
            && !mutant("O51")
    }
}
