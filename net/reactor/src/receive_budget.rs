//! The memory of large frames that are being received: bounded over all connections of one class on
//! a core.
//!
//! A frame's room is taken as a whole before it is read, so that nobody holds half of one and waits
//! for the rest. A connection keeps a large buffer for its next large frame only while few are kept.
//!
//! One party may use all of the *common* part. When that is full, parties take turns, those that hold
//! little first, and each party's frames go in order of arrival. A frame that would have to wait takes
//! from the *reserve* if its party then holds no more of that than stays free. So a party that takes
//! all it can leaves room in which others do not wait at all. `stalls` takes memory back.
//!
//! Buffers that other cores still read count too, so a slow core slows down its producers on every core.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::account::Party;
use highwater_base::mutants::mutant;

use crate::accounts::{self, Account, Holding, WaitingAccounts};
use crate::receive_pool::{Pages, ReceivePool};
use crate::signal::Signal;

/// Buffers are kept for a next frame while no more than the bound divided by this is taken. What is
/// left is more than any frame needs.
const KEPT_SHARES: usize = 4;
/// Spare buffers take at most this of the room that is not in use.
const SPARE_BYTES_MAX: usize = 32 << 20;
/// The reserve of clients is the bound divided by this.
pub(crate) const RESERVE_SHARES: usize = 8;
/// A party may hold this much of the reserve however little is left: one request of a stock producer.
const RESERVE_BYTES_MIN: usize = 2 << 20;
/// A party that holds more gets no new buffers from the arena.
const AHEAD_BYTES_MAX: usize = 16 << 20;

/// The pages of a party's next new buffer. Four bytes announce a frame, so a client could otherwise outrun
/// the arena's helper, and make the core zero its whole budget while other requests wait.
pub(crate) fn pages_for(account: &Account) -> Pages {
    let holds_much = account.receiving.bytes() > AHEAD_BYTES_MAX && !mutant("A78");
    if holds_much && *account.party() != Party::Peers {
        Pages::OnDemand
    } else {
        Pages::Ahead
    }
}

/// What one connection holds of the budget.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    held: Holding,
    /// Who was charged; a login changes the account of the connection.
    account: RefCell<Option<Rc<Account>>>,
}

impl Lease {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.held.bytes()
    }

    pub fn common_bytes(&self) -> usize {
        self.held.common.get()
    }
}

/// Memory that the connections of one class share on a core.
#[derive(Debug)]
pub(crate) struct ReceiveBudget {
    bytes_max: usize,
    /// Part of `bytes_max`.
    reserve_max: usize,
    held: Holding,
    /// Frames that had to wait for room so far.
    waits: Cell<u64>,
    waiting: WaitingAccounts,
    pool: RefCell<ReceivePool>,
}

impl ReceiveBudget {
    pub fn new(bytes_max: usize, reserve_max: usize) -> ReceiveBudget {
        ReceiveBudget {
            bytes_max,
            reserve_max,
            held: Holding::default(),
            waits: Cell::new(0),
            waiting: WaitingAccounts::default(),
            pool: RefCell::default(),
        }
    }

    /// Waits until there is room, and adds it to the lease. Returns false if the connection closes first. A
    /// frame that is larger than the common part is received when no other is.
    pub async fn take(
        &self,
        lease: &Lease,
        account: Rc<Account>,
        bytes: usize,
        signal: &Rc<Signal>,
        is_closed: impl Fn() -> bool,
    ) -> bool {
        let account = Rc::clone(lease.account.borrow_mut().get_or_insert(account));
        let may_pass = self
            .next()
            .is_none_or(|next| self.is_heavy(&next) && !self.is_heavy(&account));
        if may_pass && self.take_common(lease, &account, bytes)
            || self.take_reserve(lease, &account, bytes)
        {
            return true;
        }
        self.waits.update(|it| it + 1);
        let queue = &account.receive_queue;
        if queue.is_empty() {
            account.rounds_waited.set(0);
            self.waiting.borrow_mut().push_back(Rc::clone(&account));
        }
        let ticket = queue.push(bytes, signal);
        let mut had_turn = false;
        while !is_closed() {
            let is_next =
                queue.is_first(ticket) && self.next().is_some_and(|it| Rc::ptr_eq(&it, &account));
            had_turn = is_next && self.take_common(lease, &account, bytes);
            if had_turn || self.take_reserve(lease, &account, bytes) {
                break;
            }
            signal.wait().await;
        }
        queue.remove(ticket);
        if had_turn || queue.is_empty() {
            accounts::leave(&self.waiting, &account);
            self.waiting
                .borrow_mut()
                .extend((!queue.is_empty()).then(|| Rc::clone(&account)));
        }
        self.wake(&account);
        !is_closed()
    }

    fn take_common(&self, lease: &Lease, account: &Account, bytes: usize) -> bool {
        let fits = bytes <= self.common_room() || self.held.bytes() == lease.bytes();
        if fits {
            for held in [&self.held, &account.receiving, &lease.held] {
                held.common.update(|it| it + bytes);
            }
            account.charge_receiving();
        }
        fits
    }

    fn take_reserve(&self, lease: &Lease, account: &Account, bytes: usize) -> bool {
        let room = (self.reserve_max - self.held.reserve.get())
            .min(self.bytes_max.saturating_sub(self.held.bytes()));
        let own = account.receiving.reserve.get() + bytes;
        let least = RESERVE_BYTES_MIN.min(self.reserve_max / 2);
        let fits = room
            .checked_sub(bytes)
            .is_some_and(|left| own <= left.max(least) || mutant("A72"));
        if fits {
            for held in [&self.held, &account.receiving, &lease.held] {
                held.reserve.update(|it| it + bytes);
            }
            account.charge_receiving();
        }
        fits
    }

    /// Gives back what a lease has beyond `kept` bytes.
    #[inline]
    pub fn trim(&self, lease: &Lease, kept: usize) {
        if lease.bytes() > kept {
            self.give(lease, lease.bytes() - kept);
        }
    }

    fn give(&self, lease: &Lease, bytes: usize) {
        let mut charged = lease.account.borrow_mut();
        let account = charged
            .as_ref()
            .expect("a lease with memory has an account");
        let of_reserve = bytes.min(lease.held.reserve.get());
        for held in [&self.held, &account.receiving, &lease.held] {
            held.reserve.update(|it| it - of_reserve);
            held.common.update(|it| it - (bytes - of_reserve));
        }
        account.charge_receiving();
        self.wake(account);
        charged.take_if(|_| lease.bytes() == 0);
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
        self.held.bytes() + self.pool.borrow().lent_bytes()
    }

    /// Frames that had to wait for room so far.
    pub fn waits(&self) -> u64 {
        self.waits.get()
    }

    /// Whether a buffer that is not needed now has to be given back.
    #[inline]
    pub fn is_scarce(&self) -> bool {
        self.held.common.get() > self.bytes_max / KEPT_SHARES
            || self.held.reserve.get() > 0
            || !self.waiting.borrow().is_empty()
    }

    pub fn common_room(&self) -> usize {
        (self.bytes_max - self.reserve_max).saturating_sub(self.held.common.get())
    }

    /// Whether a party holds more than kept buffers can explain. At most three do.
    pub fn is_heavy(&self, account: &Account) -> bool {
        account.receiving.common.get() > self.bytes_max / KEPT_SHARES
    }

    /// The party whose turn it is.
    fn next(&self) -> Option<Rc<Account>> {
        let waiting = self.waiting.borrow();
        waiting
            .iter()
            .find(|it| !self.is_heavy(it))
            .or(waiting.front())
            .cloned()
    }

    /// Wakes the waiters that a change of this account may have given room.
    fn wake(&self, changed: &Account) {
        if let Some(next) = self.next() {
            next.receive_queue.wake_first();
            changed.receive_queue.wake_first();
        }
    }

    /// Counts a round of `stalls` for each waiting party, and lets it try the reserve again. Returns the
    /// party whose turn it is.
    pub fn count_round(&self) -> Option<Rc<Account>> {
        for account in self.waiting.borrow().iter() {
            account.rounds_waited.update(|it| it.saturating_add(1));
            account.receive_queue.wake_first();
        }
        self.next()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::accounts::Accounts;

    const MIB: usize = 1 << 20;

    struct Frame<'a> {
        lease: Rc<Lease>,
        taking: Pin<Box<dyn Future<Output = bool> + 'a>>,
    }

    impl Frame<'_> {
        fn poll(&mut self) -> bool {
            self.lease.bytes() > 0
                || self
                    .taking
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
                    .is_ready()
        }
    }

    fn frames<'a>(budget: &'a ReceiveBudget) -> impl Fn(&str, usize) -> Frame<'a> {
        let accounts = Accounts::new(highwater_base::account::Accounts::of_one_core());
        move |party, bytes| {
            let account = accounts.of(Party::Principal(party.into()));
            let lease = Rc::<Lease>::default();
            let mut frame = Frame {
                lease: Rc::clone(&lease),
                taking: Box::pin(async move {
                    budget
                        .take(&lease, account, bytes, &Rc::default(), || false)
                        .await
                }),
            };
            frame.poll();
            frame
        }
    }

    #[test]
    fn frames_beyond_the_bound_wait_in_order() {
        let budget = ReceiveBudget::new(100, 0);
        let begin = frames(&budget);
        let [mut first, mut large, mut small] = [60, 80, 10].map(|bytes| begin("a", bytes));
        assert!(first.poll() && budget.is_scarce());
        // The small one would fit, but the large one must not wait for ever behind small ones.
        assert!(!large.poll() && !small.poll());
        budget.trim(&first.lease, 0);
        assert!(!small.poll());
        assert!(large.poll() && small.poll());
        budget.trim(&large.lease, 0);
        budget.trim(&small.lease, 0);
        assert!(!budget.is_scarce());
        assert!(begin("a", 200).poll());
    }

    #[test]
    fn a_party_that_takes_all_it_can_makes_no_other_wait() {
        for mib in [32, 256] {
            let budget = ReceiveBudget::new(mib * MIB, mib * MIB / RESERVE_SHARES);
            let begin = frames(&budget);
            let _held = Vec::from_iter((0..2000).map(|_| begin("greedy", MIB / 4)));
            assert_eq!(budget.taken(), mib * MIB / 16 * 15);
            assert!(begin("other", 2 * MIB).poll());
        }
    }

    #[test]
    fn a_usual_frame_passes_huge_ones_of_its_own_party() {
        let budget = ReceiveBudget::new(256 * MIB, 32 * MIB);
        let begin = frames(&budget);
        let mut all = [100, 100, 100, 1].map(|mib| begin("proxy", mib * MIB));
        assert_eq!(all.each_mut().map(Frame::poll), [true, true, false, true]);
    }

    #[test]
    fn light_parties_take_turns_before_a_heavy_one() {
        let budget = ReceiveBudget::new(100, 0);
        let begin = frames(&budget);
        let held = begin("heavy", 100);
        let mut waiting = ["heavy", "a", "a", "b"].map(|party| begin(party, 10));
        for (kept, served) in [
            (90, [false, true, false, false]),
            (80, [false, true, false, true]),
            (70, [false, true, true, true]),
            (60, [true; 4]),
        ] {
            budget.trim(&held.lease, kept);
            assert_eq!(waiting.each_mut().map(Frame::poll), served);
        }
    }
}
