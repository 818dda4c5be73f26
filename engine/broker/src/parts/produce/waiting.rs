//! Results that wait for an end of their partition's log to pass their batch.

use std::collections::VecDeque;

use highwater_base::Offset;
use highwater_base::mutants::mutant;
use highwater_wire::Acks;

use crate::base::slab::Key;

/// How far a log is stored.
#[derive(Clone, Copy, Debug)]
pub struct Stored {
    pub durable: Offset,
    pub committed: Offset,
}

impl Stored {
    /// Up to where batches are stored as a request wants them.
    #[must_use]
    pub fn upto(&self, acks: Acks) -> Offset {
        match acks {
            Acks::None | Acks::Leader if mutant("B12") => Offset(i64::MAX),
            Acks::All if mutant("B13") => self.durable,
            // The other replicas may be faster than this disk.
            Acks::None | Acks::Leader => self.durable.max(self.committed),
            Acks::All => self.committed,
        }
    }
}

/// A result that waits.
#[derive(Clone, Copy, Debug)]
pub struct ProduceWaiter {
    pub end: Offset,
    pub key: Key,
    pub index: u32,
    pub bytes: u32,
    pub appended_ns: u64,
    /// When this node's disk had it, if it had to wait for other nodes then.
    pub durable_ns: Option<u64>,
}

/// The results that wait for one log, in the order in which they came: a batch that is sent again waits
/// behind newer ones.
#[derive(Debug, Default)]
pub struct Waiters {
    for_durable: VecDeque<ProduceWaiter>,
    for_committed: VecDeque<ProduceWaiter>,
}

impl Waiters {
    fn queue(&mut self, acks: Acks) -> &mut VecDeque<ProduceWaiter> {
        match acks {
            Acks::None | Acks::Leader => &mut self.for_durable,
            Acks::All => &mut self.for_committed,
        }
    }

    pub fn push(&mut self, acks: Acks, waiter: ProduceWaiter) {
        self.queue(acks).push_back(waiter);
    }

    /// Takes out the next one whose batch is stored.
    pub fn pop_stored(&mut self, stored: Stored) -> Option<ProduceWaiter> {
        [Acks::Leader, Acks::All].into_iter().find_map(|acks| {
            let (upto, queue) = (stored.upto(acks), self.queue(acks));
            queue.front().filter(|waiter| waiter.end <= upto)?;
            queue.pop_front()
        })
    }

    /// Notes the moment for those that are durable here and wait for other nodes only.
    pub fn note_durable(&mut self, durable: Offset, now_ns: u64) {
        let queue = &mut self.for_committed;
        let noted = queue.partition_point(|waiter| waiter.durable_ns.is_some());
        let fresh = queue.range_mut(noted..);
        for waiter in fresh.take_while(|waiter| waiter.end <= durable) {
            waiter.durable_ns = Some(now_ns);
        }
    }

    /// Takes out all that wait for offsets beyond `from`.
    pub fn take_behind(&mut self, from: Offset) -> Vec<ProduceWaiter> {
        let mut taken = Vec::new();
        for queue in [&mut self.for_durable, &mut self.for_committed] {
            let waiters = std::mem::take(queue).into_iter();
            let (kept, behind) = waiters.partition(|waiter| waiter.end <= from);
            *queue = kept;
            taken.extend::<VecDeque<_>>(behind);
        }
        taken
    }

    /// Bytes of records that wait.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let waiters = self.for_durable.iter().chain(&self.for_committed);
        waiters.map(|waiter| waiter.bytes as usize).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slab::Slab;

    #[test]
    fn the_leaders_disk_is_enough_for_one_and_the_quorum_for_all() {
        let key = Slab::default().insert(());
        let waiter = |end: i64| ProduceWaiter {
            end: Offset(end),
            key,
            index: 0,
            bytes: 10,
            appended_ns: 0,
            durable_ns: None,
        };
        let mut waiters = Waiters::default();
        for end in [1, 2, 3] {
            waiters.push(Acks::Leader, waiter(end));
            waiters.push(Acks::All, waiter(end));
        }
        let mut stored = |durable: i64, committed: i64| {
            let stored = Stored {
                durable: Offset(durable),
                committed: Offset(committed),
            };
            let popped = std::iter::from_fn(|| waiters.pop_stored(stored));
            popped.map(|waiter| waiter.end.0).collect::<Vec<_>>()
        };
        assert_eq!(stored(2, 0), [1, 2], "acks=1");
        assert_eq!(stored(2, 1), [1], "acks=all");
        assert_eq!(stored(2, 3), [3, 2, 3], "a quorum is enough for both");

        waiters.push(Acks::Leader, waiter(4));
        assert_eq!(waiters.bytes(), 10);
        assert_eq!(waiters.take_behind(Offset(3)).len(), 1);
        assert_eq!(waiters.bytes(), 0);

        for end in [4, 5, 6] {
            waiters.push(Acks::All, waiter(end));
        }
        waiters.note_durable(Offset(4), 70);
        waiters.note_durable(Offset(5), 80);
        let noted = waiters.take_behind(Offset(0)).into_iter();
        let noted: Vec<_> = noted.map(|waiter| waiter.durable_ns).collect();
        assert_eq!(noted, [Some(70), Some(80), None]);
    }
}
