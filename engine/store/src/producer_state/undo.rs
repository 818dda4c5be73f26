//! How to take back what a table of producers noted of batches that are not committed: one entry for each
//! of them, so that a table is exact whatever becomes of them.

use std::collections::VecDeque;

use super::{Producer, ProducerBatch, SLOTS};

/// What a producer was before a batch of its was noted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    pub epoch: i16,
    pub last_used_ms: i64,
    pub count: u8,
    /// The oldest batch of its window, which the new one may have displaced.
    pub oldest: ProducerBatch,
}

impl Before {
    pub fn of(producer: &Producer) -> Before {
        Before {
            epoch: producer.epoch,
            last_used_ms: producer.last_used_ms,
            count: producer.count,
            oldest: producer.batches[0],
        }
    }

    pub fn restore(&self, producer: &mut Producer) {
        if usize::from(self.count) == SLOTS && producer.batches[0] != self.oldest {
            producer.batches.copy_within(..SLOTS - 1, 1);
            producer.batches[0] = self.oldest;
        }
        producer.epoch = self.epoch;
        producer.last_used_ms = self.last_used_ms;
        producer.count = self.count;
        // What lies behind the window is saved with it: equal tables are equal files.
        producer.batches[usize::from(self.count).min(SLOTS)..].fill(ProducerBatch::default());
    }
}

/// A batch that was noted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Noted {
    pub base_offset: i64,
    pub producer_id: i64,
    /// None when its producer was not known.
    pub before: Option<Before>,
}

/// The batches noted, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct UndoLog {
    noted: VecDeque<Noted>,
    /// Producers that were forgotten to make room, by the batch that took it.
    forgotten: VecDeque<(i64, Vec<Producer>)>,
}

impl UndoLog {
    pub fn note(&mut self, noted: Noted) {
        self.noted.push_back(noted);
    }

    pub fn note_forgotten(&mut self, base_offset: i64, producers: Vec<Producer>) {
        self.forgotten.push_back((base_offset, producers));
    }

    /// Those of one producer.
    pub fn of(&mut self, producer_id: i64) -> impl DoubleEndedIterator<Item = &mut Noted> {
        self.noted
            .iter_mut()
            .filter(move |it| it.producer_id == producer_id)
    }

    /// Batches in front of an offset stay for good.
    pub fn forget_below(&mut self, offset: i64) {
        while self.noted.front().is_some_and(|it| it.base_offset < offset) {
            self.noted.pop_front();
        }
        while self.forgotten.front().is_some_and(|it| it.0 < offset) {
            self.forgotten.pop_front();
        }
    }

    /// Takes out the last batch, if it lies at an offset or behind it, and the producers it displaced.
    pub fn pop_from(&mut self, offset: i64) -> Option<(Noted, Vec<Producer>)> {
        self.noted.back().filter(|it| it.base_offset >= offset)?;
        let last = self.noted.pop_back()?;
        let made_room = self.forgotten.back();
        let displaced = match made_room.is_some_and(|it| it.0 == last.base_offset) {
            true => self.forgotten.pop_back().map(|it| it.1),
            false => None,
        };
        Some((last, displaced.unwrap_or_default()))
    }

    /// Gives back memory that a burst took.
    pub fn shrink(&mut self) {
        if self.noted.is_empty() {
            self.noted.shrink_to_fit();
        }
    }
}
