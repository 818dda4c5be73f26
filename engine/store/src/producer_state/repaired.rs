//! Batches that recovery did not find: the table learns of them out of their order, or never.

use highwater_base::limits::PRODUCERS_PER_PARTITION_MAX;
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, Offset, Timestamp};

use super::undo::Before;
use super::{Arrival, Producer, ProducerBatch, ProducerTable};

impl Producer {
    /// Puts a batch at its place in the window, unless it is there or too old for it.
    fn insert(&mut self, batch: ProducerBatch) {
        let mut window = self.window().to_vec();
        if let Err(at) = window.binary_search_by_key(&batch.base_offset, |it| it.base_offset) {
            window.insert(at, batch);
        }
        self.count = 0;
        window.into_iter().for_each(|batch| self.push(batch));
        self.epoch = self.epoch.max(batch.epoch);
    }
}

impl ProducerTable {
    /// Notes a committed batch that a repair has brought. Later ones that are not committed are taken back
    /// and noted again behind it, so that a truncation leaves it known.
    pub fn note_found_again(&mut self, header: &BatchHeader, now_ms: Timestamp) -> Arrival {
        let (id, base) = (header.producer_id, Offset(header.base_offset));
        match ProducerBatch::of(header, base).filter(|_| self.producers.contains_key(&id)) {
            Some(batch) => {
                self.insert_committed(id, batch);
                Arrival::Known
            }
            None => self.note(header, base, now_ms),
        }
    }

    /// Notes a deleted batch that another replica knows of. A full table takes no further producer.
    pub(super) fn note_deleted(&mut self, id: i64, batch: ProducerBatch, now_ms: Timestamp) {
        if self.producers.len() < PRODUCERS_PER_PARTITION_MAX && !self.producers.contains_key(&id) {
            self.producers.insert(Producer {
                producer_id: id,
                epoch: batch.epoch,
                last_used_ms: now_ms,
                count: 0,
                batches: Default::default(),
            });
        }
        self.insert_committed(id, batch);
    }

    /// Does nothing for an unknown producer.
    fn insert_committed(&mut self, id: i64, batch: ProducerBatch) {
        let Some(producer) = self.producers.get_mut(&id) else {
            return;
        };
        let (mut later, batch_epoch) = (Vec::new(), batch.epoch);
        for noted in self.undo.of(id).rev() {
            let last = producer.window().last().copied();
            let batch = last.filter(|it| it.base_offset == noted.base_offset);
            later.push((batch, producer.epoch, producer.last_used_ms));
            match noted.before {
                Some(before) => before.restore(producer),
                None => (producer.count, producer.epoch) = (0, batch_epoch),
            }
        }
        producer.insert(batch);
        for (noted, (batch, epoch, last_used_ms)) in self.undo.of(id).zip(later.into_iter().rev()) {
            noted.before = Some(Before::of(producer));
            (producer.epoch, producer.last_used_ms) = (epoch, last_used_ms);
            batch.into_iter().for_each(|batch| producer.push(batch));
        }
    }

    /// An operator has given up the batches at `offset`.
    pub(super) fn note_gap(&mut self, offset: Offset) {
        if !mutant("J24") {
            self.allow_gaps_since(offset);
            self.gap_at = self.gap_at.max(offset);
        }
    }

    /// Committed batches from `offset` on will never be seen. A producer that has been silent since may
    /// continue like an unknown one; its known batches are still recognised when it sends them again.
    pub fn allow_gaps_since(&mut self, offset: Offset) {
        self.unseen_from = self.unseen_from.max(Some(offset));
    }
}
