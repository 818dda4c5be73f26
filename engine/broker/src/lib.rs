//! The broker: shards over the log store and the Kafka protocol, without an operating system.
//!
//! `shard` describes the layers, and `service` routes every input. ARCHITECTURE.md follows a produce and a
//! fetch through the files.

#![forbid(unsafe_code)]
// A new kind of request, event or message has to be thought of wherever kinds are told apart.
#![cfg_attr(not(test), deny(clippy::wildcard_enum_match_arm))]
#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads.

mod admission;
mod apis;
mod balancing;
pub mod batch_check;
pub mod boot;
mod caller;
mod calls;
pub mod client_state;
pub mod cluster;
mod compaction;
mod connection;
mod connections;
mod coordinator;
mod coordinators;
mod counters;
#[cfg(test)]
mod durability_tests;
mod fetch;
mod format;
mod gather;
mod groups;
mod handlers;
pub mod identity;
mod invariants;
mod log_facts;
mod log_map;
pub mod memory_budget;
pub mod message;
pub mod metadata;
mod meters;
mod offline;
mod ops;
pub mod partition_table;
mod per_core;
mod policies;
mod produce;
pub mod quarantine;
mod query;
pub mod replicas;
mod request;
mod request_order;
mod routing;
mod scrubbing;
mod security;
mod service;
pub mod shard;
mod slab;
mod steering;
#[cfg(test)]
mod test_shard;
#[cfg(test)]
mod testing;
mod timestamp_lookup;
mod transactions;
mod unpacking;
