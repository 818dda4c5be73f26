//! A map by partition that never moves all its entries at once.
//!
//! A hash table that grows moves every entry into fresh memory. With 30,000 partitions that is a turn of
//! milliseconds. This map is several tables, which fill one after the other and so grow in different turns.

use highwater_base::LookupMap;
use highwater_consensus::Partition;

const TABLES: usize = 16;
/// So many neighbouring partitions of a topic share a table. A slice of work opens about as many.
const RUN: usize = 64;

/// A [`LookupMap`] whose growth takes several short steps.
#[derive(Debug)]
pub struct PartitionMap<V> {
    tables: [LookupMap<Partition, V>; TABLES],
}

impl<V> Default for PartitionMap<V> {
    fn default() -> Self {
        PartitionMap {
            tables: Default::default(),
        }
    }
}

fn table_of((topic, index): &Partition) -> usize {
    (usize::from(topic.0[15]) + index.0 as usize / RUN) % TABLES
}

impl<V> PartitionMap<V> {
    #[must_use]
    pub fn get(&self, partition: &Partition) -> Option<&V> {
        self.tables[table_of(partition)].get(partition)
    }

    pub fn insert(&mut self, partition: Partition, value: V) {
        self.tables[table_of(&partition)].insert(partition, value);
    }

    pub fn remove(&mut self, partition: &Partition) {
        self.tables[table_of(partition)].remove(partition);
    }

    /// The entries, in an order that means nothing.
    pub fn iter(&self) -> impl Iterator<Item = (&Partition, &V)> {
        self.tables.iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn no_run_of_inserts_moves_much_of_the_map() {
        const PARTITIONS: usize = 30_000;
        let partition = |number: usize| (TopicId([7; 16]), PartitionIndex(number as i32));
        let mut map = PartitionMap::default();

        for first in (0..PARTITIONS).step_by(RUN) {
            let before = map.tables.each_ref().map(|it| (it.capacity(), it.len()));
            (first..first + RUN).for_each(|number| map.insert(partition(number), number));

            let tables = map.tables.iter().zip(before);
            let grown = tables.filter(|(table, (capacity, _))| table.capacity() > *capacity);
            let moved: usize = grown.map(|(_, (_, entries))| entries).sum();
            assert!(moved <= PARTITIONS / TABLES, "{moved} entries at {first}");
        }
        assert!((0..PARTITIONS).all(|number| map.get(&partition(number)) == Some(&number)));
    }
}
