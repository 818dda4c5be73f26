//! How far the letters of one partition have been sent back, and which of them a run has had to skip.
//!
//! Both are one committed offset: the skipped letters are in its metadata, as in `skipped 3 10-12`.

use std::collections::BTreeSet;

use highwater_client::calls::CommittedOffset;

const PREFIX: &str = "skipped";
/// The metadata of an offset has at most 4,096 bytes, and a range takes up to 40.
const RANGES_MAX: usize = 100;
/// Limits the memory that metadata from somebody else can take.
const SKIPPED_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// No run has looked at the letters from this offset on.
    next: i64,
    /// The offsets before `next` whose letters a later run tries again.
    skipped: BTreeSet<i64>,
    /// The runs of consecutive offsets in `skipped`.
    ranges: usize,
}

impl Progress {
    /// The progress in a partition with the offsets `start..end`. Metadata that is not ours is ignored.
    pub fn of(committed: Option<&CommittedOffset>, start: i64, end: i64) -> Progress {
        let mut progress = Progress {
            next: start,
            ..Progress::default()
        };
        // An offset beyond the end is that of a former topic with this name.
        let Some(committed) = committed.filter(|it| (start..=end).contains(&it.offset)) else {
            return progress;
        };
        progress.next = committed.offset;

        let list = committed
            .metadata
            .as_deref()
            .and_then(|it| it.strip_prefix(PREFIX));
        let ranges = list
            .unwrap_or_default()
            .split_whitespace()
            .filter_map(|word| {
                let (first, last) = word.split_once('-').unwrap_or((word, word));
                let (first, last) = (first.parse::<i64>().ok()?, last.parse::<i64>().ok()?);
                Some(first.max(start)..last.saturating_add(1).min(committed.offset))
            });
        for offset in ranges.flatten().take(SKIPPED_MAX) {
            progress.skip(offset);
        }
        progress
    }

    pub fn to_commit(&self) -> CommittedOffset {
        let offsets = Vec::from_iter(self.skipped.iter().copied());
        let ranges = offsets
            .chunk_by(|one, next| one + 1 == *next)
            .map(|run| match run {
                [first, .., last] => format!(" {first}-{last}"),
                _ => format!(" {}", run[0]),
            });
        CommittedOffset {
            metadata: (self.ranges > 0).then(|| PREFIX.to_owned() + &String::from_iter(ranges)),
            ..CommittedOffset::at(self.next)
        }
    }

    /// The first offset that a run has to read.
    pub fn first(&self) -> i64 {
        self.skipped.first().copied().unwrap_or(self.next)
    }

    pub fn is_pending(&self, offset: i64) -> bool {
        offset >= self.next || self.skipped.contains(&offset)
    }

    /// How many pending letters from `offset` on can be handled for certain before the next commit.
    pub fn room_at(&self, offset: i64, forgets_skipped: bool) -> usize {
        let ranges = RANGES_MAX.saturating_sub(self.ranges);
        let room = ranges.min(SKIPPED_MAX.saturating_sub(self.skipped.len()));
        // A full list still lets a run try the first letter of a range, which adds no range either way.
        let begins_range = self.skipped.contains(&offset) && !self.skipped.contains(&(offset - 1));
        match forgets_skipped {
            true => usize::MAX,
            false => room.max(usize::from(begins_range)),
        }
    }

    fn neighbours(&self, offset: i64) -> usize {
        let near = [offset - 1, offset + 1];
        near.iter().filter(|it| self.skipped.contains(it)).count()
    }

    /// The letter needs no further look.
    pub fn finish(&mut self, offset: i64) {
        self.next = self.next.max(offset + 1);
        if self.skipped.remove(&offset) {
            self.ranges = self.ranges + self.neighbours(offset) - 1;
        }
    }

    /// A later run has to try the letter again.
    pub fn skip(&mut self, offset: i64) {
        self.next = self.next.max(offset + 1);
        if self.skipped.insert(offset) {
            self.ranges = self.ranges + 1 - self.neighbours(offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    fn committed(offset: i64, metadata: &str) -> CommittedOffset {
        CommittedOffset {
            metadata: Some(metadata.to_owned()),
            ..CommittedOffset::at(offset)
        }
    }

    #[test]
    fn a_commit_keeps_the_skipped_letters() {
        for seed in 0..200 {
            let (mut prng, mut progress) = (Prng::new(seed), Progress::default());
            for _ in 0..60 {
                let offset = prng.below(30) as i64;
                match prng.below(2) {
                    0 => progress.skip(offset),
                    _ => progress.finish(offset),
                }
                let stored = progress.to_commit();
                assert_eq!(Progress::of(Some(&stored), 0, 30), progress, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_full_list_fits_a_commit_and_can_be_worked_off() {
        let (mut progress, mut offset) = (Progress::default(), i64::MAX - 1000);
        while progress.room_at(offset, false) > 0 {
            (offset..offset + 2).for_each(|it| progress.skip(it));
            offset += 3;
        }
        assert!(progress.to_commit().metadata.unwrap().len() <= 4096);

        while progress.ranges > 0 {
            assert!(progress.room_at(progress.first(), false) > 0);
            progress.finish(progress.first());
        }
    }

    #[test]
    fn letters_that_retention_has_removed_are_forgotten() {
        let progress = Progress::of(Some(&committed(20, "skipped 3 8-11")), 10, 30);
        assert_eq!(progress.to_commit(), committed(20, "skipped 10-11"));
    }

    #[test]
    fn foreign_metadata_names_no_letter_beyond_the_offset() {
        for metadata in ["", "other 1", "skipped x -1 9-2 5-9223372036854775807 7-"] {
            assert_eq!(Progress::of(Some(&committed(5, metadata)), 0, 9).first(), 5);
        }
    }
}
