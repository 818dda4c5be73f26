//! The clocks of a machine, which need not agree with those of the others.

use highwater_base::Now;

/// The rate of a clock that is right.
const RIGHT_PERCENT: u64 = 100;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The true time and its own when its rate was set.
    since_ns: (u64, u64),
    rate_percent: u64,
    /// Its time of day is so much ahead.
    pub ahead_ms: i64,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock {
            since_ns: (0, 0),
            rate_percent: RIGHT_PERCENT,
            ahead_ms: 0,
        }
    }
}

impl Clock {
    /// What it shows at a true moment.
    #[must_use]
    pub fn read(&self, now: Now) -> Now {
        let passed_ns = (now.monotonic_ns - self.since_ns.0) * self.rate_percent / RIGHT_PERCENT;
        Now {
            monotonic_ns: self.since_ns.1 + passed_ns,
            wall_ms: now.wall_ms + self.ahead_ms,
        }
    }

    /// From now on its monotonic time passes so fast.
    pub fn set_rate(&mut self, now: Now, percent: u64) {
        self.since_ns = (now.monotonic_ns, self.read(now).monotonic_ns);
        self.rate_percent = percent;
    }

    /// The true moment at which it shows this.
    pub(crate) fn true_ns(&self, shown_ns: u64) -> u64 {
        let passed_ns = shown_ns
            .saturating_sub(self.since_ns.1)
            .saturating_mul(RIGHT_PERCENT);
        self.since_ns
            .0
            .saturating_add(passed_ns.div_ceil(self.rate_percent))
    }
}
