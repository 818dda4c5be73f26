//! The delivery of records to share groups (KIP-932).
//!
//! ```text
//! worker ──ShareFetch──> leader of the partition ──`call`──> coordinator of the group
//! `schedule`: the next   `window`: locks, counts             `keeping`: one `state` per partition
//! partition of a session                                     `starts`, `subscriptions`,
//!                                                            `removals`, `rounds`
//! ```
//!
//! A state is a record of its group, so that a reset or a deletion is atomic with the check that the group
//! is empty. docs/internals/queues.md has the design.

pub(crate) mod call;
pub(crate) mod keeping;
pub(crate) mod redelivery;
pub(crate) mod removals;
pub(crate) mod rounds;
pub(crate) mod schedule;
mod starts;
pub(crate) mod state;
pub(crate) mod subscriptions;
pub(crate) mod window;
