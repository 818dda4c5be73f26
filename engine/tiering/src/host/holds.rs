//! When a leader serves no client, because the bucket may have offsets that its log lacks.
//!
//! | the log | is held until |
//! |---|---|
//! | was elected uncleanly | its head is compared, or an operator overrides that |
//! | is attached, or was found short | it has resumed at the bucket's end |
//! | has not grown since startup | its head is compared, the bucket fails, or [`STARTUP_MS`] pass |
//!
//! A node cannot tell a restart from a start on a backup, and a restart must not need the bucket. Once the
//! bucket has shown that the node is an old copy, only the comparison ends the last kind of hold.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};
use highwater_store::{LogId, Store};

use crate::bucket::TierError;
use crate::host::leader::Coverage;
use crate::host::{Output, Role, Tiering};

const STARTUP_MS: u64 = 5000;

/// It outlasts a pause in the leadership, and is void once the log has another end.
#[derive(Clone, Copy, Debug)]
struct Hold {
    log_end: Offset,
    is_short: bool,
    /// `None` until this node leads the log.
    until_ns: Option<u64>,
}

/// The holds of one core that the metadata does not have: at most one for each log.
#[derive(Debug, Default)]
pub(super) struct Holds {
    by_log: BTreeMap<LogId, Hold>,
    is_old_copy: bool,
}

impl Holds {
    pub fn note_ownership(&mut self, result: &Result<(), TierError>) {
        match result {
            Ok(()) => self.is_old_copy = false,
            Err(error) => self.is_old_copy |= *error == TierError::StaleCluster,
        }
    }

    /// The log is short.
    pub fn begin(&mut self, store: &Store, log: LogId) {
        self.by_log.insert(
            log,
            Hold {
                log_end: store.log_end(log),
                is_short: true,
                until_ns: None,
            },
        );
    }

    /// The log's hold, if it has one, lasts until the comparison.
    pub fn confirm(&mut self, log: LogId) {
        self.by_log
            .entry(log)
            .and_modify(|hold| hold.is_short = true);
    }

    pub fn end(&mut self, log: LogId, out: &mut Vec<Output>) {
        self.forget(log);
        out.push(Output::Release(log));
    }

    pub fn forget(&mut self, log: LogId) {
        self.by_log.remove(&log);
    }

    /// The head cannot be compared for now. That ends a hold for which there is no evidence.
    pub fn give_up(&mut self, log: LogId, out: &mut Vec<Output>) {
        if !self.is_old_copy && self.by_log.get(&log).is_some_and(|hold| !hold.is_short) {
            self.end(log, out);
        }
    }

    /// Follows the clock for a log that is led here.
    pub fn check(&mut self, now: Now, log: LogId, out: &mut Vec<Output>) {
        if let Some(hold) = self.by_log.get_mut(&log)
            && now.reached(*hold.until_ns.get_or_insert(now.plus_ms(STARTUP_MS)))
        {
            self.give_up(log, out);
        }
    }
}

impl Tiering {
    /// The node has started with this log, which may be from a backup.
    pub fn note_recovered(&mut self, store: &Store, log: LogId) {
        self.holds.by_log.insert(
            log,
            Hold {
                log_end: store.log_end(log),
                is_short: false,
                until_ns: None,
            },
        );
    }

    /// Whether a new or held leader has to keep clients waiting.
    pub fn is_held(&self, store: &Store, log: LogId) -> bool {
        let Some(settings) = self.settings(log) else {
            return false;
        };
        if settings.is_attached() {
            return self.is_resuming(store, log);
        }
        if settings.owner.is_none() || settings.role == Role::Rewritten {
            return false;
        }

        let agrees = self
            .work
            .logs
            .leader(log)
            .is_some_and(|leader| leader.coverage == Coverage::Complete);
        let hold = self
            .holds
            .by_log
            .get(&log)
            .filter(|hold| hold.log_end == store.log_end(log));
        let awaits_head = settings.is_unsettled && !agrees || hold.is_some();
        awaits_head && !mutant("O26")
            || hold.is_some_and(|it| it.is_short)
            || self.is_resuming(store, log)
    }
}
