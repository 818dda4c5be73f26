//! An ordered map of partitions that keeps each topic in one array, so that a wide topic is cheap to
//! create, walk and delete.

use std::collections::BTreeMap;

use highwater_base::{PartitionIndex, TopicId};
use highwater_consensus::Partition;

/// A value for each of some partitions.
#[derive(Clone, Debug)]
pub(super) struct PartitionMap<T> {
    /// The rows of a topic are sorted by index.
    topics: BTreeMap<TopicId, Vec<(PartitionIndex, T)>>,
    count: usize,
}

impl<T> Default for PartitionMap<T> {
    fn default() -> PartitionMap<T> {
        PartitionMap {
            topics: BTreeMap::new(),
            count: 0,
        }
    }
}

/// As a binary search, which only a topic with gaps needs.
fn find<T>(rows: &[(PartitionIndex, T)], index: PartitionIndex) -> Result<usize, usize> {
    let at = index.0 as usize;
    if rows.get(at).is_some_and(|row| row.0 == index) {
        Ok(at)
    } else if rows.last().is_none_or(|row| row.0 < index) {
        Err(rows.len())
    } else {
        rows.binary_search_by_key(&index, |row| row.0)
    }
}

impl<T> PartitionMap<T> {
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn get(&self, (topic, index): Partition) -> Option<&T> {
        let rows = self.topics.get(&topic)?;
        find(rows, index).ok().map(|at| &rows[at].1)
    }

    pub fn get_mut(&mut self, (topic, index): Partition) -> Option<&mut T> {
        let rows = self.topics.get_mut(&topic)?;
        find(rows, index).ok().map(|at| &mut rows[at].1)
    }

    pub fn reserve(&mut self, topic: TopicId, count: usize) {
        self.topics.entry(topic).or_default().reserve_exact(count);
    }

    /// Panics if the map has the partition.
    pub fn insert(&mut self, partition: Partition, value: T) {
        let rows = self.topics.entry(partition.0).or_default();
        let Err(at) = find(rows, partition.1) else {
            panic!("{partition:?} is created once");
        };
        rows.insert(at, (partition.1, value));
        self.count += 1;
    }

    pub fn remove_topic(&mut self, topic: TopicId) -> Vec<(PartitionIndex, T)> {
        let rows = self.topics.remove(&topic).unwrap_or_default();
        self.count -= rows.len();
        rows
    }

    pub fn of_topic_mut(
        &mut self,
        topic: TopicId,
    ) -> impl Iterator<Item = (PartitionIndex, &mut T)> {
        let rows = self.topics.get_mut(&topic).into_iter().flatten();
        rows.map(|(index, value)| (*index, value))
    }

    /// The entries from `first` on, in order.
    pub fn iter_from(&self, first: Partition) -> impl Iterator<Item = (Partition, &T)> {
        self.topics.range(first.0..).flat_map(move |(topic, rows)| {
            let skipped = match *topic == first.0 {
                true => find(rows, first.1).unwrap_or_else(|at| at),
                false => 0,
            };
            rows[skipped..]
                .iter()
                .map(|(index, value)| ((*topic, *index), value))
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = (Partition, &T)> {
        self.iter_from((TopicId::ZERO, PartitionIndex(i32::MIN)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition((topic, index): (u8, i32)) -> Partition {
        (TopicId([topic; 16]), PartitionIndex(index))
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
            map.insert(partition(key), key);
            model.insert(partition(key), key);
        }
        map.remove_topic(TopicId([3; 16]));
        model.remove(&partition((3, 0)));

        assert_eq!([map.count(), map.iter().count()], [model.len(); 2]);
        for key in (0..6).flat_map(|topic| (-2..7).map(move |index| partition((topic, index)))) {
            assert_eq!(map.get(key), model.get(&key));
            let expected = model.range(key..).map(|(key, value)| (*key, value));
            assert!(map.iter_from(key).eq(expected), "from {key:?}");
        }
    }
}
