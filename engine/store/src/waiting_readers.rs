//! Readers that were told to wait, and for whom nothing is looked up: the line was full, or what they had
//! asked for is gone or not settled. They get their [`StoreEvent::Located`] all the same, once the lines
//! are empty. A follower's leader has nothing else that would make it read again.

use highwater_base::Now;

use crate::log::LogId;
use crate::log_queue::LogQueue;
use crate::store::{Store, StoreEvent};

/// So many are woken at once, which either line has room for, and after this time.
const WOKEN_MAX: usize = 128;
const PAUSE_MS: u64 = 1;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct WaitingReaders {
    logs: LogQueue,
    wake_at_ns: Option<u64>,
}

impl WaitingReaders {
    pub fn push(&mut self, log: LogId) {
        self.logs.push(log);
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.wake_at_ns
    }
}

impl Store {
    /// At the end of a turn: sets the time for the next ones, if there is room for them.
    pub(crate) fn plan_waking_readers(&mut self, now: Now) {
        let lookups = &mut self.lookups;
        let readers = &mut lookups.readers;
        if !readers.logs.is_empty() && !lookups.locates.has_line() && !lookups.checks.has_line() {
            readers.wake_at_ns.get_or_insert(now.plus_ms(PAUSE_MS));
        }
    }

    /// Whoever waits for a live log or for its generation reads again.
    pub(crate) fn wake(&mut self, log: LogId) {
        let log = self.partition_log(log);
        self.outbox.event(StoreEvent::Located { log });
    }

    pub(crate) fn wake_readers(&mut self, now: Now) {
        let readers = &mut self.lookups.readers;
        if readers
            .wake_at_ns
            .take_if(|at_ns| now.reached(*at_ns))
            .is_none()
        {
            return;
        }
        for _ in 0..WOKEN_MAX {
            let Some(log) = self.lookups.readers.logs.pop() else {
                return;
            };
            if self.logs.live(log).is_some() {
                self.wake(log);
            }
        }
    }
}
