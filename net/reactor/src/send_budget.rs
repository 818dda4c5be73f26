//! The memory of responses that the sockets of clients have not taken, on one core.
//!
//! The size of a response is known only once it exists, so the budget holds requests back. A party may hold
//! as much as is still free. From half of that, its connections with unsent responses are not read. Beyond
//! it none of its connections is, and `stalls` closes those whose clients do not read.
//!
//! Records in the tail cache or in files count only with their entries in the queue.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_port::SendPiece;

use crate::accounts::{self, Account, WaitingAccounts};
use crate::signal::Signal;

/// Whatever others hold, a party may hold the budget divided by this.
const GUARANTEED_SHARES: usize = 64;

/// The memory that a queued piece keeps allocated.
pub(crate) fn memory_of(piece: &SendPiece) -> usize {
    size_of::<SendPiece>()
        + match piece {
            SendPiece::Bytes(bytes) => bytes.capacity(),
            SendPiece::Memory(_) | SendPiece::Shared(_) | SendPiece::File { .. } => 0,
        }
}

/// What one connection holds of the budget.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub bytes: Cell<usize>,
    /// So many pieces at the front of the connection's queue are counted.
    pub pieces: Cell<usize>,
    /// Who was charged; a login changes the account of the connection.
    account: RefCell<Option<Rc<Account>>>,
}

#[derive(Debug)]
pub(crate) struct SendBudget {
    pub bytes_max: usize,
    pub taken: Cell<usize>,
    /// Requests that had to wait so far.
    pub waits: Cell<u64>,
    waiting: WaitingAccounts,
}

impl SendBudget {
    pub fn new(bytes_max: usize) -> SendBudget {
        SendBudget {
            bytes_max,
            taken: Cell::new(0),
            waits: Cell::new(0),
            waiting: WaitingAccounts::default(),
        }
    }

    /// Counts the next piece of a queue.
    pub fn add(&self, backlog: &Backlog, account: &Rc<Account>, piece: &SendPiece) {
        let mut charged = backlog.account.borrow_mut();
        let account = charged.get_or_insert_with(|| Rc::clone(account));
        for count in [&self.taken, &account.unsent_bytes, &backlog.bytes] {
            count.update(|it| it + memory_of(piece));
        }
        backlog.pieces.update(|it| it + 1);
    }

    /// The first piece of a queue has left it.
    #[inline]
    pub fn remove(&self, backlog: &Backlog, piece: &SendPiece) {
        if backlog.pieces.get() > 0 {
            self.remove_counted(backlog, memory_of(piece));
        }
    }

    fn remove_counted(&self, backlog: &Backlog, bytes: usize) {
        let mut charged = backlog.account.borrow_mut();
        let account = charged.as_ref().expect("a counted piece has an account");
        for count in [&self.taken, &account.unsent_bytes, &backlog.bytes] {
            count.update(|it| it - bytes);
        }
        backlog.pieces.update(|it| it - 1);
        charged.take_if(|_| backlog.pieces.get() == 0);
    }

    /// What a party may hold once `freed` bytes have returned.
    pub fn share(&self, freed: usize) -> usize {
        let free = (self.bytes_max + freed).saturating_sub(self.taken.get());
        free.max(self.bytes_max / GUARANTEED_SHARES)
    }

    /// Unless this holds, no party has half of its share.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.taken.get() > self.bytes_max / 4 && !mutant("A74")
    }

    fn is_over(&self, account: &Account) -> bool {
        account.unsent_bytes.get() > self.share(0)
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
            || backlog.pieces.get() > 0 && account.unsent_bytes.get() > self.share(0) / 2;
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
