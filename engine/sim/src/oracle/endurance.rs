//! What the clients of the profile `endurance` were promised. Every record carries the number of its
//! write, and a transaction is one write with several records.

use std::collections::{BTreeMap, BTreeSet};

/// A topic and a partition.
pub type Address = (&'static str, i32);

/// A record as its producer or a consumer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    pub key: u64,
    pub write: u64,
}

/// Records by offset.
pub type Log = BTreeMap<i64, Stored>;

#[derive(Debug, Default)]
pub struct Promises {
    writes: u64,
    /// Transactions whose producers have not requested a commit.
    hidden: BTreeSet<u64>,
    /// Earlier writes began before a recovery command had finished, and may be lost.
    durable_from: u64,
    /// Acknowledged records, and those of committed transactions.
    pub logs: BTreeMap<Address, Log>,
    /// Groups that may have committed offsets.
    pub groups: BTreeSet<String>,
    /// Transactional ids whose last transaction may be open, or was touched by a recovery.
    pub transactional_ids: BTreeSet<String>,
}

impl Promises {
    pub fn begin_write(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }

    pub fn begin_transaction(&mut self) -> u64 {
        let write = self.begin_write();
        self.hidden.insert(write);
        write
    }

    pub fn request_commit(&mut self, write: u64) {
        self.hidden.remove(&write);
    }

    pub fn acknowledge(&mut self, address: Address, offset: i64, record: Stored) {
        if record.write >= self.durable_from {
            let former = self.logs.entry(address).or_default().insert(offset, record);
            assert_eq!(
                former, None,
                "offset {offset} of {address:?} is acknowledged twice"
            );
        }
    }

    /// An operator is about to give up records. Aborted ones must stay hidden nevertheless.
    pub fn suspend(&mut self) {
        self.logs.clear();
        self.durable_from = u64::MAX;
    }

    /// Writes that begin from now on are durable again.
    pub fn resume(&mut self) {
        self.durable_from = self.writes + 1;
    }

    /// A `read_committed` consumer has got a record or a committed offset of this write.
    pub fn check_visible(&self, write: u64, place: impl FnOnce() -> String) {
        assert!(
            !self.hidden.contains(&write),
            "transaction {write} was never committed, and is visible at {}",
            place()
        );
    }

    pub fn acknowledged_in(&self, address: Address) -> usize {
        self.logs.get(&address).map_or(0, Log::len)
    }
}

/// The first promised record from `start` on that was neither read nor replaced by one with its key.
pub fn first_missing(promised: &Log, read: &Log, start: i64) -> Option<i64> {
    let latest = BTreeMap::from_iter(read.iter().map(|(offset, record)| (record.key, offset)));
    let is_missing = |(offset, record): &(&i64, &Stored)| match read.get(offset) {
        Some(found) => found != *record,
        None => latest.get(&record.key).is_none_or(|last| last < offset),
    };
    promised
        .range(start..)
        .find(is_missing)
        .map(|(offset, _)| *offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(keys: &[(i64, u64)]) -> Log {
        Log::from_iter(keys.iter().map(|&(offset, key)| {
            (
                offset,
                Stored {
                    key,
                    write: offset as u64,
                },
            )
        }))
    }

    #[test]
    fn a_record_may_be_absent_only_if_it_is_deleted_or_replaced() {
        let promised = log(&[(0, 7), (1, 8), (2, 7)]);
        assert_eq!(first_missing(&promised, &log(&[(1, 8), (2, 7)]), 0), None);
        assert_eq!(first_missing(&promised, &log(&[(2, 7)]), 2), None);
        assert_eq!(first_missing(&promised, &log(&[(2, 7)]), 0), Some(1));
        assert_eq!(
            first_missing(&promised, &log(&[(0, 7), (1, 8)]), 0),
            Some(2)
        );
    }
}
