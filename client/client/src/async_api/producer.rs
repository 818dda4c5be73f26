//! The producer and its builder.

mod pump;
mod queue;
mod results;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;

use self::queue::Command;
use self::results::DeliveryFuture;
use super::{Client, Record, TransactionalProducer, millis};
use crate::driver::TransactionSettings;
use crate::partitioner::Partitioner;
use crate::producer::{Acks, ProducerSettings};
use crate::{ClientError, Codec};

/// No code that holds one of these locks can leave its value half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The settings of a producer, from [`Client::producer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ProducerBuilder {
    client: Client,
    settings: ProducerSettings,
    transaction: TransactionSettings,
}

impl ProducerBuilder {
    pub(super) fn new(client: &Client) -> ProducerBuilder {
        ProducerBuilder {
            client: client.clone(),
            settings: client.config.producer.clone(),
            transaction: client.config.transaction.clone(),
        }
    }

    /// Which replicas must have a record: `acks`. The default is all, which is also idempotent.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.settings.acks = acks;
        self
    }

    /// `compression.type`. The default is none.
    pub fn compression(mut self, codec: Codec) -> Self {
        self.settings.codec = codec;
        self
    }

    /// How long a batch waits for more records: `linger.ms`. Microseconds count.
    /// The default is zero, with which records gather only while earlier batches are in flight.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.settings.linger = linger;
        self
    }

    /// The largest batch before compression: `batch.size`. The default is 1,000,000. The producer splits
    /// a batch that its topic finds too large, and keeps later ones smaller.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.settings.batch_bytes_max = bytes;
        self
    }

    /// The largest record: `max.request.size`. The default is 1,000,000.
    pub fn record_bytes(mut self, bytes: usize) -> Self {
        self.settings.record_bytes_max = Some(bytes);
        self
    }

    /// The memory for batches that are not delivered: `buffer.memory`. The default is 64 MiB. Up to 2,048
    /// further records, or about 2 MiB, wait in front of it.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.settings.buffer_bytes_max = bytes;
        self
    }

    /// For how long a record is retried: `delivery.timeout.ms`. The default is two minutes.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.settings.delivery_timeout_ms = millis(timeout);
        self
    }

    /// Stops the producer at the first record that fails, so that no partition stores a record after it:
    /// `enable.gapless.guarantee`. All later records then fail. It needs `acks=all`.
    pub fn gapless(mut self) -> Self {
        self.settings.is_gapless = true;
        self
    }

    /// How keys map to partitions. The default is that of Java's client.
    pub fn partitioner(mut self, partitioner: Partitioner) -> Self {
        self.settings.partitioner = partitioner;
        self
    }

    /// When the broker aborts an open transaction: `transaction.timeout.ms`. The default is one minute.
    pub fn transaction_timeout(mut self, timeout: Duration) -> Self {
        self.transaction.timeout_ms = millis(timeout) as i32;
        self
    }

    /// Starts a producer without transactions. Safe to cancel.
    ///
    /// # Errors
    /// The client's settings have a `transactional.id` or one that cannot be honoured, or its thread has
    /// ended.
    pub async fn build(self) -> Result<Producer, ClientError> {
        self.client.config.check_producer()?;
        if !self.transaction.id.is_empty() {
            return Err(ClientError::Usage(
                "transactional.id is set; use `transactional` instead of `build`".to_owned(),
            ));
        }
        let sender = pump::start(&self.client.thread, self.settings).await?;
        Ok(Producer(Arc::new(sender)))
    }

    /// Starts a producer of transactions, and fences earlier ones with the same `transactional.id`.
    /// If this is cancelled, they may be fenced all the same.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client) -> Result<(), ClientError> {
    /// let mut producer = client.producer().transactional("transfers-1").await?;
    /// producer.send("debits", "7").await?;
    /// producer.send("credits", "7").await?;
    /// producer.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The settings are invalid, or the coordinator cannot be reached.
    pub async fn transactional(mut self, id: &str) -> Result<TransactionalProducer, ClientError> {
        self.client.config.check_producer()?;
        self.transaction.id = id.to_owned();
        TransactionalProducer::start(&self.client, self.transaction, self.settings).await
    }
}

/// A producer. Clones share it. The records that one task sends to a partition keep their order.
///
/// After the last clone is dropped, the client's thread still delivers the queued records.
#[derive(Clone, Debug)]
pub struct Producer(Arc<pump::End>);

impl Producer {
    /// Queues a record, and waits only if the buffer is full. Await the [`Delivery`] for the result.
    ///
    /// Safe to cancel: the record is then not sent.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(producer: Producer) -> Result<(), ClientError> {
    /// let delivery = producer.send("orders", Record::new("paid").key("customer-7")).await?;
    /// println!("stored at {:?}", delivery.await?.offset);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The client's thread has ended. All other errors come from the [`Delivery`].
    pub async fn send(
        &self,
        topic: &str,
        record: impl Into<Record>,
    ) -> Result<Delivery, ClientError> {
        self.0.queue.send(topic, record.into()).await.map(Delivery)
    }

    /// Waits until every record so far is delivered or has failed. Only its [`Delivery`] says which.
    ///
    /// Safe to cancel.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(producer: Producer) -> Result<(), ClientError> {
    /// let first = producer.send("orders", "placed").await?;
    /// let second = producer.send("orders", "paid").await?;
    /// producer.flush().await?;
    /// first.await.and(second.await)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The client's thread has ended.
    pub async fn flush(&self) -> Result<(), ClientError> {
        let (done, flushed) = oneshot::channel();
        self.0.queue.command(Command::Flush(done)).await?;
        flushed.await.map_err(|_| ClientError::Ended)
    }

    /// Stores the partition's next record only at `offset`, and each later one only directly after it.
    /// If another writer gets in between, they fail with `OffsetOutOfRange` until the next call.
    ///
    /// If this is cancelled, the condition may be set all the same.
    ///
    /// ```no_run
    /// # use highwater_client::*;
    /// # async fn run(client: Client, producer: Producer) -> Result<(), ClientError> {
    /// let ends = client.offsets("ledger", OffsetSpec::End).await?;
    /// producer.expect_offset("ledger", 0, ends[&0]).await?;
    /// producer.send("ledger", Record::new("entry").partition(0)).await?.await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The partition does not exist or has undelivered records, or `acks` is not all.
    pub async fn expect_offset(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), ClientError> {
        let (done, result) = oneshot::channel();
        let command = Command::Expect {
            topic: topic.to_owned(),
            partition,
            offset,
            done,
        };
        self.0.queue.command(command).await?;
        result.await.unwrap_or(Err(ClientError::Ended))
    }
}

/// Where a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The record's partition.
    pub partition: i32,
    /// Its offset, unless the broker did not name it, as with `acks=0`.
    pub offset: Option<i64>,
}

/// The future result of a record. Safe to cancel: the record is sent whether or not this is awaited.
#[derive(Debug)]
#[must_use = "only the delivery says whether the record was stored"]
pub struct Delivery(DeliveryFuture);

impl Future for Delivery {
    type Output = Result<Receipt, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.0).poll(context);
        polled.map_ok(|(partition, offset)| Receipt { partition, offset })
    }
}
