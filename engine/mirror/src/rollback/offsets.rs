//! The offsets that records have at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_base::mutants::mutant;

/// Maps the offsets that groups have committed here to those of the same records at the source.
#[derive(Debug)]
pub(super) struct Translation {
    /// Both logs agree before this offset.
    base: i64,
    /// The committed offsets that no record has reached yet.
    waiting: BTreeSet<i64>,
    mapped: BTreeMap<i64, i64>,
    /// The source's offset after the last record of this cluster.
    pub end: i64,
    pub first_difference: Option<(i64, i64)>,
    /// The offsets of the source that others have written, ascending.
    pub foreign: Vec<Range<i64>>,
}

impl Translation {
    pub fn new(base: i64, committed: impl Iterator<Item = i64>) -> Translation {
        Translation {
            base,
            waiting: committed.filter(|offset| *offset > base).collect(),
            mapped: BTreeMap::new(),
            end: base,
            first_difference: None,
            foreign: Vec::new(),
        }
    }

    /// The record at `ours` is at `theirs` in the source. Both only grow.
    pub fn add(&mut self, ours: i64, theirs: i64) {
        while let Some(committed) = self.waiting.first().copied().filter(|it| *it <= ours) {
            self.waiting.remove(&committed);
            self.mapped.insert(committed, theirs);
        }
        if ours != theirs {
            self.first_difference.get_or_insert((ours, theirs));
        }
    }

    /// Each offset in this range has a record, and the first of them is at `theirs` in the source.
    pub fn add_all(&mut self, ours: Range<i64>, theirs: i64) {
        self.add(ours.start, theirs);
        let passed = self.waiting.extract_if(..ours.end, |_| true);
        self.mapped
            .extend(passed.map(|it| (it, theirs + (it - ours.start))));
    }

    /// This cluster has removed the remaining records before `end`. The source has them from `theirs` on.
    pub fn add_removed(&mut self, end: i64, theirs: i64) {
        let passed = self.waiting.extract_if(..end, |_| true);
        self.mapped.extend(passed.map(|it| (it, theirs)));
    }

    /// Where a group goes on that has committed `ours` here and `theirs` at the source, and whether it then
    /// repeats records. That is better than skipping those that only the source has.
    pub fn offset(&self, ours: i64, theirs: i64) -> (i64, bool) {
        let same_record = match self.mapped.get(&ours) {
            _ if ours <= self.base || mutant("X36") => ours,
            Some(offset) => *offset,
            None => self.end,
        };
        let unread = self.foreign.iter().find(|it| it.end > theirs);
        match unread
            .map(|it| it.start.max(theirs))
            .filter(|it| *it < same_record)
        {
            Some(offset) => (offset, true),
            None => (same_record, false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: i64 = 10;

    #[test]
    fn a_group_goes_on_at_the_same_record() {
        let mut translation = Translation::new(BASE, [5, 11, 12, 14].into_iter());
        translation.add(10, 10);
        translation.add(12, 11);
        translation.end = 12;
        assert_eq!(
            [5, 10, 11, 12, 14].map(|it| translation.offset(it, 0).0),
            [5, 10, 11, 11, 12]
        );
        assert_eq!(translation.first_difference, Some((12, 11)));
    }

    #[test]
    fn a_group_skips_no_record_that_this_cluster_has_removed() {
        let mut translation = Translation::new(BASE, [12, 15, 18, 20].into_iter());
        translation.add_all(10..15, 10);
        translation.add_removed(20, 15);
        translation.end = 18;
        assert_eq!(
            [12, 15, 18, 20].map(|it| translation.offset(it, 0).0),
            [12, 15, 15, 18]
        );
        assert_eq!(translation.first_difference, None);
    }

    #[test]
    fn a_group_skips_no_record_that_only_the_source_has() {
        let mut translation = Translation::new(BASE, [11].into_iter());
        translation.foreign.push(10..12);
        translation.add(10, 12);
        translation.end = 13;
        assert_eq!(
            [BASE, 11, 12].map(|theirs| translation.offset(11, theirs)),
            [(10, true), (11, true), (13, false)]
        );
    }
}
