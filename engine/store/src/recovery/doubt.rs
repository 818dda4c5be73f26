//! Whether a replica's log holds everything that the replica acknowledged.
//!
//! | state | cause | effect on elections |
//! |---|---|---|
//! | tail in doubt | an unclean stop: corruption after the last mark looks like a torn write | they wait |
//! | unverified | marks were lost | the replica does not count |
//!
//! Both states are in the ledger, so they outlast a clean stop. Only [`Store::vouch`] ends them.

use highwater_base::Offset;
use highwater_base::mutants::mutant;

use crate::log::LogId;
use crate::store::Store;
use crate::{Mark, PartitionKey};

impl Store {
    /// Whether the tail of a log is in doubt.
    #[must_use]
    pub fn is_tail_in_doubt(&self, log: LogId) -> bool {
        let marks = self.ledger.marks(&self.logs[log].key);
        marks.is_some_and(|marks| marks.is_tail_in_doubt)
    }

    /// Whether the marks of a log were lost, and the replica has not caught up since.
    pub(crate) fn is_unverified(&self, log: LogId) -> bool {
        let marks = self.ledger.marks(&self.logs[log].key);
        marks.is_some_and(|marks| marks.unvouched_below > marks.live_start())
    }

    /// Records that the tail of a partition is in doubt. The partition need not have a log.
    pub fn doubt_tail(&mut self, key: PartitionKey) {
        let marks = self.ledger.marks(&key);
        self.ledger.record(Mark::Unvouched {
            key,
            upto: marks.map_or(Offset::ZERO, |marks| marks.unvouched_below),
            is_tail_in_doubt: !mutant("S95"),
        });
    }

    /// Records that the marks of a replica were lost. It may have acknowledged any offset, so a later log
    /// start does not end that state. The partition need not have a log.
    pub fn doubt_log(&mut self, key: PartitionKey) {
        self.ledger.record(Mark::Unvouched {
            key,
            upto: Offset(i64::MAX),
            is_tail_in_doubt: true,
        });
    }

    /// This replica has again all that it ever acknowledged, whatever it lost.
    pub fn vouch(&mut self, log: LogId) {
        self.ledger.record(Mark::Unvouched {
            key: self.logs[log].key,
            upto: Offset::ZERO,
            is_tail_in_doubt: false,
        });
    }
}
