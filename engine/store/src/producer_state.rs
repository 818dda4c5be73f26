//! What a partition remembers of idempotent producers (KIP-98): the last five batches of each
//! producer id, to answer a resent batch with its original offset and to refuse a gap.
//!
//! The caller decides about an unknown producer id, whose state may have expired (KIP-360). The table
//! is bounded; those go first whose last batch lies furthest back in the log.
//!
//! The table follows from the batches of the log and nothing else, so that a replica that takes over
//! knows what the leader knew: what is noted of batches that are not committed can be taken back exactly.
//! There is one exception. A producer that was silent for long expires by the clock of each replica, or
//! is evicted when its node is short of memory (`producer_memory`).
//!
//! The table also carries the partition's `transactions`, which are saved and truncated with it.

use crate::transactions::{Event, Transactions};

mod eviction;
mod incomplete;
mod pages;
mod payers;
mod repaired;
mod saved;
mod undo;

use highwater_base::gap::is_filler;
use highwater_base::limits::{PRODUCER_BATCHES_MAX, PRODUCERS_PER_PARTITION_MAX};
use highwater_base::mutants::mutant;
use highwater_base::record_batch::ATTRIBUTE_CONTROL;
use highwater_base::{BatchHeader, Offset, Timestamp};

pub(crate) use eviction::PRODUCER_BYTES;
pub(crate) use pages::Pages;
use pages::ProducerMap;
pub(crate) use saved::Saved;
use undo::{Before, Noted, UndoLog};

/// Batches kept of a producer, and so saved: one more than the window.
const SLOTS: usize = PRODUCER_BATCHES_MAX + 1;
/// Producers forgotten at once when the table is full.
const FORGOTTEN_AT_ONCE: usize = PRODUCERS_PER_PARTITION_MAX / 20;
/// Producers that one call of [`ProducerTable::expire`] forgets.
const EXPIRED_AT_ONCE: usize = 1024;

/// How long after recovery no producer expires.
const RESEND_GRACE_MS: i64 = 15 * 60 * 1000;

/// One appended batch of a producer.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct ProducerBatch {
    pub epoch: i16,
    pub first_sequence: i32,
    pub last_sequence: i32,
    pub base_offset: i64,
    /// Its largest timestamp, which is the time of its append where the topic has it so; -1 unknown.
    pub max_timestamp: Timestamp,
}

impl ProducerBatch {
    /// `None` for a batch without a sequence.
    fn of(header: &BatchHeader, base_offset: Offset) -> Option<ProducerBatch> {
        let has_sequence = header.base_sequence >= 0 && header.attributes & ATTRIBUTE_CONTROL == 0;
        has_sequence.then(|| ProducerBatch {
            epoch: header.producer_epoch,
            first_sequence: header.base_sequence,
            last_sequence: sequence_plus(header.base_sequence, header.last_offset_delta),
            base_offset: base_offset.0,
            max_timestamp: header.max_timestamp,
        })
    }

    /// Whether all sequences of another batch of the same epoch come before this one. The sequences of an
    /// epoch have no gaps, so that batch is stored. They wrap, but each has taken an offset.
    fn follows(&self, header: &BatchHeader) -> bool {
        let distance = i64::from(self.first_sequence) - i64::from(header.base_sequence);
        let distance = distance.rem_euclid(1 << 31);
        distance > i64::from(header.last_offset_delta) && distance <= self.base_offset.min(1 << 30)
    }

    /// As many offsets as sequences.
    fn last_offset(&self) -> i64 {
        let wrapped = i64::from(i32::MAX) + 1;
        let records = i64::from(self.last_sequence) - i64::from(self.first_sequence);
        self.base_offset + records.rem_euclid(wrapped)
    }
}

/// A producer id's last batches, newest last.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Producer {
    pub producer_id: i64,
    pub epoch: i16,
    /// When it was last used, in wall time: decides expiry, never correctness.
    pub last_used_ms: i64,
    pub count: u8,
    pub batches: [ProducerBatch; SLOTS],
}

/// What an append of a batch would be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProducerVerdict {
    Fresh,
    /// The table has no batch of this producer, and has room for it.
    Unknown,
    /// It is in the log already, from `base_offset` on. For a batch older than the window that is -1, and
    /// `next_offset` is where the window begins.
    Duplicate {
        base_offset: Offset,
        next_offset: Offset,
        max_timestamp: Timestamp,
    },
    OutOfOrderSequence {
        expected: i32,
        found: i32,
    },
    InvalidProducerEpoch {
        current: i16,
        found: i16,
    },
    /// The table is full of producers with batches that are not committed yet.
    TooMany,
}

/// At which sequence a log accepts the first batch of a producer that it does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownProducers {
    StartAtZero,
    /// The caller knows that the producer has no earlier batch pending.
    StartAnywhere,
}

/// What a batch has made of its producer in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    Known,
    Added,
    AddedByMarker,
    /// The table had the producer without a batch, usually from a marker.
    FirstBatch,
}

/// All producers of one partition.
#[derive(Clone, Debug, Default)]
pub struct ProducerTable {
    producers: ProducerMap,
    ages: eviction::Ages,
    /// Batches from here on may be taken back.
    committed: Offset,
    /// Batches from here on were lost unseen: a producer last seen earlier may have a gap.
    unseen_from: Option<Offset>,
    /// Where the last gap begins that this process has seen. It may have swallowed markers.
    pub(crate) gap_at: Offset,
    undo: UndoLog,
    pub(crate) saved: Saved,
    /// Only in a log with transactional batches.
    pub(crate) transactions: Option<Box<Transactions>>,
}

/// Tables are equal when they know the same of the same producers.
impl PartialEq for ProducerTable {
    fn eq(&self, other: &ProducerTable) -> bool {
        self.producers == other.producers
    }
}

/// The sequence `delta` after `sequence`; sequences wrap from 2^31-1 to 0.
#[must_use]
pub fn sequence_plus(sequence: i32, delta: i32) -> i32 {
    ((i64::from(sequence) + i64::from(delta)) % (i64::from(i32::MAX) + 1)) as i32
}

impl Producer {
    pub(crate) fn window(&self) -> &[ProducerBatch] {
        let count = usize::from(self.count).min(SLOTS);
        &self.batches[..count]
    }

    /// The last offset that it wrote, -1 when that is not known.
    fn last_offset(&self) -> i64 {
        self.window().last().map_or(-1, ProducerBatch::last_offset)
    }

    fn push(&mut self, batch: ProducerBatch) {
        let count = usize::from(self.count).min(SLOTS);
        if count == SLOTS {
            self.batches.copy_within(1.., 0);
            self.batches[SLOTS - 1] = batch;
        } else {
            self.batches[count] = batch;
            self.count = (count + 1) as u8;
        }
    }

    fn judge(&self, header: &BatchHeader) -> ProducerVerdict {
        let found = header.base_sequence;
        if header.producer_epoch < self.epoch {
            return ProducerVerdict::InvalidProducerEpoch {
                current: self.epoch,
                found: header.producer_epoch,
            };
        }
        if found < 0 || header.attributes & ATTRIBUTE_CONTROL != 0 {
            return ProducerVerdict::Fresh;
        }
        if header.producer_epoch > self.epoch {
            return match found {
                0 => ProducerVerdict::Fresh,
                _ => ProducerVerdict::OutOfOrderSequence { expected: 0, found },
            };
        }
        let last = self.window().last().filter(|it| it.epoch == self.epoch);
        let expected = last.map(|it| sequence_plus(it.last_sequence, 1));
        if expected == Some(found) {
            return ProducerVerdict::Fresh;
        }
        let last_sequence = sequence_plus(found, header.last_offset_delta);
        let window_batches = PRODUCER_BATCHES_MAX - usize::from(mutant("S06"));
        let recent = self.window().iter().rev().take(window_batches);
        let mut recent = recent.filter(|batch| batch.epoch == header.producer_epoch);
        for batch in recent.clone() {
            if batch.first_sequence == found && batch.last_sequence == last_sequence {
                return ProducerVerdict::Duplicate {
                    base_offset: Offset(batch.base_offset),
                    next_offset: Offset(batch.last_offset() + 1),
                    max_timestamp: batch.max_timestamp,
                };
            }
        }
        if let Some(oldest) = recent.nth(window_batches - 1)
            && oldest.follows(header)
            && !mutant("B58")
        {
            return ProducerVerdict::Duplicate {
                base_offset: Offset(-1),
                next_offset: Offset(oldest.base_offset),
                max_timestamp: -1,
            };
        }
        match expected {
            Some(expected) => ProducerVerdict::OutOfOrderSequence { expected, found },
            None if found == 0 || mutant("T06") => ProducerVerdict::Fresh,
            // Only markers are known of it.
            None if self.count == 0 => ProducerVerdict::Unknown,
            // A marker has raised its epoch.
            None => ProducerVerdict::OutOfOrderSequence { expected: 0, found },
        }
    }
}

fn has_open(transactions: Option<&Transactions>, producer: &Producer) -> bool {
    transactions.is_some_and(|it| it.open_epoch(producer.producer_id).is_some()) && !mutant("T05")
}

impl ProducerTable {
    /// Judges a batch with a producer id.
    #[must_use]
    pub fn judge(&self, header: &BatchHeader) -> ProducerVerdict {
        let has_room = || {
            let is_committed = |it: &(i64, i64)| it.0 < self.committed.0;
            self.producers.len() < PRODUCERS_PER_PARTITION_MAX
                || self.first_to_go().iter().all(is_committed)
        };
        match self.producers.get(&header.producer_id) {
            Some(producer) => match producer.judge(header) {
                ProducerVerdict::OutOfOrderSequence { .. }
                    if self
                        .unseen_from
                        .is_some_and(|it| producer.last_offset() < it.0) =>
                {
                    ProducerVerdict::Unknown
                }
                verdict => verdict,
            },
            None if has_room() => ProducerVerdict::Unknown,
            None => ProducerVerdict::TooMany,
        }
    }

    /// Notes a batch that was appended at `base_offset`, or was found in the log: `header` has the
    /// timestamp that the log has.
    pub fn note(
        &mut self,
        header: &BatchHeader,
        base_offset: Offset,
        now_ms: Timestamp,
    ) -> Arrival {
        let may_be_taken_back = base_offset >= self.committed;
        let (producer, before) = match self.producers.get_mut(&header.producer_id) {
            Some(producer) => {
                let before = Before::of(producer);
                (producer, Some(before))
            }
            None => {
                if self.is_empty() {
                    self.saved.note(base_offset);
                }
                if self.producers.len() >= PRODUCERS_PER_PARTITION_MAX {
                    let forgotten = self.forget_first_to_go();
                    if may_be_taken_back {
                        self.undo.note_forgotten(base_offset.0, forgotten);
                    }
                }
                let producer = Producer {
                    producer_id: header.producer_id,
                    epoch: header.producer_epoch,
                    last_used_ms: now_ms,
                    count: 0,
                    batches: Default::default(),
                };
                (self.producers.insert(producer), None)
            }
        };
        if may_be_taken_back {
            self.undo.note(Noted {
                base_offset: base_offset.0,
                producer_id: header.producer_id,
                before,
            });
        }
        producer.epoch = producer.epoch.max(header.producer_epoch);
        producer.last_used_ms = now_ms;
        if let Some(batch) = ProducerBatch::of(header, base_offset) {
            producer.push(batch);
        } else if is_filler(header) {
            self.note_gap(base_offset);
            return before.map_or(Arrival::AddedByMarker, |_| Arrival::Known);
        }

        match before {
            Some(before) if before.count == 0 && producer.count > 0 => Arrival::FirstBatch,
            Some(_) => Arrival::Known,
            None if header.is_control() => Arrival::AddedByMarker,
            None => Arrival::Added,
        }
    }

    /// Notes a transactional batch, beside [`ProducerTable::note`].
    pub(crate) fn note_event(&mut self, event: Event) -> &mut Transactions {
        let transactions = self.transactions.get_or_insert_default();
        transactions.note(event);
        transactions
    }

    pub(crate) fn epoch_of(&self, producer_id: i64) -> Option<i16> {
        self.producers.get(&producer_id).map(|it| it.epoch)
    }

    /// Notes a batch that recovery found in the log. When its producer was last used, the batch's own
    /// time has to tell.
    pub fn replay(&mut self, header: &BatchHeader, base_offset: Offset, now_ms: Timestamp) {
        self.note(header, base_offset, header.max_timestamp.min(now_ms));
    }

    /// Batches in front of an offset are never taken back; those from it on may be.
    pub fn commit(&mut self, upto: Offset) {
        self.committed = upto;
        self.undo.forget_below(upto.0);
    }

    /// After recovery nobody expires at once, however old the batches say they are: a producer may
    /// just be sending again what it was not answered before the crash.
    pub fn keep_for_resends(&mut self, now_ms: Timestamp, expiration_ms: i64) {
        self.note_recovered(now_ms);
        let idle_ms_max = expiration_ms.saturating_sub(RESEND_GRACE_MS).max(0);
        let used_at_least_ms = now_ms.saturating_sub(idle_ms_max);
        self.producers.update_all(|producer| {
            producer.last_used_ms = producer.last_used_ms.max(used_at_least_ms);
        });
    }

    /// Forgets every producer. A snapshot that is on its way still ends.
    pub fn forget_all(&mut self) {
        *self = ProducerTable {
            saved: std::mem::take(&mut self.saved),
            ..ProducerTable::default()
        };
    }

    /// Keeps only the batches before `offset`; replaying the log from there restores the rest.
    pub fn retain_before(&mut self, offset: Offset) {
        if let Some(transactions) = &mut self.transactions {
            transactions.keep_only_coordinator_epochs();
        }
        self.producers.remove_if(usize::MAX, |producer| {
            let first = producer.window().first();
            first.is_some_and(|it| it.base_offset >= offset.0)
        });
        self.producers.update_all(|producer| {
            let window = producer.window();
            let kept = window.partition_point(|it| it.base_offset < offset.0);
            if kept == window.len() {
                return;
            }
            producer.batches[kept..].fill(ProducerBatch::default());
            producer.count = kept as u8;
            producer.epoch = producer.batches[kept.saturating_sub(1)].epoch;
        });
    }

    /// Takes back every batch from `from` on.
    pub fn cut(&mut self, from: Offset) {
        assert!(self.committed <= from, "what is committed is never cut");
        if let Some(transactions) = &mut self.transactions {
            transactions.cut(from);
        }
        while let Some((noted, displaced)) = self.undo.pop_from(from.0) {
            match (&noted.before, self.producers.get_mut(&noted.producer_id)) {
                (Some(before), Some(producer)) if !mutant("S61") => before.restore(producer),
                (_, Some(_)) => {
                    self.producers.remove(&noted.producer_id);
                }
                // It has expired since: without a sequence it has no batch that would keep it.
                (_, None) => {}
            }
            for producer in displaced {
                self.producers.insert(producer);
            }
        }
    }

    /// Forgets producers not used for `expiration_ms`, except those with uncommitted batches or an open
    /// transaction. Returns true if another call may find more.
    pub fn expire(&mut self, now_ms: Timestamp, expiration_ms: i64) -> bool {
        let expired = self.producers.remove_if(EXPIRED_AT_ONCE, |producer| {
            now_ms.saturating_sub(producer.last_used_ms) >= expiration_ms
                && producer.last_offset() < self.committed.0
                && !has_open(self.transactions.as_deref(), producer)
        });
        self.release_memory();
        self.transactions.take_if(|it| it.is_empty());
        expired == EXPIRED_AT_ONCE
    }

    /// Whose last batches lie furthest back, as those offsets and their ids: they go together when the
    /// table is full.
    fn first_to_go(&self) -> Vec<(i64, i64)> {
        let producers = self.producers.values();
        let mut last: Vec<(i64, i64)> = producers
            .map(
                |producer| match has_open(self.transactions.as_deref(), producer) {
                    true => (i64::MAX, producer.producer_id),
                    false => (producer.last_offset(), producer.producer_id),
                },
            )
            .collect();
        last.select_nth_unstable(FORGOTTEN_AT_ONCE);
        last.truncate(FORGOTTEN_AT_ONCE);
        last
    }

    fn forget_first_to_go(&mut self) -> Vec<Producer> {
        // What the previous call left. A truncation may still bring back the producers of this one.
        self.drop_epochs_of_removed();

        let gone = self.first_to_go().into_iter();
        gone.filter_map(|(_, producer_id)| self.producers.remove(&producer_id))
            .collect()
    }

    /// The producers as they are now, whatever becomes of the table.
    pub(crate) fn freeze(&self) -> Pages {
        self.producers.pages().clone()
    }

    /// All producers in id order, for a snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Vec<Producer> {
        let mut producers: Vec<Producer> = self.producers.values().cloned().collect();
        producers.sort_unstable_by_key(|producer| producer.producer_id);
        producers
    }

    /// The table of a snapshot; entries beyond the bound or with a bad count are left out.
    #[must_use]
    pub fn from_snapshot(producers: Vec<Producer>) -> ProducerTable {
        let kept = producers
            .into_iter()
            .filter(|producer| usize::from(producer.count) <= SLOTS)
            .take(PRODUCERS_PER_PARTITION_MAX);
        let mut table = ProducerTable::default();
        for producer in kept {
            table.producers.insert(producer);
        }
        table
    }

    /// Producers remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether none is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.transactions.is_none()
    }
}

#[cfg(test)]
mod tests;
