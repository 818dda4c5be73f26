//! The queues and sets of [`Replicas`] agree with the replicas, so that none of them is left waiting.

use std::cmp::Reverse;

use highwater_store::{LogId, Store};

use super::{Entry, Replicas, view};

impl Replicas {
    fn all(&self) -> impl Iterator<Item = (LogId, &Entry)> {
        let entries = (0..).map(LogId).zip(&self.entries);
        entries.filter_map(|(log, entry)| Some((log, entry.as_ref()?)))
    }

    /// The logs that have a replica.
    pub(crate) fn logs(&self) -> impl Iterator<Item = LogId> {
        self.all().map(|(log, _)| log)
    }

    pub(crate) fn check_invariants(&self, store: &Store) {
        assert!(self.outputs.is_empty(), "all outputs are performed");
        let has_replica = |log: &LogId| self.replica(*log).is_some();
        assert!(
            self.behind.iter().all(has_replica),
            "a removed replica is not out of sync"
        );
        for (log, entry) in self.all() {
            entry.replica.check_invariants(&view(store, log));
            assert_eq!(
                self.behind.contains(&log),
                entry.replica.is_out_of_sync(),
                "replicas that are out of sync are listed: {entry:?}"
            );
            assert!(
                !entry.has_news || self.with_news.contains(&log),
                "a leader with new records is queued: {entry:?}"
            );
            assert!(
                !entry.is_out_of_memory || self.out_of_memory.contains(&log),
                "a follower that waits for memory is queued: {entry:?}"
            );
            let is_queued = |at_ns| self.wakes.iter().any(|wake| *wake == Reverse((at_ns, log)));
            assert!(
                entry.wakes_at_ns.is_none_or(is_queued),
                "a planned timer is queued: {entry:?}"
            );
        }
    }
}
