//! Producer state for a log that is reset.
//!
//! The follower never gets the batches before its leader's first offset, but a producer may resend one of
//! them. So the leader exports what it knows of exactly those batches, and the follower stores that as the
//! snapshot at its new log start. Its log then looks as if retention had removed them: replication and
//! recovery replay every batch after the snapshot, and none twice.
//!
//! The snapshot is durable before the mark that resets the log, so no crash leaves the new log without it.

use highwater_base::disk::DiskOperation;
use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Now, Offset};

use super::Step;
use crate::log::LogId;
use crate::log_file::LogFile;
use crate::producer_state::ProducerTable;
use crate::sidecar;
use crate::store::Store;
use crate::tokens::TokenKind;

/// Largest producer state that a follower decodes. A full table takes about half of it.
const STATE_BYTES_MAX: usize = 4 << 20;

/// Checks what another replica has exported for the offset `to`.
pub(crate) fn decode_exported(to: Offset, state: &[u8]) -> Result<ProducerTable, &'static str> {
    if state.len() > STATE_BYTES_MAX {
        return Err("the producer state is larger than 4 MiB");
    }
    let decoded = sidecar::decode_producers(state);
    let (offset, table) = decoded.ok_or("the producer state is corrupt")?;
    let producers = table.snapshot();
    let mut batches = producers
        .iter()
        .flat_map(|it| &it.batches[..it.count.into()]);
    if offset != to || batches.any(|batch| !(0..to.0).contains(&batch.base_offset)) {
        return Err("the producer state does not end at the leader's first offset");
    }
    Ok(table)
}

impl Store {
    /// The producer state of the batches before `offset`, for [`Store::reset_with_producers`] or
    /// [`Store::complete_producers`] on another replica. `None` unless all of those batches are
    /// committed and the next one is intact.
    #[must_use]
    pub fn export_producers(&self, log: LogId, offset: Offset) -> Option<Vec<u8>> {
        let state = &self.logs[log];
        let committed = state.ends.committed().offset;
        // In a hole `offset` may lie inside a batch, and a follower that is reset to it could never go on.
        let is_in_hole = state.holes.at(offset).is_some() && !mutant("S81");
        if offset > committed || state.truncation.is_some() || is_in_hole {
            return None;
        }
        let mut table = state.producers.as_deref().cloned().unwrap_or_default();
        if !mutant("S92") {
            // Uncommitted batches may have pushed older ones out of a producer's window.
            table.cut(committed);
            table.retain_before(offset);
        }
        if state.holes.unseen().iter().any(|hole| hole.from < offset.0) {
            table.mark_incomplete(offset);
        }
        Some(sidecar::encode_producers(offset, &table))
    }

    /// [`Store::reset`] with the producer state that the leader exported for `to`. `epoch` is that of the
    /// batch at `to`.
    ///
    /// If the state cannot be written, the log is only truncated to its committed end, and deletes its
    /// records to free space. The caller sees that by [`Store::is_reset_to`] and tries again.
    ///
    /// # Errors
    /// `state` is invalid; the log is unchanged.
    ///
    /// # Panics
    /// As [`Store::reset`].
    pub fn reset_with_producers(
        &mut self,
        now: Now,
        log: LogId,
        (to, epoch): (Offset, Epoch),
        state: &[u8],
    ) -> Result<(), &'static str> {
        let mut table = decode_exported(to, state)?;
        table.keep_for_resends(now.wall_ms, self.config.producer_id_expiration_ms);
        self.reset(log, to);
        self.truncation(log).producers = (!table.is_empty()).then_some((epoch, table));
        Ok(())
    }

    /// Whether the log is as a reset to `to` leaves it: without batches and epochs.
    #[must_use]
    pub fn is_reset_to(&self, log: LogId, to: Offset) -> bool {
        let state = &self.logs[log];
        (state.ends.start(), state.ends.end(), state.epochs.last()) == (to, to, None)
    }

    /// Begins to write the received state. False if there is none to write.
    pub(super) fn save_received_producers(&mut self, log: LogId) -> bool {
        let directory = self.logs[log].directory();
        let truncation = self.truncation(log);
        let received = truncation.producers.as_ref().filter(|_| !mutant("S90"));
        let (Some(to), Some((epoch, table))) = (truncation.goes_on_at, received) else {
            return false;
        };
        let write = DiskOperation::WriteWhole {
            path: LogFile::Producers(to, *epoch).path(&directory),
            bytes: sidecar::encode_producers(to, table),
        };
        truncation.step = Step::SavingProducers;
        self.request(TokenKind::Truncation, log, write);
        true
    }

    pub(super) fn received_producers_saved(&mut self, log: LogId, is_durable: bool) {
        if is_durable || mutant("S91") {
            return self.mark_reset(log);
        }
        let to = self.truncation(log).goes_on_at;
        let is_to_base = to.is_some_and(|to| self.has_generation_at(log, to));
        self.finish_truncation(log);
        // The disk is probably full, and the leader has deleted these records already.
        if !is_to_base {
            self.follow_log_start(log, self.committed_end(log));
        }
    }

    /// The log starts at `start` now, where the snapshot is.
    pub(super) fn adopt_received_producers(&mut self, log: LogId, start: Offset) {
        if let Some((_, mut table)) = self.truncation(log).producers.take() {
            let producers = &mut self.logs[log].producers;
            table.saved = producers.take().map(|it| it.saved).unwrap_or_default();
            table.saved.note(start);
            table.commit(start);
            *producers = Some(Box::new(table));
            self.count_received_producers(log);
        }
    }
}
