//! The replica that the leader has named as the nearest (KIP-392), for as long as it does.
//!
//! Only the leader decides what is an error: whatever goes wrong at another replica, the partition goes
//! back to the leader.

use highwater_base::Now;

/// The leader is asked again after this time: there may be a better one, or this one may be out of date.
const ASK_AGAIN_MS: u64 = 5 * 60 * 1000;
/// How long a connection to it may take.
const CONNECT_MS: u64 = 1_000;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nearest {
    broker: i32,
    until_ns: u64,
    connects_until_ns: u64,
}

/// Whom to fetch from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Leader,
    Replica(i32),
    /// The nearest replica, once it is connected.
    Nobody,
}

impl Nearest {
    /// The leader has named it just now.
    pub fn named(now: Now, broker: i32) -> Nearest {
        Nearest {
            broker,
            until_ns: now.plus_ms(ASK_AGAIN_MS),
            connects_until_ns: now.plus_ms(CONNECT_MS),
        }
    }

    /// Whom to fetch from now. `may_use` returns whether a broker can take a request.
    pub fn source(&self, now: Now, may_use: &mut dyn FnMut(i32) -> bool) -> Source {
        match now.reached(self.until_ns) {
            true => Source::Leader,
            false if may_use(self.broker) => Source::Replica(self.broker),
            false if now.reached(self.connects_until_ns) => Source::Leader,
            false => Source::Nobody,
        }
    }

    /// When it has to be connected.
    pub fn deadline_ns(&self) -> u64 {
        self.connects_until_ns
    }
}
