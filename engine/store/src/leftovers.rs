//! Files with records that are deleted or compacted already. Housekeeping removes them in its own time;
//! these calls are for a host that has to know that they are gone.

use highwater_base::TopicId;

use crate::segment::Naming;
use crate::{LogId, SegmentInfo, Store};

impl Store {
    /// The oldest segment of the live log that has a batch. It may begin before the live start.
    #[must_use]
    pub fn oldest_live_segment(&self, log: LogId) -> Option<SegmentInfo> {
        let mut segments = self.logs[log].segments.iter();
        let oldest = segments.find(|segment| segment.data_bytes() > 0)?;
        Some(oldest.info())
    }

    /// Takes the next step towards the removal of the segments that end before the live start, the active
    /// one included. The host repeats the call until [`Store::oldest_live_segment`] shows none of them.
    pub fn remove_leftovers(&mut self, log: LogId) {
        let state = &self.logs[log];
        let start = state.ends.start();
        let has_leftover = self
            .oldest_live_segment(log)
            .is_some_and(|oldest| oldest.next_offset <= start);
        // Housekeeping leaves such logs alone too.
        let is_busy = state.truncation.is_some() || state.holes.refuse_appends(state.ends.quorum());
        if !has_leftover || is_busy {
            return;
        }

        let is_active_spent = state.segments.active().is_some_and(|active| {
            active.data_bytes() > 0
                && active.next_offset <= start
                && active.file.naming == Naming::Final
        });
        if is_active_spent && state.is_quiet() {
            self.seal_active(log);
        }

        // A segment is removed only after its part of the journal has been flushed to it.
        self.settle_soon(log);
        self.finalize_sealed(log);
        self.remove_below(log, start);
    }

    /// The topics with files that are on their way to quarantine, or about to be removed with their log.
    pub fn topics_in_transit(&self) -> impl Iterator<Item = TopicId> {
        let leaving = self.dropped.leaving_logs();
        let directories = self
            .dropped
            .directories()
            .filter_map(|path| TopicId::parse(path.split('/').nth(2)?));
        leaving
            .map(|log| self.logs[log].key.topic_id)
            .chain(directories)
            .chain(self.quarantine.unwritten_topics())
    }
}
