//! A fetch session with one broker (KIP-227): requests and responses name only what has changed.

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_base::TopicId;

use super::partition::Partition;

/// What the broker remembers of a partition.
#[derive(Debug)]
struct Known {
    /// The fetch offset, the leader epoch, and whether the broker has to verify the offset.
    position: Option<(i64, i32, bool)>,
    topic_id: TopicId,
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
    pub forgotten: Vec<(Rc<str>, TopicId, i32)>,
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
            let known = self.known.entry(key(partition)).or_insert(Known {
                position: None,
                topic_id: partition.place.topic_id,
                epoch: 0,
            });
            let position = (
                partition.fetch_offset,
                partition.leader_epoch,
                partition.is_unverified(),
            );
            known.epoch = self.epoch;
            if known.position.replace(position) != Some(position) {
                self.changed.push(*at);
            }
        }
        self.forgotten.clear();
        self.known.retain(|key, it| {
            self.forgotten
                .extend((it.epoch != self.epoch).then(|| (Rc::clone(&key.0), it.topic_id, key.1)));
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
