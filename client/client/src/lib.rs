//! A Kafka-protocol client: producer, consumer and admin for users who count microseconds.
//!
//! Most programs use the async API at this root, with the feature `tokio`, and begin with
//! `Client::connect`. A thread that must never sleep uses `polling`.
//!
//! Both rest on two layers. The state machines ([`connection`], [`metadata`], [`producer`], [`consumer`],
//! [`group`], [`calls`]) are handed bytes and the time and hand out requests; they know no socket, clock,
//! thread or random source, so every sequence of events can be tested exactly. The `driver` runs them on
//! one thread, with monoio or with tokio.
//!
//! The README is a guide with examples, and lists the features.

#![forbid(unsafe_code)]

pub mod address;
#[cfg(feature = "tokio")]
pub mod async_api;
pub mod calls;
#[cfg(feature = "driver")]
pub mod config;
pub mod connection;
pub mod consumer;
#[cfg(feature = "driver")]
pub mod driver;
pub mod error;
#[doc(hidden)]
pub mod file;
pub mod group;
pub mod metadata;
pub mod partitioner;
#[cfg(feature = "polling")]
pub mod polling;
pub mod producer;
mod properties;
pub mod record;
pub mod security;
mod spares;

#[cfg(feature = "tokio")]
#[doc(inline)]
pub use async_api::*;
#[cfg(feature = "driver")]
pub use config::{Config, Role};
#[cfg(feature = "driver")]
pub use driver::GroupProtocol;
pub use error::{ClientError, ErrorKind};
pub use highwater_base::ErrorCode;
pub use highwater_base::transaction::{Isolation, Outcome, Protocol as TransactionProtocol};
pub use highwater_wire::compression::Codec;
pub use metadata::MetadataCache;
pub use partitioner::Partitioner;
pub use producer::Acks;
pub use record::{FetchedRecord, RecordToSend};
pub use security::Security;

/// Compiles the examples of the guide, which uses every API.
#[cfg(all(doctest, feature = "monoio", feature = "polling", feature = "tokio"))]
#[doc = include_str!("../README.md")]
struct Guide;
