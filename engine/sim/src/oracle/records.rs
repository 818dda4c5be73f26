//! What must hold of records, whatever happens to the nodes: a record that was acknowledged, or that
//! anybody has read, is at its offset until it is deleted or too old; none is there twice; those of one
//! producer in one partition are in the order in which they were sent; nothing is missing between two that
//! are there; and a record that was definitely rejected is never stored. `compacted` says which records
//! compaction may remove.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use highwater_base::prng::Prng;
use highwater_client::FetchedRecord;
use highwater_client::consumer::Fetched;
use highwater_client::producer::Delivery;

mod compacted;
mod content;

pub use content::Content;

/// What was promised of a record.
#[derive(Clone, Debug)]
struct Record {
    partition: i32,
    timestamp_ms: i64,
    is_acknowledged: bool,
    is_rejected: bool,
    offset: Option<i64>,
    is_tombstone: bool,
    /// As it was first read.
    stored_timestamp_ms: Option<i64>,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Records {
    records: BTreeMap<u64, Record>,
    /// What is known to be at an offset.
    known: BTreeMap<(i32, i64), u64>,
    /// By partition: records in front of the first offset may be gone, those in front of the second are.
    deleted: BTreeMap<i32, (i64, i64)>,
    /// `retention.ms` of the topic; without it records do not get too old.
    pub retention_ms: Option<i64>,
    /// The number of keys of a compacted topic.
    pub keys: Option<u64>,
    /// Records with earlier timestamps may be gone.
    expired_before_ms: i64,
    acknowledged: u64,
}

/// What a run has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub sent: usize,
    pub acknowledged: usize,
    pub stored: usize,
    /// Records that were known and are gone because of their age.
    pub expired: usize,
}

impl fmt::Display for Totals {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals {
            sent,
            acknowledged,
            stored,
            expired: _,
        } = self;
        write!(
            out,
            "{sent} records sent, {acknowledged} acknowledged, {stored} stored"
        )
    }
}

impl Records {
    /// A producer takes a record on.
    pub fn sent(&mut self, token: u64, partition: i32, timestamp_ms: i64) {
        let record = Record {
            partition,
            timestamp_ms,
            is_acknowledged: false,
            is_rejected: false,
            offset: None,
            is_tombstone: false,
            stored_timestamp_ms: None,
        };
        let former = self.records.insert(token, record);
        assert!(former.is_none(), "records have names of their own");
    }

    /// As [`Records::sent`], for a producer that never gives up. In a compacted topic the record may be a
    /// tombstone.
    pub fn compose(
        &mut self,
        token: u64,
        (partition, timestamp_ms): (i32, i64),
        length: usize,
    ) -> Content {
        self.sent(token, partition, timestamp_ms);
        let is_tombstone =
            self.keys.is_some() && length < 100_000 && Prng::new(!token).chance(1, 5);
        self.records
            .get_mut(&token)
            .expect("it was sent")
            .is_tombstone = is_tombstone;
        Content::new(token, self.keys, (!is_tombstone).then_some(length))
    }

    /// A record is at this offset.
    fn learn(&mut self, token: u64, partition: i32, offset: i64) {
        let record = self.records.get_mut(&token);
        let record = record.expect("a record that is there was sent");
        assert_eq!(
            record.partition, partition,
            "record {token:#x} is elsewhere"
        );
        assert!(
            !record.is_rejected,
            "record {token:#x} was rejected, and is stored at {offset}"
        );
        let before = record.offset.replace(offset);
        assert!(
            before.is_none_or(|before| before == offset),
            "record {token:#x} is at {offset} and at {before:?}"
        );
        let before = self.known.insert((partition, offset), token);
        assert!(
            before.is_none_or(|before| before == token),
            "partition {partition} has {token:#x} at {offset}, where {before:x?} was"
        );
    }

    /// An offset that is in use, in some partition.
    pub fn some_offset(&self, prng: &mut Prng) -> Option<(i32, i64)> {
        let at = prng.below(self.known.len().max(1) as u64) as usize;
        self.known.keys().nth(at).copied()
    }

    /// Somebody wants the records in front of an offset to be deleted.
    pub fn deletion_begins(&mut self, partition: i32, before: i64) {
        let (may_be_gone, _) = self.deleted.entry(partition).or_default();
        *may_be_gone = before.max(*may_be_gone);
    }

    /// They are.
    pub fn deleted(&mut self, partition: i32, before: i64) {
        let (_, are_gone) = self.deleted.entry(partition).or_default();
        *are_gone = before.max(*are_gone);
    }

    /// The clock of a node shows this time.
    pub fn age(&mut self, wall_ms: i64) {
        if let Some(retention_ms) = self.retention_ms {
            self.expired_before_ms = self.expired_before_ms.max(wall_ms - retention_ms);
        }
    }

    fn is_expired(&self, record: &Record) -> bool {
        record.timestamp_ms < self.expired_before_ms
    }

    fn may_be_deleted(&self, partition: i32, offset: Option<i64>) -> bool {
        let (before, _) = self.deleted.get(&partition).copied().unwrap_or_default();
        offset.map_or(before > 0, |offset| offset < before)
    }

    /// Whether this may be the first offset of a partition, as far as deletions go. That nothing is gone
    /// too early shows at each record.
    fn may_start_at(&self, partition: i32, offset: i64) -> bool {
        let deleted = self.deleted.get(&partition).copied();
        let (may_be_gone, are_gone) = deleted.unwrap_or_default();
        offset >= are_gone && (offset <= may_be_gone || self.retention_ms.is_some())
    }

    /// The producer is told that a record is stored, and perhaps where.
    pub fn acknowledged(&mut self, token: u64, offset: Option<i64>) {
        let record = self.records.get_mut(&token);
        let record = record.expect("an acknowledged record was sent");
        record.is_acknowledged = true;
        self.acknowledged += 1;
        let partition = record.partition;
        if let Some(offset) = offset {
            self.learn(token, partition, offset);
        }
    }

    /// How many records were sent so far.
    #[must_use]
    pub fn sent_count(&self) -> u64 {
        self.records.len() as u64
    }

    /// How many records were acknowledged so far.
    #[must_use]
    pub fn acknowledged_count(&self) -> u64 {
        self.acknowledged
    }

    /// The producer is told that a record is definitely not stored.
    ///
    /// # Panics
    /// When it has been read.
    pub fn rejected(&mut self, token: u64) {
        let record = self.records.get_mut(&token);
        let record = record.expect("a rejected record was sent");
        assert_eq!(
            record.offset, None,
            "record {token:#x} is stored, and was rejected"
        );
        record.is_rejected = true;
    }

    /// Our client reports a batch. Its tokens count from `first_token`.
    pub fn delivered(&mut self, first_token: u64, delivery: &Delivery) {
        let receipt = delivery.outcome.as_ref();
        let receipt = receipt.expect("a producer that never gives up delivers everything");
        for (at, token) in (0..).zip(&delivery.tokens) {
            self.acknowledged(
                first_token + token,
                receipt.base_offset.map(|base| base + at),
            );
        }
    }

    /// Whether a consumer that wants one offset may get another one, because records were deleted.
    #[must_use]
    pub fn may_skip(&self, partition: i32, wanted: i64, offset: i64) -> bool {
        let is_deleted = |offset| self.may_be_deleted(partition, Some(offset));
        self.retention_ms.is_some()
            || (is_deleted(wanted) && is_deleted(offset - 1))
            || (wanted < offset && self.may_be_compacted(partition, wanted..offset))
    }

    /// The tokens that are known to be stored, by partition and in the order of their offsets.
    #[must_use]
    pub fn stored(&self) -> Vec<(i32, u64)> {
        let known = self.known.iter();
        known.map(|(at, token)| (at.0, *token)).collect()
    }

    /// A consumer has read records.
    pub fn read(&mut self, fetched: &Fetched) {
        for record in &fetched.records {
            self.read_record(fetched.partition, record);
        }
    }

    /// Returns its token.
    fn read_record(&mut self, partition: i32, read: &FetchedRecord) -> u64 {
        let token = Content::token_of(read, self.keys);
        self.learn(token, partition, read.offset);
        let record = self.records.get_mut(&token).expect("it was learned");
        assert_eq!(
            record.is_tombstone,
            read.value.is_none(),
            "the value of record {token:#x}"
        );
        let timestamp_ms = *record.stored_timestamp_ms.get_or_insert(read.timestamp);
        assert_eq!(
            timestamp_ms, read.timestamp,
            "the timestamp of record {token:#x}"
        );
        token
    }

    /// Holds everything that is stored, read by `self` alone, against what `promised` knows.
    ///
    /// # Panics
    /// When a promise was broken.
    pub fn verify(&self, promised: &Records) -> Totals {
        let mut totals = Totals {
            sent: promised.records.len(),
            stored: self.known.len(),
            ..Totals::default()
        };
        let is_compacted = self.keys.is_some();
        if is_compacted {
            self.verify_tables(promised);
        }
        for ((partition, offset), token) in &promised.known {
            let found = self.known.get(&(*partition, *offset));
            if promised.may_be_deleted(*partition, Some(*offset))
                || (is_compacted && found.is_none())
            {
                continue;
            }
            if found.is_none() && promised.is_expired(&promised.records[token]) {
                totals.expired += 1;
                continue;
            }
            assert_eq!(
                found,
                Some(token),
                "partition {partition} has lost record {token:#x} of offset {offset}"
            );
        }
        let acknowledged = promised.records.iter().filter(|(_, it)| it.is_acknowledged);
        for (token, record) in acknowledged {
            let stored = self.records.get(token).and_then(|it| it.offset);
            let is_gone = || {
                is_compacted
                    || promised.is_expired(record)
                    || promised.may_be_deleted(record.partition, record.offset)
            };
            assert!(
                stored.is_some() || is_gone(),
                "acknowledged record {token:#x} is lost"
            );
            totals.acknowledged += 1;
        }
        for (token, _) in promised.records.iter().filter(|(_, it)| it.is_rejected) {
            let stored = self.records.get(token).and_then(|it| it.offset);
            assert_eq!(
                stored, None,
                "record {token:#x} was rejected, and is stored"
            );
        }
        self.check_order(promised);
        totals
    }

    fn check_order(&self, promised: &Records) {
        let mut next: BTreeMap<i32, i64> = BTreeMap::new();
        let mut newest: BTreeMap<(i32, u64), u64> = BTreeMap::new();
        for ((partition, offset), token) in &self.known {
            let is_next = match next.insert(*partition, offset + 1) {
                _ if self.keys.is_some() => promised
                    .deleted
                    .get(partition)
                    .is_none_or(|it| it.1 <= *offset),
                None => promised.may_start_at(*partition, *offset),
                // A deletion whose connection broke may take effect while the partition is read.
                Some(next) => {
                    next == *offset || promised.may_be_deleted(*partition, Some(offset - 1))
                }
            };
            assert!(
                is_next,
                "partition {partition} has a gap or deleted records before {offset}"
            );
            let producer = token >> 32;
            let before = newest.insert((*partition, producer), *token);
            assert!(
                before.is_none_or(|before| before < *token),
                "partition {partition} has {token:#x} at {offset} behind {before:x?}"
            );
        }
    }

    /// Whether everything was read that `whole` has where `is_needed`.
    #[must_use]
    pub fn has_all_of(&self, whole: &Records, is_needed: impl Fn(i32, i64) -> bool) -> bool {
        let mut needed = whole.known.keys().filter(|at| is_needed(at.0, at.1));
        needed.all(|at| self.known.contains_key(at))
    }

    /// Holds what was read against all that there was: in each partition it is the front of it.
    ///
    /// # Panics
    /// When it is anything else.
    pub fn check_part_of(&self, whole: &Records) {
        let mut ended = BTreeSet::new();
        for (at, token) in &whole.known {
            match self.known.get(at) {
                Some(found) => {
                    assert_eq!(found, token, "partition {} at {}", at.0, at.1);
                    assert!(
                        !ended.contains(&at.0),
                        "partition {} has a silent gap",
                        at.0
                    );
                }
                None => {
                    ended.insert(at.0);
                }
            }
        }
        let is_new = |at: &&(i32, i64)| !whole.known.contains_key(at);
        let new = self.known.keys().find(is_new);
        assert_eq!(new, None, "there is a record that was not there");
    }

    /// An oracle that knows what was sent, and nothing of where it is.
    #[must_use]
    pub fn afresh(&self) -> Records {
        let forget = |record: &Record| Record {
            is_acknowledged: false,
            is_rejected: false,
            offset: None,
            ..*record
        };
        Records {
            records: self
                .records
                .iter()
                .map(|(token, record)| (*token, forget(record)))
                .collect(),
            keys: self.keys,
            ..Records::default()
        }
    }
}
