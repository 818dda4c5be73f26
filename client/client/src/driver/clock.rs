//! The clocks that the state machines are handed.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use highwater_base::Now;

/// Reads monotonic and wall time.
#[derive(Clone, Copy, Debug)]
pub enum Clock {
    /// The machine's, and when its monotonic time began.
    Machine(Instant),
    /// That of a runtime with a time of its own.
    Told(fn() -> Now),
}

#[allow(
    clippy::disallowed_methods,
    reason = "the driver is where time is read"
)]
impl Clock {
    /// A clock whose monotonic time starts now.
    #[must_use]
    pub fn start() -> Clock {
        Clock::Machine(Instant::now())
    }

    /// The moment.
    #[must_use]
    pub fn now(&self) -> Now {
        let start = match self {
            Clock::Machine(start) => start,
            Clock::Told(now) => return now(),
        };
        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Now {
            // One nanosecond on, so that zero always lies in the past.
            monotonic_ns: start.elapsed().as_nanos() as u64 + 1,
            wall_ms: wall.as_millis() as i64,
        }
    }
}
