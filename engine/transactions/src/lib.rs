//! Transactions (KIP-98, 360, 447 and 890) as state machines without I/O.
//!
//! The [`Coordinator`] keeps one [`Record`] per transactional id in `__transaction_state`. A partition's
//! leader asks it before the first batch of each transaction, and gets a marker from it at the end. Both
//! are [`call`]s, which the leader's [`guard`] puts in order. See `docs/internals/transactions.md`.

#![forbid(unsafe_code)]

pub mod call;
mod coordinator;
pub mod guard;
mod ids;
mod partition;
mod record;
mod request;
mod rules;

pub use coordinator::{Config, Coordinator, Limits, MarkerOrder, Order, Totals};
pub use record::{Record, State, TopicPartitions, decode_key};
pub use request::{Action, Filter, Grant, ListedId, Request, Response};

/// The topic with the state of all transactional ids.
pub const STATE_TOPIC: &str = "__transaction_state";

/// The last epoch that a producer gets. The next one is left for the markers that fence it.
pub const EPOCH_MAX: i16 = i16::MAX - 1;

/// An action for the host.
pub type Output = highwater_base::coordinator::Output<Response, Order>;
