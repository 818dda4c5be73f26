//! The operations endpoint: metrics, health and a read-only JSON view of a node over HTTP, on a
//! thread of its own.
//!
//! The thread owns nothing of the node. It queries the cores through [`Cores`], one bounded
//! [`Question`] at a time, and puts their answers together; `docs/metrics.md` explains each metric. It
//! decides nothing and changes nothing.

#![forbid(unsafe_code)]

pub mod access;
mod api;
pub mod audit;
pub mod catalog;
pub mod cluster;
pub mod collect;
pub mod figures;
pub mod group_walk;
pub mod health;
pub mod inspection;
pub mod login_health;
pub mod metrics;
pub mod node;
pub mod origin;
pub mod refusals;
pub mod server;
#[cfg(test)]
mod shipped;
pub mod text;
mod time_lag;
pub mod view;
pub mod visit;

pub use collect::Cores;
pub use figures::{Answer, OpenQuestion, Question};
pub use node::{MemoryPool, Node, NodeFacts, QuarantineSource};
pub use server::{Endpoint, OpsError};
