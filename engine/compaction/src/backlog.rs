//! The logs that receive records faster than the cleaner compacts them.
//!
//! A log's *backlog* is its cleanable bytes, in percent of those that make a pass due. Only growth
//! counts: a log that begins with more, because its policy has just changed for example, begins at 200%.
//!
//! | backlog | effect |
//! |---|---|
//! | up to 200% | none |
//! | 200% to 400% | the cleaner's share of the core grows (`pace`) |
//! | more, also at the end of a long pass | the log's producers get half of that pass's speed |

use std::collections::BTreeMap;

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_store::LogId;

const NORMAL_PERCENT: u64 = 200;
const LIMIT_PERCENT: u64 = 400;
/// A shorter pass has kept up, however many bytes have arrived meanwhile.
const LONG_PASS_NS: u64 = 1_000_000_000;
/// Shorter pauses add up, so a producer below its rate has none.
const PAUSE_MS_MIN: u64 = 20;
/// The longest pause of a producer, well below the request timeouts of clients.
const PAUSE_MS_MAX: u64 = 5_000;

/// How long a pass has worked for how many bytes of the live log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Speed {
    pub bytes: u64,
    pub took_ns: u64,
}

#[derive(Debug, Default)]
struct Backlog {
    percent: u64,
    /// What is left of the excess with which the log began. It is not part of `percent`.
    initial_percent: u64,
    /// Of the last pass, if that did not keep up.
    speed: Option<Speed>,
    /// When the bytes that producers have sent are within their rate.
    paid_at_ns: u64,
}

/// The backlogs of one core. It is empty while the cleaner keeps up.
#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    logs: BTreeMap<LogId, Backlog>,
    /// The number of logs at the limit. They share the cleaner.
    at_limit: u64,
}

impl Backlogs {
    pub fn set(&mut self, log: LogId, percent: u64) {
        if percent <= NORMAL_PERCENT && self.logs.get(&log).is_none_or(|it| it.speed.is_none()) {
            return self.forget(log);
        }
        let excess = percent.saturating_sub(NORMAL_PERCENT);
        let backlog = self.logs.entry(log).or_insert(Backlog {
            initial_percent: excess,
            ..Backlog::default()
        });
        backlog.initial_percent = backlog.initial_percent.min(excess);
        let percent = percent - backlog.initial_percent;
        let former = std::mem::replace(&mut backlog.percent, percent);
        self.at_limit += u64::from(percent >= LIMIT_PERCENT);
        self.at_limit -= u64::from(former >= LIMIT_PERCENT);
    }

    pub fn forget(&mut self, log: LogId) {
        let former = self.logs.remove(&log);
        self.at_limit -= u64::from(former.is_some_and(|it| it.percent >= LIMIT_PERCENT));
    }

    /// A pass has ended. The backlog is still the one from before its swap.
    pub fn note_pass(&mut self, log: LogId, speed: Speed) {
        if let Some(backlog) = self.logs.get_mut(&log) {
            let is_behind = backlog.percent >= LIMIT_PERCENT && speed.took_ns >= LONG_PASS_NS;
            backlog.speed = is_behind.then_some(speed);
        }
    }

    /// How near the greatest backlog is to the limit, from 0 to 100.
    pub fn urgency(&self) -> i64 {
        let greatest = self.logs.values().map(|it| it.percent).max().unwrap_or(0);
        let excess = greatest.clamp(NORMAL_PERCENT, LIMIT_PERCENT) - NORMAL_PERCENT;
        (excess * 100 / (LIMIT_PERCENT - NORMAL_PERCENT)) as i64
    }

    /// A log has received a batch. Returns until when its producer has to pause, if at all.
    #[inline]
    pub fn charge(&mut self, now: Now, log: LogId, bytes: usize) -> Option<u64> {
        let backlog = self.logs.get_mut(&log)?;
        let speed = backlog
            .speed
            .filter(|_| backlog.percent >= LIMIT_PERCENT && !mutant("K27"))?;
        let cleaning_ns = speed.took_ns as f64 * bytes as f64 / speed.bytes.max(1) as f64;
        let cost_ns = (cleaning_ns as u64).saturating_mul(2 * self.at_limit);
        let from_ns = backlog.paid_at_ns.max(now.monotonic_ns);
        backlog.paid_at_ns = from_ns
            .saturating_add(cost_ns)
            .min(now.plus_ms(PAUSE_MS_MAX));
        Some(backlog.paid_at_ns).filter(|at_ns| *at_ns >= now.plus_ms(PAUSE_MS_MIN))
    }
}
