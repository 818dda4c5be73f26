//! Which snapshot of a table of producers is on disk. A producer may send a batch again when the segment
//! that has it was removed, so a segment goes only when a snapshot that stays knows what it tells of
//! producers.

use highwater_base::{Epoch, Offset};

/// See the module.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Saved {
    upto: Offset,
    /// The newest snapshot that was begun: where the log ended then, and in which epoch.
    newest: Option<(Offset, Epoch)>,
    /// Snapshots being written or removed.
    writing: u32,
    /// A write has failed, so the newest snapshot may not be on disk.
    has_failed: bool,
    /// The names of the last durable snapshots from which recovery can collect all aborted ranges, newest
    /// first; zero for none.
    anchors: [Offset; 3],
}

impl Saved {
    /// Segments that end here or in front of it are not needed for what is known of producers.
    pub fn upto(&self) -> Offset {
        self.upto
    }

    /// Whether a snapshot is being written or removed.
    pub fn is_being_written(&self) -> bool {
        self.writing > 0
    }

    /// Nothing in front of an offset is needed.
    pub fn note(&mut self, upto: Offset) {
        self.upto = self.upto.max(upto);
    }

    /// A snapshot of a log that ends at `end` is wanted. False when there is one, or soon will be.
    pub fn begin(&mut self, end: Offset, epoch: Epoch) -> bool {
        let is_new = self.newest != Some((end, epoch)) || self.has_failed && self.writing == 0;
        if is_new {
            self.has_failed &= self.writing > 0;
            self.newest = Some((end, epoch));
            self.writing += 1;
        }
        is_new
    }

    /// A snapshot is being removed.
    pub fn begin_removal(&mut self) {
        self.writing += 1;
    }

    /// The write or the removal of a snapshot has ended.
    pub fn end(&mut self, is_durable: bool) {
        self.writing -= 1;
        self.has_failed |= !is_durable;
        if !self.has_failed {
            self.release();
            if let Some((end, _)) = self.newest.filter(|_| self.writing == 0) {
                self.note_anchor(end);
            }
        }
    }

    /// The snapshot with this name is durable, and so are those that have the ranges that it omits.
    pub fn note_anchor(&mut self, base: Offset) {
        if base > self.anchors[0] {
            self.anchors = [base, self.anchors[0], self.anchors[1]];
        }
    }

    /// A snapshot is lost, so the next ones list all aborted ranges again.
    pub fn forget_anchors(&mut self) {
        self.anchors = Default::default();
    }

    /// The snapshot named `base` may omit the aborted ranges before the result: two others have them.
    pub fn aborted_saved_before(&self, base: Offset) -> Offset {
        let mut earlier = self.anchors.into_iter().filter(|it| *it < base);
        earlier.nth(1).unwrap_or_default()
    }

    /// Whether the newest snapshot has to be written again.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Releases the segments that the newest snapshot covers, whether it is on disk or not.
    pub fn release(&mut self) {
        // Writes may end in any order.
        if let Some((end, _)) = self.newest.filter(|_| self.writing == 0) {
            self.note(end);
        }
    }

    /// Snapshots from behind an offset are gone.
    pub fn cut(&mut self, upto: Offset) {
        self.upto = self.upto.min(upto);
        self.newest = None;
        self.forget_anchors();
    }
}
