//! Deletes the copies of moved replicas, and of cancelled moves, early when disk space is short.
//!
//! Other nodes have their records, except after an unclean election: a copy may then be the last one of the
//! lost records. Copies of such topics are deleted last, and only from a full disk.

use std::collections::{BTreeMap, BTreeSet};

use highwater_balancer::Disk;
use highwater_base::mutants::mutant;
use highwater_base::{Now, TopicId};

use super::Entry;

/// The time between two rounds, in which the node measures its free space again.
const ROUND_MS: u64 = 1_000;
/// The time that the cores get to move their files into a new entry.
const SETTLE_MS: u64 = 5_000;
/// Each round of a shortage deletes twice as many entries as the one before, up to this number.
const ROUND_ENTRIES_MAX: usize = 64;

/// The entries with the reason `moved`, oldest first. `Removals` limits their number.
#[derive(Debug, Default)]
pub(crate) struct MovedCopies {
    /// Each with the time from which it may be deleted.
    entries: BTreeMap<Entry, u64>,
    /// Entries that were skipped because of an unclean election.
    last_resort: BTreeSet<Entry>,
    round_at_ns: u64,
    round_entries: usize,
}

impl MovedCopies {
    pub(super) fn add(&mut self, now: Now, entry: Entry) {
        self.entries.insert(entry, now.plus_ms(SETTLE_MS));
    }

    pub(super) fn forget(&mut self, entry: Entry) {
        self.entries.remove(&entry);
        self.last_resort.remove(&entry);
    }

    /// Whether a round is due. It needs no timer: a member of a cluster ticks ten times a second.
    pub fn is_due(&self, now: Now) -> bool {
        self.entries.len() + self.last_resort.len() > 0 && now.reached(self.round_at_ns)
    }

    /// Runs a round, and returns the entries to delete.
    pub fn evict(
        &mut self,
        now: Now,
        disk: Disk,
        had_unclean_election: impl Fn(TopicId) -> bool,
    ) -> Vec<Entry> {
        self.round_at_ns = now.plus_ms(ROUND_MS);
        let limit = if disk.is_short() && !mutant("B70") {
            (2 * self.round_entries).clamp(1, ROUND_ENTRIES_MAX)
        } else {
            0
        };
        let settled = self.entries.extract_if(.., |_, at_ns| now.reached(*at_ns));
        let (skipped, mut evicted): (Vec<_>, Vec<_>) = settled
            .take(limit)
            .map(|(entry, _)| entry)
            .partition(|it| had_unclean_election(it.topic_id) && !mutant("B71"));
        if disk.is_full() && evicted.is_empty() && self.entries.is_empty() {
            evicted.extend(std::iter::from_fn(|| self.last_resort.pop_first()).take(limit));
        }
        self.round_entries = skipped.len() + evicted.len();
        self.last_resort.extend(skipped);
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at_ms, entry};
    use super::super::{DeleteRetention, Reason, Removals};
    use super::*;

    const CLEAN: u8 = 1;
    const UNCLEAN: u8 = 2;

    /// The `since_ms` of the entries that a round deletes.
    fn round(removals: &mut Removals, second: i64, free_percent: u64) -> Vec<i64> {
        let disk = Disk {
            total_bytes: 100,
            free_bytes: free_percent,
            rejects_writes: false,
        };
        let evicted = removals
            .moved
            .evict(at_ms(1_000 * second), disk, |it| it.0[0] == UNCLEAN);
        evicted.iter().map(|it| it.since_ms).collect()
    }

    #[test]
    fn only_moved_copies_give_way_and_the_oldest_first() {
        let mut removals = Removals::new(DeleteRetention::hours(24));
        for reason in [
            Reason::Deleted,
            Reason::Unknown,
            Reason::Corrupt,
            Reason::Moved,
        ] {
            (1..=4).for_each(|since_ms| removals.add(at_ms(4), entry(since_ms, reason, CLEAN)));
        }
        assert!(
            round(&mut removals, 1, 0).is_empty(),
            "files may still arrive"
        );
        assert_eq!(round(&mut removals, 6, 24), [1]);
        assert_eq!(round(&mut removals, 7, 24), [2, 3]);
        assert!(
            round(&mut removals, 8, 25).is_empty(),
            "the shortage is over"
        );
        assert_eq!(round(&mut removals, 9, 0), [4]);
        assert!(round(&mut removals, 10, 0).is_empty());
    }

    #[test]
    fn copies_of_lost_records_give_way_only_to_a_full_disk() {
        let mut removals = Removals::new(DeleteRetention::hours(24));
        removals.add(at_ms(1), entry(1, Reason::Moved, UNCLEAN));
        removals.add(at_ms(2), entry(2, Reason::Moved, CLEAN));
        let while_short = Vec::from_iter((6..10).flat_map(|it| round(&mut removals, it, 5)));
        assert_eq!(while_short, [2]);
        assert_eq!(round(&mut removals, 10, 4), [1]);
    }
}
