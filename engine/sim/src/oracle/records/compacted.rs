//! What compaction may remove: a record that a later one with its key replaces, and a tombstone together
//! with all earlier records of its key. So folding what is left by key gives the table of all records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_client::FetchedRecord;

use super::content::key_of;
use super::{Record, Records};

impl Records {
    fn key(&self, token: u64) -> u64 {
        key_of(token, self.keys.expect("the topic is compacted"))
    }

    /// The records of a partition that may be stored.
    fn of_partition(&self, partition: i32) -> impl Iterator<Item = (u64, &Record)> {
        let records = self.records.iter().map(|(token, record)| (*token, record));
        records.filter(move |(_, it)| it.partition == partition && !it.is_rejected)
    }

    /// Whether a consumer may find no record at these offsets.
    pub(super) fn may_be_compacted(&self, partition: i32, offsets: Range<i64>) -> bool {
        let mut known = self
            .known
            .range((partition, offsets.start)..(partition, offsets.end));
        self.keys.is_some()
            && known.all(|(&(_, offset), token)| {
                let replaces = |(other, record): (u64, &Record)| {
                    self.key(other) == self.key(*token)
                        && record.offset.is_none_or(|it| it > offset)
                };
                self.records[token].is_tombstone
                    || self.may_be_deleted(partition, Some(offset))
                    || self.of_partition(partition).any(replaces)
            })
    }

    /// Compares all records that are `present` at some offsets, by offset and token, with what is known to
    /// have been there. Returns the offset of the last tombstone that was purged.
    fn check_table(
        &self,
        (partition, offsets): (i32, Range<i64>),
        present: &BTreeMap<i64, u64>,
        may_be_gone: impl Fn(&Record) -> bool,
    ) -> Option<i64> {
        let last_present = BTreeMap::from_iter(present.iter().map(|it| (self.key(*it.1), *it.0)));
        let known = self
            .known
            .range((partition, offsets.start)..(partition, offsets.end));
        let last_known =
            BTreeMap::from_iter(known.map(|(at, token)| (self.key(*token), (at.1, *token))));
        // A tombstone may be purged before its producer has heard where it was stored.
        let unplaced = self
            .of_partition(partition)
            .filter(|(_, it)| it.is_tombstone && it.offset.is_none());
        let may_be_purged = BTreeSet::from_iter(unplaced.map(|(token, _)| self.key(token)));
        let mut purged = None;
        for (key, (offset, token)) in last_known {
            let record = &self.records[&token];
            match last_present.get(&key) {
                Some(found) => assert!(
                    *found >= offset || may_be_gone(record),
                    "key {key} of partition {partition} is back at {found}, without offset {offset}"
                ),
                None if record.is_tombstone => purged = purged.max(Some(offset)),
                None => assert!(
                    may_be_gone(record) || may_be_purged.contains(&key),
                    "partition {partition} has lost offset {offset}, the last of key {key}"
                ),
            }
        }
        purged
    }

    /// Checks the records of a generation, from the log start to its base. Returns the offset of the last
    /// tombstone that it has purged.
    ///
    /// # Panics
    /// When it has a wrong record or two of a key, or lacks one.
    pub fn check_generation(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        records: &[FetchedRecord],
    ) -> Option<i64> {
        let present = BTreeMap::from_iter(
            records
                .iter()
                .map(|it| (it.offset, self.read_record(partition, it))),
        );
        let keys = BTreeSet::from_iter(present.values().map(|token| self.key(*token)));
        assert_eq!(
            keys.len(),
            records.len(),
            "a generation has one record of each key"
        );
        assert!(
            present.contains_key(&(offsets.end - 1)),
            "a generation ends with a record"
        );
        self.check_table((partition, offsets), &present, |_| false)
    }

    /// Compares everything that is stored, read by `self` alone, with what `promised` knows.
    pub(super) fn verify_tables(&self, promised: &Records) {
        let partitions = BTreeSet::from_iter(promised.records.values().map(|it| it.partition));
        for partition in partitions {
            let read = self.known.range((partition, 0)..(partition, i64::MAX));
            let present = BTreeMap::from_iter(read.map(|(at, token)| (at.1, *token)));
            let may_be_gone = |record: &Record| {
                promised.is_expired(record) || promised.may_be_deleted(partition, record.offset)
            };
            promised.check_table((partition, 0..i64::MAX), &present, may_be_gone);
        }
    }
}
