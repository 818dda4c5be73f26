//! The producers of one table, in pages that a snapshot shares until they change.

use std::rc::Rc;

use highwater_base::LookupMap;
use highwater_base::account::Account;

use super::Producer;
use super::payers::{Payers, Payment};

/// Adding a producer copies its page, and so does the first change during a snapshot.
const PAGE_PRODUCERS: usize = 16;

/// Producers at dense positions. A clone copies none of them, and never changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pages {
    /// All but the last are full. The last may end with removed producers.
    pages: Vec<Rc<[Producer]>>,
    len: usize,
}

impl Pages {
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn at(&self, position: usize) -> &Producer {
        &self.pages[position / PAGE_PRODUCERS][position % PAGE_PRODUCERS]
    }

    #[inline]
    fn at_mut(&mut self, position: usize) -> &mut Producer {
        &mut Rc::make_mut(&mut self.pages[position / PAGE_PRODUCERS])[position % PAGE_PRODUCERS]
    }

    pub fn iter(&self) -> impl Iterator<Item = &Producer> {
        (0..self.len).map(|position| self.at(position))
    }

    fn push(&mut self, producer: Producer) {
        match self.pages.get_mut(self.len / PAGE_PRODUCERS) {
            Some(page) => {
                let kept = page[..self.len % PAGE_PRODUCERS].iter().cloned();
                *page = kept.chain([producer]).collect();
            }
            None => self.pages.push(Rc::new([producer])),
        }
        self.len += 1;
    }

    fn pop(&mut self) -> Producer {
        self.len -= 1;
        let last = self.at(self.len).clone();
        self.pages.truncate(self.len.div_ceil(PAGE_PRODUCERS));
        last
    }
}

/// Where a producer is, and who has paid for it.
#[derive(Clone, Copy, Debug)]
struct Entry {
    position: u32,
    payment: Payment,
}

impl Entry {
    fn unpaid(position: usize) -> Entry {
        Entry {
            position: position as u32,
            payment: Payment::default(),
        }
    }

    #[inline]
    fn position(&self) -> usize {
        self.position as usize
    }
}

/// Producers by their ids. Their order means nothing.
#[derive(Debug, Default)]
pub(super) struct ProducerMap {
    entries: LookupMap<i64, Entry>,
    pages: Pages,
    payers: Payers,
}

/// No party pays for a clone.
impl Clone for ProducerMap {
    fn clone(&self) -> ProducerMap {
        let mut entries = self.entries.clone();
        for entry in entries.values_mut() {
            entry.payment = Payment::default();
        }

        ProducerMap {
            entries,
            pages: self.pages.clone(),
            payers: Payers::default(),
        }
    }
}

impl PartialEq for ProducerMap {
    fn eq(&self, other: &ProducerMap) -> bool {
        self.len() == other.len()
            && self
                .values()
                .all(|it| other.get(&it.producer_id) == Some(it))
    }
}

impl ProducerMap {
    pub fn len(&self) -> usize {
        self.pages.len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn pages(&self) -> &Pages {
        &self.pages
    }

    pub fn values(&self) -> impl Iterator<Item = &Producer> {
        self.pages.iter()
    }

    pub fn contains_key(&self, id: &i64) -> bool {
        self.entries.contains_key(id)
    }

    #[inline]
    pub fn get(&self, id: &i64) -> Option<&Producer> {
        Some(self.pages.at(self.entries.get(id)?.position()))
    }

    #[inline]
    pub fn get_mut(&mut self, id: &i64) -> Option<&mut Producer> {
        Some(self.pages.at_mut(self.entries.get(id)?.position()))
    }

    /// Adds a producer, or replaces the one with its id.
    pub fn insert(&mut self, producer: Producer) -> &mut Producer {
        let end = self.len();
        let entry = self.entries.entry(producer.producer_id);
        let position = entry.or_insert(Entry::unpaid(end)).position();
        match position == end {
            true => self.pages.push(producer),
            false => *self.pages.at_mut(position) = producer,
        }
        self.pages.at_mut(position)
    }

    /// The producer costs `bytes` until it is removed. The party that has paid for it first goes on paying.
    pub fn charge(&mut self, id: &i64, account: &Account, bytes: u16) {
        if let Some(entry) = self.entries.get_mut(id) {
            let payer = self
                .payers
                .account_of(entry.payment)
                .unwrap_or(account)
                .clone();
            self.payers.refund(entry.payment);
            entry.payment = self.payers.charge(&payer, bytes);
        }
    }

    pub fn payment(&self, id: &i64) -> Option<Payment> {
        self.entries.get(id).map(|it| it.payment)
    }

    /// Has no effect on a producer that is paid for.
    pub fn set_owed(&mut self, id: &i64, is_owed: bool) {
        if let Some(entry) = self.entries.get_mut(id).filter(|it| !it.payment.is_made()) {
            entry.payment = match is_owed {
                true => Payment::OWED,
                false => Payment::default(),
            };
        }
    }

    pub fn payers(&self) -> impl Iterator<Item = &Account> {
        self.payers.accounts()
    }

    /// Removes a producer and refunds its party. The last producer takes its position.
    pub fn remove(&mut self, id: &i64) -> Option<Producer> {
        let removed = self.entries.remove(id)?;
        self.payers.refund(removed.payment);

        let last = self.pages.pop();
        if removed.position() == self.len() {
            return Some(last);
        }

        let moved = self.entries.get_mut(&last.producer_id);
        moved.expect("it has an entry").position = removed.position;
        Some(std::mem::replace(
            self.pages.at_mut(removed.position()),
            last,
        ))
    }

    /// Removes up to `count_max` producers that `is_removed` is true of. Returns how many.
    pub fn remove_if(&mut self, count_max: usize, is_removed: impl Fn(&Producer) -> bool) -> usize {
        let found = self.values().filter(|it| is_removed(it)).take(count_max);
        let ids = Vec::from_iter(found.map(|it| it.producer_id));
        for id in &ids {
            self.remove(id);
        }
        ids.len()
    }

    /// Changes every producer, but not its id.
    pub fn update_all(&mut self, change: impl Fn(&mut Producer)) {
        (0..self.len()).for_each(|position| change(self.pages.at_mut(position)));
    }

    /// Frees what removed producers have left.
    pub fn shrink(&mut self) {
        let Pages { pages, len } = &mut self.pages;
        let kept = *len % PAGE_PRODUCERS;
        if let Some(last) = pages
            .get_mut(*len / PAGE_PRODUCERS)
            .filter(|it| it.len() > kept)
        {
            *last = last[..kept].into();
        }
        if self.entries.capacity() > 3 * *len {
            self.entries.shrink_to_fit();
            pages.shrink_to_fit();
        }
        self.payers.shrink();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use highwater_base::account::{Accounts, Party, Resource};
    use highwater_base::prng::Prng;

    use super::*;

    fn producer(producer_id: i64, last_used_ms: i64) -> Producer {
        Producer {
            producer_id,
            epoch: 0,
            last_used_ms,
            count: 0,
            batches: Default::default(),
        }
    }

    #[test]
    fn each_party_holds_what_it_has_paid_for_the_remaining_producers() {
        let accounts = Accounts::of_one_core();
        let party = |index: usize| accounts.of(Party::Principal(index.to_string().into()));
        let parties = Vec::from_iter((0..8).map(party));
        let mut prng = Prng::new(1);
        let (mut map, mut paid) = (ProducerMap::default(), BTreeMap::new());

        for step in 0..3_000 {
            let id = prng.below(20) as i64;
            match prng.below(6) {
                0 => map.shrink(),
                1 => _ = map.clone().remove(&id),
                2 => _ = (map.remove(&id), paid.remove(&id)),
                3 => _ = map.insert(producer(id, step)),
                _ => {
                    let (payer, bytes) = (prng.below(8) as usize, 1 + prng.below(500) as u16);
                    map.charge(&id, &parties[payer], bytes);
                    let payer = paid.get(&id).map_or(payer, |(first, _)| *first);
                    paid.extend(map.get(&id).map(|_| (id, (payer, usize::from(bytes)))));
                }
            }

            for (index, party) in parties.iter().enumerate() {
                let payments = paid.values().filter(|(payer, _)| *payer == index);
                let sum: usize = payments.map(|(_, bytes)| bytes).sum();
                assert_eq!(party.held(Resource::ProducerBytes), sum);
                assert_eq!(map.payers().any(|it| it == party), sum > 0);
            }
        }

        drop(map);
        assert_eq!(accounts.used(Resource::ProducerBytes), 0);
    }

    #[test]
    fn it_behaves_like_a_map_and_its_clones_never_change() {
        let contents = |pages: &Pages| {
            BTreeMap::from_iter(pages.iter().map(|it| (it.producer_id, it.clone())))
        };
        let mut prng = Prng::new(1);
        let (mut map, mut model) = (ProducerMap::default(), BTreeMap::new());
        for step in 0..3_000 {
            let (frozen, before) = (map.pages().clone(), model.clone());
            let id = prng.below(70) as i64;
            match prng.below(5) {
                0 => map.shrink(),
                1 | 2 => assert_eq!(map.remove(&id), model.remove(&id)),
                _ => {
                    model.insert(id, producer(id, step));
                    map.insert(producer(id, step));
                }
            }

            assert_eq!(map.get(&id), model.get(&id));
            assert_eq!(contents(map.pages()), model);
            assert_eq!(contents(&frozen), before);
        }
    }
}
