//! Corruption in a coordinator's log, and how an operator accepts the loss.
//!
//! `highwater group accept-loss` sends DeleteRecords with offset -1, the only deletion that an internal
//! topic allows. The coordinator appends its live records again, after the holes. When they are committed
//! the log start moves past the holes, and when that is durable the operator gets the response. A crash
//! before that leaves the holes in place, and the operator has to decide again.

use highwater_base::{ErrorCode, Now, Offset};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::{Coordinator, Host, Input};
use crate::message::{Message, ReplyTo};
use crate::shard::core::Core;

/// The result of a request to accept a loss: the new start of the log, which is not durable yet.
pub type AcceptedLoss = (ReplyTo, Result<(LogId, Offset), ErrorCode>);

impl<C: Coordinator> Host<C> {
    /// An operator accepts the loss in a partition. [`Host::pop_accepted`] returns the result.
    pub fn accept_loss(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        reply_to: ReplyTo,
        out: &mut Outbox<Message>,
    ) {
        self.accepting.push((partition, reply_to));
        self.step(now, Input::AcceptLoss(partition));
        self.drive(core, now, out);
    }

    pub fn pop_accepted(&mut self) -> Option<AcceptedLoss> {
        self.accepted.pop()
    }

    pub(super) fn finish_accepting(
        &mut self,
        partition: u32,
        result: Result<(LogId, Offset), ErrorCode>,
    ) {
        let finished = self.accepting.extract_if(.., |it| it.0 == partition);
        self.accepted
            .extend(finished.map(|(_, reply_to)| (reply_to, result)));
    }

    /// The live records before `offset` have been written again.
    pub(super) fn truncate(&mut self, core: &mut Core, partition: u32, offset: Offset) {
        let log = self.logs[&partition].log;
        let deleted = core.store.delete_records(log, offset).map_err(|error| {
            tracing::warn!(%error, partition, %offset, "cannot shorten a partition of {}", C::TOPIC);
            ErrorCode::KafkaStorageError
        });
        self.finish_accepting(partition, deleted.map(|()| (log, offset)));
    }

    pub(super) fn start_moved(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        offset: Offset,
    ) {
        let had_lost_records = self.coordinator.has_lost_records(partition);
        self.step(now, Input::StartMoved(partition, offset));
        if had_lost_records && !self.coordinator.has_lost_records(partition) {
            core.logs[self.logs[&partition].log].is_unverified = false;
            tracing::info!(partition, "a partition of {} is complete again", C::TOPIC);
        }
    }

    pub(super) fn corrupted(&mut self, core: &mut Core, now: Now, partition: u32) {
        core.store
            .allow_appends_behind_holes(self.logs[&partition].log);
        self.step(now, Input::Corrupted(partition));
    }
}
