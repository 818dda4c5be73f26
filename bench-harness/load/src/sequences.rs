//! A set of sequence numbers, as runs without a gap.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Its runs ascend, and neither overlap nor touch. Records that come in order make a single one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Range<u64>>")]
pub struct Sequences(Vec<Range<u64>>);

impl From<Vec<Range<u64>>> for Sequences {
    fn from(mut runs: Vec<Range<u64>>) -> Sequences {
        runs.retain(|run| !run.is_empty());
        runs.sort_by_key(|run| run.start);
        runs.dedup_by(|next, run| {
            let touches = next.start <= run.end;
            if touches {
                run.end = run.end.max(next.end);
            }
            touches
        });
        Sequences(runs)
    }
}

impl Sequences {
    /// Returns whether the number is new.
    pub fn insert(&mut self, number: u64) -> bool {
        if let Some(last) = self.0.last_mut().filter(|run| run.end == number) {
            last.end += 1;
            return true;
        }

        let at = self.0.partition_point(|run| run.end <= number);
        let next_start = self.0.get(at).map(|run| run.start);
        if next_start.is_some_and(|start| start <= number) {
            return false;
        }
        let joins_previous = at > 0 && self.0[at - 1].end == number;
        match (joins_previous, next_start == Some(number + 1)) {
            (true, true) => self.0[at - 1].end = self.0.remove(at).end,
            (true, false) => self.0[at - 1].end += 1,
            (false, true) => self.0[at].start = number,
            (false, false) => self.0.insert(at, number..number + 1),
        }
        true
    }

    /// Adds another set. Returns how many numbers both had.
    pub fn merge(&mut self, other: &Sequences) -> u64 {
        let separately = self.count().saturating_add(other.count());
        *self = Sequences::from([&self.0[..], &other.0[..]].concat());
        separately - self.count()
    }

    pub fn count(&self) -> u64 {
        self.count_below(u64::MAX)
    }

    pub fn count_below(&self, end: u64) -> u64 {
        let below = |run: &Range<u64>| run.end.min(end).saturating_sub(run.start);
        self.0.iter().map(below).sum()
    }

    /// One more than the highest number, or 0.
    pub fn end(&self) -> u64 {
        self.0.last().map_or(0, |run| run.end)
    }

    pub fn runs(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn it_behaves_like_a_set() {
        let mut random = Prng::new(1);
        for _ in 0..300 {
            let mut sets = [0, 1].map(|_| (Sequences::default(), BTreeSet::new()));
            for (runs, set) in &mut sets {
                for _ in 0..random.below(60) {
                    let number = random.below(40);
                    assert_eq!(runs.insert(number), set.insert(number));
                    assert_eq!(*runs, Sequences::from(runs.0.clone()), "runs touch");
                }
                assert_eq!(runs.count_below(20), set.range(..20).count() as u64);
            }

            let [(mut left, left_set), (right, right_set)] = sets;
            assert_eq!(left.merge(&right), (&left_set & &right_set).len() as u64);
            assert_eq!(left.count(), (&left_set | &right_set).len() as u64);
        }
    }
}
