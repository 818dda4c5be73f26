//! The broker: shards over the log store and the Kafka protocol, without an operating system.
//!
//! Each folder is a layer: `base`, `core`, `policies`, `parts`, `owners` and `shard`, from the lowest up.
//! ARCHITECTURE.md describes them, and follows a produce and a fetch through the files.

#![forbid(unsafe_code)]
// A new kind of request, event or message has to be thought of wherever kinds are told apart.
#![cfg_attr(not(test), deny(clippy::wildcard_enum_match_arm))]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads.

mod base;
mod core;
#[cfg(test)]
mod durability_tests;
mod owners;
mod parts;
mod policies;
pub mod shard;
#[cfg(test)]
mod test_shard;
#[cfg(test)]
mod testing;

pub use self::base::{
    batch_check, client_state, envelope, erasure, identity, memory_budget, message,
    partition_table, quarantine,
};
pub use self::owners::{cluster, metadata, replicas};
pub use self::shard::boot;
