//! A fetch session with one broker (KIP-227): requests and responses name only what has changed.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::partition::{Partition, Stage};

/// What the broker remembers of a partition.
#[derive(Debug)]
struct Known {
    /// The fetch offset and the leader epoch.
    position: Option<(i64, i32)>,
    /// The last request that had the partition.
    epoch: i32,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    pub id: i32,
    /// 0 asks for a new session, which replaces `id`.
    pub epoch: i32,
    known: BTreeMap<(Rc<str>, i32), Known>,
    /// The partitions that the current request names, by their position in the consumer.
    pub changed: Vec<usize>,
    /// Those that it removes.
    pub forgotten: Vec<(Rc<str>, i32)>,
}

impl Session {
    /// Plans a request for `members`.
    pub fn begin(&mut self, partitions: &[Partition], members: &[usize]) {
        let key = |it: &Partition| (Rc::clone(&it.topic), it.index);
        // The broker would not repeat the high-water mark of a partition that was assigned again.
        let is_reassigned =
            |it: &Partition| it.high_water_mark.is_none() && self.known.contains_key(&key(it));
        if self.epoch == 0 || members.iter().any(|at| is_reassigned(&partitions[*at])) {
            self.epoch = 0;
            self.known.clear();
        }
        self.changed.clear();
        for at in members {
            let partition = &partitions[*at];
            let Stage::Fetching { fetch_offset, .. } = partition.stage else {
                continue;
            };
            let known = self.known.entry(key(partition)).or_insert(Known {
                position: None,
                epoch: 0,
            });
            let position = (fetch_offset, partition.leader_epoch);
            known.epoch = self.epoch;
            if known.position.replace(position) != Some(position) {
                self.changed.push(*at);
            }
        }
        self.forgotten.clear();
        self.known.retain(|key, it| {
            self.forgotten
                .extend((it.epoch != self.epoch).then(|| key.clone()));
            it.epoch == self.epoch
        });
    }

    /// Takes the session id of the response, or 0 if the request failed. Returns whether it was
    /// incremental.
    pub fn end(&mut self, id: i32) -> bool {
        let was_incremental = self.epoch > 0;
        match id {
            0 => self.epoch = 0,
            _ => (self.id, self.epoch) = (id, self.epoch.checked_add(1).unwrap_or(1)),
        }
        was_incremental
    }
}
