//! The reactor's part of each party's account: its receive memory, and its connections that wait.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use highwater_base::account::{self, Charge, Party, Resource};

use crate::signal::Signal;

/// Receive memory in bytes, by the part of the budget that it comes from.
#[derive(Debug, Default)]
pub(crate) struct Holding {
    pub common: Cell<usize>,
    pub reserve: Cell<usize>,
}

impl Holding {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.common.get() + self.reserve.get()
    }
}

/// A connection that waits for memory.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub bytes: usize,
    pub signal: Rc<Signal>,
}

/// The waiting connections of one party, in order of arrival. A connection is listed at most once.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    waiters: RefCell<BTreeMap<u64, Waiter>>,
    last_ticket: Cell<u64>,
}

impl Queue {
    pub fn push(&self, bytes: usize, signal: &Rc<Signal>) -> u64 {
        self.last_ticket.update(|it| it + 1);
        let waiter = Waiter {
            bytes,
            signal: Rc::clone(signal),
        };
        self.waiters
            .borrow_mut()
            .insert(self.last_ticket.get(), waiter);
        self.last_ticket.get()
    }

    pub fn remove(&self, ticket: u64) {
        self.waiters.borrow_mut().remove(&ticket);
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.borrow().is_empty()
    }

    pub fn is_first(&self, ticket: u64) -> bool {
        self.waiters.borrow().keys().next() == Some(&ticket)
    }

    pub fn first_bytes(&self) -> usize {
        self.waiters
            .borrow()
            .values()
            .next()
            .map_or(0, |it| it.bytes)
    }

    pub fn wake_first(&self) {
        if let Some(first) = self.waiters.borrow().values().next() {
            first.signal.set();
        }
    }
}

/// One party on one core. It lives as long as a connection of the party.
#[derive(Debug)]
pub(crate) struct Account {
    pub shared: account::Account,
    pub receiving: Holding,
    receiving_charge: RefCell<Charge>,
    pub receive_queue: Queue,
    /// Rounds of `stalls` since `receive_queue` was last empty.
    pub rounds_waited: Cell<u32>,
    pub send_queue: Queue,
}

impl Account {
    pub fn party(&self) -> &Party {
        self.shared.party()
    }

    /// Follows each change of `receiving`.
    pub fn charge_receiving(&self) {
        self.receiving_charge
            .borrow_mut()
            .set(self.receiving.bytes());
    }

    pub fn response_bytes(&self) -> usize {
        self.shared.held(Resource::ResponseBytes)
    }
}

/// The accounts that have waiters.
pub(crate) type WaitingAccounts = RefCell<VecDeque<Rc<Account>>>;

pub(crate) fn leave(waiting: &WaitingAccounts, account: &Rc<Account>) {
    let mut waiting = waiting.borrow_mut();
    let at = waiting.iter().position(|it| Rc::ptr_eq(it, account));
    waiting.remove(at.expect("an account with waiters is listed"));
}

/// The accounts of one core. Those that have ended are removed whenever the table has doubled.
#[derive(Debug)]
pub(crate) struct Accounts {
    pub shared: Arc<account::Accounts>,
    by_party: RefCell<BTreeMap<Party, Weak<Account>>>,
    prune_at: Cell<usize>,
}

impl Accounts {
    pub fn new(shared: Arc<account::Accounts>) -> Accounts {
        Accounts {
            shared,
            by_party: RefCell::default(),
            prune_at: Cell::new(0),
        }
    }

    pub fn of(&self, party: Party) -> Rc<Account> {
        let mut by_party = self.by_party.borrow_mut();
        if let Some(account) = by_party.get(&party).and_then(Weak::upgrade) {
            return account;
        }
        if by_party.len() >= self.prune_at.get() {
            by_party.retain(|_, account| account.strong_count() > 0);
            self.prune_at.set(2 * by_party.len());
        }
        let shared = self.shared.of(party.clone());
        let account = Rc::new(Account {
            receiving_charge: RefCell::new(shared.charge(Resource::RequestBytes, 0)),
            shared,
            receiving: Holding::default(),
            receive_queue: Queue::default(),
            rounds_waited: Cell::new(0),
            send_queue: Queue::default(),
        });
        by_party.insert(party, Rc::downgrade(&account));
        account
    }
}
