//! Records from any thread to a producer on the client's thread, and their fates back.

mod queue;
mod results;

pub use results::DeliveryFuture;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use highwater_base::Timestamp;
use tokio::sync::oneshot;

use self::queue::{Command, Queue, Records};
use self::results::{Results, Runs};
use super::Client;
use crate::driver::on_tokio;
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

fn borrow_headers(headers: &[(String, Option<Vec<u8>>)]) -> Vec<BorrowedHeader<'_>> {
    Vec::from_iter(
        headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref())),
    )
}

impl OwnedRecord {
    /// Lends the record to `send`.
    pub(crate) async fn lend<T>(&self, send: impl AsyncFnOnce(&RecordToSend<'_>) -> T) -> T {
        send(&RecordToSend {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &borrow_headers(&self.headers),
            timestamp: self.timestamp,
            partition: self.partition,
        })
        .await
    }
}

/// No code that holds one of these locks can leave its value half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One end of the queue, which tells the other when it is dropped.
#[derive(Debug)]
struct End {
    queue: Arc<Queue>,
    on_drop: fn(&Queue),
}

impl Drop for End {
    fn drop(&mut self) {
        (self.on_drop)(&self.queue);
    }
}

/// A producer. Clones share it. Records that one task sends one after the other keep their order;
/// one whose topic is still being looked up holds up those behind it.
#[derive(Clone, Debug)]
pub struct Producer {
    sender: Arc<End>,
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
        let queue = Arc::new(Queue::default());
        let end = |on_drop| End {
            queue: Arc::clone(&queue),
            on_drop,
        };
        let (sender, receiver) = (Arc::new(end(Queue::close)), end(Queue::abandon));

        let run = async move |client| {
            pump(choose(client), settings, linger, &receiver.queue).await;
        };
        client.begin(run).await?;
        Ok(Producer { sender })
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
        self.sender.queue.send(topic, record).await
    }

    /// Waits until everything sent before is delivered or failed.
    ///
    /// # Errors
    /// The client has ended.
    pub async fn flush(&self) -> Result<(), ClientError> {
        let (done, flushed) = oneshot::channel();
        self.sender.queue.command(Command::Flush(done)).await?;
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
        self.sender
            .queue
            .command(Command::Expect {
                topic: topic.to_owned(),
                partition,
                offset,
                done,
            })
            .await?;
        result.await.unwrap_or(Err(ClientError::Ended))
    }
}

async fn pump(
    client: on_tokio::Client,
    settings: ProducerSettings,
    linger: Option<Duration>,
    queue: &Queue,
) {
    let runs = Rc::new(RefCell::new(Runs::default()));
    let settled = Rc::clone(&runs);
    let mut producer = on_tokio::ProducerHandle::start(&client, settings, move |delivery| {
        settled.borrow_mut().settle(delivery)
    });
    if let Some(linger) = linger {
        producer = producer.with_linger(linger);
    }

    let mut commands = Vec::new();
    loop {
        queue.take_all(&mut commands).await;
        if commands.is_empty() {
            return producer.flush().await;
        }
        for command in commands.drain(..) {
            match command {
                Command::Send(records, results) => {
                    send(&producer, &records, Rc::new(results), &runs).await;
                    queue.recycle(records);
                }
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
        // Callers that keep the queue filled must not keep the sender from running. With an empty queue
        // this task waits anyway, and a yield would cost one more poll of the sockets.
        if !queue.is_empty() {
            tokio::task::yield_now().await;
        }
    }
}

async fn send(
    producer: &on_tokio::ProducerHandle,
    records: &Records,
    results: Rc<Results>,
    runs: &RefCell<Runs>,
) {
    for index in 0..records.len() {
        let (topic, record, headers) = records.get(index);
        let record = RecordToSend {
            headers: &headers,
            ..record
        };
        match producer.send(topic, &record).await {
            Ok(token) => runs.borrow_mut().add(token, &results, index),
            Err(error) => results
                .set(index, Err(error))
                .into_iter()
                .for_each(Waker::wake),
        }
    }
}
