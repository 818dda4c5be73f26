//! Tiered storage: the older records of a partition are in a bucket, and the newer ones in its local log.
//!
//! ```text
//!  log start           local start          uploaded end        end
//!      │◀──────────────────┼── bucket ──────────▶│               │
//!                          │◀────────────────────┼─ local log ──▶│
//! ```
//!
//! The leader's core decides what to do (`host`). A *job* does it on another thread, as an asynchronous
//! function over the [`Bucket`] port, so the simulator runs the same code. docs/internals/tiering.md has
//! the design and the format.
#![forbid(unsafe_code)]

pub mod bucket;
pub mod catalog;
pub mod catalog_choice;
pub mod chain;
pub mod checkpoint;
pub mod checkpointer;
pub mod format;
pub mod fuzzing;
pub mod garbage;
pub mod head;
pub mod host;
pub mod lineage;
pub mod moment;
pub mod object;
pub mod owner;
pub mod purge;

pub use bucket::{Bucket, TierError};
