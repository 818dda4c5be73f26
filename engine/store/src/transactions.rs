//! The open and the aborted transactions of one partition. They follow from its batches alone.
//!
//! Each transactional batch is first a *pending* event. It is applied when it is committed and recovery has
//! missed no batch before it. So a truncation only drops events, a repair only inserts them, and consumers
//! never see the effect of a marker that may be lost, or that follows one hidden in a hole.

pub(crate) mod queries;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_base::limits::{
    ABORTED_TRANSACTIONS_PER_PARTITION_MAX, OPEN_TRANSACTIONS_PER_PARTITION_MAX,
};
use highwater_base::mutants::mutant;
use highwater_base::record_batch::BatchHeader;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_base::{Offset, Timestamp};

use crate::producer_memory::Footprint;

/// Entries in the B-trees of [`Transactions`].
const OPEN_BYTES: usize = 128;
const COORDINATOR_EPOCH_BYTES: usize = 32;
/// What a producer counts with in addition, from its first transactional batch on.
pub(crate) const TRANSACTIONAL_BYTES: usize = OPEN_BYTES + COORDINATOR_EPOCH_BYTES;
/// The coordinator epoch of a producer without a marker.
const NO_MARKER: i32 = -1;

/// A transaction without a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct OpenTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// When this replica appended or recovered its first batch.
    pub since_ms: Timestamp,
    pub epoch: i16,
}

/// The batches of one producer between two offsets are aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct AbortedRange {
    pub producer_id: i64,
    pub first_offset: i64,
    pub marker_offset: i64,
    /// No range with a later marker begins before this offset.
    stable_offset: i64,
}

/// A transactional batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub offset: Offset,
    producer: ProducerEpoch,
    at_ms: Timestamp,
    marker: Option<Marker>,
    /// It begins a gap, and stands for the commit markers that were lost there.
    commits_all: bool,
}

impl Event {
    /// `None` for other batches.
    pub fn of(
        header: &BatchHeader,
        marker: Option<Marker>,
        offset: Offset,
        at_ms: Timestamp,
    ) -> Option<Event> {
        let commits_all = highwater_base::gap::is_committing(header);
        let is_event =
            header.is_transactional() && header.is_control() == marker.is_some() || commits_all;
        is_event.then(|| Event {
            offset,
            producer: ProducerEpoch::of(header),
            at_ms,
            marker,
            commits_all,
        })
    }
}

/// The state in a snapshot of producers.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub(crate) struct TransactionsImage {
    open: Vec<OpenTransaction>,
    aborted: Vec<AbortedRange>,
    coordinator_epochs: Vec<(i64, i32)>,
}

/// The aborted ranges that a snapshot leaves to earlier ones, by the offsets of their markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) struct Omitted {
    first_marker: i64,
    last_marker: i64,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transactions {
    /// By producer id.
    open: BTreeMap<i64, OpenTransaction>,
    /// Their first offsets and producer ids.
    oldest: BTreeSet<(i64, i64)>,
    /// In the order of their markers.
    aborted: VecDeque<AbortedRange>,
    /// The ranges before those, while recovery collects them.
    omitted: Option<Omitted>,
    /// Of the last marker of each producer. A producer has an entry from its first transactional batch on.
    coordinator_epochs: BTreeMap<i64, i32>,
    /// In the order of the log.
    pending: VecDeque<Event>,
}

impl Transactions {
    pub fn from_image((image, omitted): (TransactionsImage, Option<Omitted>)) -> Transactions {
        let open: BTreeMap<_, _> = image
            .open
            .into_iter()
            .map(|it| (it.producer_id, it))
            .collect();
        let unmarked = open.keys().map(|id| (*id, NO_MARKER));
        let mut coordinator_epochs = BTreeMap::from_iter(unmarked);
        coordinator_epochs.extend(image.coordinator_epochs);

        Transactions {
            oldest: open
                .values()
                .map(|it| (it.first_offset, it.producer_id))
                .collect(),
            open,
            aborted: image.aborted.into(),
            omitted,
            coordinator_epochs,
            pending: VecDeque::new(),
        }
    }

    /// The state at the end of the log, without the ranges whose markers are before `from`.
    pub fn image(&self, from: Offset) -> (TransactionsImage, Option<Omitted>) {
        let first = self.aborted.partition_point(|it| it.marker_offset < from.0);
        let omitted = first.checked_sub(1).map(|last| Omitted {
            first_marker: self.aborted[0].marker_offset,
            last_marker: self.aborted[last].marker_offset,
        });
        let mut all = Transactions {
            open: self.open.clone(),
            oldest: self.oldest.clone(),
            aborted: self.aborted.range(first..).copied().collect(),
            omitted,
            coordinator_epochs: self.coordinator_epochs.clone(),
            pending: self.pending.clone(),
        };
        all.apply_before(Offset(i64::MAX));
        if mutant("T04") {
            all.aborted.clear();
        }
        let image = TransactionsImage {
            open: all.open.into_values().collect(),
            aborted: all.aborted.into(),
            coordinator_epochs: Vec::from_iter(all.coordinator_epochs),
        };
        (image, omitted)
    }

    /// The last marker from `start` on whose range recovery has yet to find.
    pub fn last_omitted(&self, start: Offset) -> Option<Offset> {
        let omitted = self
            .omitted
            .filter(|it| it.last_marker >= it.first_marker.max(start.0))?;
        Some(Offset(omitted.last_marker))
    }

    /// Takes omitted ranges from an earlier snapshot, if that has the last of them. Returns whether it has.
    pub fn take_omitted_from(&mut self, earlier: &Transactions) -> bool {
        let Some(omitted) = self.omitted else {
            return false;
        };
        let end = earlier
            .aborted
            .partition_point(|it| it.marker_offset <= omitted.last_marker);
        let has_last = end > 0 && earlier.aborted[end - 1].marker_offset == omitted.last_marker;
        if has_last {
            self.reserve_aborted(end);
            for range in earlier.aborted.range(..end).rev() {
                self.aborted.push_front(*range);
            }
            self.omitted = earlier.omitted.map(|it| Omitted {
                last_marker: it.last_marker,
                ..omitted
            });
        }
        has_last
    }

    /// Grows by an eighth: doubling would overshoot the memory limit.
    fn reserve_aborted(&mut self, count: usize) {
        let len = self.aborted.len();
        if len + count > self.aborted.capacity() {
            self.aborted.reserve_exact(count + len / 8);
        }
    }

    /// A producer always counts with an open transaction, because the node admits and charges it only at
    /// its first batch. Later growth would escape the limit and take the reserve of other parties.
    pub fn footprint(&self) -> Footprint {
        let producers = self.coordinator_epochs.len().max(self.open.len());
        Footprint {
            producers: producers * TRANSACTIONAL_BYTES,
            aborted: self.aborted.len() * size_of::<AbortedRange>() * 5 / 4,
        }
    }

    /// What a replica that is reset cannot derive from the batches that it gets.
    pub fn keep_only_coordinator_epochs(&mut self) {
        *self = Transactions {
            coordinator_epochs: std::mem::take(&mut self.coordinator_epochs),
            ..Transactions::default()
        };
    }

    pub fn note(&mut self, event: Event) {
        if event.marker.is_some() || !mutant("M14") {
            self.coordinator_epochs
                .entry(event.producer.id)
                .or_insert(NO_MARKER);
        }

        if let Err(at) = self
            .pending
            .binary_search_by_key(&event.offset, |it| it.offset)
        {
            self.pending.insert(at, event);
        }
    }

    /// The log is truncated.
    pub fn cut(&mut self, from: Offset) {
        self.pending
            .retain(|it| it.offset < from || it.marker.is_some() && mutant("T02"));
    }

    /// All batches before `end` are known and committed.
    pub fn apply_before(&mut self, end: Offset) {
        while let Some(event) = self
            .pending
            .pop_front_if(|it| it.offset < end || mutant("T01"))
        {
            let ProducerEpoch {
                id: producer_id,
                epoch,
            } = event.producer;
            if event.commits_all {
                self.open.clear();
                self.oldest.clear();
            } else if let Some(marker) = event.marker {
                // The table may have evicted the producer while its marker was pending.
                if let Some(known) = self.coordinator_epochs.get_mut(&producer_id) {
                    *known = marker.coordinator_epoch.max(*known);
                }
                self.end(producer_id, marker.outcome, event.offset);
            } else {
                self.open.entry(producer_id).or_insert_with(|| {
                    self.oldest.insert((event.offset.0, producer_id));
                    OpenTransaction {
                        producer_id,
                        first_offset: event.offset.0,
                        since_ms: event.at_ms,
                        epoch,
                    }
                });
            }
        }
    }

    fn end(&mut self, producer_id: i64, outcome: Outcome, at: Offset) {
        let Some(OpenTransaction { first_offset, .. }) = self.open.remove(&producer_id) else {
            return;
        };
        self.oldest.remove(&(first_offset, producer_id));
        if outcome == Outcome::Abort {
            let stable_offset = self.oldest.first().map_or(at.0, |it| it.0);
            self.reserve_aborted(1);
            self.aborted.push_back(AbortedRange {
                producer_id,
                first_offset,
                marker_offset: at.0,
                stable_offset,
            });
        }
    }

    /// Markers before `offset` may be lost for good. The batches that they would decide count as aborted,
    /// and later batches of their producers open new transactions.
    pub fn abort_before(&mut self, offset: Offset) {
        self.apply_before(offset);
        while let Some(&(_, producer_id)) = self.oldest.first() {
            self.end(producer_id, Outcome::Abort, offset.plus(-1));
        }
    }

    /// Whether a transaction that was open just before `offset` has been aborted, or is still open.
    pub fn has_uncommitted_at(&self, offset: Offset) -> bool {
        let mut aborted = self.aborted_in(offset, offset.plus(1));
        aborted.any(|it| it.first_offset < offset.0) || self.has_open_before(offset)
    }

    pub fn has_open_before(&self, offset: Offset) -> bool {
        self.oldest.first().is_some_and(|it| it.0 < offset.0)
    }

    /// The open transactions that a pending batch would continue or commit. If that batch belongs to a
    /// later transaction, the open one has ended unseen.
    pub fn open_and_continued(&self) -> impl Iterator<Item = ProducerEpoch> {
        let mut next = BTreeMap::new();
        for event in &self.pending {
            next.entry(event.producer.id).or_insert(event.marker);
        }

        let continues =
            |marker: &Option<Marker>| marker.is_none_or(|it| it.outcome == Outcome::Commit);
        let open = self.open.values();
        open.filter(move |it| next.get(&it.producer_id).is_some_and(continues))
            .map(|it| ProducerEpoch::new(it.producer_id, it.epoch))
    }

    /// Forgets ranges that end before the log start.
    pub fn trim(&mut self, start: Offset) {
        self.aborted.drain(
            ..self
                .aborted
                .partition_point(|it| it.marker_offset < start.0),
        );
        let len = self.aborted.len();
        if self.aborted.capacity() > len + len / 4 {
            self.aborted.shrink_to(len + len / 8);
        }
    }

    /// Whether the producer has had a transactional batch or a marker.
    pub fn knows(&self, producer_id: i64) -> bool {
        self.coordinator_epochs.contains_key(&producer_id)
    }

    pub fn forget_producer(&mut self, producer_id: i64) {
        self.coordinator_epochs.remove(&producer_id);
    }

    pub fn retain_producers(&mut self, is_known: impl Fn(i64) -> bool) {
        self.coordinator_epochs.retain(|id, _| is_known(*id));
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
            && self.aborted.is_empty()
            && self.pending.is_empty()
            && self.coordinator_epochs.is_empty()
    }

    /// Whether another transaction may begin.
    pub fn has_room(&self) -> bool {
        self.open.len() < OPEN_TRANSACTIONS_PER_PARTITION_MAX
            && self.aborted.len() < ABORTED_TRANSACTIONS_PER_PARTITION_MAX
    }

    /// The epoch of the transaction that a producer has open at the end of the log.
    pub fn open_epoch(&self, producer_id: i64) -> Option<i16> {
        match self
            .pending
            .iter()
            .rfind(|it| it.producer.id == producer_id)
        {
            Some(last) => last.marker.is_none().then_some(last.producer.epoch),
            None => self.open.get(&producer_id).map(|it| it.epoch),
        }
    }

    /// Of the producer's last marker in the log.
    fn coordinator_epoch(&self, producer_id: i64) -> i32 {
        let markers = self
            .pending
            .iter()
            .filter_map(|it| it.marker)
            .filter(|it| it.producer.id == producer_id);
        markers
            .map(|it| it.coordinator_epoch)
            .chain(self.coordinator_epochs.get(&producer_id).copied())
            .max()
            .unwrap_or(NO_MARKER)
    }

    /// The first batch whose outcome is not known.
    fn first_undecided(&self) -> Option<Offset> {
        self.oldest
            .first()
            .map(|it| Offset(it.0))
            .or(self.pending.front().map(|it| it.offset))
    }

    /// The ranges that overlap the offsets `from..to`.
    pub(crate) fn aborted_in(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = &AbortedRange> {
        let first = self.aborted.partition_point(|it| it.marker_offset < from.0);
        let last = self.aborted.partition_point(|it| it.stable_offset < to.0);
        let candidates = self
            .aborted
            .range(first..(last + 1).clamp(first, self.aborted.len()));
        candidates
            .filter(move |it| it.first_offset < to.0 && (it.marker_offset < to.0 || !mutant("T03")))
    }
}

#[cfg(test)]
mod tests;
