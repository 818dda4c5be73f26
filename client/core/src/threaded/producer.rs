//! Records from any thread to a producer on the client's thread, and their fates back.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use highwater_base::Timestamp;
use tokio::sync::{mpsc, oneshot};

use super::{Client, RECORDS_WAITING_MAX};
use crate::driver::{Delivered, on_tokio, outcome_of};
use crate::error::ClientError;
use crate::producer::ProducerSettings;
use crate::record::RecordToSend;

/// A record that travels to the client's thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedRecord {
    /// Decides the partition unless `partition` does.
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone in compacted topics.
    pub value: Option<Vec<u8>>,
    /// Name and value of each header.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Milliseconds since the Unix epoch; `None` takes the time of sending.
    pub timestamp: Option<Timestamp>,
    /// An explicit partition.
    pub partition: Option<i32>,
}

type BorrowedHeader<'a> = (&'a str, Option<&'a [u8]>);

impl OwnedRecord {
    pub(crate) fn borrowed_headers(&self) -> Vec<BorrowedHeader<'_>> {
        let headers = self.headers.iter();
        Vec::from_iter(headers.map(|(name, value)| (name.as_str(), value.as_deref())))
    }

    /// `headers` are those of [`OwnedRecord::borrowed_headers`].
    pub(crate) fn borrowed<'a>(&'a self, headers: &'a [BorrowedHeader<'a>]) -> RecordToSend<'a> {
        RecordToSend {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
            timestamp: self.timestamp,
            partition: self.partition,
        }
    }
}

enum Command {
    Send {
        topic: String,
        record: OwnedRecord,
        fate: oneshot::Sender<Delivered>,
    },
    Flush(oneshot::Sender<()>),
    Expect {
        topic: String,
        partition: i32,
        offset: i64,
        done: oneshot::Sender<Result<(), ClientError>>,
    },
}

/// A producer. Clones share it. Records that one task sends one after the other keep their order;
/// one whose topic is still being looked up holds up those behind it.
#[derive(Clone, Debug)]
pub struct Producer {
    commands: mpsc::Sender<Command>,
}

impl Producer {
    /// Starts a producer.
    ///
    /// # Errors
    /// The client has ended.
    pub async fn start(
        client: &Client,
        settings: ProducerSettings,
    ) -> Result<Producer, ClientError> {
        Producer::start_on(client, |shared| shared, settings, None).await
    }

    /// The same on the connections that `choose` returns, and with a linger that replaces `linger_ms`.
    pub(crate) async fn start_on(
        client: &Client,
        choose: fn(on_tokio::Client) -> on_tokio::Client,
        settings: ProducerSettings,
        linger: Option<Duration>,
    ) -> Result<Producer, ClientError> {
        let (commands, waiting) = mpsc::channel(RECORDS_WAITING_MAX);
        client
            .begin(async move |client| pump(choose(client), settings, linger, waiting).await)
            .await?;
        Ok(Producer { commands })
    }

    /// Hands a record over, waiting for room. What comes back resolves when the record is delivered
    /// or failed; dropping it changes nothing for the record.
    ///
    /// # Errors
    /// The client has ended.
    pub async fn send(
        &self,
        topic: &str,
        record: OwnedRecord,
    ) -> Result<DeliveryFuture, ClientError> {
        let (fate, delivered) = oneshot::channel();
        let topic = topic.to_string();
        self.command(Command::Send {
            topic,
            record,
            fate,
        })
        .await?;
        Ok(DeliveryFuture { delivered })
    }

    /// Waits until everything sent before is delivered or failed.
    ///
    /// # Errors
    /// The client has ended.
    pub async fn flush(&self) -> Result<(), ClientError> {
        let (done, flushed) = oneshot::channel();
        self.command(Command::Flush(done)).await?;
        flushed.await.map_err(|_| ClientError::Ended)
    }

    /// See [`on_tokio::ProducerHandle::expect_offset`].
    ///
    /// # Errors
    /// See there.
    pub async fn expect_offset(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), ClientError> {
        let (done, result) = oneshot::channel();
        self.command(Command::Expect {
            topic: topic.to_owned(),
            partition,
            offset,
            done,
        })
        .await?;
        result.await.unwrap_or(Err(ClientError::Ended))
    }

    async fn command(&self, command: Command) -> Result<(), ClientError> {
        let sent = self.commands.send(command).await;
        sent.map_err(|_| ClientError::Ended)
    }
}

/// Resolves to partition and offset of a record, or to why it was not delivered.
#[derive(Debug)]
#[must_use = "a record is sent whether or not its delivery is awaited"]
pub struct DeliveryFuture {
    delivered: oneshot::Receiver<Delivered>,
}

impl Future for DeliveryFuture {
    type Output = Delivered;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Delivered> {
        let delivered = Pin::new(&mut self.delivered).poll(context);
        delivered.map(|fate| fate.unwrap_or(Err(ClientError::Ended)))
    }
}

/// Where the fate of each token's record is sent. Bounded like the producer's buffer: every entry
/// is a record in it.
type Fates = Rc<RefCell<BTreeMap<u64, oneshot::Sender<Delivered>>>>;

async fn pump(
    client: on_tokio::Client,
    settings: ProducerSettings,
    linger: Option<Duration>,
    mut waiting: mpsc::Receiver<Command>,
) {
    let fates = Fates::default();
    let awaited = Rc::clone(&fates);
    let mut producer = on_tokio::ProducerHandle::start(&client, settings, move |delivery| {
        let mut fates = awaited.borrow_mut();
        for (index, token) in delivery.tokens.iter().enumerate() {
            if let Some(fate) = fates.remove(token) {
                // A caller that dropped the future does not want to know.
                let _ = fate.send(outcome_of(delivery, index));
            }
        }
    });
    if let Some(linger) = linger {
        producer = producer.with_linger(linger);
    }
    while let Some(command) = waiting.recv().await {
        match command {
            Command::Send {
                topic,
                record,
                fate,
            } => match producer
                .send(&topic, &record.borrowed(&record.borrowed_headers()))
                .await
            {
                Ok(token) => {
                    fates.borrow_mut().insert(token, fate);
                }
                Err(error) => {
                    let _ = fate.send(Err(error));
                }
            },
            Command::Expect {
                topic,
                partition,
                offset,
                done,
            } => {
                let _ = done.send(producer.expect_offset(&topic, partition, offset).await);
            }
            Command::Flush(done) => {
                producer.flush().await;
                let _ = done.send(());
            }
        }
    }
    producer.flush().await;
}
