//! The ends of a log: start, committed end, settled end, durable end, end.
//!
//! Appends go to the end. What lies in front of the durable end survives a power loss of this replica.
//! What lies in front of the committed end (Kafka's high-water mark) survives whatever the quorum
//! survives: consumers read up to there, and it is never taken back.
//!
//! What lies in front of the settled end is durable in its segment; from there to the durable end it is so
//! in the journal, and is read from memory.
//!
//! In a quorum of one the durable end is committed. In a quorum of several the host says what is, by
//! [`crate::Store::commit`]: the committed end may lag behind the durable one, and it may be ahead of it
//! when the other replicas were faster than this disk.

use highwater_base::mutants::mutant;
use std::collections::VecDeque;

use highwater_base::{Offset, Timestamp};

/// Who decides up to where a log is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// This replica: what is durable here is committed.
    OfOne,
    /// This replica and others: the host says what is committed, and nothing behind it is ever reused.
    OfSeveral,
}

/// An end of a log: the offset behind its last batch, and where that is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEnd {
    pub offset: Offset,
    /// Base offset of the segment the position is in; -1 when there is none.
    pub segment_base: Offset,
    pub position: u64,
}

impl LogEnd {
    /// The end of a log without segments.
    pub fn without_segments(offset: Offset) -> LogEnd {
        LogEnd {
            offset,
            segment_base: Offset(-1),
            position: 0,
        }
    }
}

/// The end of a batch at which a log may be committed, or cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchEnd {
    pub end: LogEnd,
    /// Largest timestamp of its segment up to there.
    pub max_timestamp: Timestamp,
}

/// Where a log starts and ends.
#[derive(Debug)]
pub(crate) struct Ends {
    start: Offset,
    /// A log start on its way into the marks ledger.
    pending_start: Option<Offset>,
    committed: LogEnd,
    settled: LogEnd,
    durable: LogEnd,
    end: Offset,
    /// In a quorum of several: the end of each batch from the committed end on, that one included.
    /// As many as the quorum lags behind: the host bounds that, because it bounds what it sends.
    batch_ends: Option<VecDeque<BatchEnd>>,
}

impl Ends {
    /// Of a log without records.
    pub fn empty(quorum: Quorum) -> Ends {
        let end = LogEnd::without_segments(Offset::ZERO);
        let mut ends = Ends::recovered(Offset::ZERO, end);
        if quorum == Quorum::OfSeveral {
            let max_timestamp = -1;
            ends.await_quorum(VecDeque::from([BatchEnd { end, max_timestamp }]));
        }
        ends
    }

    /// Of a log that is on disk as far as it goes, in a quorum of one.
    pub fn recovered(start: Offset, end: LogEnd) -> Ends {
        assert!(start <= end.offset, "a log does not end before it starts");
        Ends {
            start,
            pending_start: None,
            committed: end,
            settled: end,
            durable: end,
            end: end.offset,
            batch_ends: None,
        }
    }

    /// The log is one of a quorum of several: it is committed up to the first of these ends of batches.
    pub fn await_quorum(&mut self, batch_ends: VecDeque<BatchEnd>) {
        let committed = batch_ends.front().expect("the committed end is one");
        self.committed = committed.end;
        self.batch_ends = Some(batch_ends);
    }

    /// Who decides what is committed.
    pub fn quorum(&self) -> Quorum {
        match self.batch_ends {
            None => Quorum::OfOne,
            Some(_) => Quorum::OfSeveral,
        }
    }

    /// First offset that still exists.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// First offset that would be lost with the power.
    pub fn durable(&self) -> LogEnd {
        self.durable
    }

    /// First offset that cannot be read from a file.
    pub fn settled(&self) -> LogEnd {
        self.settled
    }

    /// First offset that consumers may not read.
    pub fn committed(&self) -> LogEnd {
        match mutant("S08") {
            true => LogEnd::without_segments(self.end),
            false => self.committed,
        }
    }

    /// The same, as far as this disk has it.
    pub fn committed_on_disk(&self) -> LogEnd {
        let committed = self.committed();
        match committed.offset <= self.durable.offset || mutant("S08") {
            true => committed,
            false => self.durable,
        }
    }

    /// Offset of the next append.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// A batch was appended.
    pub fn append(&mut self, end: LogEnd, max_timestamp: Timestamp) {
        self.end = end.offset;
        if let Some(batch_ends) = &mut self.batch_ends {
            batch_ends.push_back(BatchEnd { end, max_timestamp });
        }
    }

    /// A write became durable; false when a later one was before.
    pub fn persist(&mut self, end: LogEnd) -> bool {
        assert!(end.offset <= self.end, "durable beyond the end of the log");
        let moves = end.offset > self.durable.offset;
        if moves {
            self.durable = end;
            if self.batch_ends.is_none() {
                self.committed = end;
            }
        }
        moves
    }

    /// A write into a segment became durable; false when a later one was before.
    pub fn settle(&mut self, end: LogEnd) -> bool {
        assert!(
            end.offset <= self.durable.offset,
            "what is settled is durable"
        );
        let moves = end.offset > self.settled.offset;
        if moves {
            self.settled = end;
        }
        moves
    }

    /// The quorum has everything up to an offset: whole batches in front of it are committed. False when
    /// that is nothing new.
    pub fn commit(&mut self, upto: Offset) -> bool {
        let batch_ends = self.batch_ends.as_mut();
        let batch_ends = batch_ends.expect("a quorum of one commits what is durable");
        let reached = batch_ends.partition_point(|batch| batch.end.offset <= upto);
        let moves = reached > 1;
        if moves {
            batch_ends.drain(..reached - 1);
            self.committed = batch_ends[0].end;
        }
        moves
    }

    /// The last end of a batch at `to` or in front of it, which is the committed end or lies behind that.
    pub fn batch_end(&self, to: Offset) -> Option<BatchEnd> {
        let batch_ends = self.batch_ends.as_ref()?;
        let after = batch_ends.partition_point(|batch| batch.end.offset <= to);
        batch_ends.get(after.checked_sub(1)?).copied()
    }

    /// The log, which is durable, was cut at the end of a batch, or in a hole.
    pub fn cut(&mut self, to: BatchEnd) {
        let batch_ends = self.batch_ends.as_mut();
        let batch_ends = batch_ends.expect("a quorum of one keeps what is durable");
        assert!(
            self.committed.offset <= to.end.offset,
            "what is committed is never cut"
        );
        batch_ends.retain(|batch| batch.end.offset < to.end.offset);
        batch_ends.push_back(to);
        if self.committed.offset == to.end.offset {
            self.committed = to.end;
        }
        (self.settled, self.durable, self.end) = (to.end, to.end, to.end.offset);
    }

    /// The log was emptied and goes on at `to`, which is committed.
    pub fn reset(&mut self, to: Offset) {
        assert!(self.committed.offset <= to, "what is committed stays so");
        let end = LogEnd::without_segments(to);
        let max_timestamp = -1;
        let former = std::mem::replace(self, Ends::recovered(to, end));
        if former.quorum() == Quorum::OfSeveral {
            self.await_quorum(VecDeque::from([BatchEnd { end, max_timestamp }]));
        }
    }

    /// What was missing behind an end of a batch is there, up to another one: ends that are known to lie
    /// behind the first one lie behind the second.
    pub fn relocate(&mut self, former: LogEnd, now: LogEnd) {
        let batch_ends = self.batch_ends.iter_mut().flatten();
        let ends = batch_ends.map(|batch| &mut batch.end);
        for end in ends.chain([&mut self.committed, &mut self.settled, &mut self.durable]) {
            let is_there =
                (end.segment_base, end.position) == (former.segment_base, former.position);
            if end.offset > former.offset && is_there {
                (end.segment_base, end.position) = (now.segment_base, now.position);
            }
        }
    }

    /// Appends from `from` on are taken back: their offsets are given out again.
    pub fn take_back(&mut self, from: Offset) {
        assert!(
            self.batch_ends.is_none(),
            "other replicas may have what was appended"
        );
        assert!(
            self.durable.offset <= from && from <= self.end,
            "durable bytes are never dropped"
        );
        self.end = from;
    }

    /// Whether the log starts at `offset` or behind it as soon as the ledger has what is on its way.
    pub fn will_start_at(&self, offset: Offset) -> bool {
        self.pending_start.is_some_and(|pending| offset <= pending)
    }

    /// The log is to start at `offset`, or where it does already: what the ledger has to hold for it.
    pub fn plan_start(&mut self, offset: Offset) -> Offset {
        let planned = offset.max(self.pending_start.unwrap_or(self.start));
        self.pending_start = Some(planned);
        planned
    }

    /// The log start on its way into the marks ledger.
    pub fn pending_start(&self) -> Option<Offset> {
        self.pending_start
    }

    /// A generation covers the records below `base`. Returns the pending start that this overtakes.
    pub fn skip_to(&mut self, base: Offset) -> Option<Offset> {
        assert!(
            base <= self.committed.offset,
            "only committed records are compacted"
        );
        self.start = self.start.max(base);
        self.pending_start.take_if(|pending| *pending < base)
    }

    /// The ledger has a log start durably.
    pub fn move_start(&mut self, offset: Offset) {
        assert!(
            self.start <= offset && offset <= self.end,
            "a log start moves forward, within the log"
        );
        self.start = offset;
        self.pending_start = self.pending_start.filter(|pending| *pending != offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> LogEnd {
        LogEnd {
            offset: Offset(offset),
            segment_base: Offset::ZERO,
            position: 4096 + offset as u64,
        }
    }

    #[test]
    fn a_later_write_may_be_durable_first() {
        let mut ends = Ends::empty(Quorum::OfOne);
        ends.append(at(9), -1);
        assert!(ends.persist(at(6)));
        assert!(!ends.persist(at(4)) && !ends.persist(at(6)));
        assert_eq!(ends.committed(), at(6));
        ends.take_back(Offset(6));
        assert_eq!(ends.end(), Offset(6));
    }

    #[test]
    fn a_quorum_of_several_commits_whole_batches_before_or_after_this_disk() {
        let mut ends = Ends::empty(Quorum::OfSeveral);
        for end in [3, 6, 9] {
            ends.append(at(end), end);
        }
        ends.persist(at(6));
        assert_eq!(ends.committed().offset, Offset::ZERO);
        assert!(ends.commit(Offset(5)) && !ends.commit(Offset(5)) && !ends.commit(Offset(0)));
        assert_eq!(ends.committed(), at(3));
        assert!(ends.commit(Offset(100)), "a mark may be ahead of the log");
        assert_eq!((ends.committed(), ends.durable()), (at(9), at(6)));
        ends.append(at(12), 12);
        ends.persist(at(12));
        assert_eq!(
            ends.batch_end(Offset(9)).map(|it| it.max_timestamp),
            Some(9)
        );
        assert_eq!(ends.batch_end(Offset(6)), None, "it is committed");
        assert_eq!(ends.batch_end(Offset(11)), ends.batch_end(Offset(9)));
        ends.cut(BatchEnd {
            end: at(9),
            max_timestamp: 9,
        });
        assert_eq!((ends.durable(), ends.end()), (at(9), Offset(9)));
    }

    #[test]
    fn a_start_counts_when_the_ledger_has_it_and_a_later_one_stays_pending() {
        let mut ends = Ends::recovered(Offset(2), at(9));
        assert_eq!(ends.plan_start(Offset(5)), Offset(5));
        assert_eq!(ends.plan_start(Offset(3)), Offset(5), "never back");
        assert!(ends.will_start_at(Offset(5)) && !ends.will_start_at(Offset(6)));
        assert_eq!(ends.start(), Offset(2));
        ends.plan_start(Offset(7));
        ends.move_start(Offset(5));
        assert_eq!(
            (ends.start(), ends.pending_start()),
            (Offset(5), Some(Offset(7)))
        );
        ends.move_start(Offset(7));
        assert_eq!(ends.pending_start(), None);
    }
}
