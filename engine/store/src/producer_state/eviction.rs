//! The memory of one producer table, and which of its producers may be evicted.

use highwater_base::Timestamp;
use highwater_base::account::Account;
use highwater_base::mutants::mutant;

use super::payers::Payment;
use super::{Producer, ProducerTable, has_open};
use crate::producer_memory::Footprint;
use crate::transactions::TRANSACTIONAL_BYTES;

/// A producer, its share of a page, and its slots in a map that is at least a quarter full.
pub(crate) const PRODUCER_BYTES: usize = size_of::<Producer>() + 16 + 64;
/// One call evicts up to one in so many producers, which pays for examining all of them.
const EVICTED_ONE_IN: usize = 16;
/// So many of the last writers of a recovered log count as used at the recovery. The replay only knows the
/// timestamps of their records, which may be old although the producer is about to retry.
const LAST_WRITERS: usize = 16;

/// What eviction knows about the ages in a table.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ages {
    /// No producer that could be evicted at the last examination was used before.
    idle_since_ms: Timestamp,
    recovered_ms: Timestamp,
    /// The last offset of the earliest of the [`LAST_WRITERS`].
    last_writers_from: i64,
}

impl ProducerTable {
    pub(crate) fn footprint(&self) -> Footprint {
        let mut footprint = self
            .transactions
            .as_ref()
            .map(|it| it.footprint())
            .unwrap_or_default();
        footprint.producers += self.producers.len() * PRODUCER_BYTES;
        footprint
    }

    /// The producer's part of the footprint.
    fn bytes_of(&self, producer_id: i64) -> u16 {
        let transactions = self.transactions.as_ref();
        match transactions.is_some_and(|it| it.knows(producer_id)) {
            true => (PRODUCER_BYTES + TRANSACTIONAL_BYTES) as u16,
            false => PRODUCER_BYTES as u16,
        }
    }

    /// The party pays for the producer until the table forgets it, unless another party does already.
    pub(crate) fn charge(&mut self, producer_id: i64, account: &Account) {
        let bytes = self.bytes_of(producer_id);
        self.producers.charge(&producer_id, account, bytes);
    }

    /// Whether the producer has grown since a party paid for it.
    pub(crate) fn is_underpaid(&self, producer_id: i64) -> bool {
        let payment = self.producers.payment(&producer_id);
        payment.is_some_and(|it| it.is_made() && it.bytes < self.bytes_of(producer_id))
    }

    pub(crate) fn is_paid(&self, producer_id: i64) -> bool {
        let payment = self.producers.payment(&producer_id);
        payment.is_some_and(Payment::is_made)
    }

    /// A marker does not admit its producer. Any other batch shows that a leader has.
    pub(crate) fn set_admitted(&mut self, producer_id: i64, is_admitted: bool) {
        self.producers.set_owed(&producer_id, !is_admitted);
    }

    pub(crate) fn has_admitted(&self, producer_id: i64) -> bool {
        let payment = self.producers.payment(&producer_id);
        payment.is_some_and(|it| it != Payment::OWED)
    }

    /// The parties that pay for any of its producers.
    pub(crate) fn payers(&self) -> impl Iterator<Item = &Account> {
        self.producers.payers()
    }

    pub(crate) fn idle_since_ms(&self) -> Timestamp {
        self.ages.idle_since_ms
    }

    pub(super) fn note_recovered(&mut self, now_ms: Timestamp) {
        let mut offsets = Vec::from_iter(self.producers.values().map(|it| it.last_offset()));
        offsets.sort_unstable();
        let first = offsets.get(offsets.len().saturating_sub(LAST_WRITERS));
        self.ages.last_writers_from = first.copied().unwrap_or(i64::MAX);
        self.ages.recovered_ms = now_ms;
    }

    /// The producers that have neither an uncommitted batch nor an open transaction, as their last use,
    /// last offset and id.
    fn evictable(&self) -> Vec<(Timestamp, i64, i64)> {
        let producers = self.producers.values().filter(|it| {
            let is_needed =
                it.last_offset() >= self.committed.0 || has_open(self.transactions.as_deref(), it);
            it.producer_id >= 0 && (!is_needed || mutant("M03"))
        });
        Vec::from_iter(producers.map(|it| {
            let used_ms = if it.last_offset() >= self.ages.last_writers_from {
                it.last_used_ms.max(self.ages.recovered_ms)
            } else {
                it.last_used_ms
            };
            (used_ms, it.last_offset(), it.producer_id)
        }))
    }

    /// Evicts some of the longest idle producers that were last used by `until_ms`, unless another table
    /// has an older one, from `other_ms`. Returns the last use of the next one to go.
    pub(crate) fn evict_idle(
        &mut self,
        now_ms: Timestamp,
        other_ms: Timestamp,
        until_ms: Timestamp,
    ) -> Option<Timestamp> {
        let mut idle = self.evictable();
        let count = idle.len().div_ceil(EVICTED_ONE_IN);
        if count < idle.len() {
            idle.select_nth_unstable(count);
            idle.truncate(count + 1);
        }
        idle.sort_unstable();
        let mut evicted = 0;
        if idle
            .first()
            .is_some_and(|(used_ms, ..)| *used_ms <= other_ms)
        {
            evicted = idle[..count].partition_point(|(used_ms, ..)| *used_ms <= until_ms);
            for (.., id) in &idle[..evicted] {
                self.producers.remove(id);
            }
            self.release_memory();
        }
        let next_ms = idle.get(evicted).map(|(used_ms, ..)| *used_ms);
        self.ages.idle_since_ms = next_ms.unwrap_or(now_ms);
        next_ms
    }

    /// Whether the table knows the producer, but no batch of it that has a sequence.
    pub(crate) fn lacks_batches_of(&self, producer_id: i64) -> bool {
        let producer = self.producers.get(&producer_id);
        producer.is_some_and(|it| it.count == 0)
    }

    /// Offset commits have no sequences, so this is also true of a producer between two of them.
    fn seems_marker_only(&self, producer: &Producer) -> bool {
        let lacks_batches = producer.count == 0 || mutant("M17");
        lacks_batches
            && producer.producer_id >= 0
            && !has_open(self.transactions.as_deref(), producer)
    }

    /// The producers of which a snapshot keeps only what their markers say, the longest idle first.
    pub(crate) fn marker_only(&self) -> Vec<i64> {
        let producers = self
            .producers
            .values()
            .filter(|it| self.seems_marker_only(it));
        let mut idle = Vec::from_iter(producers.map(|it| (it.last_used_ms, it.producer_id)));
        idle.sort_unstable();
        Vec::from_iter(idle.into_iter().map(|(_, producer_id)| producer_id))
    }

    /// Returns whether it has forgotten the producer.
    pub(crate) fn forget_if_marker_only(&mut self, producer_id: i64) -> bool {
        let producer = self.producers.get(&producer_id);
        let is_admitted = self.has_admitted(producer_id) && !mutant("M17");
        if is_admitted || !producer.is_some_and(|it| self.seems_marker_only(it)) {
            return false;
        }

        self.producers.remove(&producer_id);
        self.producers.shrink();
        if let Some(transactions) = &mut self.transactions {
            transactions.forget_producer(producer_id);
        }
        true
    }

    /// Frees what removed producers have left.
    pub(super) fn release_memory(&mut self) {
        self.drop_epochs_of_removed();
        self.producers.shrink();
        self.undo.shrink();
    }

    pub(super) fn drop_epochs_of_removed(&mut self) {
        if let Some(transactions) = &mut self.transactions {
            transactions.retain_producers(|id| self.producers.contains_key(&id));
        }
    }
}
