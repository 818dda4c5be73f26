//! Reads a bucket without its cluster: to verify it, or to restore a cluster or topics from it.
//!
//! | a restore | the bucket | records of tiered topics | of compacted topics |
//! |---|---|---|---|
//! | of the latest state | gets a new owner | stay in the bucket | are imported |
//! | of an earlier moment | is only read | are imported | are imported |
//!
//! Every step can be repeated, so a restore that was interrupted is simply run again.
#![forbid(unsafe_code)]

mod calls;
mod error;
mod import;
mod offsets;
mod records;
mod restoring;
mod source;
pub mod verify;

pub use error::RestoreError;
pub use restoring::{Options, Report, RestoredPartition, plan, restore};
pub use source::{Source, SourceTopic};
