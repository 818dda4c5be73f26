//! Copies topics from another cluster with the same offsets. `docs/internals/mirrors.md` has the design.
//!
//! `cursor`, `batches`, `turns` and `account` decide without I/O. The rest is a client of both clusters on
//! any runtime, so the simulator runs all of it.
#![forbid(unsafe_code)]

mod account;
mod appending;
mod batches;
mod bulk;
mod calls;
pub mod copier;
mod cursor;
mod description;
mod duties;
pub mod effects;
mod error;
mod fetching;
mod findings;
mod following;
pub mod fuzzing;
mod groups;
mod history;
mod lane;
mod ledger;
pub mod promotion;
mod reader;
pub mod release;
pub mod rewind;
pub mod rollback;
mod security;
mod session;
mod sites;
pub mod status;
mod survey;
mod team;
#[cfg(test)]
mod tests;
mod topics;
mod translation;
mod turns;
pub mod verify;
mod visibility;

pub use account::Account;
pub use description::{chosen, describe};
pub use error::MirrorError;
pub use highwater_meta::mirror as model;
pub use security::keep_rights;
pub use sites::{Sites, change};
pub use team::Team;
pub use topics::Selection;
