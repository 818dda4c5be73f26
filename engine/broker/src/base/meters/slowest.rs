//! The partitions of a core whose batches have lately waited longest until they were stored.
//!
//! A table of fixed size, so that neither a batch nor a question costs more with more partitions. An
//! entry is the longest wait of its partition; it stays for ten seconds, or until longer waits need its
//! place.

use highwater_store::PartitionKey;

const ENTRIES: usize = 8;
const KEPT_NS: u64 = 10_000_000_000;

#[derive(Clone, Copy, Debug)]
struct Entry {
    partition: PartitionKey,
    took_ns: u64,
    until_ns: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Slowest {
    entries: [Option<Entry>; ENTRIES],
    /// No wait up to this one gets a place until that moment.
    least_ns: u64,
    least_until_ns: u64,
}

/// The wait of an entry that still counts, else 0.
fn standing_ns(entry: &Option<Entry>, now_ns: u64) -> u64 {
    let kept = entry.as_ref().filter(|entry| now_ns < entry.until_ns);
    kept.map_or(0, |entry| entry.took_ns)
}

impl Slowest {
    /// False for most waits, which then cost nothing more.
    #[must_use]
    pub fn may_take(&self, took_ns: u64, now_ns: u64) -> bool {
        took_ns > self.least_ns || (took_ns > 0 && now_ns >= self.least_until_ns)
    }

    /// A batch of a partition is stored after this wait.
    pub fn record(&mut self, partition: PartitionKey, took_ns: u64, now_ns: u64) {
        let is_own = |entry: &Option<Entry>| entry.is_some_and(|it| it.partition == partition);
        let standing = |at: &usize| standing_ns(&self.entries[*at], now_ns);
        let own = self.entries.iter().position(is_own);
        let place = own.or_else(|| (0..ENTRIES).min_by_key(standing));
        let Some(place) = place.filter(|at| standing(at) < took_ns) else {
            return;
        };
        self.entries[place] = Some(Entry {
            partition,
            took_ns,
            until_ns: now_ns + KEPT_NS,
        });
        let waits = self.entries.iter().map(|it| standing_ns(it, now_ns));
        self.least_ns = waits.min().unwrap_or(0);
        let ends = self.entries.iter().flatten().map(|it| it.until_ns);
        self.least_until_ns = ends.min().unwrap_or(0);
    }

    /// The partitions and their longest waits in nanoseconds, in no order.
    pub fn recent(&self, now_ns: u64) -> impl Iterator<Item = (PartitionKey, u64)> {
        let entries = self.entries.iter().flatten();
        let kept = entries.filter(move |entry| now_ns < entry.until_ns);
        kept.map(|entry| (entry.partition, entry.took_ns))
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{PartitionIndex, TopicId};

    use super::*;

    fn waited(slowest: &mut Slowest, partition: i32, took_ns: u64, now_ns: u64) {
        let key = PartitionKey {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(partition),
        };
        if slowest.may_take(took_ns, now_ns) {
            slowest.record(key, took_ns, now_ns);
        }
    }

    fn listed(slowest: &Slowest, now_ns: u64) -> Vec<(i32, u64)> {
        let recent = slowest.recent(now_ns);
        let mut listed: Vec<_> = recent.map(|(key, ns)| (key.partition.0, ns)).collect();
        listed.sort_unstable();
        listed
    }

    #[test]
    fn the_longest_waits_stay_once_each_and_give_way_when_they_are_old() {
        let mut slowest = Slowest::default();
        for round in [3, 5, 4] {
            for partition in 0..20 {
                waited(&mut slowest, partition, (100 * partition + round) as u64, 1);
            }
        }
        let longest = (12..20).map(|partition| (partition, (100 * partition + 5) as u64));
        assert_eq!(listed(&slowest, 1), longest.collect::<Vec<_>>());
        waited(&mut slowest, 0, 7, 1 + KEPT_NS);
        assert_eq!(listed(&slowest, 1 + KEPT_NS), [(0, 7)]);
    }
}
