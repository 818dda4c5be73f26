//! An ordered map of partitions that keeps each topic in one array. Partitions that are created together
//! share their values until one changes, so a wide topic is cheap to create, configure and delete.
//!
//! The maps of several cores can share values too. A change copies a value that another map has.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::{LookupMap, PartitionIndex, TopicId};
use highwater_consensus::Partition;

/// A core slot and a value for each of some partitions.
#[derive(Clone)]
pub(super) struct PartitionMap<T> {
    topics: LookupMap<TopicId, TopicRows<T>>,
    /// The keys of `topics`.
    order: BTreeSet<TopicId>,
    count: usize,
    /// While changes are noted: the new and changed values, by topic and position.
    changed: Option<Vec<(TopicId, usize)>>,
}

/// The partitions of one topic.
#[derive(Clone)]
pub(super) struct TopicRows<T> {
    /// Sorted by index.
    rows: Vec<Row>,
    values: Vec<Shared<T>>,
}

/// One of several partitions of a topic.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub index: PartitionIndex,
    /// Selects its core on each node: see [`crate::core_of_slot`].
    pub core_slot: u32,
    /// The position of its value in the list that accompanies the rows.
    pub value: u32,
}

#[derive(Clone)]
struct Shared<T> {
    /// The number of rows that refer to it.
    users: usize,
    value: Arc<T>,
}

impl<T> TopicRows<T> {
    /// As a binary search, which only a topic with gaps needs.
    fn find(&self, index: PartitionIndex) -> Result<usize, usize> {
        let (rows, at) = (&self.rows, index.0 as usize);
        if rows.get(at).is_some_and(|row| row.index == index) {
            Ok(at)
        } else if rows.last().is_none_or(|row| row.index < index) {
            Err(rows.len())
        } else {
            rows.binary_search_by_key(&index, |row| row.index)
        }
    }

    fn entry(&self, row: &Row) -> (u32, &T) {
        (row.core_slot, &self.values[row.value as usize].value)
    }

    /// The core slot and the value of a partition.
    pub fn get(&self, index: PartitionIndex) -> Option<(u32, &T)> {
        self.find(index).ok().map(|at| self.entry(&self.rows[at]))
    }

    pub fn core_slots(&self) -> impl Iterator<Item = u32> {
        self.rows.iter().map(|row| row.core_slot)
    }

    /// Each value, and how many partitions have it.
    pub fn into_values(self) -> impl Iterator<Item = (Arc<T>, usize)> {
        self.values.into_iter().map(|it| (it.value, it.users))
    }
}

impl<T: Clone> TopicRows<T> {
    /// Gives the row at this position a value that no other row has, and returns the value's position.
    fn unshare(&mut self, at: usize) -> usize {
        let rows = self.rows.len();
        let row = &mut self.rows[at];
        let shared = &mut self.values[row.value as usize];
        if shared.users > 1 {
            shared.users -= 1;
            let value = shared.value.clone();
            row.value = self.values.len() as u32;
            // Every core has this list, so it grows no further than the rows can use.
            let length = self.values.len();
            if length == self.values.capacity() {
                let most = rows.saturating_sub(length).max(1);
                self.values.reserve_exact(length.min(most));
            }
            self.values.push(Shared { users: 1, value });
        }
        row.value as usize
    }
}

impl<T> Default for PartitionMap<T> {
    fn default() -> PartitionMap<T> {
        PartitionMap {
            topics: LookupMap::default(),
            order: BTreeSet::new(),
            count: 0,
            changed: None,
        }
    }
}

/// Equal maps look the same, whatever they share.
impl<T: Clone + fmt::Debug> fmt::Debug for PartitionMap<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

impl<T: Clone> PartitionMap<T> {
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn topic(&self, topic: TopicId) -> Option<&TopicRows<T>> {
        self.topics.get(&topic)
    }

    pub fn get(&self, (topic, index): Partition) -> Option<(u32, &T)> {
        self.topic(topic)?.get(index)
    }

    pub fn get_mut(&mut self, (id, index): Partition) -> Option<&mut T> {
        let topic = self.topics.get_mut(&id)?;
        let at = topic.unshare(topic.find(index).ok()?);
        if let Some(changed) = &mut self.changed {
            changed.push((id, at));
        }
        Some(Arc::make_mut(&mut topic.values[at].value))
    }

    /// Notes new and changed values from now on, until [`PartitionMap::share_changes`].
    pub fn note_changes(&mut self) {
        self.changed = Some(Vec::new());
    }

    /// Passes the values that have changed to `agree`, and uses equal ones from its result in their place.
    pub fn share_changes<'a>(&mut self, agree: impl FnOnce(Vec<Arc<T>>) -> &'a [Arc<T>])
    where
        T: PartialEq + 'a,
    {
        let mut changed = self.changed.take().unwrap_or_default();
        changed.retain(|(id, _)| self.topics.contains_key(id));
        if changed.is_empty() {
            return;
        }

        let own = changed.iter().map(|(id, at)| &self.topics[id].values[*at]);
        let agreed = agree(own.map(|it| Arc::clone(&it.value)).collect());
        for ((id, at), agreed) in changed.iter().zip(agreed) {
            let topic = self
                .topics
                .get_mut(id)
                .expect("removed topics are left out");
            let own = &mut topic.values[*at].value;
            if !Arc::ptr_eq(own, agreed) && own == agreed {
                *own = Arc::clone(agreed);
            }
        }
    }

    /// Returns each of the values, and how many of the rows have it. Panics if the map has one of them.
    pub fn insert(
        &mut self,
        id: TopicId,
        rows: &[Row],
        values: impl Iterator<Item = T>,
    ) -> impl Iterator<Item = (&T, usize)> {
        self.count += rows.len();
        self.order.insert(id);
        let topic = self.topics.entry(id).or_insert_with(|| TopicRows {
            rows: Vec::new(),
            values: Vec::new(),
        });

        let first = topic.values.len();
        let unused = values.map(Arc::new).map(|value| Shared { users: 0, value });
        topic.values.extend(unused);
        if let Some(changed) = &mut self.changed {
            changed.extend((first..topic.values.len()).map(|at| (id, at)));
        }
        topic.rows.reserve(rows.len());
        for row in rows {
            let Err(at) = topic.find(row.index) else {
                panic!("{:?} is created once", (id, row.index));
            };
            let value = first as u32 + row.value;
            topic.values[value as usize].users += 1;
            topic.rows.insert(at, Row { value, ..*row });
        }
        topic.values[first..]
            .iter()
            .map(|it| (&*it.value, it.users))
    }

    pub fn remove_topic(&mut self, id: TopicId) -> Option<TopicRows<T>> {
        let topic = self.topics.remove(&id)?;
        self.order.remove(&id);
        self.count -= topic.rows.len();
        Some(topic)
    }

    /// Changes those of some partitions of a topic that are `outdated`. If the range has all partitions,
    /// their values stay shared.
    pub fn change_range(
        &mut self,
        id: TopicId,
        partitions: Range<u32>,
        is_outdated: impl Fn(&T) -> bool,
        change: impl Fn(&mut T),
    ) {
        let Some(topic) = self.topics.get_mut(&id) else {
            return;
        };
        let is_meant = |row: &Row| partitions.contains(&(row.index.0 as u32));
        let mut change_value = |topic: &mut TopicRows<T>, at: usize| {
            let value = &mut topic.values[at].value;
            if is_outdated(value) {
                change(Arc::make_mut(value));
                if let Some(changed) = &mut self.changed {
                    changed.push((id, at));
                }
            }
        };
        if topic.rows.iter().all(is_meant) {
            return (0..topic.values.len()).for_each(|at| change_value(topic, at));
        }

        for row in 0..topic.rows.len() {
            if is_meant(&topic.rows[row]) {
                let at = topic.unshare(row);
                change_value(topic, at);
            }
        }
    }

    /// The entries from `first` on, in order.
    pub fn iter_from(&self, first: Partition) -> impl Iterator<Item = (Partition, (u32, &T))> {
        self.order.range(first.0..).flat_map(move |id| {
            let topic = &self.topics[id];
            let skipped = match *id == first.0 {
                true => topic.find(first.1).unwrap_or_else(|at| at),
                false => 0,
            };
            let rows = topic.rows[skipped..].iter();
            rows.map(move |row| ((*id, row.index), topic.entry(row)))
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = (Partition, (u32, &T))> {
        self.iter_from((TopicId::ZERO, PartitionIndex(i32::MIN)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const SLOT: u32 = 7;

    fn partition((topic, index): (u8, i32)) -> Partition {
        (TopicId([topic; 16]), PartitionIndex(index))
    }

    fn row(index: i32, value: u32) -> Row {
        Row {
            index: PartitionIndex(index),
            core_slot: SLOT,
            value,
        }
    }

    #[test]
    fn it_agrees_with_an_ordered_map_despite_gaps_and_removals() {
        let keys = [
            (2, 0),
            (2, 1),
            (1, 5),
            (1, 1),
            (3, 0),
            (1, -1),
            (4, 2),
            (1, 3),
        ];
        let (mut map, mut model) = (PartitionMap::default(), BTreeMap::new());
        for key in keys {
            let rows = [row(key.1, 0)];
            assert!(
                map.insert(partition(key).0, &rows, [key].into_iter())
                    .eq([(&key, 1)])
            );
            model.insert(partition(key), key);
        }
        map.remove_topic(TopicId([3; 16]));
        model.remove(&partition((3, 0)));

        assert_eq!([map.count(), map.iter().count()], [model.len(); 2]);
        for key in (0..6).flat_map(|topic| (-2..7).map(move |index| partition((topic, index)))) {
            assert_eq!(map.get(key), model.get(&key).map(|it| (SLOT, it)));
            let expected = model.range(key..).map(|(key, value)| (*key, (SLOT, value)));
            assert!(map.iter_from(key).eq(expected), "from {key:?}");
        }
    }

    #[test]
    fn a_change_spares_the_partitions_that_shared_the_value() {
        let (mut map, topic) = (PartitionMap::default(), TopicId([1; 16]));
        let rows = [row(0, 0), row(1, 1), row(2, 0), row(3, 1), row(4, 0)];
        assert!(
            map.insert(topic, &rows, [100, 200].into_iter())
                .eq([(&100, 3), (&200, 2)])
        );

        *map.get_mut(partition((1, 1))).unwrap() += 1;
        map.change_range(topic, 2..4, |_| true, |it| *it += 2);
        map.change_range(topic, 0..5, |_| true, |it| *it += 10);

        let values = Vec::from_iter(map.iter().map(|(_, (_, value))| *value));
        assert_eq!(values, [110, 211, 112, 212, 110]);
        let removed = map.remove_topic(topic).unwrap().into_values();
        assert_eq!(
            Vec::from_iter(removed.map(|(_, users)| users)),
            [2, 1, 1, 1]
        );
    }

    #[test]
    fn two_maps_share_equal_changes_and_no_others() {
        let [mut first, mut second] = [(); 2].map(|()| PartitionMap::default());
        let rows = [row(0, 0), row(1, 1)];
        let agreed = std::cell::OnceCell::new();
        for (map, values) in [(&mut first, [100, 200]), (&mut second, [100, 300])] {
            map.note_changes();
            map.insert(TopicId([1; 16]), &rows, values.into_iter())
                .count();
            map.share_changes(|own| &agreed.get_or_init(|| own)[..]);
        }
        let value = |map: &PartitionMap<i32>, index| {
            let (_, value) = map.get(partition((1, index))).unwrap();
            (*value, std::ptr::from_ref(value))
        };
        assert_eq!(value(&first, 0), value(&second, 0));
        assert_eq!([value(&first, 1).0, value(&second, 1).0], [200, 300]);

        *second.get_mut(partition((1, 0))).unwrap() += 1;
        assert_eq!([value(&first, 0).0, value(&second, 0).0], [100, 101]);
    }
}
