//! One account per party, charged with everything that the party makes the node hold.
//!
//! Whatever holds memory for a client also holds a [`Charge`], which ends when it is dropped, on any core.
//! An account has one *page* for each core on which the party has connected. Finding a page takes a lock,
//! once per connection and login. Charging only adds to atomic counters.
//!
//! The owner of each resource enforces its limit; docs/internals/sharing.md has the rules.

mod reserve;
mod resource;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub use self::reserve::Need;
pub use self::resource::Resource;
use crate::allowance::Allowance;
use crate::mutants::mutant;
use crate::{CoreId, Now};

/// A shortage of the tail cache counts for this long after it was last seen.
const SHORTAGE_MS: u64 = 5000;

/// Whose share a connection uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    Peers,
    /// Connections without a principal.
    Address(IpAddr),
    Principal(Arc<str>),
}

impl fmt::Display for Party {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Party::Peers => out.write_str("other nodes"),
            Party::Address(address) => write!(out, "{address}"),
            Party::Principal(name) => write!(out, "{}", name.escape_debug()),
        }
    }
}

/// An amount of each resource, on cache lines of their own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Counters([AtomicUsize; Resource::ALL.len()]);

impl Counters {
    #[inline]
    fn get(&self, resource: Resource) -> usize {
        self.0[resource as usize].load(Relaxed)
    }

    fn wrapping_add(&self, resource: Resource, change: usize) {
        self.0[resource as usize].fetch_add(change, Relaxed);
    }
}

/// The pages of all accounts. Those that have ended are removed whenever the table has doubled.
#[derive(Debug, Default)]
struct Pages {
    by_party: BTreeMap<(Party, CoreId), Weak<Page>>,
    prune_at: usize,
}

/// The accounts of a node, which its cores share.
#[derive(Debug, Default)]
pub struct NodeAccounts {
    used: Counters,
    pages: Mutex<Pages>,
    cache_short_until_ns: AtomicU64,
}

/// The accounts as one core uses them.
#[derive(Debug)]
pub struct Accounts {
    used: Counters,
    node: Arc<NodeAccounts>,
    core: CoreId,
    /// The node's limit on [`Resource::RecordBytes`].
    pub record_bytes_max: usize,
}

/// What one party has of one resource on the whole node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    pub party: Party,
    pub resource: Resource,
    pub amount: usize,
}

impl Accounts {
    #[must_use]
    pub fn new(node: Arc<NodeAccounts>, core: CoreId, record_bytes_max: usize) -> Arc<Accounts> {
        Arc::new(Accounts {
            used: Counters::default(),
            node,
            core,
            record_bytes_max,
        })
    }

    /// Accounts that no other core shares, without a limit on records.
    #[must_use]
    pub fn of_one_core() -> Arc<Accounts> {
        Accounts::new(Arc::default(), CoreId(0), usize::MAX)
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.node
            .pages
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The account of a party, for its connections on this core. This takes a lock.
    #[must_use]
    pub fn of(self: &Arc<Self>, party: Party) -> Account {
        let mut pages = self.pages();
        let key = |core| (party.clone(), core);
        if let Some(page) = pages.by_party.get(&key(self.core)).and_then(Weak::upgrade) {
            return Account(page);
        }

        if pages.by_party.len() >= pages.prune_at {
            pages.by_party.retain(|_, page| page.strong_count() > 0);
            pages.prune_at = 2 * pages.by_party.len();
        }

        let mut siblings = pages.by_party.range(key(CoreId(0))..=key(CoreId(u16::MAX)));
        let sibling = siblings.find_map(|(_, page)| page.upgrade());
        let page = Arc::new(Page {
            on_core: Counters::default(),
            on_node: sibling.map_or_else(Arc::default, |page| Arc::clone(&page.on_node)),
            accounts: Arc::clone(self),
            party: party.clone(),
        });
        pages.by_party.insert(key(self.core), Arc::downgrade(&page));
        Account(page)
    }

    /// What all parties hold of a limit: this core's, or else the node's.
    #[inline]
    #[must_use]
    pub fn used(&self, resource: Resource) -> usize {
        match resource.is_per_core() {
            true => self.used.get(resource),
            false => self.node.used.get(resource),
        }
    }

    /// Whether connections of this core have unsent records in memory.
    #[inline]
    #[must_use]
    pub fn holds_records(&self) -> bool {
        self.used.get(Resource::CachedRecordBytes) > 0 || self.used.get(Resource::RecordBytes) > 0
    }

    /// This core's tail cache needs back what it has lent, perhaps to connections of other cores.
    pub fn note_short_cache(&self, now: Now) {
        self.node
            .cache_short_until_ns
            .store(now.plus_ms(SHORTAGE_MS), Relaxed);
    }

    /// Whether any core has called [`Accounts::note_short_cache`] in the last few seconds.
    #[must_use]
    pub fn is_cache_short(&self, now: Now) -> bool {
        !now.reached(self.node.cache_short_until_ns.load(Relaxed))
    }

    /// Up to `count` of the node's largest holders of each resource, by resource and the largest first.
    #[must_use]
    pub fn largest(&self, count: usize) -> Vec<Holding> {
        let pages = Vec::from_iter(self.pages().by_party.values().filter_map(Weak::upgrade));

        let mut lists = Resource::ALL.map(|(resource, _)| (resource, Vec::<Holding>::new()));
        for of_party in pages.chunk_by(|a, b| Arc::ptr_eq(&a.on_node, &b.on_node)) {
            for &mut (resource, ref mut list) in &mut lists {
                let amount = of_party.iter().map(|page| page.on_core.get(resource)).sum();
                let rank = list.partition_point(|holding| holding.amount >= amount);
                if amount > 0 && rank < count {
                    let party = of_party[0].party.clone();
                    list.insert(
                        rank,
                        Holding {
                            party,
                            resource,
                            amount,
                        },
                    );
                    list.truncate(count);
                }
            }
        }
        lists.into_iter().flat_map(|(_, list)| list).collect()
    }
}

struct Page {
    on_core: Counters,
    /// All pages of the party share it. It leaves out the resources that are limited per core.
    on_node: Arc<Counters>,
    accounts: Arc<Accounts>,
    party: Party,
}

/// The account of one party. It lives as long as a connection or a charge refers to it.
#[derive(Clone)]
pub struct Account(Arc<Page>);

impl fmt::Debug for Account {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Account({})", self.party())
    }
}

impl PartialEq for Account {
    fn eq(&self, other: &Account) -> bool {
        Arc::ptr_eq(&self.0.on_node, &other.0.on_node)
    }
}

impl Account {
    #[inline]
    #[must_use]
    pub fn party(&self) -> &Party {
        &self.0.party
    }

    /// The party's part of [`Accounts::used`].
    #[inline]
    #[must_use]
    pub fn held(&self, resource: Resource) -> usize {
        match resource.is_per_core() {
            true => self.0.on_core.get(resource),
            false => self.0.on_node.get(resource),
        }
    }

    /// Whether the party may take more of a resource that only exists with a charge.
    #[must_use]
    pub fn has_room(&self, resource: Resource, max: usize) -> bool {
        Need::New.is_admitted(self.held(resource), self.0.accounts.used(resource), max)
    }

    /// The same for state that also has entries without a party, such as those that were loaded.
    #[must_use]
    pub fn has_room_in(&self, all: &Allowance, resource: Resource, need: Need) -> bool {
        need.is_admitted(self.held(resource), all.used(), all.max())
    }

    /// Whether the party may borrow more [`Resource::RecordBytes`]. A loan can have several megabytes, so
    /// the reserve is large: a party may hold as much as is still free.
    #[must_use]
    pub fn may_borrow_records(&self) -> bool {
        let accounts = &self.0.accounts;
        self.held(Resource::RecordBytes) + accounts.used(Resource::RecordBytes)
            < accounts.record_bytes_max
            || mutant("M11")
    }

    pub fn charge(&self, resource: Resource, amount: usize) -> Charge {
        let mut charge = Charge {
            account: self.clone(),
            resource,
            amount: 0,
        };
        charge.set(amount);
        charge
    }

    fn wrapping_add(&self, resource: Resource, change: usize) {
        let page = &*self.0;
        page.on_core.wrapping_add(resource, change);
        page.accounts.used.wrapping_add(resource, change);
        if !resource.is_per_core() {
            page.on_node.wrapping_add(resource, change);
            page.accounts.node.used.wrapping_add(resource, change);
        }
    }
}

/// An amount that a party holds until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Charge {
    account: Account,
    resource: Resource,
    amount: usize,
}

impl Charge {
    #[inline]
    #[must_use]
    pub fn account(&self) -> &Account {
        &self.account
    }

    #[inline]
    #[must_use]
    pub fn amount(&self) -> usize {
        self.amount
    }

    #[inline]
    pub fn set(&mut self, amount: usize) {
        if amount != self.amount {
            self.account
                .wrapping_add(self.resource, amount.wrapping_sub(self.amount));
            self.amount = amount;
        }
    }

    pub fn add(&mut self, amount: usize) {
        self.set(self.amount + amount);
    }

    /// Another party pays from now on.
    pub fn move_to(&mut self, account: &Account) {
        *self = account.charge(self.resource, self.amount);
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SharedSlice;

    fn two_cores() -> [Arc<Accounts>; 2] {
        let node = Arc::<NodeAccounts>::default();
        [0, 1].map(|core| Accounts::new(Arc::clone(&node), CoreId(core), 100))
    }

    fn user(accounts: &Arc<Accounts>, name: &str) -> Account {
        accounts.of(Party::Principal(name.into()))
    }

    #[test]
    fn every_resource_has_its_own_name() {
        assert!(
            Resource::ALL
                .iter()
                .all(|(resource, name)| resource.name() == *name)
        );
    }

    #[test]
    fn state_counts_on_all_cores_and_outlives_the_connection() {
        let [first, second] = two_cores();
        let groups = user(&first, "a").charge(Resource::Groups, 7);
        let _unsent = user(&first, "a").charge(Resource::ResponseBytes, 9);

        let elsewhere = user(&second, "a");
        assert_eq!(elsewhere.held(Resource::Groups), 7);
        assert_eq!(elsewhere.held(Resource::ResponseBytes), 0);
        drop(groups);
        assert_eq!(second.used(Resource::Groups), 0);
    }

    #[test]
    fn the_largest_holders_are_summed_over_the_cores() {
        let cores = two_cores();
        let _charges =
            [(0, "a", 1), (0, "b", 5), (0, "c", 3), (1, "c", 3)].map(|(core, name, bytes)| {
                user(&cores[core], name).charge(Resource::ResponseBytes, bytes)
            });

        let largest = cores[1].largest(2);
        let named = Vec::from_iter(
            largest
                .iter()
                .map(|it| format!("{} {}", it.party, it.amount)),
        );
        assert_eq!(named, ["c 6", "b 5"]);
    }

    #[test]
    fn records_stay_charged_until_their_last_slice_is_gone() {
        let [accounts, _] = two_cores();
        let (replay, other) = (user(&accounts, "replay"), user(&accounts, "other"));
        let chunk = SharedSlice::from(Vec::from_iter(0..50));

        let part = chunk.slice(10, 5).charged_to(&replay).slice(1, 2);
        drop(chunk);
        assert_eq!(part.bytes(), [11, 12]);
        assert!(!replay.may_borrow_records() && other.may_borrow_records());
        drop(part);
        assert!(replay.may_borrow_records());
    }
}
