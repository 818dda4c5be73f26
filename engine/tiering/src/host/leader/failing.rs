//! When a leader tries again after a failure.

use super::{Context, Leader};
use crate::bucket::TierError;
use crate::host::jobs::Output;

/// After so many failures in a row the pause stops doubling, and the leader takes turns with the others.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;

impl Leader {
    pub fn report(&mut self, cx: &mut Context<'_>, problem: String) {
        cx.out
            .push(Output::Failed(self.session.log, problem.clone()));
        self.problem = Some(problem);
        self.retry_ns = cx
            .now
            .plus_ms(cx.config.check_ms << self.failures.min(BACKOFF_DOUBLINGS_MAX));
        self.failures += 1;
    }

    /// A request has failed. The next takeover settles its outcome, and that of every other one under way.
    pub(super) fn fail(&mut self, cx: &mut Context<'_>, error: &TierError) {
        self.close(cx.prng);
        self.report(cx, error.to_string());

        if self.failures > BACKOFF_DOUBLINGS_MAX {
            let spacing_ms = cx.config.check_ms << BACKOFF_DOUBLINGS_MAX;
            self.rest = Some(cx.outage.rest(cx.now, spacing_ms, cx.config.interval_ms));
        }
    }

    /// The problem may last for months, so the pause grows until the head only just stays readable.
    pub(super) fn wait_for_operator(&mut self, cx: &mut Context<'_>, problem: String) {
        // The bucket responds again, which is all that the other leaders of a fenced cluster need.
        if self.rest.is_some() {
            cx.outage.recover();
        }

        let pause_ms = (cx.config.check_ms << self.failures.min(16)).min(cx.config.interval_ms);
        self.close(cx.prng);
        self.report(cx, problem);
        self.retry_ns = self.retry_ns.max(cx.now.plus_ms(pause_ms));
        // The bucket may lack what this leader has uploaded, so the local log keeps it.
        self.safe_end = 0;
    }

    pub(super) fn succeed(&mut self, cx: &mut Context<'_>) {
        if self.failures > BACKOFF_DOUBLINGS_MAX {
            cx.outage.recover();
        }
        self.problem = None;
        self.failures = 0;
    }

    pub(super) fn may_retry(&self, cx: &Context<'_>) -> bool {
        let has_rested = self.rest.is_none_or(|rest| cx.outage.is_over(cx.now, rest));
        self.retry_ns == 0 || cx.now.reached(self.retry_ns) && has_rested
    }
}
