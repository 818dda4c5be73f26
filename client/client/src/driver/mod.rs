//! Runs the state machines on one thread: sockets, clock, timeouts, reconnecting.
//!
//! Everything here is local to its thread (`Rc`, no locks). A client owns one [`Link`] per broker;
//! producer, consumer and admin calls share them. The code is written once, for any [`Runtime`]:
//! [`any_runtime`] has the types with their parameter, [`on_monoio`] and [`on_tokio`] name them for
//! one runtime each.
//!
//! With monoio, use it inside a runtime that has its timer enabled; with tokio, inside a `LocalSet`
//! of a current-thread runtime. Either way `block_on` makes what is needed. Programs on tokio's
//! multi-threaded runtime use `async_api`, whose handles may be sent and shared.

mod client;
mod clock;
mod consumer;
mod coordinators;
mod delivery;
mod group;
mod group_calls;
mod in_flight;
mod leader_calls;
mod link;
#[cfg(feature = "monoio")]
pub mod on_monoio;
#[cfg(feature = "tokio")]
pub mod on_tokio;
mod producer;
mod runtime;
mod share;
mod signal;
#[cfg(test)]
mod tests;
mod transactional;

pub use client::{ClientSettings, addresses_of};
pub use clock::Clock;
pub use coordinators::{Coordinators, Gap, Responses};
#[cfg(any(feature = "polling", feature = "tokio"))]
pub(crate) use delivery::outcome_of;
pub use delivery::{Delivered, DeliveryFuture};
pub use group::{GroupConsumerSettings, GroupProtocol, Rebalance};
pub use link::Link;
#[cfg(feature = "polling")]
pub use producer::claim::Claim;
pub(crate) use runtime::on_thread;
pub use runtime::{Reader, Runtime, Transfer, Writer};
pub use share::{ShareSettings, SharedRecord};
pub use transactional::TransactionSettings;
#[cfg(feature = "polling")]
pub(crate) use {client::RETRY_BACKOFF, signal::unless};
#[cfg(feature = "tokio")]
pub(crate) use {share::RecordLock, transactional::in_doubt};

/// The driver's types for code that works on both runtimes.
pub mod any_runtime {
    pub use super::client::Client;
    pub use super::consumer::ConsumerHandle;
    pub use super::group::GroupConsumer;
    pub use super::producer::ProducerHandle;
    pub use super::share::ShareConsumer;
    pub use super::transactional::TransactionalProducer;
}
