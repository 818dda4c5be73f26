//! One core's use of the data device: the writes that somebody waits for, and the background requests that
//! make way for them. Cold reads, catch-up, compaction and the scrubber of all cores share one
//! [`Schedule`]. Bulk writes in turn make way for urgent ones, at the [`BulkGate`].

mod gate;
mod latency;
mod schedule;
#[cfg(test)]
mod tests;
mod window;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gate::BulkGate;
pub(crate) use gate::{LINES, Slice, line_of};
use latency::Latencies;
pub(crate) use schedule::Schedule;

use crate::clock::monotonic_ns;
use crate::signal::Signal;

/// Other cores do not announce that their requests have ended.
const POLL: Duration = Duration::from_millis(1);
/// Without a write for so long, the next one is not expected soon.
const QUIET_NS: u64 = 2_000_000;
/// Nor is it for so long after one has ended. With only one request per write, a fast device would give
/// background requests much less than their share.
const GAP_NS: u64 = 500_000;
/// After a small append, a core expects another one for so long.
const SMALL_APPENDS_NS: u64 = 60_000_000_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct Device {
    schedule: Arc<Schedule>,
    latencies: RefCell<Latencies>,
    durable_in_flight: Cell<usize>,
    /// When a write last started or ended, and when one last ended.
    written_ns: Cell<u64>,
    ended_ns: Cell<u64>,
    small_appends_until_ns: Cell<u64>,
    /// Background requests in order of arrival. Only the first asks the schedule, whenever `changed` is
    /// set.
    line: RefCell<VecDeque<Rc<Signal>>>,
    changed: Signal,
}

/// A background request in flight; dropping it ends the request.
#[derive(Debug)]
pub(crate) struct Grant<'a> {
    device: &'a Device,
    started_ns: u64,
    bytes: u64,
}

impl Device {
    pub fn new(schedule: Arc<Schedule>) -> Device {
        Device {
            schedule,
            latencies: RefCell::default(),
            durable_in_flight: Cell::new(0),
            written_ns: Cell::new(0),
            ended_ns: Cell::new(0),
            small_appends_until_ns: Cell::new(0),
            line: RefCell::default(),
            changed: Signal::default(),
        }
    }

    pub fn schedule(&self) -> Arc<Schedule> {
        Arc::clone(&self.schedule)
    }

    pub fn gate(&self) -> &BulkGate {
        &self.schedule.gate
    }

    /// An urgent write begins, on this device or on the journal's own.
    pub fn note_urgent(&self, now_ns: u64, is_elsewhere: bool) {
        self.small_appends_until_ns.set(now_ns + SMALL_APPENDS_NS);
        if !is_elsewhere {
            self.gate().note_urgent(now_ns);
        }
    }

    /// Whether a bulk write could delay a small append: one of this core, or any on this device.
    pub fn has_small_appends(&self, now_ns: u64) -> bool {
        now_ns < self.small_appends_until_ns.get() || self.gate().is_limited(now_ns)
    }

    /// Returns the time for [`Device::end_write`].
    pub fn begin_write(&self, is_durable: bool) -> u64 {
        let now_ns = monotonic_ns();
        self.durable_in_flight
            .update(|it| it + usize::from(is_durable));
        self.written_ns.set(now_ns);
        self.schedule.note_writing(now_ns);
        now_ns
    }

    pub fn end_write(&self, started_ns: u64, bytes: usize, is_durable: bool) {
        let (now_ns, was_shared) = (monotonic_ns(), self.schedule.was_shared(started_ns));
        self.durable_in_flight
            .update(|it| it - usize::from(is_durable));
        let is_slow =
            self.latencies
                .borrow_mut()
                .note((bytes, is_durable), now_ns - started_ns, was_shared);
        if was_shared {
            self.schedule.judge(started_ns, now_ns, is_slow);
        }
        self.schedule.note_writing(now_ns);
        self.written_ns.set(now_ns);
        self.ended_ns.set(now_ns);
        self.changed.set();
    }

    /// Writes in flight that a kernel worker has to finish.
    pub fn durable_in_flight(&self) -> usize {
        self.durable_in_flight.get()
    }

    /// The background bytes that may be in flight; `None` while no core writes.
    pub fn limit(&self) -> Option<u64> {
        self.schedule.limit(monotonic_ns())
    }

    fn is_between_writes(&self, now_ns: u64) -> bool {
        let written_ns = self.written_ns.get();
        now_ns >= written_ns + QUIET_NS
            || self.ended_ns.get() == written_ns && now_ns < written_ns + GAP_NS
    }

    /// Waits until a background request may start. `own` is used for nothing else meanwhile, and the caller
    /// does not cancel the wait.
    pub async fn admit(&self, bytes: u64, own: &Rc<Signal>) -> Grant<'_> {
        self.line.borrow_mut().push_back(Rc::clone(own));
        if self.line.borrow().len() > 1 {
            own.wait().await;
        }
        let (since_ns, mut ended_ns) = (monotonic_ns(), self.ended_ns.get());
        let started_ns = loop {
            let now_ns = monotonic_ns();
            if self.durable_in_flight() > 0 {
                self.schedule.note_writing(now_ns);
            }
            // On a device that cannot do both, the next write is furthest away just after one has ended.
            let is_gap = ended_ns < self.ended_ns.get() || self.is_between_writes(now_ns);
            if (is_gap || !self.schedule.is_scarce(now_ns, bytes))
                && self.schedule.try_begin(since_ns, now_ns, bytes)
            {
                break now_ns;
            }
            ended_ns = self.ended_ns.get();
            self.changed.clear();
            let _ = monoio::time::timeout(POLL, self.changed.wait()).await;
        };
        let mut line = self.line.borrow_mut();
        line.pop_front();
        if let Some(next) = line.front() {
            next.set();
        }
        Grant {
            device: self,
            started_ns,
            bytes,
        }
    }
}

impl Drop for Grant<'_> {
    fn drop(&mut self) {
        self.device
            .schedule
            .end(self.started_ns, monotonic_ns(), self.bytes);
        self.device.changed.set();
    }
}
