//! Performs the coordinator's outputs, and follows its writes until they are committed or have failed.

use std::collections::VecDeque;

use highwater_base::coordinator::{Output, WriteId};
use highwater_base::disk::DiskError;
use highwater_base::{BatchHeader, ErrorCode, Now, Offset};
use highwater_port::Outbox;
use highwater_store::{AppendError, Appended};

use super::{Coordinator, Host, Input};
use crate::message::Message;
use crate::shard::core::Core;

/// The error that a client gets for a rejected append.
fn code_of(error: AppendError) -> ErrorCode {
    match error {
        AppendError::DiskFull | AppendError::Offline => ErrorCode::KafkaStorageError,
        AppendError::TooLarge => ErrorCode::RecordListTooLarge,
        // The later writes that fail with it are other clients', so none of them gets a final error.
        AppendError::Busy
        | AppendError::NoMemory
        | AppendError::OutOfOrderSequence { .. }
        | AppendError::UnknownProducer { .. }
        | AppendError::InvalidProducerEpoch { .. }
        | AppendError::TooManyProducers
        | AppendError::OpenTransaction(_)
        | AppendError::TooManyTransactions => ErrorCode::CoordinatorNotAvailable,
    }
}

impl<C: Coordinator> Host<C> {
    /// Performs the coordinator's outputs until it has no more.
    pub(super) fn drive(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        while let Some((ticket, request)) = self.coordinator.pop_unconfirmed() {
            self.confirm_first(core, now, ticket, request);
        }
        let mut outputs: VecDeque<_> = self.outputs.drain(..).collect();
        while let Some(output) = outputs.pop_front() {
            match output {
                Output::Answer(ticket, response) => self.respond(core, ticket, response, out),
                Output::Append {
                    partition,
                    write,
                    batch,
                } => {
                    if let Err(code) = self.append(core, now, partition, write, &batch) {
                        // Later writes to the partition fail with it.
                        outputs.retain(|it| {
!matches!(it, Output::Append { partition: of, .. } if *of == partition)
});
                        self.step(now, Input::Failed(partition, write, code));
                    }
                }
                Output::Reload { partition } => self.reload(core, now, partition),
                Output::TruncateBefore { partition, offset } => {
                    self.truncate(core, partition, offset)
                }
                Output::LossNotAccepted { partition, error } => {
                    tracing::warn!(
                        code = error.kafka_name(),
                        partition,
                        "cannot accept a loss in {}",
                        C::TOPIC
                    );
                    self.finish_accepting(partition, Err(error));
                }
            }
            outputs.extend(self.outputs.drain(..));
        }
    }

    fn append(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        write: WriteId,
        batch: &[u8],
    ) -> Result<(), ErrorCode> {
        let writes = self.logs.get_mut(&partition);
        let writes = writes.expect("the coordinator writes to partitions that it leads");
        let header = BatchHeader::parse(batch).expect("a batch just built is valid");
        assert_eq!(header.total_bytes(), batch.len(), "it is one batch");
        let log = writes.log;
        if !core.may_append(log) {
            return Err(ErrorCode::NotCoordinator);
        }
        let appended = core.store.append(log, now, &header, batch, None);
        let appended = appended.map_err(|error| {
            // Clients retry when the cache is full, and there may be many of them.
            match error == AppendError::NoMemory {
                true => tracing::debug!(%error, partition, "{} rejected a write", C::TOPIC),
                false => tracing::warn!(%error, partition, "{} rejected a write", C::TOPIC),
            }
            code_of(error)
        })?;
        writes.push(write, &appended);
        core.note_appended(log);
        let records = appended.next_offset.0 - appended.base_offset.0;
        core.logs[log].meter.count_in(records, batch.len());
        core.meters.total.count_in(records, batch.len());
        Ok(())
    }

    /// The broker itself has appended a batch that the coordinator counts as this write.
    pub fn adopt_write(&mut self, partition: u32, write: WriteId, appended: &Appended) {
        self.logs
            .get_mut(&partition)
            .expect("the partition is active")
            .push(write, appended);
    }

    pub(super) fn committed(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        offset: Offset,
        out: &mut Outbox<Message>,
    ) {
        while let Some((write, base)) = self
            .logs
            .get_mut(&partition)
            .and_then(|it| it.pop_committed(offset))
        {
            self.step(now, Input::Committed(partition, write, base));
        }
        if self.loads.stalled.remove(&partition) {
            self.load(core, now, partition, out);
        }
    }

    pub(super) fn discarded(&mut self, now: Now, partition: u32, from: Offset, error: DiskError) {
        if let Some(write) = self
            .logs
            .get_mut(&partition)
            .and_then(|it| it.discard_from(from))
        {
            tracing::error!(%error, partition, "changes to {} were aborted", C::TOPIC);
            self.step(
                now,
                Input::Failed(partition, write, ErrorCode::KafkaStorageError),
            );
        }
    }
}
