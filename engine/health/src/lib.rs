//! One verdict on a cluster's health: a list of conditions, each with its severity, cause and remedy.
//!
//! ```text
//!  each node: its figures ──▶ highwater_ops::health ──▶ conditions ──┐
//!  the metadata, as one node has it ──▶ Overview ─────▶ conditions ──┴──▶ Verdict
//! ```
//!
//! `cluster status`, `topic list`, `top` and the console each put a [`Verdict`] together in this way.
//! docs/health.md lists the conditions.

#![forbid(unsafe_code)]

mod condition;
pub mod names;
mod overview;
mod verdict;

pub use condition::{Condition, NAMES_MAX, Severity};
pub use overview::{NodeOverview, Overview, Tally};
pub use verdict::Verdict;
