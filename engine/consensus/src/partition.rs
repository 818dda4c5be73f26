//! Replication of one partition: a replica as leader, as follower, and while it is fenced.
//!
//! ```text
//!  produce ──▶ leader's log ──batches──▶ followers' logs
//!                  │  ▲                       │
//!                  │  └────── Ack: durable ◀──┘
//!                  ▼
//!              committed: on the disks of a quorum that has the beginning of the leader's epoch
//! ```
//!
//! The inputs of a [`replica::Replica`] are assignments, messages and results from the store. It never sees
//! a record and keeps no copy of the log's state: each call gets the current [`epochs::Log`].

pub(crate) mod assignment;
mod check_quorum;
pub(crate) mod epochs;
pub(crate) mod follower;
mod lag;
pub(crate) mod leader;
pub(crate) mod leadership_transfer;
pub(crate) mod message;
pub(crate) mod progress;
pub(crate) mod quorum;
pub(crate) mod read_index;
pub(crate) mod reconfiguration;
pub(crate) mod replica;
