//! The memory of large frames that are being received: bounded over all connections of one class on
//! a core.
//!
//! A frame's room is taken as a whole before it is read, so that nobody holds half of one and waits
//! for the rest. Whoever finds too little stays unread, first come, first served. A connection
//! keeps a large buffer for its next large frame only while few are kept.
//!
//! Buffers that other cores still read count too, so a slow core slows down its producers on every core.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use crate::receive_pool::ReceivePool;
use crate::signal::Signal;

/// Buffers are kept for a next frame while no more than the bound divided by this is taken. What is
/// left is more than any frame needs.
const KEPT_SHARES: usize = 4;
/// Spare buffers take at most this of the room that is not in use.
const SPARE_BYTES_MAX: usize = 32 << 20;

/// Memory that the connections of one class share on a core.
#[derive(Debug)]
pub(crate) struct ReceiveBudget {
    bytes_max: usize,
    taken: Cell<usize>,
    /// Frames that had to wait for room so far.
    waits: Cell<u64>,
    line: RefCell<VecDeque<Rc<Signal>>>,
    pool: RefCell<ReceivePool>,
}

impl ReceiveBudget {
    pub fn new(bytes_max: usize) -> ReceiveBudget {
        ReceiveBudget {
            bytes_max,
            taken: Cell::new(0),
            waits: Cell::new(0),
            line: RefCell::new(VecDeque::new()),
            pool: RefCell::default(),
        }
    }

    /// Waits until there is room and takes it. A frame that is larger than the whole
    /// budget is received when no other is.
    pub async fn take(&self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        if self.line.borrow().is_empty() && self.has_room(bytes) {
            self.taken.set(self.taken.get() + bytes);
            return;
        }
        self.waits.set(self.waits.get() + 1);
        let own = Rc::new(Signal::default());
        self.line.borrow_mut().push_back(Rc::clone(&own));
        loop {
            own.wait().await;
            // Only the first in line is woken.
            if self.has_room(bytes) {
                break;
            }
        }
        self.line.borrow_mut().pop_front();
        self.taken.set(self.taken.get() + bytes);
        self.wake_first();
    }

    /// Gives room back.
    pub fn give(&self, bytes: usize) {
        if bytes > 0 {
            self.taken.set(self.taken.get() - bytes);
            self.wake_first();
        }
    }

    /// Exchanges buffers with the pool, whose spares then shrink to the room that is left.
    pub fn with_pool(&self, exchange: impl FnOnce(&mut ReceivePool)) {
        exchange(&mut self.pool.borrow_mut());
        let room = self.bytes_max.saturating_sub(self.taken());
        self.pool.borrow_mut().trim(room.min(SPARE_BYTES_MAX));
    }

    /// Takes back the buffers that other cores have finished with.
    #[inline]
    pub fn reclaim(&self) {
        if self.pool.borrow().lent_bytes() > 0 {
            self.with_pool(ReceivePool::reclaim);
        }
    }

    /// Waits while lent buffers put the budget over its limit. They return without any further read, but
    /// nothing announces that.
    pub async fn await_lent(&self) {
        let is_over = || self.pool.borrow().lent_bytes() > 0 && self.taken() > self.bytes_max;
        self.waits.set(self.waits.get() + u64::from(is_over()));
        while is_over() {
            monoio::time::sleep(Duration::from_millis(1)).await;
            self.reclaim();
        }
    }

    /// Bytes in use.
    pub fn taken(&self) -> usize {
        self.taken.get() + self.pool.borrow().lent_bytes()
    }

    /// Frames that had to wait for room so far.
    pub fn waits(&self) -> u64 {
        self.waits.get()
    }

    /// Whether a buffer that is not needed now has to be given back.
    pub fn is_scarce(&self) -> bool {
        self.taken.get() > self.bytes_max / KEPT_SHARES || !self.line.borrow().is_empty()
    }

    fn has_room(&self, bytes: usize) -> bool {
        let taken = self.taken.get();
        taken == 0 || taken.saturating_add(bytes) <= self.bytes_max
    }

    fn wake_first(&self) {
        if let Some(first) = self.line.borrow().front() {
            first.set();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn frames_beyond_the_bound_wait_in_order() {
        let budget = ReceiveBudget::new(100);
        let mut context = Context::from_waker(Waker::noop());
        assert!(pin!(budget.take(60)).poll(&mut context).is_ready());
        assert!(budget.is_scarce());
        let mut large = pin!(budget.take(80));
        let mut small = pin!(budget.take(10));
        assert!(large.as_mut().poll(&mut context).is_pending());
        // It would fit, but the large one must not wait for ever behind small ones.
        assert!(small.as_mut().poll(&mut context).is_pending());
        budget.give(60);
        assert!(small.as_mut().poll(&mut context).is_pending());
        assert!(large.as_mut().poll(&mut context).is_ready());
        assert!(small.as_mut().poll(&mut context).is_ready());
        budget.give(90);
        assert!(!budget.is_scarce());
        assert!(pin!(budget.take(200)).poll(&mut context).is_ready());
    }
}
