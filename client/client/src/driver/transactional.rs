//! A producer whose records and consumed offsets become visible together or not at all.

use std::cell::Cell;
use std::ops::Range;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_base::transaction::{Outcome, Protocol};

use super::Runtime;
use super::client::{Client, RETRY_BACKOFF};
use super::producer::ProducerHandle;
use crate::RecordToSend;
use crate::calls::{
    AddOffsets, Call, CommitInTransaction, DescribeFeatures, EndTransaction,
    FindTransactionCoordinator, InFirstVersion, InitTransactions, OffsetCommit, ProducerIdentity,
    Target, TransactionWriter,
};
use crate::error::{ClientError, ErrorKind};
use crate::producer::{Acks, Delivery, ProducerSettings};

/// For a transactional producer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TransactionSettings {
    /// `transactional.id`. A new producer fences the earlier ones with the same id.
    pub id: String,
    /// `transaction.timeout.ms`. The broker aborts a transaction that is open for longer.
    pub timeout_ms: i32,
    /// `None` for the latest that the cluster has.
    pub protocol: Option<Protocol>,
}

impl TransactionSettings {
    /// With a timeout of one minute.
    #[must_use]
    pub fn new(id: &str) -> TransactionSettings {
        TransactionSettings {
            id: id.to_owned(),
            timeout_ms: 60_000,
            protocol: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Empty,
    Open,
    /// The coordinator may have this decision, so only the same one can follow.
    Ending(Outcome),
}

/// See the module. A transaction begins with its first record or offset.
pub struct TransactionalProducer<R: Runtime> {
    client: Client<R>,
    records: ProducerHandle<R>,
    writer: TransactionWriter,
    protocol: Protocol,
    timeout_ms: i32,
    coordinator: Cell<Option<i32>>,
    state: Cell<State>,
}

impl<R: Runtime> TransactionalProducer<R> {
    /// Fences earlier producers with the id, and aborts what they have left open. `on_delivery` reports
    /// records as they are stored, which is before their transaction ends.
    ///
    /// # Errors
    /// The settings are invalid, or the coordinator cannot be reached.
    pub async fn start(
        client: &Client<R>,
        transactions: TransactionSettings,
        settings: ProducerSettings,
        on_delivery: impl FnMut(&Delivery) + 'static,
    ) -> Result<Self, ClientError> {
        if settings.acks != Acks::All {
            return Err(ClientError::Usage(
                "transactions require acks=all".to_owned(),
            ));
        }
        let TransactionSettings {
            id,
            timeout_ms,
            protocol,
        } = transactions;
        let producer = client
            .call_transaction_coordinator(
                &id,
                &InitTransactions {
                    id: id.clone(),
                    timeout_ms,
                    resumes: None,
                },
            )
            .await?;
        let protocol = match protocol {
            Some(protocol) => protocol,
            None => {
                let features = client.call(Target::Any, &DescribeFeatures).await?;
                if features
                    .get("transaction.version")
                    .is_some_and(|it| it.finalized >= 2)
                {
                    Protocol::V2
                } else {
                    Protocol::V1
                }
            }
        };
        let mut started = TransactionalProducer {
            client: client.clone(),
            records: ProducerHandle::start(client, settings, on_delivery),
            writer: TransactionWriter { id, producer },
            protocol,
            timeout_ms,
            coordinator: Cell::new(None),
            state: Cell::new(State::Empty),
        };
        started.begin(producer);
        Ok(started)
    }

    /// Adds a record to the transaction; see [`ProducerHandle::send`].
    ///
    /// # Errors
    /// This record was not accepted, or an earlier one has failed and the transaction has to be aborted.
    pub async fn send(&self, topic: &str, record: &RecordToSend<'_>) -> Result<u64, ClientError> {
        self.write(self.records.send(topic, record)).await
    }

    /// Adds a whole batch; see [`ProducerHandle::send_batch`].
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_batch(
        &self,
        topic: &str,
        partition: i32,
        batch: &[u8],
    ) -> Result<Range<u64>, ClientError> {
        self.write(self.records.send_batch(topic, partition, batch))
            .await
    }

    /// Adds the offsets of a group, which the broker accepts only from a current member.
    ///
    /// # Errors
    /// The transaction has to be aborted.
    pub async fn send_offsets(&self, commit: OffsetCommit) -> Result<(), ClientError> {
        if commit.offsets.is_empty() {
            return Ok(());
        }
        // Even a request that fails or is dropped may have begun the transaction.
        self.write(async { Ok(()) }).await?;
        let (group, writer) = (commit.group.clone(), self.writer.clone());
        let call = CommitInTransaction {
            writer: writer.clone(),
            commit,
        };
        self.write(async {
            if self.protocol == Protocol::V2 {
                return self.client.call_coordinator(&group, &call).await;
            }
            self.call(&AddOffsets {
                writer,
                group: group.clone(),
            })
            .await?;
            self.client
                .call_coordinator(&group, &InFirstVersion(call))
                .await
        })
        .await
        .inspect_err(|error| self.fail(error))
    }

    /// See [`ProducerHandle::outstanding_records`].
    #[must_use]
    pub fn outstanding_records(&self) -> usize {
        self.records.outstanding_records()
    }

    /// Waits until every record is stored or has failed.
    pub async fn flush(&self) {
        self.records.flush().await;
    }

    /// See [`ProducerHandle::trouble`].
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        self.records.trouble()
    }

    /// Waits for all records, and commits.
    ///
    /// # Errors
    /// If [`Self::is_in_doubt`], the transaction may be committed: call this again. Otherwise abort it.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.flush().await;
        self.check()?;
        if self.state.get() == State::Empty {
            return Ok(());
        }

        let mut error = match self.end(Outcome::Commit).await {
            Ok(next) => {
                self.begin(next);
                return Ok(());
            }
            Err(error) => error,
        };
        if is_denial(&error) && !mutant("U72") {
            // An earlier attempt may have committed, so the caller repeats this until the right is back.
            R::sleep(RETRY_BACKOFF).await;
        } else if is_final(&error) {
            if let ClientError::Broker {
                code: ErrorCode::ProducerFenced,
                detail,
                ..
            } = &mut error
            {
                detail.get_or_insert_with(|| {
                    "or the transaction has timed out; then an abort succeeds".to_owned()
                });
            }
            self.state.set(State::Open);
            self.fail(&error);
        }
        Err(error)
    }

    /// Whether a commit was requested and has no result yet.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.state.get() == State::Ending(Outcome::Commit)
    }

    /// Aborts, and makes the producer ready for the next transaction, also after a timeout.
    ///
    /// # Errors
    /// PRODUCER_FENCED is final. After an error of the connection or a denial, call this again.
    pub async fn abort(&mut self) -> Result<(), ClientError> {
        if self.is_in_doubt() {
            return Err(in_doubt());
        }
        if self.state.get() == State::Empty {
            return Ok(());
        }
        self.fail(&ClientError::Usage(
            "the transaction was aborted".to_owned(),
        ));
        self.flush().await;
        let next = match self.end(Outcome::Abort).await {
            Ok(next) if self.protocol == Protocol::V2 => next,
            Err(error) if !is_final(&error) => return Err(error),
            // A new epoch resets the sequences, and fences batches that are still on their way.
            Ok(_) | Err(_) => {
                self.call(&InitTransactions {
                    id: self.writer.id.clone(),
                    timeout_ms: self.timeout_ms,
                    resumes: Some(self.writer.producer),
                })
                .await?
            }
        };
        self.begin(next);
        Ok(())
    }

    /// Makes the transaction fail, because something that belongs to it could not be added.
    #[cfg(feature = "tokio")]
    pub(crate) fn spoil(&self, error: &ClientError) {
        if self.state.get() == State::Empty {
            // Only the abort of an open transaction clears its failure.
            self.state.set(State::Open);
        }
        self.fail(error);
    }

    fn begin(&mut self, producer: ProducerIdentity) {
        self.writer.producer = producer;
        self.state.set(State::Empty);
        self.records
            .with_core(|it| it.begin_transaction(self.writer.clone(), self.protocol));
    }

    fn check(&self) -> Result<(), ClientError> {
        self.records
            .with_core(|it| it.transaction_failure().cloned())
            .map_or(Ok(()), Err)
    }

    fn fail(&self, error: &ClientError) {
        self.records.with_core(|it| it.fail_transaction(error));
    }

    async fn write<T>(
        &self,
        write: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        self.check()?;
        if self.is_in_doubt() {
            return Err(in_doubt());
        }
        write.await.inspect(|_| self.state.set(State::Open))
    }

    async fn end(&self, outcome: Outcome) -> Result<ProducerIdentity, ClientError> {
        self.state.set(State::Ending(outcome));
        let call = EndTransaction {
            writer: self.writer.clone(),
            outcome,
        };
        match self.protocol {
            Protocol::V1 => self.call(&InFirstVersion(call)).await,
            Protocol::V2 => self.call(&call).await,
        }
    }

    async fn call<C: Call>(&self, call: &C) -> Result<C::Answer, ClientError> {
        self.client
            .call_found(
                &FindTransactionCoordinator {
                    id: self.writer.id.clone(),
                },
                &self.coordinator,
                call,
            )
            .await
    }
}

fn is_denial(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TransactionalIdAuthorizationFailed)
}

/// Whether the coordinator has rejected a request for good.
fn is_final(error: &ClientError) -> bool {
    error.code().is_some() && error.kind() != ErrorKind::Retriable
}

pub(crate) fn in_doubt() -> ClientError {
    ClientError::Usage("the transaction may be committed; repeat the commit first".to_owned())
}
