//! The transactions of a log, as the rest of the store and its host see them.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::transaction::ProducerEpoch;
use highwater_base::{Offset, Timestamp};

use super::{AbortedRange, Event, OpenTransaction, Transactions};
use crate::StoreEvent;
use crate::log::{Log, LogId};
use crate::store::Store;

/// What the end of a log says about one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerStatus {
    /// Its latest epoch; -1 if it is unknown.
    pub epoch: i16,
    /// The epoch of its open transaction.
    pub open_epoch: Option<i16>,
    /// Of its last marker; -1 without one.
    pub coordinator_epoch: i32,
}

/// A row of DescribeProducers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescribedProducer {
    pub producer: ProducerEpoch,
    pub last_sequence: i32,
    pub last_timestamp: Timestamp,
    pub coordinator_epoch: i32,
    pub open_since: Option<Offset>,
}

/// A transaction without a marker at the end of the log, whether or not its batches are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnmarkedTransaction {
    /// Of its last batch.
    pub producer: ProducerEpoch,
    pub first_offset: Offset,
}

impl UnmarkedTransaction {
    fn of(open: &OpenTransaction) -> UnmarkedTransaction {
        UnmarkedTransaction {
            producer: ProducerEpoch::new(open.producer_id, open.epoch),
            first_offset: Offset(open.first_offset),
        }
    }

    /// The producer's transaction after its next batch.
    fn after(before: Option<UnmarkedTransaction>, event: &Event) -> Option<UnmarkedTransaction> {
        event.marker.is_none().then(|| UnmarkedTransaction {
            producer: event.producer,
            first_offset: before.map_or(event.offset, |it| it.first_offset),
        })
    }
}

impl Log {
    #[inline]
    pub(crate) fn transactions(&self) -> Option<&Transactions> {
        self.producers.as_ref()?.transactions.as_deref()
    }

    /// Whether a start has to replay the log. No snapshot says that a transaction spans a gap.
    pub(crate) fn forbids_snapshots(&self) -> bool {
        let gap_at = self.producers.as_ref().map_or(Offset::ZERO, |it| it.gap_at);
        let spans_gap = self
            .transactions()
            .is_some_and(|it| it.has_open_before(gap_at));
        self.holes.forbid_snapshots() || spans_gap && !mutant("J27")
    }

    pub(crate) fn transactions_mut(&mut self) -> Option<&mut Transactions> {
        self.producers.as_mut()?.transactions.as_deref_mut()
    }

    /// Follows the log start, before the holes do.
    pub(crate) fn trim_transactions(&mut self) {
        let start = self.ends.start();
        let is_hole_deleted = self.holes.replayed_upto(start) < start;
        if let Some(transactions) = self.transactions_mut() {
            if is_hole_deleted {
                transactions.abort_before(start);
            }
            transactions.trim(start);
        }
    }
}

impl Store {
    /// The last stable offset: every transaction with a batch before it has a committed marker.
    #[must_use]
    #[inline]
    pub fn stable_end(&self, log: LogId) -> Offset {
        let state = &self.logs[log];
        let committed = state.ends.committed().offset;
        let undecided = state.transactions().and_then(Transactions::first_undecided);
        undecided.map_or(committed, |it| it.max(state.ends.start()).min(committed))
    }

    /// The aborted transactions that overlap the stable offsets `from..to`.
    pub fn aborted_in(
        &self,
        log: LogId,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = &AbortedRange> {
        self.logs[log]
            .transactions()
            .into_iter()
            .flat_map(move |it| it.aborted_in(from, to))
    }

    /// How many aborted transactions the log retains.
    #[must_use]
    #[inline]
    pub fn aborted_count(&self, log: LogId) -> usize {
        self.logs[log]
            .transactions()
            .map_or(0, |it| it.aborted.len())
    }

    /// Whether the log remembers a transaction, or a producer that has begun or ended one in it.
    #[must_use]
    pub fn has_transactions(&self, log: LogId) -> bool {
        self.logs[log]
            .transactions()
            .is_some_and(|it| !it.is_empty())
    }

    /// The transactions that hold back the last stable offset, oldest first.
    pub fn open_transactions(&self, log: LogId) -> impl Iterator<Item = &OpenTransaction> {
        self.logs[log]
            .transactions()
            .into_iter()
            .flat_map(|it| it.oldest.iter().map(|(_, id)| &it.open[id]))
    }

    /// The transaction that a producer has open at the end of the log.
    #[must_use]
    pub fn unmarked_transaction(
        &self,
        log: LogId,
        producer_id: i64,
    ) -> Option<UnmarkedTransaction> {
        let all = self.logs[log].transactions()?;
        let applied = all.open.get(&producer_id).map(UnmarkedTransaction::of);
        let events = all
            .pending
            .iter()
            .filter(|it| it.producer.id == producer_id);
        events.fold(applied, UnmarkedTransaction::after)
    }

    /// All transactions that are open at the end of the log, by producer id.
    #[must_use]
    pub fn unmarked_transactions(&self, log: LogId) -> BTreeMap<i64, UnmarkedTransaction> {
        let applied = self.open_transactions(log);
        let mut unmarked =
            BTreeMap::from_iter(applied.map(|it| (it.producer_id, UnmarkedTransaction::of(it))));
        for event in self.logs[log]
            .transactions()
            .iter()
            .flat_map(|it| &it.pending)
        {
            let after = UnmarkedTransaction::after(unmarked.remove(&event.producer.id), event);
            unmarked.extend(after.map(|it| (it.producer.id, it)));
        }
        unmarked
    }

    /// A transaction that began before this offset and is still open may have lost its marker to a gap.
    #[must_use]
    #[inline]
    pub fn last_gap(&self, log: LogId) -> Offset {
        self.logs[log]
            .producers
            .as_ref()
            .map_or(Offset::ZERO, |it| it.gap_at)
    }

    /// The end of the last hole that may hide markers.
    #[must_use]
    pub fn unreplayed_end(&self, log: LogId) -> Option<Offset> {
        self.logs[log]
            .holes
            .unreplayed()
            .last()
            .map(|it| Offset(it.to))
    }

    #[must_use]
    pub fn producer_status(&self, log: LogId, producer_id: i64) -> ProducerStatus {
        let (table, transactions) = (
            self.logs[log].producers.as_ref(),
            self.logs[log].transactions(),
        );
        ProducerStatus {
            epoch: table.and_then(|it| it.epoch_of(producer_id)).unwrap_or(-1),
            open_epoch: transactions.and_then(|it| it.open_epoch(producer_id)),
            coordinator_epoch: transactions.map_or(-1, |it| it.coordinator_epoch(producer_id)),
        }
    }

    /// All producers that the log remembers, by id.
    #[must_use]
    pub fn describe_producers(&self, log: LogId) -> Vec<DescribedProducer> {
        let transactions = self.logs[log].transactions();
        let producers = self.logs[log].producers.iter().flat_map(|it| it.snapshot());
        producers
            .filter(|it| it.producer_id >= 0)
            .map(|it| {
                let last = it.window().last().filter(|last| last.epoch == it.epoch);
                let open = transactions.and_then(|all| all.open.get(&it.producer_id));
                DescribedProducer {
                    producer: ProducerEpoch::new(it.producer_id, it.epoch),
                    last_sequence: last.map_or(-1, |last| last.last_sequence),
                    last_timestamp: last.map_or(it.last_used_ms, |last| last.max_timestamp),
                    coordinator_epoch: transactions
                        .map_or(-1, |all| all.coordinator_epoch(it.producer_id)),
                    open_since: open.map(|open| Offset(open.first_offset)),
                }
            })
            .collect()
    }

    /// The end of the last hole, if an operator has accepted its loss.
    #[must_use]
    pub fn accepted_loss_end(&self, log: LogId) -> Option<Offset> {
        self.logs[log].holes.accepted_end()
    }

    /// An operator accepts that the holes stay. Transactions whose markers they may hide are aborted. The
    /// log takes the markers of the others, so that the last stable offset and compaction pass the holes.
    /// The host handles the returned event like any other.
    #[must_use]
    pub fn abort_transactions_at_holes(&mut self, log: LogId) -> Option<StoreEvent> {
        let stable = self.stable_end(log);
        let state = &mut self.logs[log];
        if state.holes.accept() {
            // No corrupt file is written to.
            state.segments.close_active();
        }
        for hole in state.holes.take_unreplayed() {
            if let Some(transactions) = state.transactions_mut() {
                transactions.abort_before(Offset(hole.to));
            }
        }
        state.note_committed();
        self.stable_end_event(log, stable)
    }

    /// The event that wakes the log's readers, if its last stable offset has moved from `before`.
    pub(crate) fn stable_end_event(&self, log: LogId, before: Offset) -> Option<StoreEvent> {
        (self.stable_end(log) != before).then_some(StoreEvent::Located { log })
    }
}
