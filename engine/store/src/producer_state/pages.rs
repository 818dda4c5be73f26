//! The producers of one table, in pages that a snapshot shares until they change.

use std::rc::Rc;

use highwater_base::LookupMap;

use super::Producer;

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

/// Producers by their ids. Their order means nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct ProducerMap {
    positions: LookupMap<i64, usize>,
    pages: Pages,
    /// How many producers it has lost that had no batch with a sequence.
    pub removed_without_batches: usize,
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
        self.positions.contains_key(id)
    }

    #[inline]
    pub fn get(&self, id: &i64) -> Option<&Producer> {
        Some(self.pages.at(*self.positions.get(id)?))
    }

    #[inline]
    pub fn get_mut(&mut self, id: &i64) -> Option<&mut Producer> {
        Some(self.pages.at_mut(*self.positions.get(id)?))
    }

    /// Adds a producer, or replaces the one with its id.
    pub fn insert(&mut self, producer: Producer) -> &mut Producer {
        let end = self.len();
        let position = *self.positions.entry(producer.producer_id).or_insert(end);
        match position == end {
            true => self.pages.push(producer),
            false => *self.pages.at_mut(position) = producer,
        }
        self.pages.at_mut(position)
    }

    /// The last producer takes the position of the removed one.
    pub fn remove(&mut self, id: &i64) -> Option<Producer> {
        let position = self.positions.remove(id)?;
        self.removed_without_batches += usize::from(self.pages.at(position).count == 0);

        let last = self.pages.pop();
        if position == self.len() {
            return Some(last);
        }

        *self
            .positions
            .get_mut(&last.producer_id)
            .expect("it has a position") = position;
        Some(std::mem::replace(self.pages.at_mut(position), last))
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
        if self.positions.capacity() > 3 * *len {
            self.positions.shrink_to_fit();
            pages.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use highwater_base::prng::Prng;

    use super::*;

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
                    let producer = Producer {
                        producer_id: id,
                        epoch: 0,
                        last_used_ms: step,
                        count: 0,
                        batches: Default::default(),
                    };
                    model.insert(id, producer.clone());
                    map.insert(producer);
                }
            }

            assert_eq!(map.get(&id), model.get(&id));
            assert_eq!(contents(map.pages()), model);
            assert_eq!(contents(&frozen), before);
        }
    }
}
