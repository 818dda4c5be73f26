//! Deletes entries of the quarantine early when disk space is short. Each kind goes oldest first.
//!
//! | kind | goes when |
//! |---|---|
//! | copies of moved replicas and of cancelled moves, whose records other nodes have | space is short |
//! | deleted topics | the disk is full or about to be, and none of the above is left |
//! | such copies after an unclean election, which may have the last of the lost records | the same |
//!
//! Data that nobody has deleted or moved stays.

use std::collections::{BTreeMap, BTreeSet};

use highwater_balancer::Disk;
use highwater_base::mutants::mutant;
use highwater_base::{Now, TopicId};

use super::{Entry, Reason};

/// The time between two rounds, in which the node measures its free space again.
const ROUND_MS: u64 = 1_000;
/// The time that the cores get to move their files into a new entry.
const SETTLE_MS: u64 = 5_000;
/// Each round of a shortage deletes twice as many entries as the one before, up to this number.
const ROUND_ENTRIES_MAX: usize = 64;

/// The entries that may go early, oldest first. `Removals` limits their number.
#[derive(Debug, Default)]
pub(crate) struct Eviction {
    /// Each with the time from which it may be deleted.
    moved: BTreeMap<Entry, u64>,
    deleted: BTreeMap<Entry, u64>,
    /// Moved copies that were skipped because of an unclean election.
    last_resort: BTreeSet<Entry>,
    round_at_ns: u64,
    round_entries: usize,
}

/// Removes up to `limit` of the entries that have got all their files.
fn take_settled(entries: &mut BTreeMap<Entry, u64>, now: Now, limit: usize) -> Vec<Entry> {
    let settled = entries.extract_if(.., |_, at_ns| now.reached(*at_ns));
    settled.take(limit).map(|(entry, _)| entry).collect()
}

impl Eviction {
    /// `entry` has the reason `moved` or `deleted`.
    pub(super) fn add(&mut self, now: Now, entry: Entry) {
        let entries = if entry.reason == Reason::Moved {
            &mut self.moved
        } else {
            &mut self.deleted
        };
        entries.insert(entry, now.plus_ms(SETTLE_MS));
    }

    pub(super) fn forget(&mut self, entry: Entry) {
        self.moved.remove(&entry);
        self.deleted.remove(&entry);
        self.last_resort.remove(&entry);
    }

    /// When the next round is due.
    pub fn deadline_ns(&self) -> Option<u64> {
        (self.moved.len() + self.deleted.len() + self.last_resort.len() > 0)
            .then_some(self.round_at_ns)
    }

    /// Skips a round.
    pub fn postpone(&mut self, now: Now) {
        self.round_at_ns = now.plus_ms(ROUND_MS);
    }

    /// Runs a round, and returns the entries to delete.
    pub fn evict(
        &mut self,
        now: Now,
        disk: Disk,
        had_unclean_election: impl Fn(TopicId) -> bool,
    ) -> Vec<Entry> {
        self.postpone(now);
        let limit = if disk.is_short() && !mutant("B70") {
            (2 * self.round_entries).clamp(1, ROUND_ENTRIES_MAX)
        } else {
            0
        };
        let (skipped, mut evicted): (Vec<_>, Vec<_>) = take_settled(&mut self.moved, now, limit)
            .into_iter()
            .partition(|it| had_unclean_election(it.topic_id) && !mutant("B71"));

        if (disk.is_full() || mutant("B90")) && evicted.is_empty() && self.moved.is_empty() {
            evicted = take_settled(&mut self.deleted, now, limit);
            if evicted.is_empty() && self.deleted.is_empty() {
                evicted.extend(std::iter::from_fn(|| self.last_resort.pop_first()).take(limit));
            }
        }
        self.round_entries = skipped.len() + evicted.len();
        self.last_resort.extend(skipped);
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at_ms, entry};
    use super::super::{DeleteRetention, Removals};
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
            .eviction
            .evict(at_ms(1_000 * second), disk, |it| it.0[0] == UNCLEAN);
        evicted.iter().map(|it| it.since_ms).collect()
    }

    #[test]
    fn moved_copies_give_way_first_and_the_oldest_first() {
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
    }

    #[test]
    fn deleted_topics_give_way_only_to_a_full_disk_and_other_data_never() {
        let mut removals = Removals::new(DeleteRetention::hours(24));
        let reasons = [
            Reason::Unknown,
            Reason::Corrupt,
            Reason::Deleted,
            Reason::Deleted,
        ];
        for (since_ms, reason) in (1..).zip(reasons) {
            removals.add(at_ms(4), entry(since_ms, reason, CLEAN));
        }
        assert!(round(&mut removals, 6, 5).is_empty());
        assert_eq!(round(&mut removals, 7, 4), [3]);
        assert!(round(&mut removals, 8, 5).is_empty(), "that was enough");
        assert_eq!(round(&mut removals, 9, 0), [4]);
        assert!(round(&mut removals, 10, 0).is_empty());
    }

    #[test]
    fn copies_of_lost_records_give_way_only_to_a_full_disk() {
        let mut removals = Removals::new(DeleteRetention::hours(24));
        removals.add(at_ms(1), entry(1, Reason::Moved, UNCLEAN));
        removals.add(at_ms(2), entry(2, Reason::Moved, CLEAN));
        removals.add(at_ms(3), entry(3, Reason::Deleted, CLEAN));
        let while_short = Vec::from_iter((6..10).flat_map(|it| round(&mut removals, it, 5)));
        assert_eq!(while_short, [2]);
        assert_eq!(round(&mut removals, 10, 4), [3]);
        assert_eq!(round(&mut removals, 11, 4), [1]);
    }
}
