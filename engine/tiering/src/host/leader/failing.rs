//! When a leader tries again after a failure.

use super::{Context, Leader};
use crate::bucket::TierError;
use crate::host::jobs::{Config, Output};
use crate::host::outage::{Outage, Outages};

/// After so many failures in a row the pause stops doubling, and the leader takes turns with the others.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;

fn doubled_pause_ms(config: &Config, doublings: u32) -> u64 {
    (config.check_ms << doublings.min(16)).min(config.interval_ms)
}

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

        // A partition with a fault of its own, such as a corrupt head, could not end the others' rest.
        if self.failures > BACKOFF_DOUBLINGS_MAX && matches!(error, TierError::Unavailable(_)) {
            let spacing_ms = cx.config.check_ms << BACKOFF_DOUBLINGS_MAX;
            // The leaders of earlier turns may be gone, so a short outage never causes a long rest.
            let longest_ms = doubled_pause_ms(cx.config, self.failures + 1);
            self.rest = Some(self.outage(cx.outages).rest(cx.now, spacing_ms, longest_ms));
        }
    }

    fn outage<'a>(&self, outages: &'a mut Outages) -> &'a mut Outage {
        outages.entry(self.settings.bucket()).or_default()
    }

    /// The problem may last for months, so the pause grows until the head only just stays readable.
    pub(super) fn wait_for_operator(&mut self, cx: &mut Context<'_>, problem: String) {
        // The bucket responds again, which is all that the other leaders of a fenced cluster need.
        if self.rest.is_some() {
            self.outage(cx.outages).recover();
        }

        let pause_ms = doubled_pause_ms(cx.config, self.failures);
        self.close(cx.prng);
        self.report(cx, problem);
        self.retry_ns = self.retry_ns.max(cx.now.plus_ms(pause_ms));
        // The bucket may lack what this leader has uploaded, so the local log keeps it.
        self.safe_end = 0;
    }

    pub(super) fn succeed(&mut self, cx: &mut Context<'_>) {
        if self.failures > BACKOFF_DOUBLINGS_MAX {
            self.outage(cx.outages).recover();
        }
        self.problem = None;
        self.failures = 0;
    }

    pub(super) fn may_retry(&self, cx: &Context<'_>) -> bool {
        let has_rested = self.rest.is_none_or(|rest| {
            cx.outages
                .get(&self.settings.bucket())
                .is_none_or(|it| it.is_over(cx.now, rest))
        });
        self.retry_ns == 0 || cx.now.reached(self.retry_ns) && has_rested
    }
}
