//! The features that react to metadata, peers and timers. Each owns its state, and borrows a `Context`.

pub mod balancing;
pub mod checkpoints;
pub mod cluster;
pub mod counters;
pub mod erasure;
pub mod leader_calls;
pub mod logins;
pub mod metadata;
pub mod offline;
mod queue_calls;
pub mod relay;
pub mod replicas;
pub mod routing;
pub mod scrubbing;
pub mod tiering;
pub mod transactions;
