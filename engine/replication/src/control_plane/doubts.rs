//! The elections that this node ended without all voters although they depended on a tail in doubt.

use std::collections::VecDeque;

use highwater_base::Timestamp;
use highwater_membership::ElectionInDoubt;

/// The number of elections that are kept; older ones are only counted.
const KEPT_MAX: usize = 1_000;

/// See the module.
#[derive(Debug, Default)]
pub struct Doubts {
    total: u64,
    latest: VecDeque<(Timestamp, ElectionInDoubt)>,
}

impl Doubts {
    pub(crate) fn add(&mut self, at_ms: Timestamp, election: ElectionInDoubt) {
        if self.latest.len() == KEPT_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back((at_ms, election));
        self.total += 1;
    }

    /// How many there were since the process started.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The latest ones with their times, newest first.
    pub fn latest(&self) -> impl Iterator<Item = &(Timestamp, ElectionInDoubt)> {
        self.latest.iter().rev()
    }
}
