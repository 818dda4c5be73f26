//! Which bytes of a segment this process has not yet read back from the device and verified.
//!
//! Every byte starts unchecked, also one that this process wrote or that recovery scanned. A fetch, a
//! lookup or the scrubber checks a range between two batch boundaries. A checked range may go out from
//! its file. The sender verifies it again, but can only close the connection on failure. The list is
//! bounded: the shortest checked range is forgotten, and checked again when somebody reads it.
//!
//! With a read cache, a range counts as checked only from a fetch's check until a reader has had its chunk.

use highwater_base::mutants::mutant;
use std::ops::Range;

use crate::segment::HEADER_BLOCK_BYTES;

/// Ranges kept of one segment.
const RANGES_MAX: usize = 64;

/// Bytes of one segment that are to be checked before they are sent: all but the listed ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unchecked {
    /// Ascending, with unchecked bytes between them.
    checked: Vec<Range<u64>>,
    /// The header block was not held against the file's name.
    header: bool,
}

impl Unchecked {
    /// A segment with batches up to `end_position` whose header block nobody has read.
    pub fn upto(end_position: u64) -> Unchecked {
        let mut unchecked = Unchecked::default();
        match mutant("S54") {
            true => unchecked.remove(HEADER_BLOCK_BYTES..end_position),
            false => unchecked.header = true,
        }
        unchecked
    }

    pub fn has_header(&self) -> bool {
        self.header
    }

    pub fn header_checked(&mut self) {
        self.header = false;
    }

    /// The first byte at or after `position` that is to be checked.
    pub fn first_from(&self, position: u64) -> u64 {
        let after = self.checked.partition_point(|range| range.end <= position);
        let range = self.checked.get(after);
        let range = range.filter(|range| range.start <= position);
        range.map_or(position, |range| range.end)
    }

    /// Whether any byte of a range is to be checked.
    pub fn touches(&self, range: &Range<u64>) -> bool {
        self.first_from(range.start) < range.end
    }

    /// The bytes of `range` are checked.
    pub fn remove(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let mut joined = range;
        self.checked.retain(|known| {
            let apart = known.end < joined.start || joined.end < known.start;
            if !apart {
                joined = joined.start.min(known.start)..joined.end.max(known.end);
            }
            apart
        });
        self.insert(joined);
    }

    /// The bytes of `range` are to be checked again.
    pub fn add(&mut self, range: Range<u64>) {
        let overlaps = |known: &Range<u64>| known.start.max(range.start) < known.end.min(range.end);
        while let Some(at) = self.checked.iter().position(overlaps) {
            let known = self.checked.remove(at);
            for part in [known.start..range.start, range.end..known.end] {
                if !part.is_empty() {
                    self.insert(part);
                }
            }
        }
    }

    /// All batches are to be checked again.
    pub fn add_all(&mut self) {
        self.checked.clear();
    }

    /// Inserts a range that overlaps no other. The new range always stays: a reader waits for it.
    fn insert(&mut self, range: Range<u64>) {
        let len = |at: &usize| self.checked[*at].end - self.checked[*at].start;
        if self.checked.len() == RANGES_MAX
            && let Some(shortest) = (0..RANGES_MAX).min_by_key(len)
        {
            self.checked.remove(shortest);
        }
        let at = self.checked.partition_point(|it| it.start < range.start);
        self.checked.insert(at, range);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_checked_is_taken_out_and_comes_back() {
        let mut unchecked = Unchecked::upto(100_000);
        assert!(unchecked.has_header());
        unchecked.remove(20_000..30_000);
        assert_eq!(unchecked.first_from(4096), 4096);
        assert_eq!(unchecked.first_from(20_000), 30_000);
        assert!(!unchecked.touches(&(20_000..30_000)));
        assert!(unchecked.touches(&(19_999..30_000)));
        unchecked.remove(4096..20_000);
        unchecked.remove(30_000..100_000);
        assert_eq!(unchecked.first_from(4096), 100_000, "later appends");
        unchecked.add(5000..6000);
        unchecked.add(6000..7000);
        assert_eq!(unchecked.checked, [4096..5000, 7000..100_000]);
        unchecked.add_all();
        assert_eq!(unchecked.first_from(7000), 7000);
    }

    #[test]
    fn a_bounded_list_keeps_what_was_checked_last() {
        let mut unchecked = Unchecked::upto(10_000_000);
        let mut at = 4096;
        while at + 1000 < 10_000_000 {
            unchecked.remove(at..at + 1000);
            assert!(unchecked.checked.len() <= RANGES_MAX);
            assert!(!unchecked.touches(&(at..at + 1000)), "at {at}");
            at += 3000;
        }
        unchecked.remove(4096..10_000_000);
        assert_eq!(unchecked.checked.len(), 1);
    }
}
