//! The transactional ids of one partition, with indexes by producer id, idle time and party.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::account::{Account, Charge, Party, Resource};
use highwater_base::coordinator::WriteId;
use highwater_base::crc::crc32c;
use highwater_base::{Offset, Timestamp};

use crate::record::Record;

/// Heap bytes of an id beside its text: two allocations, and a slot in four half-full B-trees.
const ID_BYTES: usize = size_of::<Entry>() + 48 + 4 * 56;
/// Of an open transaction: the root of its map of topics, and its timeout.
const TRANSACTION_BYTES: usize = 704;
/// Of each of its topics, beside the name.
const TOPIC_BYTES: usize = 224;
/// Of each of its partitions, mostly for the call with the marker.
pub(crate) const PARTITION_BYTES: usize = 400;

/// One transactional id.
#[derive(Debug)]
pub(crate) struct Entry {
    /// A change has to be followed by [`Ids::reindex`].
    pub record: Record,
    /// The write with the record, until that is committed.
    pub write: Option<WriteId>,
    /// Where its last committed record is.
    pub offset: Offset,
    /// The leader epoch of the batch that the entry was loaded from.
    pub loaded_epoch: i32,
    pub times_out_ns: Option<u64>,
    /// Markers that were sent and are not committed yet.
    pub markers_missing: Option<usize>,
    /// Who pays for it. An id that was loaded has no party until its producer returns.
    pub account: Option<Account>,
    indexed: Summary,
}

/// What the indexes hold of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Summary {
    producer_id: i64,
    /// `None` during a transaction.
    idle_since_ms: Option<Timestamp>,
    bytes: usize,
}

impl Summary {
    fn of(id: &str, record: &Record) -> Summary {
        let is_open = record.state.is_open();
        let topics = record
            .partitions
            .iter()
            .map(|((name, _), numbers)| TOPIC_BYTES + name.len() + PARTITION_BYTES * numbers.len());
        let transaction_bytes = usize::from(is_open) * TRANSACTION_BYTES + topics.sum::<usize>();
        Summary {
            producer_id: record.producer.id,
            idle_since_ms: (!is_open).then_some(record.updated_ms),
            bytes: ID_BYTES + id.len() + transaction_bytes,
        }
    }
}

/// Ids without a transaction, by the time of their last change.
pub(crate) type Idle = BTreeSet<(Timestamp, Arc<str>)>;

/// Whose ids are evicted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    Party(Party),
    /// The log records no party, so loaded ids are told apart by a hash of their text before any number
    /// or UUID. An application that makes up ids gives them all the same beginning.
    Stem(u8),
}

impl Owner {
    fn of(id: &str, account: Option<&Account>) -> Owner {
        if let Some(account) = account {
            return Owner::Party(account.party().clone());
        }
        let before_digits = id
            .split(|it: char| it.is_ascii_digit())
            .next()
            .unwrap_or(id);
        let stem = before_digits.trim_end_matches(|it: char| it.is_ascii_hexdigit());
        Owner::Stem(crc32c(stem.as_bytes()) as u8)
    }
}

/// The ids of one owner in a partition.
#[derive(Debug, Default)]
pub(crate) struct Owned {
    pub idle: Idle,
    pub bytes: usize,
    count: usize,
    /// For `count` and `bytes`.
    charges: Option<[Charge; 2]>,
}

impl Owned {
    fn charge(&mut self, account: Option<&Account>) {
        let Some(account) = account else { return };
        let resources = [Resource::TransactionalIds, Resource::TransactionalIdBytes];
        let [count, bytes] = self
            .charges
            .get_or_insert_with(|| resources.map(|it| account.charge(it, 0)));
        count.set(self.count);
        bytes.set(self.bytes);
    }
}

#[derive(Debug, Default)]
struct Indexes {
    by_party: BTreeMap<Owner, Owned>,
    by_producer: BTreeMap<i64, Arc<str>>,
    idle: Idle,
    bytes: usize,
}

impl Indexes {
    fn add(&mut self, id: &Arc<str>, summary: Summary, account: Option<&Account>) {
        self.by_producer.insert(summary.producer_id, Arc::clone(id));
        if let Some(since_ms) = summary.idle_since_ms {
            self.idle.insert((since_ms, Arc::clone(id)));
        }
        self.bytes += summary.bytes;

        let owned = self.by_party.entry(Owner::of(id, account)).or_default();
        owned
            .idle
            .extend(summary.idle_since_ms.map(|ms| (ms, Arc::clone(id))));
        owned.count += 1;
        owned.bytes += summary.bytes;
        owned.charge(account);
    }

    fn remove(&mut self, id: &Arc<str>, summary: Summary, account: Option<&Account>) {
        // A node that has lost the end of its metadata log may have issued a producer id twice.
        if self.by_producer.get(&summary.producer_id) == Some(id) {
            self.by_producer.remove(&summary.producer_id);
        }
        if let Some(since_ms) = summary.idle_since_ms {
            self.idle.remove(&(since_ms, Arc::clone(id)));
        }
        self.bytes -= summary.bytes;

        let party = Owner::of(id, account);
        let owned = self.by_party.get_mut(&party).expect("the id was added");
        if let Some(since_ms) = summary.idle_since_ms {
            owned.idle.remove(&(since_ms, Arc::clone(id)));
        }
        owned.count -= 1;
        owned.bytes -= summary.bytes;
        owned.charge(account);
        if owned.count == 0 {
            self.by_party.remove(&party);
        }
    }
}

/// The entries of one partition. The indexes share the allocation of each id with the map.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    entries: BTreeMap<Arc<str>, Box<Entry>>,
    indexes: Indexes,
}

impl Ids {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The heap memory of all entries and indexes.
    pub fn bytes(&self) -> usize {
        self.indexes.bytes
    }

    pub fn get(&self, id: &str) -> Option<&Entry> {
        self.entries.get(id).map(Box::as_ref)
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut Entry> {
        self.entries.get_mut(id).map(Box::as_mut)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Entry)> {
        self.entries.iter().map(|(id, entry)| (id, &**entry))
    }

    /// The ids that follow `last` in alphabetical order.
    pub fn after(&self, last: Option<&str>) -> impl Iterator<Item = &Arc<str>> {
        self.entries_after(last).map(|(id, _)| id)
    }

    /// The same with their entries.
    pub fn entries_after(&self, last: Option<&str>) -> impl Iterator<Item = (&Arc<str>, &Entry)> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.entries.range::<str, _>((from, Bound::Unbounded));
        rest.map(|(id, entry)| (id, &**entry))
    }

    pub fn of_producer(&self, producer_id: i64) -> Option<(&Arc<str>, &Entry)> {
        let id = self.indexes.by_producer.get(&producer_id)?;
        Some((id, self.get(id)?))
    }

    /// The ids without a transaction and the times of their last change, oldest first.
    pub fn idle(&self) -> &Idle {
        &self.indexes.idle
    }

    pub fn by_party(&self) -> &BTreeMap<Owner, Owned> {
        &self.indexes.by_party
    }

    /// A party has used an id, and pays for it unless another one does.
    pub fn charge(&mut self, id: &str, account: &Account) {
        let only = (Bound::Included(id), Bound::Included(id));
        if let Some((id, entry)) = self.entries.range_mut::<str, _>(only).next()
            && entry.account.is_none()
        {
            self.indexes.remove(id, entry.indexed, None);
            self.indexes.add(id, entry.indexed, Some(account));
            entry.account = Some(account.clone());
        }
    }

    /// Replaces any entry that the id has.
    pub fn insert(&mut self, id: Arc<str>, record: Record) -> &mut Entry {
        self.remove(&id);
        let indexed = Summary::of(&id, &record);
        self.indexes.add(&id, indexed, None);
        self.entries.entry(id).or_insert(Box::new(Entry {
            record,
            write: None,
            offset: Offset::ZERO,
            loaded_epoch: 0,
            times_out_ns: None,
            markers_missing: None,
            account: None,
            indexed,
        }))
    }

    pub fn remove(&mut self, id: &str) {
        if let Some((id, entry)) = self.entries.remove_entry(id) {
            self.indexes
                .remove(&id, entry.indexed, entry.account.as_ref());
        }
    }

    /// The record of an id has changed.
    pub fn reindex(&mut self, id: &str) {
        let only = (Bound::Included(id), Bound::Included(id));
        if let Some((id, entry)) = self.entries.range_mut::<str, _>(only).next() {
            self.indexes
                .remove(id, entry.indexed, entry.account.as_ref());
            entry.indexed = Summary::of(id, &entry.record);
            self.indexes.add(id, entry.indexed, entry.account.as_ref());
        }
    }
}
