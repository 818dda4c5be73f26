//! Replication of one partition: what a replica does as a leader, as a follower, and when it is fenced.
//!
//! ```text
//!  produce ──▶ leader's log ──batches──▶ followers' logs
//!                  │  ▲                       │
//!                  │  └────── Ack: durable ◀──┘
//!                  ▼
//!              committed: on the disks of a quorum that has the beginning of the leader's epoch
//! ```
//!
//! `docs/internals/replication.md` has the rules and why they are safe.
//! A [`Replica`] is a state machine: it is
//! told what the metadata says, what other replicas send and what the store has done, and it says what is
//! to happen in an [`Output`]. It has no socket, file or clock, never sees a record, and keeps nothing that
//! the log knows: each call is shown the log as it is ([`Log`]).

#![forbid(unsafe_code)]

mod assignment;
mod ballot;
mod confirmation;
mod elector;
mod electorate;
mod epochs;
mod follower;
mod handing_over;
mod leader;
mod message;
mod progress;
mod quorum;
mod replica;
mod tally;
mod voter_set;
mod voters;

pub use assignment::{Assignment, Target};
pub use ballot::{Ballot, Choice, Timing, Vote};
pub use elector::Elector;
pub use epochs::{Log, SyncPoint, sync_point};
pub use message::{Ack, Fenced, Incarnation, Lead, Message, Partition};
pub use quorum::{DOUBT_WAIT_NS, Quorum, Winner, choose_leader};
pub use replica::{Output, Replica};
pub use voter_set::{QuorumState, SetVersion, Voter, VoterSet};
pub use voters::Proposal;
