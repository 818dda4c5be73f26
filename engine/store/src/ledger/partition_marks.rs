//! What the ledgers know of one partition: its marks, folded.

use highwater_base::{Epoch, GenerationId, Offset, Position};

use crate::marks::{Mark, PartitionKey};

/// Epoch starts kept per partition; older ones are in the segment headers.
const EPOCHS_MAX: usize = 64;

/// What the ledgers know of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionMarks {
    /// Epochs and the offsets they begin at, ascending.
    pub epochs: Vec<(Epoch, Offset)>,
    pub persisted_end: Offset,
    /// Where that is in its segment's file; 0 when it is not known.
    pub position: u32,
    pub high_watermark: Offset,
    /// Nothing below is kept.
    pub log_start: Offset,
    /// It holds the records from the log start to its base.
    pub generation: Option<GenerationId>,
    /// Marks were lost once when the log ended here; of no account when it begins behind it.
    pub unvouched_below: Offset,
    /// The log is a replica that has not caught up with a leader since an unclean stop.
    pub is_tail_in_doubt: bool,
    /// Set by a clean stop, gone as soon as the next process has started.
    pub clean: Option<Position>,
    /// The files of the log are still to be cut.
    pub cut: Option<Cut>,
}

/// Where a log ends whose files may hold more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    pub to: Offset,
    /// Where that is in its segment's file.
    pub position: u32,
    /// The last epoch that the log has.
    pub epoch: Epoch,
}

impl Cut {
    /// The mark that says so.
    pub(super) fn mark(&self, key: PartitionKey) -> Mark {
        Mark::Truncated {
            key,
            epoch: self.epoch,
            position: self.position,
            to: self.to,
        }
    }
}

impl PartitionMarks {
    pub(super) fn apply(&mut self, mark: &Mark) {
        match *mark {
            Mark::Epoch { epoch, start, .. } => {
                self.epochs.retain(|(known, _)| *known < epoch);
                self.epochs.push((epoch, start));
                if self.epochs.len() > EPOCHS_MAX {
                    self.epochs.remove(0);
                }
            }
            Mark::Progress {
                position,
                persisted_end,
                high_watermark,
                ..
            } => {
                self.position = position;
                self.persisted_end = persisted_end;
                self.high_watermark = high_watermark;
                self.clean = None;
            }
            Mark::Truncated {
                epoch,
                position,
                to,
                ..
            } => {
                if to < self.persisted_end {
                    self.position = position;
                }
                self.persisted_end = self.persisted_end.min(to);
                self.high_watermark = self.high_watermark.min(to);
                self.epochs.retain(|at| at.0 <= epoch && at.1 <= to);
                self.clean = None;
                self.cut = (position > 0).then_some(Cut {
                    to,
                    position,
                    epoch,
                });
            }
            Mark::LogStart { offset, .. } => self.log_start = self.log_start.max(offset),
            Mark::Clean { position, .. } => self.clean = Some(position),
            Mark::Dropped { .. } => *self = PartitionMarks::default(),
            Mark::Unvouched {
                upto,
                is_tail_in_doubt,
                ..
            } => (self.unvouched_below, self.is_tail_in_doubt) = (upto, is_tail_in_doubt),
            Mark::Reset { to, .. } => self.reset(to),
            Mark::Base {
                generation,
                start,
                resets,
                ..
            } => {
                let log_start = self.log_start.max(start);
                if resets {
                    self.reset(generation.base);
                }
                (self.log_start, self.generation) = (log_start, Some(generation));
            }
        }
        self.generation.take_if(|it| it.base <= self.log_start);
    }

    fn reset(&mut self, to: Offset) {
        *self = PartitionMarks {
            persisted_end: to,
            high_watermark: to,
            log_start: to,
            // The replica may have acknowledged records after `to`.
            unvouched_below: self.unvouched_below,
            is_tail_in_doubt: self.is_tail_in_doubt,
            ..PartitionMarks::default()
        };
    }

    /// Where the log of original batches begins.
    #[must_use]
    pub fn live_start(&self) -> Offset {
        self.generation
            .map_or(self.log_start, |it| it.base.max(self.log_start))
    }

    pub(super) fn base(&self, key: PartitionKey) -> Option<Mark> {
        self.generation.map(|generation| Mark::Base {
            key,
            generation,
            start: self.log_start,
            resets: false,
        })
    }

    pub(super) fn last_epoch(&self) -> Epoch {
        self.epochs.last().map_or(Epoch(0), |(epoch, _)| *epoch)
    }

    /// The marks that say all of this again.
    pub(super) fn restate(&self, key: PartitionKey, into: &mut Vec<Mark>) {
        into.extend(self.cut.map(|cut| cut.mark(key)));
        into.extend(self.epochs.iter().map(|(epoch, start)| Mark::Epoch {
            key,
            epoch: *epoch,
            start: *start,
        }));
        into.push(self.progress(key));
        into.extend(self.base(key));
        if self.log_start > Offset::ZERO {
            into.push(Mark::LogStart {
                key,
                offset: self.log_start,
            });
        }
        if self.unvouched_below > self.log_start || self.is_tail_in_doubt {
            into.push(self.unvouched(key));
        }
    }

    pub(super) fn unvouched(&self, key: PartitionKey) -> Mark {
        Mark::Unvouched {
            key,
            upto: self.unvouched_below,
            is_tail_in_doubt: self.is_tail_in_doubt,
        }
    }

    pub(super) fn progress(&self, key: PartitionKey) -> Mark {
        Mark::Progress {
            key,
            epoch: self.last_epoch(),
            position: self.position,
            persisted_end: self.persisted_end,
            high_watermark: self.high_watermark,
        }
    }
}
