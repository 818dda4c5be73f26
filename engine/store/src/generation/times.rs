//! When this replica reached each base. A tombstone may be purged once every replica has had a base above
//! it for `delete.retention.ms`. A lost file only restarts that time.

use highwater_base::{Offset, Timestamp};

use crate::marks::take;
use crate::sidecar::{frame, unframe};

pub(crate) const MAGIC: [u8; 8] = *b"HWTIMES1";
const ENTRIES_MAX: usize = 64;
const ENTRY_BYTES: usize = 16;
/// The size of a full file, at most.
pub(crate) const FILE_BYTES_MAX: u64 = 4096;

/// Bases and times, ascending by base.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times(pub Vec<(Offset, Timestamp)>);

impl Times {
    /// Returns whether the base is new.
    pub fn note(&mut self, base: Offset, now_ms: Timestamp) -> bool {
        self.0.retain(|it| it.0 <= base);
        if self.0.last().is_some_and(|last| last.0 == base) {
            return false;
        }
        if self.0.len() >= ENTRIES_MAX {
            // The tombstones of a dropped entry wait for the next one: drop where that is soonest.
            let gap = |at: &usize| self.0[at + 1].1.saturating_sub(self.0[at - 1].1);
            let closest = (1..self.0.len() - 1).min_by_key(gap);
            self.0.remove(closest.expect("there are more than two"));
        }
        self.0.push((base, now_ms));
        true
    }

    /// The greatest base that was reached at this time or earlier.
    pub fn reached_by(&self, time_ms: Timestamp) -> Offset {
        let old = self.0.iter().take_while(|it| it.1 <= time_ms);
        old.last().map_or(Offset::ZERO, |it| it.0)
    }

    pub fn last_ms(&self) -> Timestamp {
        self.0.last().map_or(-1, |it| it.1)
    }

    pub fn encode(&self) -> Vec<u8> {
        let numbers = self.0.iter().flat_map(|(base, time)| [base.0, *time]);
        frame(MAGIC, &Vec::from_iter(numbers.flat_map(i64::to_le_bytes)))
    }

    pub fn decode(bytes: &[u8]) -> Option<Times> {
        let payload = unframe(MAGIC, bytes)?;
        let number = |entry: &[u8], at| i64::from_le_bytes(take(entry, at));
        let entries = payload
            .as_chunks::<ENTRY_BYTES>()
            .0
            .iter()
            .take(ENTRIES_MAX);
        let times = Times(
            entries
                .map(|it| (Offset(number(it, 0)), number(it, 8)))
                .collect(),
        );
        times.0.is_sorted_by_key(|it| it.0).then_some(times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_delays_a_purge_a_little_and_never_advances_it() {
        let mut times = Times::default();
        (1..=10_000).for_each(|at| assert!(times.note(Offset(at), at * 1000)));
        assert_eq!(times.0.len(), ENTRIES_MAX);
        for at in 1..=10_000 {
            let reached = times.reached_by(at * 1000).0;
            assert!((at - 500..=at).contains(&reached), "{reached} at {at}");
        }
        assert_eq!(Times::decode(&times.encode()), Some(times));
    }

    #[test]
    fn a_pass_that_keeps_the_base_keeps_its_time() {
        let mut times = Times::default();
        assert!(times.note(Offset(7), 100) && !times.note(Offset(7), 200));
        assert_eq!(
            (times.reached_by(99), times.reached_by(100)),
            (Offset::ZERO, Offset(7))
        );
    }
}
