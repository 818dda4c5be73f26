//! What a replica's log holds: its batches, its epochs, and what follows from them.

use highwater_base::prng::Prng;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_store::{AppendError, LogId, Store};

use crate::support::{Batch, World};

/// Idempotent producers of the log.
const PRODUCERS: u64 = 3;
/// Batches of a producer that are known again when they are sent again.
const KNOWN_BATCHES: usize = 5;

#[derive(Clone, Debug)]
struct Placed {
    batch: Batch,
    /// As the log has it.
    header: BatchHeader,
}

#[derive(Clone, Debug)]
struct Begun {
    epoch: Epoch,
    start: Offset,
    /// The store said that it is durable.
    is_confirmed: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Contents {
    pub start: Offset,
    batches: Vec<Placed>,
    epochs: Vec<Begun>,
    pub committed: Offset,
}

impl Contents {
    pub fn end(&self) -> Offset {
        let last = self.batches.last();
        last.map_or(self.start, |last| last.header.next_offset())
    }

    pub fn last_epoch(&self) -> Option<Epoch> {
        self.epochs.last().map(|last| last.epoch)
    }

    /// The epoch of the batch in front of an offset.
    pub fn epoch_at(&self, offset: Offset) -> Option<Epoch> {
        let before = self
            .batches
            .iter()
            .rfind(|it| it.header.base_offset < offset.0);
        before.map(|it| Epoch(it.header.partition_leader_epoch as u32))
    }

    /// The end of each batch from an offset on, that one included.
    pub fn ends_from(&self, from: Offset) -> Vec<Offset> {
        let ends = self.batches.iter().map(|it| it.header.next_offset());
        let behind = ends.filter(|end| *end > from);
        std::iter::once(from).chain(behind).collect()
    }

    pub fn begin_epoch(&mut self, epoch: Epoch) {
        self.epochs.push(Begun {
            epoch,
            start: self.end(),
            is_confirmed: false,
        });
    }

    pub fn confirm_epoch(&mut self, epoch: Epoch) {
        // It may have been cut since.
        if let Some(begun) = self.epochs.iter_mut().find(|it| it.epoch == epoch) {
            begun.is_confirmed = true;
        }
    }

    /// The batch as the log has it.
    pub fn append(&mut self, batch: &Batch) -> Vec<u8> {
        let epoch = self.last_epoch().expect("an epoch has begun");
        let mut bytes = batch.bytes();
        patch_offset_and_epoch(&mut bytes, self.end(), epoch);
        let header = BatchHeader::parse(&bytes).expect("valid");
        self.batches.push(Placed {
            batch: batch.clone(),
            header,
        });
        bytes
    }

    pub fn commit(&mut self, upto: Offset) {
        let ends = self.ends_from(self.committed);
        let reached = ends.into_iter().rfind(|end| *end <= upto);
        self.committed = reached.unwrap_or(self.committed);
    }

    pub fn cut(&mut self, to: Offset, upto: Epoch) {
        self.batches.retain(|it| it.header.base_offset < to.0);
        let stays = |it: &Begun| it.epoch <= upto && it.start <= to;
        self.epochs.retain(stays);
    }

    /// It is emptied and goes on at `to`.
    pub fn reset(&mut self, to: Offset) {
        *self = Contents {
            start: to,
            committed: to,
            ..Contents::default()
        };
    }

    /// A power loss took what was behind `end`.
    pub fn lose_behind(&mut self, end: Offset) {
        self.cut(end, Epoch(u32::MAX));
        self.committed = self.committed.min(end);
    }

    /// Batches that were not deleted.
    fn there(&self) -> impl Iterator<Item = &Placed> {
        let batches = self.batches.iter();
        batches.filter(|it| it.header.base_offset >= self.start.0)
    }

    fn of_producer(&self, id: i64) -> impl Iterator<Item = &Placed> {
        let batches = self.batches.iter();
        batches.filter(move |it| it.header.producer_id == id)
    }

    fn next_sequence(&self, id: i64) -> i32 {
        let last = self.of_producer(id).last();
        last.map_or(0, |last| last.header.base_sequence + last.batch.records)
    }

    /// A batch that some client sends next.
    pub fn next_batch(&self, prng: &mut Prng) -> Batch {
        let most = [300, 3000, 9000][prng.below(3) as usize];
        let mut batch = Batch::of(1 + prng.below(3) as i32, prng.below(most) as usize);
        batch.seed = prng.next_u64();
        batch.timestamp = 1000 + prng.below(500) as i64;
        match prng.below(PRODUCERS + 1) as i64 {
            0 => batch,
            id => batch.by_producer(id, 0, self.next_sequence(id)),
        }
    }

    /// Whether a log has the epochs that it must have, and no others.
    pub fn has_epochs_of(&self, store: &Store, log: LogId) -> bool {
        let last = store.last_epoch(log);
        let has_batches = |begun: &&Begun| {
            let mut batches = self.there();
            batches.any(|it| it.header.partition_leader_epoch as u32 == begun.epoch.0)
        };
        let known = self.epochs.iter().find(|it| Some(it.epoch) == last);
        let needed = self
            .epochs
            .iter()
            .rfind(|it| it.is_confirmed || has_batches(it));
        (last.is_none() || known.is_some()) && last >= needed.map(|it| it.epoch)
    }

    pub fn check_epochs(&self, store: &Store, log: LogId, context: &str) {
        let last = store.last_epoch(log);
        assert!(
            self.has_epochs_of(store, log),
            "{context}: {last:?} of {:?}",
            self.epochs
        );
        let mut known = self.epochs.clone();
        known.retain(|it| Some(it.epoch) <= last);
        for (at, begun) in known.iter().enumerate() {
            let Some((epoch, end)) = store.epoch_end(log, begun.epoch) else {
                assert!(!begun.is_confirmed, "{context}: {begun:?} is not known");
                continue;
            };
            // One that has no batches may have been forgotten, when it was not confirmed.
            if epoch == begun.epoch {
                let later = known[at + 1..].iter().map(|it| it.start);
                let ends: Vec<_> = later.chain([self.end()]).collect();
                assert!(ends.contains(&end), "{context}: {begun:?} ends at {end}");
                let next_with_batches = self
                    .batches
                    .iter()
                    .find(|it| it.header.partition_leader_epoch as u32 > begun.epoch.0);
                let latest = next_with_batches.map_or(self.end().0, |it| it.header.base_offset);
                assert!(end.0 <= latest, "{context}: {begun:?} ends at {end}");
            } else {
                assert!(!begun.is_confirmed, "{context}: {begun:?} is forgotten");
            }
        }
    }

    /// Whether the log knows of each producer what its batches say.
    pub fn check_producers(&self, world: &mut World, log: LogId, context: &str) {
        for id in 1..=PRODUCERS as i64 {
            let sent: Vec<&Placed> = self.of_producer(id).collect();
            for known in sent.iter().rev().take(KNOWN_BATCHES) {
                let again = world.append(log, &known.batch);
                let again = again.unwrap_or_else(|error| panic!("{context}: {error}: {known:?}"));
                let base = Offset(known.header.base_offset);
                assert!(
                    again.duplicate && again.base_offset == base,
                    "{context}: {again:?}"
                );
            }
            if !sent.is_empty() {
                let next = self.next_sequence(id);
                let skipping = Batch::of(1, 10).by_producer(id, 0, next + 7);
                let refused = AppendError::OutOfOrderSequence {
                    expected: next,
                    found: next + 7,
                };
                assert_eq!(world.append(log, &skipping), Err(refused), "{context}");
            }
        }
    }

    pub fn check_batches(&self, found: &[BatchHeader], context: &str) {
        let mine = self.there().map(|it| &it.header);
        assert!(
            found.iter().eq(mine),
            "{context}: {found:#?}\nis not {:#?}",
            self.batches
        );
    }
}
