//! The order in which segment files are created. A file costs several syncs, and thousands may be wanted at
//! once: by the first records of a new topic, or by new leaders after a failover.
//!
//! An essential log never waits. Logs that have records come next, and then first segments, of which only a
//! few are under way at a time. Files are prepared ahead only while no log waits.

use crate::log::{Log, LogId};
use crate::log_queue::LogQueue;
use crate::store::Store;

const IN_FLIGHT_MAX: usize = 64;
/// First segments and prepared files are begun only while fewer are under way.
const IN_FLIGHT_BULK_MAX: usize = 8;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Creating {
    in_flight: usize,
    later_segments: LogQueue,
    first_segments: LogQueue,
}

impl Creating {
    pub fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.later_segments.is_empty() && self.first_segments.is_empty()
    }

    pub fn knows(&self, log: LogId) -> bool {
        self.later_segments.contains(log) || self.first_segments.contains(log)
    }

    pub fn retain(&mut self, keeps: impl Fn(&LogId) -> bool) {
        self.later_segments.retain(&keeps);
        self.first_segments.retain(&keeps);
    }

    pub fn may_prepare(&self) -> bool {
        self.in_flight < IN_FLIGHT_BULK_MAX && self.first_segments.is_empty()
    }

    pub fn begin(&mut self) {
        self.in_flight += 1;
    }

    pub fn end(&mut self) {
        self.in_flight -= 1;
    }

    fn next(&mut self) -> Option<LogId> {
        let later = (self.in_flight < IN_FLIGHT_MAX).then(|| self.later_segments.pop())?;
        later
            .or_else(|| (self.in_flight < IN_FLIGHT_BULK_MAX).then(|| self.first_segments.pop())?)
    }
}

impl Log {
    /// Whether its files go first, and may use the node's reserve. A truncation frees space, but only after
    /// the appends before it are written. An owed file holds acknowledged records.
    pub(crate) fn needs_files_now(&self) -> bool {
        self.is_essential
            || self.truncation.is_some()
            || self.owed_file.as_ref().is_some_and(|it| it.needs_reserve)
    }
}

impl Store {
    /// The node cannot work without this log: see [`highwater_base::disk::DiskOperation::Create`].
    pub fn set_essential(&mut self, log: LogId) {
        self.logs[log].is_essential = true;
    }

    /// A log has appends for a segment without a file.
    pub(crate) fn await_file(&mut self, log: LogId) {
        let state = &self.logs[log];
        if state.needs_files_now() {
            self.create_with_appends(log);
        } else if state.ends.settled().offset > state.first_offset() {
            self.creating.later_segments.push(log);
        } else {
            self.creating.first_segments.push(log);
        }
    }

    /// Creates the files whose turn has come.
    #[inline]
    pub(crate) fn issue_creates(&mut self) {
        if !self.creating.is_idle() {
            self.issue_queued_creates();
        }
    }

    #[cold]
    fn issue_queued_creates(&mut self) {
        while let Some(log) = self.creating.next() {
            if self.logs.is_live(log) && self.needs_create(log) {
                self.create_with_appends(log);
            }
        }
    }
}
