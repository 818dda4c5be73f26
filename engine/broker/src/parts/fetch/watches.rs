//! The owner's side of subscriptions: who has to learn of the next change of each log.
//!
//! A watch fires once. A subscription that ends sends no message: its watches are dropped when they fire,
//! or in a sweep when the watches have doubled.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Epoch, LookupMap};
use highwater_store::LogId;

use super::partition::ends_of;
use crate::base::fetch::mail::{Interest, Subscriber};
use crate::base::fetch::pending::{Ends, PartitionRead};
use crate::base::log_map::LogMap;
use crate::base::slab::Key;
use crate::core::Core;

/// Fewer watches are not swept.
const SWEEP_WATCHES_MIN: usize = 4;

/// All that decides the result of a read at a log's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LogState {
    ends: Ends,
    epoch: Epoch,
    is_led: bool,
}

impl LogState {
    fn of(core: &Core, log: LogId, mut ends: Ends) -> LogState {
        if mutant("F02") {
            ends.log_start = 0;
        }
        LogState {
            ends,
            epoch: core.store.epoch(log),
            is_led: core.check_leads(log).is_ok(),
        }
    }
}

#[derive(Debug)]
struct Watch {
    subscriber: Arc<Subscriber>,
    /// Its offset is where the last read ended.
    interest: Interest,
    /// The log at that read, if the read reached its end. Otherwise any event fires the watch.
    seen: Option<LogState>,
}

/// A watch whose log has changed.
#[derive(Debug)]
pub(super) struct Fired {
    pub subscriber: Arc<Subscriber>,
    pub interest: Interest,
    /// The log, if it is still open and the subscriber had read it to its end.
    pub readable: Option<LogId>,
}

#[derive(Debug, Default)]
struct LogWatches {
    /// By subscriber and place.
    watches: LookupMap<(CoreId, Key, u32), Watch>,
    is_touched: bool,
}

/// The watches of all logs of a core.
#[derive(Debug, Default)]
pub(super) struct Watches {
    logs: LogMap<LogWatches>,
    /// The logs with `is_touched`.
    touched: Vec<LogId>,
    fired: Vec<Fired>,
    count: usize,
    count_after_sweep: usize,
}

impl Watches {
    pub fn open_log(&mut self, log: LogId) {
        self.logs.open(log);
    }

    /// Fires all watches of a log that is about to be dropped.
    pub fn close_log(&mut self, log: LogId) {
        let watches = std::mem::take(&mut self.logs[log].watches);
        self.count -= watches.len();
        for Watch {
            subscriber,
            interest,
            ..
        } in watches.into_values()
        {
            self.fired.push(Fired {
                subscriber,
                interest,
                readable: None,
            });
        }
    }

    /// Watches a log after a read, in place of the subscriber's earlier watch.
    pub fn add(
        &mut self,
        core: &Core,
        log: LogId,
        subscriber: &Arc<Subscriber>,
        mut interest: Interest,
        read: &PartitionRead,
    ) {
        if self.count >= 2 * self.count_after_sweep + self.logs.id_count().max(SWEEP_WATCHES_MIN) {
            self.sweep();
        }
        interest.position.offset = read.next_offset;
        let watch = Watch {
            subscriber: Arc::clone(subscriber),
            interest,
            seen: read.is_at_end.then(|| LogState::of(core, log, read.ends)),
        };
        let key = (subscriber.core, subscriber.key, interest.place);
        self.count += usize::from(self.logs[log].watches.insert(key, watch).is_none());
    }

    #[cold]
    fn sweep(&mut self) {
        self.count = 0;
        for LogWatches { watches, .. } in self.logs.values_mut() {
            watches.retain(|_, watch| !watch.subscriber.is_closed.load(Ordering::Relaxed));
            watches.shrink_to(2 * watches.len() + 1);
            self.count += watches.len();
        }
        self.count_after_sweep = self.count;
    }

    /// A log may have changed.
    #[inline]
    pub fn touch(&mut self, log: LogId) {
        let entry = &mut self.logs[log];
        if !entry.watches.is_empty() && !std::mem::replace(&mut entry.is_touched, true) {
            self.touched.push(log);
        }
    }

    #[inline]
    pub fn may_fire(&self) -> bool {
        !self.touched.is_empty() || !self.fired.is_empty()
    }

    /// Moves the watches of logs that have changed into an empty list, ordered by subscriber.
    pub fn fire(&mut self, core: &Core, fired: &mut Vec<Fired>) {
        fired.append(&mut self.fired);
        for log in self.touched.drain(..) {
            let entry = &mut self.logs[log];
            entry.is_touched = false;
            if entry.watches.is_empty() {
                // It was closed.
                continue;
            }
            let state = LogState::of(core, log, ends_of(core, log));
            for (_, watch) in entry
                .watches
                .extract_if(|_, watch| watch.seen != Some(state))
            {
                self.count -= 1;
                fired.push(Fired {
                    subscriber: watch.subscriber,
                    interest: watch.interest,
                    readable: watch.seen.map(|_| log),
                });
            }
        }
        fired.sort_unstable_by_key(|it| (it.subscriber.core, it.subscriber.key, it.interest.place));
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.count
    }
}
