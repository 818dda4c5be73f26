//! What a link knows about whether its broker still responds.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::Now;

use super::Link;
use crate::driver::signal::Signal;

#[derive(Default)]
pub(super) struct Liveness {
    reads: Cell<u64>,
    round_trip: Cell<Duration>,
    is_overdue: Cell<bool>,
    busy: OnceCell<Rc<Signal>>,
}

impl Liveness {
    pub fn measure_round_trip(&self, sent: Now, received: Now) {
        let elapsed_ns = received.monotonic_ns.saturating_sub(sent.monotonic_ns);
        self.round_trip.set(Duration::from_nanos(elapsed_ns));
    }

    pub fn note_request(&self) {
        if let Some(busy) = self.busy.get() {
            busy.notify();
        }
    }

    pub fn note_read(&self) {
        self.reads.set(self.reads.get() + 1);
        self.is_overdue.set(false);
    }
}

impl Link {
    pub(in crate::driver) fn address(&self) -> &str {
        &self.address
    }

    /// The signal is notified of each request that gets a response.
    pub(in crate::driver) fn notify_when_busy(&self, busy: Rc<Signal>) {
        self.liveness.busy.get_or_init(|| busy);
    }

    /// Whether the broker owes a response.
    pub(in crate::driver) fn is_busy(&self) -> bool {
        self.is_open() && self.connection.borrow().outstanding() > 0
    }

    /// Whether the broker owes only responses that nobody waits for.
    pub(in crate::driver) fn is_abandoned(&self) -> bool {
        self.waiting.borrow().is_empty() && self.written.get() == self.queued.get()
    }

    /// How many requests it has taken.
    pub(in crate::driver) fn requests(&self) -> u64 {
        self.tag_next.get()
    }

    /// Whether somebody still waits for the response to one of the first `count` requests.
    pub(in crate::driver) fn owes_one_of_first(&self, count: u64) -> bool {
        let waiting = self.waiting.borrow();
        waiting
            .iter()
            .any(|(tag, it)| *tag < count && it.response.is_none())
    }

    /// How often bytes have arrived.
    pub(in crate::driver) fn reads(&self) -> u64 {
        self.liveness.reads.get()
    }

    /// The time that the first request took.
    pub(in crate::driver) fn round_trip(&self) -> Duration {
        self.liveness.round_trip.get()
    }

    /// How long a healthy broker may stay silent with the outstanding requests.
    pub(in crate::driver) fn expected_wait(&self) -> Duration {
        let held = self.waiting.borrow().values().map(|it| it.held).max();
        held.unwrap_or_default() + self.round_trip()
    }

    /// The mark stays until bytes arrive.
    pub(in crate::driver) fn mark_overdue(&self) {
        self.liveness.is_overdue.set(true);
    }

    pub(in crate::driver) fn is_overdue(&self) -> bool {
        self.is_open() && self.liveness.is_overdue.get()
    }
}
