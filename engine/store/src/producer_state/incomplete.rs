//! A replica's producer state is incomplete when batches were corrupted and then deleted before a repair.
//! It could not recognize a retry of such a batch, so it accepts no idempotent batch until another replica
//! has supplied the state of the batches before its log start.
//!
//! An entry with the id [`MARKER_ID`] says that a table is incomplete. It travels with the table into
//! snapshots and to a follower that is reset. Earlier releases take it for an idle producer.

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset};

use super::{Producer, ProducerTable};
use crate::log::{Log, LogId, Quorum};
use crate::store::Store;
use crate::truncate::decode_exported;

/// No idempotent batch has a negative producer id.
const MARKER_ID: i64 = -1;

impl ProducerTable {
    /// Batches from `offset` on were deleted unseen. Their segments stay until a snapshot has the marker,
    /// or what another replica has supplied.
    pub(crate) fn mark_incomplete(&mut self, offset: Offset) {
        let marker = Producer {
            producer_id: MARKER_ID,
            epoch: 0,
            last_used_ms: i64::MAX,
            count: 0,
            batches: Default::default(),
        };
        if !mutant("S96") {
            self.producers.insert(marker);
            self.saved.cut(offset);
        }
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.producers.contains_key(&MARKER_ID)
    }
}

impl Log {
    /// Holes before the log start will never be repaired. A producer that may have gone on in one may
    /// continue at any sequence, unless another replica knows better.
    pub fn forget_deleted_holes(&mut self) {
        self.trim_transactions();
        let start = self.ends.start();
        let mut deleted = self.holes.unseen().iter().filter(|it| it.from < start.0);
        if let Some(first) = deleted.next().copied() {
            let last = deleted.next_back().copied().unwrap_or(first);
            assert_eq!(
                self.ends.quorum(),
                Quorum::OfSeveral,
                "others have no unseen holes"
            );
            let producers = self.producers.get_or_insert_default();
            producers.allow_gaps_since(Offset(last.from));
            producers.mark_incomplete(Offset(first.from));
        }
        self.holes.forget_below(start);
        self.note_committed();
    }
}

impl Store {
    /// Whether the log waits for [`Store::complete_producers`].
    #[must_use]
    pub fn lacks_producers(&self, log: LogId) -> bool {
        let producers = self.logs[log].producers.as_ref();
        producers.is_some_and(|it| it.is_incomplete())
    }

    /// Adds what another replica has exported for this log's start. The log stops waiting unless that state
    /// is incomplete too. State of another offset is ignored.
    ///
    /// # Errors
    /// `state` is invalid; the log is unchanged.
    pub fn complete_producers(
        &mut self,
        now: Now,
        log: LogId,
        (offset, state): (Offset, &[u8]),
    ) -> Result<(), &'static str> {
        let is_awaited = self.lacks_producers(log);
        let log = &mut self.logs[log];
        let is_current = offset == log.ends.start() && log.truncation.is_none();
        let Some(table) = log.producers.as_mut().filter(|_| is_awaited && is_current) else {
            return Ok(());
        };
        let supplied = decode_exported(offset, state)?;
        for producer in supplied.snapshot() {
            for batch in producer.window() {
                table.note_deleted(producer.producer_id, *batch, now.wall_ms);
            }
        }
        if !supplied.is_incomplete() {
            table.producers.remove(&MARKER_ID);
        }
        Ok(())
    }

    /// No replica supplies the state. The log accepts batches again, and may store a retry twice.
    pub fn accept_incomplete_producers(&mut self, log: LogId) {
        if let Some(table) = &mut self.logs[log].producers {
            table.producers.remove(&MARKER_ID);
        }
    }
}
