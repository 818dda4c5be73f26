//! The async API: producers, consumers, transactions, queues and admin calls. The crate's root exports it.
//!
//! A [`Client`] runs the driver on a thread of its own. All handles and futures are `Send`, and work under
//! any executor. Each producer, consumer and worker has its own connections on that thread.
//!
//! ```no_run
//! use highwater_client::{Client, ClientError, Start};
//!
//! async fn run() -> Result<(), ClientError> {
//!     let client = Client::connect("127.0.0.1:9092").await?;
//!     client.create_topic("orders").partitions(3).if_not_exists().await?;
//!
//!     let producer = client.producer().build().await?;
//!     producer.send("orders", "paid").await?.await?;
//!
//!     let consumer = client.consumer().start(Start::BEGINNING);
//!     let mut consumer = consumer.subscribe("billing", ["orders"]).await?;
//!     println!("{:?}", consumer.recv().await?.value());
//!     consumer.close().await
//! }
//! ```
//!
//! Every async function says what happens when its future is dropped, for example in `select!`.

#![deny(missing_docs)]

mod admin;
mod client;
mod consumer;
mod message;
mod producer;
mod record;
mod remote;
mod subscription;
#[cfg(test)]
mod tests;
mod thread;
mod transaction;
mod worker;

pub use admin::NewTopic;
pub use client::{Client, ClientBuilder};
pub use consumer::{Consumer, ConsumerBuilder, Event};
pub use message::Message;
pub use producer::{Delivery, Producer, ProducerBuilder, Receipt};
pub use record::Record;
pub use transaction::TransactionalProducer;
pub use worker::{Job, Worker, WorkerBuilder};

pub use crate::calls::OffsetSpec;
pub use crate::consumer::Start;
pub use crate::group::TopicPartition;

use std::time::Duration;

/// Records and commands that a producer has accepted, and the client's thread has not taken.
const RECORDS_WAITING_MAX: usize = 1024;

/// Whole milliseconds, rounded up, and at most what the protocol's fields hold.
fn millis(duration: Duration) -> u64 {
    duration
        .as_nanos()
        .div_ceil(1_000_000)
        .min(i32::MAX as u128) as u64
}
