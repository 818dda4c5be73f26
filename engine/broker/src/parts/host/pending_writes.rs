//! The writes of a coordinator to one log that are not committed yet. They commit in order.

use std::collections::VecDeque;

use highwater_base::Offset;
use highwater_base::coordinator::WriteId;
use highwater_store::{Appended, LogId};

/// See the module.
#[derive(Debug)]
pub struct PendingWrites {
    pub log: LogId,
    /// Each write with its base offset, its end, and the time by which it has to be committed.
    writes: VecDeque<(WriteId, Offset, Offset, u64)>,
}

impl PendingWrites {
    pub fn new(log: LogId) -> PendingWrites {
        let writes = VecDeque::new();
        PendingWrites { log, writes }
    }

    pub fn push(&mut self, write: WriteId, appended: &Appended, until_ns: u64) {
        assert!(
            self.writes
                .back()
                .is_none_or(|last| last.2 <= appended.base_offset)
        );
        self.writes
            .push_back((write, appended.base_offset, appended.next_offset, until_ns));
    }

    /// That of the oldest write.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.writes.front().map(|write| write.3)
    }

    /// Removes the oldest write if it is committed, and returns it with its base offset.
    pub fn pop_committed(&mut self, committed: Offset) -> Option<(WriteId, Offset)> {
        let (write, base_offset, ..) = self.writes.pop_front_if(|it| it.2 <= committed)?;
        Some((write, base_offset))
    }

    /// Removes the writes that reach beyond `from`, and returns the first of them.
    pub fn discard_from(&mut self, from: Offset) -> Option<WriteId> {
        let kept = self.writes.partition_point(|write| write.2 <= from);
        self.writes.drain(kept..).next().map(|write| write.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes() -> PendingWrites {
        let ranges = [(1, 0, 3), (2, 3, 5), (3, 5, 9)];
        let writes = ranges.map(|(id, from, to)| (WriteId(id), Offset(from), Offset(to), 0));
        PendingWrites {
            log: LogId(7),
            writes: writes.into(),
        }
    }

    #[test]
    fn writes_commit_in_order_and_whole() {
        let mut log = writes();
        assert_eq!(log.pop_committed(Offset(2)), None);
        assert_eq!(log.pop_committed(Offset(8)), Some((WriteId(1), Offset(0))));
        assert_eq!(log.pop_committed(Offset(8)), Some((WriteId(2), Offset(3))));
        assert_eq!(log.pop_committed(Offset(8)), None);
    }

    #[test]
    fn discarded_writes_are_removed_and_earlier_ones_stay() {
        let mut log = writes();
        assert_eq!(log.discard_from(Offset(3)), Some(WriteId(2)));
        assert_eq!(log.pop_committed(Offset(9)), Some((WriteId(1), Offset(0))));
        assert_eq!(log.discard_from(Offset(0)), None);
    }
}
