//! Places by their holder, with the largest holder at hand.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;

/// Names a place. A newer one is greater.
pub(super) type Ticket = u64;

#[derive(Debug, Default)]
struct Holder {
    tickets: BTreeSet<Ticket>,
    uncounted: usize,
}

impl Holder {
    /// The places that count, and the newest one.
    fn rank(&self) -> Option<(usize, Ticket)> {
        Some((
            self.tickets.len().saturating_sub(self.uncounted),
            *self.tickets.last()?,
        ))
    }
}

#[derive(Debug)]
pub(super) struct Holders<K> {
    by_key: BTreeMap<K, Holder>,
    ranks: BTreeSet<(usize, Ticket)>,
    total: usize,
}

impl<K> Default for Holders<K> {
    fn default() -> Holders<K> {
        Holders {
            by_key: BTreeMap::new(),
            ranks: BTreeSet::new(),
            total: 0,
        }
    }
}

impl<K: Clone + Ord> Holders<K> {
    /// `uncounted` places of this holder are left out of its rank.
    pub fn insert(&mut self, key: &K, ticket: Ticket, uncounted: usize) {
        self.total += 1;
        self.change(key, |holder| {
            holder.uncounted = uncounted;
            holder.tickets.insert(ticket);
        });
    }

    pub fn remove(&mut self, key: &K, ticket: Ticket) {
        self.total -= 1;
        self.change(key, |holder| {
            assert!(holder.tickets.remove(&ticket), "the place was inserted")
        });
    }

    fn change(&mut self, key: &K, change: impl FnOnce(&mut Holder)) {
        let holder = self.by_key.entry(key.clone()).or_default();
        if let Some(rank) = holder.rank() {
            self.ranks.remove(&rank);
        }
        change(holder);
        self.ranks.extend(holder.rank());
        if holder.tickets.is_empty() {
            self.by_key.remove(key);
        }
    }

    pub fn total(&self) -> usize {
        self.total
    }

    pub fn of(&self, key: &K) -> Option<&BTreeSet<Ticket>> {
        self.by_key.get(key).map(|holder| &holder.tickets)
    }

    pub fn count(&self, key: &K) -> usize {
        self.of(key).map_or(0, BTreeSet::len)
    }

    /// The newest place of the largest holder, if that has more than `share`.
    pub fn newest_above(&self, share: usize) -> Option<Ticket> {
        let &(count, newest) = self.ranks.last()?;
        (count > share && !mutant("A70")).then_some(newest)
    }
}
