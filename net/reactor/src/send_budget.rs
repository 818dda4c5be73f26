//! The memory of waiting requests and unsent responses on one core. The service charges it too.
//!
//! The size of a response is known only once it exists, so the budget holds requests back. A party may hold
//! as much as is still free. From half of that, its connections with unsent responses are not read. Beyond
//! it only requests with small responses are, and `stalls` closes connections that make no progress.
//!
//! Records have limits of their own, so a party's consumers never hold its producers back.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use highwater_base::account::{Accounts, Resource};
use highwater_base::mutants::mutant;
use highwater_port::{Bill, Footprint, SendPiece};
use highwater_tls::ENCRYPTED_BYTES_MAX;

use crate::accounts::{self, Account, WaitingAccounts};
use crate::signal::Signal;

/// Whatever others hold, a party may hold the budget divided by this.
const GUARANTEED_SHARES: usize = 64;

/// The pieces at the front of a connection's queue that have outlasted their turn.
#[derive(Debug)]
pub(crate) struct Backlog {
    pub pieces: Cell<usize>,
    bill: RefCell<Bill>,
}

impl Backlog {
    pub fn new(account: &Account) -> Backlog {
        Backlog {
            pieces: Cell::new(0),
            bill: RefCell::new(Bill::new(&account.shared)),
        }
    }

    pub fn move_to(&self, account: &Account) {
        self.bill.borrow_mut().move_to(&account.shared);
    }

    pub fn held(&self) -> Footprint {
        self.bill.borrow().held()
    }

    /// Counts the next piece of the queue.
    #[inline]
    pub fn add(&self, piece: &SendPiece) {
        self.bill.borrow_mut().add(Footprint::of(piece));
        self.pieces.update(|it| it + 1);
    }

    /// Counts the ciphertext that a full socket may leave behind, until the last piece has left.
    pub fn add_ciphertext(&self) {
        self.bill
            .borrow_mut()
            .add(Footprint::own(ENCRYPTED_BYTES_MAX));
    }

    /// The first piece of the queue has left it.
    #[inline]
    pub fn remove(&self, piece: &SendPiece) {
        if let Some(left) = self.pieces.get().checked_sub(1) {
            let mut bill = self.bill.borrow_mut();
            let freed = if left == 0 {
                bill.held()
            } else {
                Footprint::of(piece)
            };
            bill.remove(freed);
            self.pieces.set(left);
        }
    }
}

#[derive(Debug)]
pub(crate) struct SendBudget {
    pub bytes_max: usize,
    accounts: Arc<Accounts>,
    /// Requests that had to wait so far.
    pub waits: Cell<u64>,
    waiting: WaitingAccounts,
}

impl SendBudget {
    pub fn new(bytes_max: usize, accounts: Arc<Accounts>) -> SendBudget {
        SendBudget {
            bytes_max,
            accounts,
            waits: Cell::new(0),
            waiting: WaitingAccounts::default(),
        }
    }

    #[inline]
    pub fn taken(&self) -> usize {
        self.accounts.used(Resource::ResponseBytes)
    }

    /// What a party may hold once `freed` bytes have returned.
    pub fn share(&self, freed: usize) -> usize {
        let free = (self.bytes_max + freed).saturating_sub(self.taken());
        free.max(self.bytes_max / GUARANTEED_SHARES)
    }

    /// Unless this holds, no party has half of its share.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.taken() > self.bytes_max / 4 && !mutant("A74")
    }

    fn is_over(&self, account: &Account) -> bool {
        account.response_bytes() > self.share(0)
    }

    /// Waits until a connection may begin a request. `signal` is also set when its queue has drained.
    pub async fn admit(
        &self,
        backlog: &Backlog,
        account: &Rc<Account>,
        signal: &Rc<Signal>,
        is_closed: impl Fn() -> bool,
    ) {
        let must_drain =
            || backlog.pieces.get() > 0 && account.response_bytes() > self.share(0) / 2;
        self.waits
            .update(|it| it + u64::from(must_drain() || self.is_over(account)));
        while must_drain() && !is_closed() {
            signal.wait().await;
        }
        if !self.is_over(account) {
            return;
        }
        let queue = &account.send_queue;
        if queue.is_empty() {
            self.waiting.borrow_mut().push_back(Rc::clone(account));
        }
        let ticket = queue.push(0, signal);
        while self.is_over(account) && !is_closed() {
            signal.wait().await;
        }
        queue.remove(ticket);
        if queue.is_empty() {
            accounts::leave(&self.waiting, account);
        }
    }

    /// Wakes one waiter of each party that has room. Called once a turn, so that the responses of one
    /// waiter are counted before the next one goes on.
    #[inline]
    pub fn wake(&self) {
        let waiting = self.waiting.borrow();
        if !waiting.is_empty() {
            waiting
                .iter()
                .filter(|it| !self.is_over(it))
                .for_each(|it| it.send_queue.wake_first());
        }
    }
}
