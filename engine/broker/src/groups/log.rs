//! The log of offsets: what the coordinator writes, until it is durable or given up.

use highwater_base::disk::DiskError;
use highwater_base::{ErrorCode, Now, Offset};
use highwater_groups::WriteId;
use highwater_port::Outbox;
use highwater_store::AppendError;

use crate::groups::host::GroupHost;
use crate::message::Message;
use crate::shard::core::Core;

/// What a refused append is for a client.
fn code_of(error: AppendError) -> ErrorCode {
    match error {
        AppendError::DiskFull | AppendError::Offline => ErrorCode::KafkaStorageError,
        AppendError::TooLarge => ErrorCode::RecordListTooLarge,
        // The tail cache is exhausted. A client tries again.
        AppendError::Busy => ErrorCode::CoordinatorNotAvailable,
        AppendError::OutOfOrderSequence { .. }
        | AppendError::UnknownProducer { .. }
        | AppendError::InvalidProducerEpoch { .. }
        | AppendError::TooManyProducers => {
            unreachable!("the coordinator is no idempotent producer: {error}")
        }
    }
}

impl GroupHost {
    /// Appends one batch of the coordinator.
    pub(super) fn append(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        write: WriteId,
        batch: &[u8],
    ) -> Result<(), ErrorCode> {
        let log = self.logs.get_mut(&partition);
        let log = log.expect("the coordinator writes to partitions that are here");
        let appended = log.append(&mut core.store, now, batch, write);
        let appended = appended.map_err(|error| {
            let code = code_of(error);
            // Clients try again after this one, and there may be many of them.
            if code == ErrorCode::CoordinatorNotAvailable {
                tracing::debug!(%error, partition, "__consumer_offsets rejected a write");
            } else {
                tracing::warn!(%error, partition, "__consumer_offsets rejected a write");
            }
            code
        })?;
        core.note_appended(log.id());
        let records = appended.next_offset.0 - appended.base_offset.0;
        let meter = &mut core.logs[log.id()].meter;
        meter.count_in(records, batch.len());
        core.meters.total.count_in(records, batch.len());
        Ok(())
    }

    /// A write was refused; the coordinator gives up what depends on it.
    pub(super) fn write_failed(
        &mut self,
        now: Now,
        partition: u32,
        write: WriteId,
        error: ErrorCode,
    ) {
        self.coordinator
            .failed(now, partition, write, error, &mut self.outbox);
    }

    /// A partition's log is durable up to `offset`.
    pub fn durable(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        offset: Offset,
        out: &mut Outbox<Message>,
    ) {
        // Another node may lead it.
        let Some(log) = self.logs.get_mut(&partition) else {
            return;
        };
        while let Some((write, base_offset)) = log.pop_durable(offset) {
            self.coordinator
                .durable(now, partition, write, base_offset, &mut self.outbox);
        }
        self.drive(core, now, out);
    }

    /// Appends to a partition's log from `from` on were dropped before they were durable.
    pub fn discarded(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        (from, error): (Offset, DiskError),
        out: &mut Outbox<Message>,
    ) {
        let log = self.logs.get_mut(&partition);
        let log = log.expect("the log has this tenant");
        // The coordinator gives up all later writes with the first.
        if let Some(write) = log.discard_from(from).next() {
            tracing::error!(%error, partition, "group changes were aborted");
            self.write_failed(now, partition, write, ErrorCode::KafkaStorageError);
            self.drive(core, now, out);
        }
    }
}
