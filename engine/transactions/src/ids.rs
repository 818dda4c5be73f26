//! The transactional ids of one partition, with indexes by producer id and by idle time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::coordinator::WriteId;
use highwater_base::{Offset, Timestamp};

use crate::record::Record;

/// Heap bytes of an id beside its text: two allocations, and a slot in three half-full B-trees.
const ID_BYTES: usize = size_of::<Entry>() + 48 + 3 * 56;
/// Of an open transaction: the root of its map of topics, and its timeout.
const TRANSACTION_BYTES: usize = 704;
/// Of each of its topics, beside the name.
const TOPIC_BYTES: usize = 224;
/// Of each of its partitions, mostly for the call with the marker.
const PARTITION_BYTES: usize = 400;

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

#[derive(Debug, Default)]
struct Indexes {
    by_producer: BTreeMap<i64, Arc<str>>,
    idle: BTreeSet<(Timestamp, Arc<str>)>,
    bytes: usize,
}

impl Indexes {
    fn add(&mut self, id: &Arc<str>, summary: Summary) {
        self.by_producer.insert(summary.producer_id, Arc::clone(id));
        if let Some(since_ms) = summary.idle_since_ms {
            self.idle.insert((since_ms, Arc::clone(id)));
        }
        self.bytes += summary.bytes;
    }

    fn remove(&mut self, id: &Arc<str>, summary: Summary) {
        // A node that has lost the end of its metadata log may have issued a producer id twice.
        if self.by_producer.get(&summary.producer_id) == Some(id) {
            self.by_producer.remove(&summary.producer_id);
        }
        if let Some(since_ms) = summary.idle_since_ms {
            self.idle.remove(&(since_ms, Arc::clone(id)));
        }
        self.bytes -= summary.bytes;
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
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.entries.range::<str, _>((from, Bound::Unbounded));
        rest.map(|(id, _)| id)
    }

    pub fn of_producer(&self, producer_id: i64) -> Option<(&Arc<str>, &Entry)> {
        let id = self.indexes.by_producer.get(&producer_id)?;
        Some((id, self.get(id)?))
    }

    /// The ids without a transaction and the times of their last change, oldest first.
    pub fn idle(&self) -> impl Iterator<Item = &(Timestamp, Arc<str>)> {
        self.indexes.idle.iter()
    }

    /// Replaces any entry that the id has.
    pub fn insert(&mut self, id: Arc<str>, record: Record) -> &mut Entry {
        self.remove(&id);
        let indexed = Summary::of(&id, &record);
        self.indexes.add(&id, indexed);
        self.entries.entry(id).or_insert(Box::new(Entry {
            record,
            write: None,
            offset: Offset::ZERO,
            loaded_epoch: 0,
            times_out_ns: None,
            markers_missing: None,
            indexed,
        }))
    }

    pub fn remove(&mut self, id: &str) {
        if let Some((id, entry)) = self.entries.remove_entry(id) {
            self.indexes.remove(&id, entry.indexed);
        }
    }

    /// The record of an id has changed.
    pub fn reindex(&mut self, id: &str) {
        let only = (Bound::Included(id), Bound::Included(id));
        if let Some((id, entry)) = self.entries.range_mut::<str, _>(only).next() {
            self.indexes.remove(id, entry.indexed);
            entry.indexed = Summary::of(id, &entry.record);
            self.indexes.add(id, entry.indexed);
        }
    }
}
