//! The clocks that the state machines are handed.

use std::cell::Cell;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use highwater_base::Now;

const NS_PER_MS: u32 = 1_000_000;

thread_local! {
    /// The last reading of the wall clock, and when that millisecond ends.
    static WALL_MS: Cell<Option<(i64, Instant)>> = const { Cell::new(None) };
}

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
        let instant = Instant::now();
        Now {
            // One nanosecond on, so that zero always lies in the past.
            monotonic_ns: (instant - *start).as_nanos() as u64 + 1,
            wall_ms: Clock::wall_ms_at(instant),
        }
    }

    /// A producer needs the time for each record, so this reads the wall clock once in a millisecond.
    fn wall_ms_at(instant: Instant) -> i64 {
        if let Some((wall_ms, until)) = WALL_MS.get()
            && instant < until
        {
            return wall_ms;
        }

        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let left_ns = NS_PER_MS - wall.subsec_nanos() % NS_PER_MS;
        let wall_ms = wall.as_millis() as i64;
        WALL_MS.set(Some((wall_ms, instant + Duration::new(0, left_ns))));
        wall_ms
    }
}
