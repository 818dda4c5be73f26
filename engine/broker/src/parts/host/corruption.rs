//! Corruption in a coordinator's log, and how an operator accepts the loss.
//!
//! `highwater group accept-loss` sends DeleteRecords with offset -1, the only deletion that an internal
//! topic allows. The coordinator appends its live records again, after the holes. When they are committed
//! the log start moves past the holes, and when that is durable the operator gets the response. A crash
//! before that leaves the holes in place, and the operator has to decide again.

use highwater_base::{ErrorCode, Offset};
use highwater_store::LogId;

use super::{Coordinator, Host, Input};
use crate::parts::host::HostContext;

impl<C: Coordinator> Host<C> {
    pub(super) fn finish_accepting(
        &mut self,
        cx: &mut HostContext<'_>,
        partition: u32,
        result: Result<(LogId, Offset), ErrorCode>,
    ) {
        for (_, reply_to) in self.accepting.extract_if(.., |it| it.0 == partition) {
            cx.queries
                .await_log_start(cx.core, reply_to, result, cx.out);
        }
    }

    /// The live records before `offset` have been written again.
    pub(super) fn truncate(&mut self, cx: &mut HostContext<'_>, partition: u32, offset: Offset) {
        let log = self.logs[&partition].log;
        let deleted = cx.core.store.delete_records(log, offset).map_err(|error| {
            tracing::warn!(%error, partition, %offset, "cannot shorten a partition of {}", C::TOPIC.name);
            ErrorCode::KafkaStorageError
        });
        self.finish_accepting(cx, partition, deleted.map(|()| (log, offset)));
    }

    pub(super) fn start_moved(&mut self, cx: &mut HostContext<'_>, partition: u32, offset: Offset) {
        let had_lost_records = self.coordinator.has_lost_records(partition);
        self.step(cx.now, Input::StartMoved(partition, offset));
        if had_lost_records && !self.coordinator.has_lost_records(partition) {
            cx.core.logs[self.logs[&partition].log].is_unverified = false;
            tracing::info!(
                partition,
                "a partition of {} is complete again",
                C::TOPIC.name
            );
        }
    }

    pub(super) fn corrupted(&mut self, cx: &mut HostContext<'_>, partition: u32) {
        cx.core
            .store
            .allow_appends_behind_holes(self.logs[&partition].log);
        self.step(cx.now, Input::Corrupted(partition));
    }
}
