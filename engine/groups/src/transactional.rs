//! Offsets that are committed in a transaction (KIP-98, KIP-447). They are pending until its marker.
//!
//! Of two commits of one key the later record wins, not the later marker. Loading and serving both apply
//! committed records in the order of the log.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::ErrorCode;
use highwater_base::account::{Account, Charge, Resource};
use highwater_base::mutants::mutant;
use highwater_base::transaction::{Marker, Outcome};

use crate::consumer::kind::GroupKind;
use crate::consumer::topics::Topics;
use crate::group::Group;
use crate::memory::GroupCharges;
use crate::partition::{Partition, Records};
use crate::record_key::RecordKey;
use crate::request::CommitRequest;
use crate::{Coordinator, StoredOffset, WriteId};
use highwater_base::coordinator::Phase;

/// A transactional batch.
#[derive(Debug)]
pub(crate) enum Transactional {
    /// With the producer id, and what its party pays until the batch is durable or has failed.
    Offsets(i64, Vec<(RecordKey, StoredOffset)>, Option<Charge>),
    Marker(Marker),
}

/// The pending offsets of one partition.
#[derive(Debug, Default)]
pub(crate) struct PendingOffsets {
    /// With their producer ids, in the order of the log.
    by_key: BTreeMap<RecordKey, Vec<(i64, StoredOffset)>>,
    by_producer: BTreeMap<i64, BTreeSet<RecordKey>>,
    /// How many transactional records of a key are not committed yet.
    writing: BTreeMap<RecordKey, usize>,
    /// Their memory. Otherwise a slow disk would admit commits beyond the limit.
    writing_bytes: usize,
    /// The memory of each producer's offsets until its marker, and the sum.
    bytes_by_producer: BTreeMap<i64, usize>,
    bytes: usize,
    /// By producer, until its marker. They include the groups that the marker would create.
    charges: BTreeMap<i64, GroupCharges>,
    /// The sum of those groups.
    new_groups: usize,
}

/// A pending offset in both tables, without its texts.
const PENDING_OFFSET_BYTES: usize = 640;

fn pending_bytes(key: &RecordKey, offset: &StoredOffset) -> usize {
    PENDING_OFFSET_BYTES + key.group().len() + offset.metadata.len()
}

impl PendingOffsets {
    pub fn heap_bytes(&self) -> usize {
        self.bytes + self.writing_bytes
    }

    pub fn new_groups(&self) -> usize {
        self.new_groups
    }

    /// Ends the charges of a transaction, and returns who has paid them.
    fn refund(&mut self, producer: i64) -> Option<Account> {
        let charges = self.charges.remove(&producer)?;
        self.new_groups -= charges.groups.amount();
        Some(charges.account().clone())
    }

    fn add(&mut self, producer: i64, key: RecordKey, offset: StoredOffset) {
        if self
            .by_producer
            .entry(producer)
            .or_default()
            .insert(key.clone())
        {
            let bytes = pending_bytes(&key, &offset);
            *self.bytes_by_producer.entry(producer).or_default() += bytes;
            self.bytes += bytes;
            if let Some(charges) = self.charges.get_mut(&producer) {
                charges.bytes.add(bytes);
            }
        }
        let pending = self.by_key.entry(key).or_default();
        pending.retain(|it| it.0 != producer);
        pending.push((producer, offset));
    }

    /// The keys that a producer's marker resolves.
    fn take_keys(&mut self, producer: i64) -> BTreeSet<RecordKey> {
        self.bytes -= self.bytes_by_producer.remove(&producer).unwrap_or(0);
        self.by_producer.remove(&producer).unwrap_or_default()
    }

    /// Whether a transaction may still change the key.
    pub fn has(&self, key: &RecordKey) -> bool {
        self.by_key.contains_key(key) || self.writing.contains_key(key)
    }

    /// All such keys, some of them twice.
    pub fn keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.by_key.keys().chain(self.writing.keys())
    }

    /// The same for one group.
    pub fn keys_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a RecordKey> {
        let first = RecordKey::Offset {
            group: group.into(),
            topic: "".into(),
            partition: i32::MIN,
        };
        let is_its = move |key: &&RecordKey| **key.group() == *group;
        self.by_key
            .range(&first..)
            .map(|it| it.0)
            .take_while(is_its)
            .chain(
                self.writing
                    .range(&first..)
                    .map(|it| it.0)
                    .take_while(is_its),
            )
    }

    /// Counts offsets that are not durable yet, for the node and for the producer's party.
    pub fn begin_write(
        &mut self,
        producer: i64,
        offsets: Vec<(RecordKey, StoredOffset)>,
    ) -> Transactional {
        let mut bytes = 0;
        for (key, offset) in &offsets {
            bytes += pending_bytes(key, offset);
            *self.writing.entry(key.clone()).or_default() += 1;
        }
        self.writing_bytes += bytes;

        // The write has its own charge, because an earlier marker may end those of the producer.
        let payer = self.charges.get(&producer).map(GroupCharges::account);
        let charge = payer.map(|it| it.charge(Resource::GroupBytes, bytes));
        Transactional::Offsets(producer, offsets, charge)
    }

    /// A write is committed, or has failed.
    pub fn end_write(&mut self, write: &mut Transactional) {
        let Transactional::Offsets(_, offsets, charge) = write else {
            return;
        };
        *charge = None;

        for (key, offset) in offsets {
            self.writing_bytes -= pending_bytes(key, offset);
            let count = self.writing.get_mut(key).expect("its write has begun");
            *count -= 1;
            if *count == 0 {
                self.writing.remove(key);
            }
        }
    }

    /// The key has a later record outside of any transaction.
    pub fn supersede(&mut self, key: impl FnOnce() -> RecordKey) {
        if !self.by_key.is_empty() {
            self.by_key.remove(&key());
        }
    }

    /// Returns the offset that becomes visible.
    fn resolve(&mut self, key: &RecordKey, marker: Marker) -> Option<StoredOffset> {
        let pending = self.by_key.get_mut(key)?;
        let at = pending.iter().position(|it| it.0 == marker.producer.id)?;
        let commits = marker.outcome == Outcome::Commit || mutant("T22");
        let offset = pending.drain(if commits { 0 } else { at }..=at).next_back();
        if pending.is_empty() {
            self.by_key.remove(key);
        }
        offset.filter(|_| commits).map(|it| it.1)
    }
}

impl Records {
    /// Tombstones for pending offsets, which a marker then no longer brings back.
    pub(crate) fn remove_pending<'a>(&mut self, keys: impl Iterator<Item = &'a RecordKey>) {
        for key in keys {
            if let RecordKey::Offset {
                group,
                topic,
                partition,
            } = key
            {
                self.offset(group, topic, *partition, None);
            }
        }
    }
}

impl Partition {
    /// A party is about to commit offsets of a group in a transaction.
    pub(crate) fn charge_transaction(&mut self, producer: i64, group: &str, account: &Account) {
        let pending = &mut self.pending_offsets;
        let is_new = !self.groups.contains_key(group) && pending.keys_of(group).next().is_none();

        let charges = pending
            .charges
            .entry(producer)
            .or_insert_with(|| GroupCharges::new(account, 0));
        charges.groups.add(is_new.into());
        pending.new_groups += usize::from(is_new);
    }

    /// The next committed batch of the log is this one.
    pub(crate) fn apply_transactional(&mut self, batch: Transactional) {
        match batch {
            Transactional::Offsets(producer, offsets, _) => {
                for (key, offset) in offsets {
                    self.pending_offsets.add(producer, key, offset);
                }
            }
            Transactional::Marker(marker) => {
                let payer = self.pending_offsets.refund(marker.producer.id);
                for key in self.pending_offsets.take_keys(marker.producer.id) {
                    if let (
                        Some(offset),
                        RecordKey::Offset {
                            group,
                            topic,
                            partition,
                        },
                    ) = (self.pending_offsets.resolve(&key, marker), &key)
                    {
                        self.change_offset((group, topic, *partition), |slot| {
                            slot.set_durable(offset)
                        });
                        self.note_last(|| key.clone());
                        if let Some(account) = &payer {
                            self.charge_group(group, account);
                        }
                    }
                }
            }
        }
    }
}

/// A producer need not name a member. One that it names may commit during a rebalance too.
pub(crate) fn validate_member(
    group: Option<&Group>,
    request: &CommitRequest,
    topics: &Topics,
) -> Result<(), ErrorCode> {
    let identity = &request.identity;
    let checked = match group {
        Some(group) if group.kind() == Some(GroupKind::Share) => Err(ErrorCode::GroupIdNotFound),
        _ if identity.generation < 0 && identity.member.is_empty() => Ok(()),
        None => Err(ErrorCode::IllegalGeneration),
        Some(group) => group.validate_commit(request, topics),
    };
    match checked {
        Err(ErrorCode::StaleMemberEpoch) => Err(ErrorCode::IllegalGeneration),
        Err(ErrorCode::RebalanceInProgress) => Ok(()),
        other => other,
    }
}

impl Coordinator {
    /// The host has appended a marker, and reports its commit or failure as that of the returned write.
    /// `None` for a partition that will find the marker while it loads.
    pub fn marker_appended(&mut self, partition: u32, marker: Marker) -> Option<WriteId> {
        Some(
            self.partitions
                .get_mut(&partition)
                .filter(|it| it.phase == Phase::Active)?
                .note_marker(marker),
        )
    }
}
