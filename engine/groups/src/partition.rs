//! One partition of the log of offsets: its groups, and the writes under way to it.
//!
//! Invariants: writes leave and settle in order; what a write changes is noted in the slots of its
//! keys before it leaves. `topics` names exactly the groups that have an offset of a topic.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_base::Timestamp;
use highwater_base::account::Account;
use highwater_base::coordinator::{Phase, Writes};
use highwater_base::transaction::{MARKER_BYTES, Marker, ProducerEpoch};
use highwater_wire::compression::Codec;
use highwater_wire::records::RecordBatchBuilder;

use crate::damage::Damage;
use crate::group::Group;
use crate::log_records::{StoredOffset, group_key, put_offset_key};
use crate::memory::{GroupCharges, offset_bytes, record_bytes};
use crate::port::{Outbox, Output, WriteId};
use crate::record_key::RecordKey;
use crate::slot::Slot;
use crate::snapshot::Snapshot;
use crate::transactional::{PendingOffsets, Transactional};
use crate::turn::Gate;

/// What a batch of one record takes beside key and value, at most.
const FRAMING_BYTES: usize = 128;

#[derive(Debug)]
enum Value {
    /// It may have megabytes, so it stays in the vector in which it was encoded.
    Group(Option<Arc<Vec<u8>>>),
    Consumer(Option<Arc<[u8]>>),
    Offset(Option<StoredOffset>),
}

impl Value {
    fn into_offset(self) -> Option<StoredOffset> {
        let Value::Offset(offset) = self else {
            unreachable!("records pair keys and values of one kind")
        };
        offset
    }
}

/// Records on their way into one batch, with what they change.
#[derive(Debug, Default)]
pub(crate) struct Records {
    batch: RecordBatchBuilder,
    timestamp: Timestamp,
    keys: Vec<RecordKey>,
    /// One for each key.
    values: Vec<Value>,
    /// The encoded key and value of the last offset.
    scratch: Vec<u8>,
    /// The id of the producer whose transaction the records belong to.
    producer: Option<i64>,
}

impl Records {
    pub(crate) fn at(timestamp: Timestamp) -> Records {
        Records {
            timestamp,
            ..Records::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batch.record_count() == 0
    }

    pub(crate) fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    pub(crate) fn count(&self) -> usize {
        self.batch.record_count() as usize
    }

    pub(crate) fn bytes(&self) -> usize {
        self.batch.bytes()
    }

    /// Makes room for so many more changes.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.keys.reserve(count);
        self.values.reserve(count);
    }

    fn change(&mut self, key: RecordKey, value: Value) {
        self.keys.push(key);
        self.values.push(value);
    }

    /// A record as it is, for a snapshot: it changes nothing.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.is_empty() && self.producer.is_none() {
            // The last byte of a large record would otherwise double the buffer, and copy it.
            let bytes = FRAMING_BYTES + key.len() + value.map_or(0, <[u8]>::len);
            self.batch = RecordBatchBuilder::reusing(Vec::with_capacity(bytes));
        }
        self.batch.append(self.timestamp, Some(key), value, &[]);
    }

    /// The record of a group; `None` removes it.
    pub(crate) fn group(&mut self, group: &Arc<str>, value: Option<Vec<u8>>) {
        self.put(&group_key(group), value.as_deref());
        let key = RecordKey::Group(Arc::clone(group));
        let value = value.map(Arc::new);
        self.change(key, Value::Group(value));
    }

    /// A record of a group of KIP-848; `None` removes it.
    pub(crate) fn consumer(&mut self, group: &Arc<str>, key: &[u8], value: Option<&[u8]>) {
        self.put(key, value);
        self.change(
            RecordKey::Consumer(Arc::clone(group), Arc::from(key)),
            Value::Consumer(value.map(Arc::from)),
        );
    }

    /// The offsets count only if this producer's transaction commits.
    pub(crate) fn set_producer(&mut self, producer: ProducerEpoch) {
        self.batch.set_producer(producer.id, producer.epoch, -1);
        self.batch.set_transactional();
        self.producer = Some(producer.id);
    }

    /// A committed offset; `None` removes it.
    pub(crate) fn offset(
        &mut self,
        group: &Arc<str>,
        topic: &Arc<str>,
        partition: i32,
        value: Option<StoredOffset>,
    ) {
        self.scratch.clear();
        put_offset_key(&mut self.scratch, group, topic, partition);
        let key_bytes = self.scratch.len();
        if let Some(value) = &value {
            value.put(&mut self.scratch);
        }
        let (key, encoded) = self.scratch.split_at(key_bytes);
        let encoded = value.is_some().then_some(encoded);
        self.batch.append(self.timestamp, Some(key), encoded, &[]);

        let key = RecordKey::Offset {
            group: Arc::clone(group),
            topic: Arc::clone(topic),
            partition,
        };
        self.change(key, Value::Offset(value));
    }
}

/// A write that is not durable yet.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    pub keys: Vec<RecordKey>,
    pub gate: Gate,
    pub transactional: Option<Transactional>,
}

/// One partition.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    pub index: u32,
    pub phase: Phase,
    pub groups: BTreeMap<Arc<str>, Box<Group>>,
    /// The memory of `groups` and `topics`.
    pub heap_bytes: usize,
    topics: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    writes: Writes<PendingWrite>,
    /// Bytes appended since the last snapshot began, its own not counted.
    pub appended_bytes: u64,
    /// What the live records took when they were last counted.
    pub live_bytes: u64,
    pub snapshot: Option<Snapshot>,
    /// Topics that ended or began while the log was read: what it holds of them is of the past.
    pub past_topics: BTreeSet<Arc<str>>,
    /// Part of its log is lost, and no operator has accepted the loss yet.
    pub damage: Option<Damage>,
    pub pending_offsets: PendingOffsets,
}

impl Partition {
    pub(crate) fn new(index: u32) -> Partition {
        Partition {
            index,
            ..Partition::default()
        }
    }

    /// Forgets everything but the number of the next write.
    pub(crate) fn reset(&mut self, phase: Phase) -> VecDeque<(WriteId, PendingWrite)> {
        let writes = std::mem::take(&mut self.writes.pending);
        *self = Partition {
            phase,
            writes: std::mem::take(&mut self.writes),
            ..Partition::new(self.index)
        };
        writes
    }

    pub(crate) fn pending_writes(&self) -> usize {
        self.writes.pending.len()
    }

    /// The group, made if there is none.
    pub(crate) fn group_or_new(&mut self, id: &Arc<str>) -> &mut Group {
        let group = self.groups.entry(Arc::clone(id));
        group.or_insert_with(|| Box::new(Group::new(Arc::clone(id))))
    }

    /// Updates `heap_bytes` after a group has changed.
    pub(crate) fn count_group(&mut self, id: &str) {
        if let Some(group) = self.groups.get_mut(id) {
            self.heap_bytes -= group.counted_bytes;
            group.counted_bytes = group.measure();
            self.heap_bytes += group.counted_bytes;
            if let Some(charges) = &mut group.charges {
                charges.bytes.set(group.counted_bytes + group.slot_bytes);
            }
        }
    }

    /// A party has changed a group, and pays for it unless another one does.
    pub(crate) fn charge_group(&mut self, id: &str, account: &Account) {
        if let Some(group) = self.groups.get_mut(id) {
            let charges = group
                .charges
                .get_or_insert_with(|| GroupCharges::new(account, 1));
            charges.bytes.set(group.counted_bytes + group.slot_bytes);
        }
    }

    /// Removes and returns a group of which nothing is left, or counts what is.
    pub(crate) fn take_if_gone(&mut self, id: &str) -> Option<Box<Group>> {
        if !self.groups.get(id)?.is_gone() {
            self.count_group(id);
            return None;
        }
        let group = self.groups.remove(id)?;
        self.heap_bytes -= group.counted_bytes;
        Some(group)
    }

    /// Changes the slot of one offset.
    pub(crate) fn change_offset(
        &mut self,
        (group, topic, partition): (&str, &str, i32),
        change: impl FnOnce(&mut Slot<StoredOffset>),
    ) {
        self.change_offsets(group, topic, [(partition, change)]);
    }

    /// Changes the slots of some partitions of one topic. A slot exists only while it is not vacant.
    fn change_offsets(
        &mut self,
        group: &str,
        topic: &str,
        changes: impl IntoIterator<Item = (i32, impl FnOnce(&mut Slot<StoredOffset>))>,
    ) {
        let known = match self.groups.get_mut(group) {
            Some(known) => known,
            None => {
                let new = Box::new(Group::new(group.into()));
                self.groups.entry(Arc::clone(&new.id)).or_insert(new)
            }
        };
        let (slots, is_new) = match known.offsets.get_mut(topic) {
            Some(slots) => (slots, false),
            None => {
                let readers = self.topics.entry(topic.into());
                let shared_name = Arc::clone(readers.key());
                readers.or_default().insert(Arc::clone(&known.id));
                (known.offsets.entry(shared_name).or_default(), true)
            }
        };

        for (partition, change) in changes {
            let slot = slots.entry(partition).or_default();
            let before = offset_bytes(slot);
            change(slot);
            let after = offset_bytes(slot);
            self.heap_bytes = self.heap_bytes + after - before;
            known.slot_bytes = known.slot_bytes + after - before;
            if slot.is_vacant() {
                slots.remove(&partition);
            }
        }

        if slots.is_empty() {
            known.offsets.remove(topic);
            self.forget_topic(topic, group);
        }
        if is_new {
            self.count_group(group);
        }
    }

    /// Changes the slot of a record of KIP-848, which exists only while it is not vacant.
    pub(crate) fn change_consumer_record(
        &mut self,
        group: &Arc<str>,
        key: &Arc<[u8]>,
        change: impl FnOnce(&mut Slot<Arc<[u8]>>),
    ) {
        let known = self.group_or_new(group);
        let records = &mut known.consumer_records;
        let slot = records.entry(Arc::clone(key)).or_default();
        let before = record_bytes(key, slot);
        change(slot);
        let after = record_bytes(key, slot);
        if slot.is_vacant() {
            records.remove(key);
        }
        known.slot_bytes = known.slot_bytes + after - before;
        self.heap_bytes = self.heap_bytes + after - before;
    }

    /// The groups that have offsets of a topic.
    pub(crate) fn groups_with_topic(&self, topic: &str) -> Vec<Arc<str>> {
        let groups = self.topics.get(topic).into_iter().flatten();
        groups.cloned().collect()
    }

    /// All topics somebody has offsets of.
    pub(crate) fn topics(&self) -> Vec<Arc<str>> {
        self.topics.keys().cloned().collect()
    }

    /// Sends records on their way.
    pub(crate) fn append(&mut self, records: Records, gate: Gate, out: &mut Outbox) -> WriteId {
        let id = self.writes.next_id();
        let (keys, transactional) = match records.producer {
            Some(producer) => {
                let offsets = records.values.into_iter().map(|value| {
                    value
                        .into_offset()
                        .expect("a transaction deletes no offset")
                });
                let pending = Vec::from_iter(records.keys.into_iter().zip(offsets));
                let write = self.pending_offsets.begin_write(producer, pending);
                (Vec::new(), Some(write))
            }
            None => {
                self.note_changes(id, &records.keys, records.values);
                (records.keys, None)
            }
        };

        let batch = records.batch.into_batch(Codec::None);
        let batch = batch.expect("nothing is compressed");
        if !matches!(gate, Gate::Snapshot) {
            self.appended_bytes += batch.len() as u64;
        }
        self.writes.push(PendingWrite {
            keys,
            gate,
            transactional,
        });
        out.push(Output::Append {
            partition: self.index,
            write: id,
            batch,
        });
        id
    }

    /// The host has appended a marker.
    pub(crate) fn note_marker(&mut self, marker: Marker) -> WriteId {
        self.appended_bytes += MARKER_BYTES as u64;
        self.writes.push(PendingWrite {
            keys: Vec::new(),
            gate: Gate::None,
            transactional: Some(Transactional::Marker(marker)),
        })
    }

    /// Adds a gate to the last write under way, of which there must be one.
    pub(crate) fn gate_on_last_write(&mut self, gate: Gate) {
        let (id, _) = self.writes.pending.back().expect("a write is under way");
        let waiting = PendingWrite {
            keys: Vec::new(),
            gate,
            transactional: None,
        };
        self.writes.pending.push_back((*id, waiting));
    }

    fn note_changes(&mut self, id: WriteId, keys: &[RecordKey], values: Vec<Value>) {
        let mut values = values.into_iter();
        for run in keys.chunk_by(RecordKey::is_in_run_with) {
            let pairs = run.iter().zip(&mut values);
            if let RecordKey::Offset { group, topic, .. } = &run[0] {
                let changes = pairs.map(|(key, value)| {
                    let append = move |slot: &mut Slot<_>| slot.append(id, value.into_offset());
                    (key.partition(), append)
                });
                self.change_offsets(group, topic, changes);
            } else {
                pairs.for_each(|(key, value)| self.note_record(id, key, value));
            }
        }
    }

    fn note_record(&mut self, id: WriteId, key: &RecordKey, value: Value) {
        match (key, value) {
            (RecordKey::Consumer(group, key), Value::Consumer(value)) => {
                self.change_consumer_record(group, key, |slot| slot.append(id, value));
            }
            (RecordKey::Group(group), Value::Group(value)) => {
                self.group_or_new(group).record.append(id, value);
            }
            _ => unreachable!("records pair keys and values of one kind"),
        }
    }

    /// The writes up to this one are durable. Returns them for their gates.
    pub(crate) fn settle(&mut self, write: WriteId) -> Vec<(WriteId, PendingWrite)> {
        let mut settled = Vec::new();
        while let Some((id, mut pending)) = self.writes.pop_committed(write) {
            self.update_slots(&pending.keys, SlotUpdate::Settle(id));
            for key in &pending.keys {
                self.note_last(|| key.clone());
                self.pending_offsets.supersede(|| key.clone());
            }
            if let Some(mut transactional) = pending.transactional.take() {
                self.pending_offsets.end_write(&mut transactional);
                self.apply_transactional(transactional);
            }
            settled.push((id, pending));
        }
        settled
    }

    /// This write and all later ones are given up. Returns them, the last first.
    pub(crate) fn give_up(&mut self, write: WriteId) -> Vec<PendingWrite> {
        let mut given_up = Vec::from_iter(std::iter::from_fn(|| self.writes.pop_failed(write)));
        for pending in &mut given_up {
            if let Some(transactional) = &mut pending.transactional {
                self.pending_offsets.end_write(transactional);
            }
            self.update_slots(&pending.keys, SlotUpdate::GiveUp(write));
        }
        given_up
    }

    fn update_slots(&mut self, keys: &[RecordKey], update: SlotUpdate) {
        for run in keys.chunk_by(RecordKey::is_in_run_with) {
            let Some(group) = self.groups.get_mut(run[0].group()) else {
                continue;
            };
            match &run[0] {
                RecordKey::Group(_) => update.apply(&mut group.record),
                RecordKey::Consumer(group, key) => {
                    self.change_consumer_record(group, key, |slot| update.apply(slot))
                }
                RecordKey::Offset { group, topic, .. } => {
                    let apply = |slot: &mut Slot<_>| update.apply(slot);
                    self.change_offsets(group, topic, run.iter().map(|it| (it.partition(), apply)));
                }
            }
        }
    }

    /// A group has no offsets of a topic any more.
    fn forget_topic(&mut self, topic: &str, group: &str) {
        if let Some(groups) = self.topics.get_mut(topic) {
            groups.remove(group);
            if groups.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// What the live records take, roughly: to judge when the log is worth writing again.
    pub(crate) fn estimate_live_bytes(&self) -> u64 {
        const RECORD_OVERHEAD_BYTES: usize = 64;
        let mut bytes = 0;
        for (id, group) in &self.groups {
            let record = group.record.latest();
            bytes += record.map_or(0, |r| r.len() + id.len() + RECORD_OVERHEAD_BYTES);
            for (key, slot) in &group.consumer_records {
                bytes += slot
                    .latest()
                    .map_or(0, |it| it.len() + key.len() + RECORD_OVERHEAD_BYTES);
            }
            for (topic, slots) in &group.offsets {
                let each = id.len() + topic.len() + RECORD_OVERHEAD_BYTES;
                let values = slots.values().filter_map(|slot| slot.latest());
                bytes += values.map(|v| v.metadata.len() + each).sum::<usize>();
            }
        }
        bytes as u64
    }
}

#[derive(Clone, Copy)]
enum SlotUpdate {
    Settle(WriteId),
    GiveUp(WriteId),
}

impl SlotUpdate {
    fn apply<T>(self, slot: &mut Slot<T>) {
        match self {
            SlotUpdate::Settle(write) => slot.settle(write),
            SlotUpdate::GiveUp(write) => slot.give_up(write),
        }
    }
}
