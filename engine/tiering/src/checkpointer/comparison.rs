//! Compares a new checkpoint with the last one, and frees the last one, a slice at a time.

use std::collections::btree_map::IntoIter;

use crate::checkpoint::{Checkpoint, TopicCut};

#[derive(Debug)]
pub(super) struct Comparison {
    /// The topics of the last checkpoint that are still to be compared.
    rest: IntoIter<[u8; 16], TopicCut>,
    is_same: bool,
}

impl Comparison {
    pub fn new(last: Checkpoint, new: &Checkpoint) -> Comparison {
        let Checkpoint {
            taken_ms: _,
            first_epoch,
            topics,
            coordinators_left_out,
        } = last;
        Comparison {
            is_same: first_epoch == new.first_epoch
                && topics.len() == new.topics.len()
                && coordinators_left_out == new.coordinators_left_out,
            rest: topics.into_iter(),
        }
    }

    /// Compares about `count` partitions. At the end, returns whether the two differ only in their times.
    pub fn run_slice(&mut self, new: &Checkpoint, mut count: usize) -> Option<bool> {
        while count > 0 {
            let Some((id, topic)) = self.rest.next() else {
                return Some(self.is_same);
            };
            self.is_same = self.is_same && new.topics.get(&id) == Some(&topic);
            count = count.saturating_sub(1 + topic.partitions.len());
        }
        None
    }
}
