//! The replicas of one core: what the protocol of each decides (`highwater-replica`) is carried out on its
//! log (`highwater-store`), and what happens to the log is told to it.
//!
//! ```text
//!  metadata, other nodes ──▶ Replicas ──▶ Replica ── outputs ──▶ Store
//!                               ▲  │                               │
//!                               │  └──▶ Outbox: to other nodes     │
//!                               └────────── store events ◀─────────┘
//! ```
//!
//! The host owns the store, the connections and the clock. It calls [`Replicas`] with what arrives and what
//! the store says, and sends what is in the [`Outbox`].

#![forbid(unsafe_code)]

mod batches;
mod catch_up;
mod outbox;
mod pace;
mod replicas;

pub use batches::{Batches, DamagedBatch};
pub use outbox::{Notice, Outbox, Sent, ToSend};
pub use pace::{Bounds, Limits};
pub use replicas::Replicas;
