//! Copies topics from another cluster with the same offsets. `docs/internals/mirrors.md` has the design.
//!
//! `cursor` and `batches` decide without I/O. The rest is a client of both clusters on any runtime, so the
//! simulator runs all of it.
#![forbid(unsafe_code)]

mod appending;
mod batches;
mod calls;
pub mod copier;
mod cursor;
mod description;
mod duties;
pub mod effects;
mod error;
pub mod fuzzing;
mod groups;
mod lane;
pub mod promotion;
pub mod rewind;
mod security;
mod session;
mod sites;
pub mod status;
#[cfg(test)]
mod tests;
mod topics;
pub mod verify;

pub use batches::gap_marker;
pub use description::describe;
pub use error::MirrorError;
pub use highwater_meta::mirror as model;
pub use sites::{Sites, change};
pub use topics::Selection;
