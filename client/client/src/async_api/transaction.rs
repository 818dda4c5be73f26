//! The producer of transactions.

use tokio::sync::oneshot;

use super::remote::{self, Remote};
use super::{Client, Consumer, Record};
use crate::ClientError;
use crate::driver::{TransactionSettings, on_tokio};
use crate::producer::ProducerSettings;

/// A producer whose records and consumed offsets become visible together or not at all. It comes from
/// [`ProducerBuilder::transactional`](super::ProducerBuilder::transactional).
///
/// A transaction begins with its first record. Dropping the producer aborts an open one.
#[derive(Debug)]
pub struct TransactionalProducer {
    remote: Remote<on_tokio::TransactionalProducer>,
    is_in_doubt: bool,
}

impl TransactionalProducer {
    pub(super) async fn start(
        client: &Client,
        transaction: TransactionSettings,
        settings: ProducerSettings,
    ) -> Result<TransactionalProducer, ClientError> {
        let (remote, steps) = remote::channel();
        let (reply, started) = oneshot::channel();
        let serve = async move |client: on_tokio::Client| {
            let client = client.sibling();
            match on_tokio::TransactionalProducer::start(&client, transaction, settings, |_| ())
                .await
            {
                Err(error) => drop(reply.send(Err(error))),
                Ok(mut producer) => {
                    drop(reply.send(Ok(())));
                    steps.serve(&mut producer).await;
                    // If this fails, the broker aborts at the transaction's timeout.
                    drop(producer.abort().await);
                }
            }
        };

        client.thread.begin(serve).await?;
        started.await.map_err(|_| ClientError::Ended)??;
        Ok(TransactionalProducer {
            remote,
            is_in_doubt: false,
        })
    }

    fn require_decided(&self) -> Result<(), ClientError> {
        if self.is_in_doubt {
            return Err(crate::driver::in_doubt());
        }
        Ok(())
    }

    /// Adds a record to the transaction. If the record fails, so does [`commit`](Self::commit).
    ///
    /// Safe to cancel: the record is then not added.
    ///
    /// # Errors
    /// A commit [is in doubt](Self::is_in_doubt).
    pub async fn send(&self, topic: &str, record: impl Into<Record>) -> Result<(), ClientError> {
        self.require_decided()?;
        let (topic, record): (_, Record) = (topic.to_owned(), record.into());
        let step = async move |producer: &mut on_tokio::TransactionalProducer| {
            if let Err(error) = record
                .lend(async |record| producer.send(&topic, record).await)
                .await
            {
                producer.spoil(&error);
            }
        };
        self.remote.post(step).await
    }

    /// Adds the offsets after all messages that `consumer` has returned. It must have
    /// [`manual_commit`](super::ConsumerBuilder::manual_commit).
    ///
    /// If this is cancelled, they may be added all the same. It can be repeated.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(mut producer: TransactionalProducer, mut consumer: Consumer)
    /// # -> Result<(), ClientError> {
    /// let message = consumer.recv().await?;
    /// producer.send("copies", message.to_record()).await?;
    /// producer.send_offsets(&mut consumer).await?;
    /// producer.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// A rebalance has taken away a partition of those messages, or the broker rejects the offsets. Abort,
    /// and [`rewind`](Consumer::rewind) the consumer.
    pub async fn send_offsets(&self, consumer: &mut Consumer) -> Result<(), ClientError> {
        self.require_decided()?;
        let offsets = consumer.offsets_for_transaction().await;
        let step = async move |producer: &mut on_tokio::TransactionalProducer| {
            // Without its offsets, the transaction would repeat its records after a restart.
            let offsets = offsets.inspect_err(|error| producer.spoil(error))?;
            producer.send_offsets(offsets).await
        };
        self.remote.run(step).await?;
        consumer.offsets_were_sent();
        Ok(())
    }

    /// Waits for all records, and commits them.
    ///
    /// If this is cancelled, the commit is in doubt until it is repeated.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(mut producer: TransactionalProducer) -> Result<(), ClientError> {
    /// while let Err(error) = producer.commit().await {
    ///     if !producer.is_in_doubt() {
    ///         producer.abort().await?;
    ///         return Err(error);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Repeat it while it [is in doubt](Self::is_in_doubt). Otherwise [`abort`](Self::abort).
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.is_in_doubt = true;
        let step = async |producer: &mut on_tokio::TransactionalProducer| {
            let result = producer.commit().await;
            Ok((result, producer.is_in_doubt()))
        };

        let (result, is_in_doubt) = self.remote.run(step).await?;
        self.is_in_doubt = is_in_doubt;
        result
    }

    /// Whether the last commit has no known result. Only another commit can follow it.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Aborts the transaction, and makes the producer ready for the next one.
    ///
    /// If this is cancelled, repeat it.
    ///
    /// # Errors
    /// `ProducerFenced` is final: another producer has the id. After a retriable error or a denial, repeat
    /// it.
    pub async fn abort(&mut self) -> Result<(), ClientError> {
        self.require_decided()?;
        let step = async |producer: &mut on_tokio::TransactionalProducer| producer.abort().await;
        self.remote.run(step).await
    }
}
