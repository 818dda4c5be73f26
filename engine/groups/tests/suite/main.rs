//! The integration tests are one program, so that `harness` is compiled and linked once.

#[path = "../harness/mod.rs"]
mod harness;

mod consumer_protocol;
mod damage;
mod durability;
mod origins;
mod parties;
mod redrive_progress;
mod revival;
mod scenarios;
mod share;
mod share_starts;
mod share_targets;
mod simulation;
mod streams;
mod transactions;
