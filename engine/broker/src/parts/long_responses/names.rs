//! The distinct names of a request, a few at a time. To find those of 10,000 takes milliseconds.

use std::collections::BTreeSet;

use highwater_wire::Array;
use highwater_wire::array::UnreadArray;

/// The names that one slice sorts.
const SORTED_PER_SLICE: usize = 512;

/// The names that have not been taken.
pub struct Names {
    unread: UnreadArray,
    /// With `sorts` the names that are still to be taken, and otherwise those that have been.
    read: BTreeSet<String>,
    sorts: bool,
}

impl Names {
    /// In the order of their first mentions.
    pub fn as_requested(names: Array<'_, &str>) -> Names {
        Names {
            unread: UnreadArray::of(names),
            read: BTreeSet::new(),
            sorts: false,
        }
    }

    /// In alphabetical order.
    pub fn sorted(names: Array<'_, &str>) -> Names {
        Names {
            sorts: true,
            ..Names::as_requested(names)
        }
    }

    /// How many are left, at most.
    pub fn left(&self) -> usize {
        self.unread.len() + if self.sorts { self.read.len() } else { 0 }
    }

    /// At most `count` names. It may return none although some are left.
    pub fn take(&mut self, count: usize) -> Vec<String> {
        let next = std::iter::from_fn(|| self.unread.pop().map(str::to_owned));
        if !self.sorts {
            return next
                .take(count)
                .filter(|it| self.read.insert(it.clone()))
                .collect();
        }

        self.read.extend(next.take(SORTED_PER_SLICE));
        if !self.unread.is_empty() {
            return Vec::new();
        }
        std::iter::from_fn(|| self.read.pop_first())
            .take(count)
            .collect()
    }
}
