//! The control plane of a node: its replica of the metadata log, its vote for who leads that log, its
//! membership of the cluster, and the coordinator while it is this node.
//!
//! ```text
//!                  ┌ Control ───────────────────────────────────────────────────────┐
//!  other nodes ───▶│ Elector ── leads ──▶ replica of the metadata log ── records ───┼──▶ host: Cluster
//!                  │ Member  ── reports ─▶ Coordinator ── orders ──▶ replicas       │        │
//!                  │                          ▲                                     │        │
//!                  └──────────────────────────┴─────────── applied ─────────────────┼────────┘
//! ```
//!
//! The host writes and reads the records of the metadata log, and has what they add up to. It lives on one
//! core of the node, and tells all cores what the records change.

#![forbid(unsafe_code)]

mod control;
mod doubts;
mod joining;
mod office;
mod outbox;
mod voters;

pub use control::{Control, Start};
pub use doubts::Doubts;
pub use outbox::{Message, Outbox, Output};
