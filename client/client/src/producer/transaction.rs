//! A [`Producer`] whose batches belong to a transaction. Its host talks to the coordinator.
//!
//! After the first record that fails the transaction can only be aborted, so the others fail too.

use std::collections::BTreeSet;

use highwater_base::transaction::Protocol;

use super::{Identity, Key, PRODUCE_VERSION_MAX, Producer};
use crate::calls::{AddPartitions, TransactionWriter};
use crate::error::ClientError;
use crate::group::TopicPartition;

/// The last version of Produce that does not add its partitions.
const V1_PRODUCE_VERSION_MAX: i16 = 11;

#[derive(Debug)]
pub(super) struct Transaction {
    pub writer: TransactionWriter,
    protocol: Protocol,
    /// In the first version of the protocol: partitions before, during and after their addition.
    wanted: BTreeSet<Key>,
    adding: BTreeSet<Key>,
    added: BTreeSet<Key>,
    failure: Option<ClientError>,
}

impl Transaction {
    pub fn may_write(&mut self, key: Key) -> bool {
        let may = self.protocol == Protocol::V2 || self.added.contains(&key);
        if !may && !self.adding.contains(&key) {
            self.wanted.insert(key);
        }
        may
    }
}

impl Producer {
    /// The following records belong to the next transaction of `writer`.
    ///
    /// # Panics
    /// When records are outstanding.
    pub fn begin_transaction(&mut self, writer: TransactionWriter, protocol: Protocol) {
        assert_eq!(self.queued_records, 0, "the last transaction was flushed");
        if std::mem::replace(&mut self.identity, Identity::Ready(writer.producer)) != self.identity
        {
            self.identity_generation += 1;
            for queue in self.topics.iter_mut().flat_map(|it| &mut it.queues) {
                queue.renew(writer.producer, self.identity_generation);
            }
        }
        self.transaction = Some(Transaction {
            writer,
            protocol,
            wanted: BTreeSet::new(),
            adding: BTreeSet::new(),
            added: BTreeSet::new(),
            failure: None,
        });
    }

    /// The highest version in which [`Producer::encode_request`] may be sent.
    #[must_use]
    pub fn version_max(&self) -> i16 {
        if self
            .transaction
            .as_ref()
            .is_some_and(|it| it.protocol == Protocol::V1)
        {
            V1_PRODUCE_VERSION_MAX
        } else {
            PRODUCE_VERSION_MAX
        }
    }

    /// Why the transaction cannot be committed.
    #[must_use]
    pub fn transaction_failure(&self) -> Option<&ClientError> {
        self.transaction.as_ref()?.failure.as_ref()
    }

    /// The transaction will be aborted, so nothing more is sent.
    pub fn fail_transaction(&mut self, error: &ClientError) {
        if let Some(transaction) = &mut self.transaction {
            transaction.failure.get_or_insert_with(|| error.clone());
        }
    }

    /// After [`Producer::poll_request`]: the call to the coordinator that batches wait for.
    pub fn poll_addition(&mut self) -> Option<AddPartitions> {
        let transaction = self
            .transaction
            .as_mut()
            .filter(|it| it.adding.is_empty() && !it.wanted.is_empty() && it.failure.is_none())?;
        transaction.adding = std::mem::take(&mut transaction.wanted);
        let partitions = transaction
            .adding
            .iter()
            .map(|key| TopicPartition::new(&self.topics[key.0].name, key.1 as i32))
            .collect();
        Some(AddPartitions {
            writer: transaction.writer.clone(),
            partitions,
        })
    }

    /// Its final result. That of an earlier epoch is ignored.
    pub fn handle_addition(&mut self, call: &AddPartitions, result: Result<(), ClientError>) {
        match (
            self.transaction
                .as_mut()
                .filter(|it| it.writer == call.writer),
            result,
        ) {
            (Some(it), Ok(())) => it.added.append(&mut it.adding),
            (Some(_), Err(error)) => self.fail_transaction(&error),
            (None, _) => {}
        }
    }

    pub(super) fn drop_failed_transaction(&mut self) {
        let Some(error) = self.transaction_failure().cloned() else {
            return;
        };
        for key in self.ready_keys() {
            self.close(key);
            while let Some(at) = self.queue(key).batches.iter().position(|it| !it.in_flight) {
                self.fail(key, at, error.clone());
            }
        }
    }
}
