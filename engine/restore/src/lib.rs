//! Reads a bucket without its cluster: to verify it, or to restore a cluster or topics from it.
//!
//! | a restore | the bucket | records of tiered topics | of compacted topics |
//! |---|---|---|---|
//! | of the last checkpoint | gets a new owner | stay in the bucket | are imported |
//! | of an earlier moment | is only read | are imported | are imported |
//!
//! ```text
//!  source ──▶ checks ──▶ fence ──▶ restoring
//!  └─ change nothing ┘   └─ can be repeated ┘
//! ```
//!
//! A restore that was interrupted is simply run again. docs/restore.md is the manual.
#![forbid(unsafe_code)]

mod archived;
mod calls;
mod checks;
mod error;
mod fence;
mod import;
mod metadata;
mod offsets;
mod omissions;
mod options;
mod partition;
mod records;
mod replicas;
mod report;
mod restoring;
mod selection;
mod source;
mod topic_groups;
mod topics;
pub mod verify;

pub use checks::{Checked, check};
pub use error::RestoreError;
pub use options::{Options, Progress};
pub use report::{Report, RestoredPartition, plan};
pub use restoring::restore;
pub use source::Source;
