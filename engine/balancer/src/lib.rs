//! Plans where replicas and leaders go. The controller and `highwater partition balance` share this crate,
//! so both derive the same plan from the same [`Layout`].
//!
//! The goals, in order. No goal is pursued at the cost of an earlier one, so plans cannot oscillate.
//!
//! | goal | file |
//! |---|---|
//! | each partition has its replication factor, in as many racks as possible | `replicas` |
//! | its topic's preferred racks are among those, and the best one leads | `replicas`, `leaders` |
//! | replicas per node differ by at most one, per topic and then in total | `replicas` |
//! | bytes per node, and then replicas and bytes per core, are within a tolerance | `exchange` |
//! | leaders per node differ by at most one, per topic and then in total | `leaders` |
//! | traffic per node and core, and then leaders per core, are within a tolerance | `exchange` |
//!
//! Only the replication factor justifies a replica on a node that lacks the space for it (`disk`).
//! `substitutes` chooses nodes for single replicas, which cannot wait for a plan.

#![forbid(unsafe_code)]

mod disk;
mod draft;
mod exchange;
mod layout;
mod leaders;
mod peak;
mod planning;
mod replicas;
mod report;
mod substitutes;

pub use disk::Disk;
pub use layout::{Layout, Node, NodeState, Partition};
pub use peak::Peak;
pub use planning::{Move, Plan, Planning, drain, plan};
pub use report::{Cursor, Healing, Report};
pub use substitutes::{Substitute, Substitutes};

/// Internal topics grow to so many replicas, once there are so many nodes.
pub const INTERNAL_REPLICAS: usize = 3;
