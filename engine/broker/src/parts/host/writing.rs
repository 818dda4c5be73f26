//! Performs the coordinator's outputs, and follows its writes until they are committed or have failed.

use std::collections::VecDeque;

use highwater_base::coordinator::{Output, WriteId};
use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Marker;
use highwater_base::{ErrorCode, Now, Offset};
use highwater_store::{AppendError, Appended};

use super::requests::SLICE_RESPONSES;
use super::{Coordinator, Host, Input};
use crate::parts::host::HostContext;

/// How long a write may stay uncommitted. Clients wait 30 s for a response by default.
const COMMIT_TIMEOUT_MS: u64 = 20_000;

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

fn is_append_to<R, O>(to: u32, output: &Output<R, O>) -> bool {
    matches!(output, Output::Append { partition, .. } if *partition == to)
}

impl<C: Coordinator> Host<C> {
    /// Performs the coordinator's outputs until it has no more.
    pub(super) fn drive(&mut self, cx: &mut HostContext<'_>) {
        let mut outputs: VecDeque<_> = self.outputs.drain(..).collect();
        let is_burst = outputs.len() > SLICE_RESPONSES;
        while let Some(output) = outputs.pop_front() {
            match output {
                Output::Answer(ticket, response)
                    if is_burst && C::ends_shared_wait(&response)
                        || C::is_wide_response(&response) =>
                {
                    self.respond_later(cx, ticket, response)
                }
                Output::Answer(ticket, response) => self.respond(cx, ticket, response),
                Output::Append {
                    partition,
                    write,
                    batch,
                } => {
                    if let Err(code) = self.append(cx, partition, write, &batch) {
                        // Later writes to the partition fail with it.
                        outputs.retain(|it| !is_append_to(partition, it));
                        self.step(cx.now, Input::Failed(partition, write, code));
                    }
                }
                Output::Order(order) => C::perform(self, cx, order),
                Output::Reload { partition } => self.reload(cx, partition),
                Output::TruncateBefore { partition, offset } => {
                    self.truncate(cx, partition, offset)
                }
                Output::LossNotAccepted { partition, error } => {
                    tracing::warn!(
                        code = error.kafka_name(),
                        partition,
                        "cannot accept a loss in {}",
                        C::TOPIC.name
                    );
                    self.finish_accepting(cx, partition, Err(error));
                }
            }
            outputs.extend(self.outputs.drain(..));
        }
    }

    fn append(
        &mut self,
        cx: &mut HostContext<'_>,
        partition: u32,
        write: WriteId,
        batch: &[u8],
    ) -> Result<(), ErrorCode> {
        let writes = self.logs.get(&partition);
        let writes = writes.expect("the coordinator writes to partitions that it leads");
        let log = writes.log;
        if !cx.core.may_append(log) {
            return Err(ErrorCode::NotCoordinator);
        }
        let appended = cx.core.append(cx.now, log, batch);
        let appended = appended.map_err(|error| {
            // Clients retry when the cache is full, and there may be many of them.
            match error == AppendError::NoMemory {
                true => tracing::debug!(%error, partition, "{} rejected a write", C::TOPIC.name),
                false => tracing::warn!(%error, partition, "{} rejected a write", C::TOPIC.name),
            }
            code_of(error)
        })?;
        self.await_commit(cx.now, partition, write, &appended);
        Ok(())
    }

    pub(super) fn adopt(&mut self, now: Now, partition: u32, marker: Marker, appended: &Appended) {
        if let Some(write) = self.coordinator.adopt_marker(partition, marker) {
            self.await_commit(now, partition, write, appended);
        }
    }

    fn await_commit(&mut self, now: Now, partition: u32, write: WriteId, appended: &Appended) {
        let until_ns = now.plus_ms(COMMIT_TIMEOUT_MS);
        let writes = self.logs.get_mut(&partition);
        writes
            .expect("the partition is led")
            .push(write, appended, until_ns);
        if !mutant("B96") {
            self.writes_due_ns.get_or_insert(until_ns);
        }
    }

    /// Ends the waits for writes that are overdue. Those may still be committed, so the coordinator cannot
    /// undo them. It resigns instead, which rejects its requests, and loads what the log then has.
    pub(super) fn expire_writes(&mut self, cx: &mut HostContext<'_>) {
        let is_due = |at_ns: Option<u64>| at_ns.is_some_and(|it| cx.now.reached(it));
        if !is_due(self.writes_due_ns) {
            return;
        }

        let overdue = self
            .logs
            .iter()
            .filter(|(_, writes)| is_due(writes.deadline_ns()));
        let overdue: Vec<u32> = overdue.map(|(partition, _)| *partition).collect();
        for partition in overdue {
            tracing::warn!(
                partition,
                "a write to {} is not committed after {} s, so its coordinator is unavailable until it is; \
                 see `highwater cluster status` for a stalled or full disk",
                C::TOPIC.name,
                COMMIT_TIMEOUT_MS / 1000
            );
            self.reload(cx, partition);
        }
        self.drive(cx);
        self.writes_due_ns = self.logs.values().filter_map(|it| it.deadline_ns()).min();
    }

    pub(super) fn committed(&mut self, cx: &mut HostContext<'_>, partition: u32, offset: Offset) {
        while let Some((write, base)) = self
            .logs
            .get_mut(&partition)
            .and_then(|it| it.pop_committed(offset))
        {
            self.step(cx.now, Input::Committed(partition, write, base));
        }
        if self.loads.stalled.remove(&partition) {
            self.load(cx, partition);
        }
    }

    pub(super) fn discarded(
        &mut self,
        cx: &mut HostContext<'_>,
        partition: u32,
        from: Offset,
        error: DiskError,
    ) {
        if let Some(write) = self
            .logs
            .get_mut(&partition)
            .and_then(|it| it.discard_from(from))
        {
            tracing::error!(%error, partition, "changes to {} were aborted", C::TOPIC.name);
            self.step(
                cx.now,
                Input::Failed(partition, write, ErrorCode::KafkaStorageError),
            );
        }
    }
}
