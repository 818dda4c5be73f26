//! A log as the store keeps it for a replica: what is written becomes durable later, in order.

use std::collections::VecDeque;

use highwater_base::prng::Prng;
use highwater_base::{Epoch, Offset};
use highwater_consensus::{Log, Output, Replica};

/// A record: the epoch it was appended in, and its value, which nothing else has.
pub type Entry = (Epoch, u64);

/// Something on its way to the disk.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Everything in front of this offset.
    Write(Offset),
    Epoch(Epoch),
    Cut {
        to: Offset,
        upto_epoch: Epoch,
    },
    Reset {
        to: Offset,
    },
}

impl Step {
    /// Tells the replica that the step is durable.
    pub fn report(self, replica: &mut Replica, log: &Log<'_>, out: &mut Vec<Output>) {
        match self {
            Step::Write(_) => replica.persisted(log, out),
            Step::Epoch(epoch) => replica.epoch_begun(log, epoch, out),
            Step::Cut { .. } | Step::Reset { .. } => replica.truncated(log, out),
        }
    }
}

#[derive(Debug, Default)]
pub struct DiskLog {
    pub start: Offset,
    pub entries: VecDeque<Entry>,
    pub epochs: Vec<(Epoch, Offset)>,
    pub committed: Offset,
    pub durable: Offset,
    pub steps: VecDeque<Step>,
}

impl DiskLog {
    pub fn end(&self) -> Offset {
        self.start.plus(self.entries.len() as i64)
    }

    pub fn view(&self) -> Log<'_> {
        Log {
            first: self.start,
            start: self.start,
            committed: self.committed,
            durable: self.durable,
            intact: self.durable,
            end: self.end(),
            epochs: &self.epochs,
        }
    }

    pub fn get(&self, offset: Offset) -> Option<Entry> {
        let at = usize::try_from(offset.0 - self.start.0).ok()?;
        self.entries.get(at).copied()
    }

    pub fn append(&mut self, entry: Entry) {
        let last = self.epochs.last().expect("an epoch has begun").0;
        assert_eq!(entry.0, last, "a batch is of the last epoch that has begun");
        self.entries.push_back(entry);
        self.steps.push_back(Step::Write(self.end()));
    }

    pub fn begin_epoch(&mut self, epoch: Epoch) {
        let last = self.epochs.last().map(|last| last.0);
        assert!(last < Some(epoch), "epochs ascend: {epoch} behind {last:?}");
        self.epochs.push((epoch, self.end()));
        self.steps.push_back(Step::Epoch(epoch));
    }

    /// The oldest step is durable, or the beginning of an epoch is before what lies in front of it.
    pub fn complete(&mut self, prng: &mut Prng) -> Option<Step> {
        let is_cut = |step: &Step| matches!(step, Step::Cut { .. } | Step::Reset { .. });
        let before_cut = self.steps.iter().take_while(|step| !is_cut(step));
        let mut epochs = before_cut.enumerate();
        let epoch = epochs.find(|(_, step)| matches!(step, Step::Epoch(_)));
        let at = match epoch {
            Some((at, _)) if prng.below(4) == 0 => at,
            Some(_) | None => 0,
        };
        let step = self.steps.remove(at)?;
        match step {
            Step::Write(end) => self.durable = self.durable.max(end),
            Step::Epoch(_) => {}
            Step::Cut { to, upto_epoch } => {
                assert!(self.committed <= to, "what is committed is never cut");
                self.entries.truncate((to.0 - self.start.0) as usize);
                self.epochs
                    .retain(|known| known.0 <= upto_epoch && known.1 <= to);
                self.durable = to;
            }
            Step::Reset { to } => {
                self.entries.clear();
                self.epochs.clear();
                (self.start, self.committed, self.durable) = (to, self.committed.max(to), to);
            }
        }
        Some(step)
    }

    /// Power is lost: of what was on its way some is there.
    pub fn crash(&mut self, prng: &mut Prng) {
        for _ in 0..prng.below(self.steps.len() as u64 + 1) {
            self.complete(prng);
        }
        self.lose_unsynced();
    }

    pub fn lose_unsynced(&mut self) {
        let lost: Vec<Step> = self.steps.drain(..).collect();
        self.entries
            .truncate((self.durable.0 - self.start.0) as usize);
        let end = self.end();
        let is_lost = |epoch: Epoch| {
            let mut steps = lost.iter();
            steps.any(|step| matches!(step, Step::Epoch(one) if *one == epoch))
        };
        self.epochs
            .retain(|known| known.1 <= end && !is_lost(known.0));
        // What is committed may not have been written down since.
        self.committed = self.committed.min(end);
    }

    /// The disk has lost the end of what was durable, and knows that it did.
    pub fn lose_tail(&mut self, prng: &mut Prng) {
        let kept = prng.below(self.entries.len() as u64 + 1) as usize;
        self.entries.truncate(kept);
        let end = self.end();
        self.epochs.retain(|known| known.1 < end);
        (self.durable, self.committed) = (end, self.committed.min(end));
    }

    /// Retention: the log begins later.
    pub fn forget(&mut self, upto: Offset) {
        assert!(upto <= self.committed && upto <= self.durable);
        while self.start < upto {
            self.entries.pop_front();
            self.start = self.start.plus(1);
        }
        let after = self.epochs.partition_point(|known| known.1 <= upto);
        self.epochs.drain(..after.saturating_sub(1));
    }
}
