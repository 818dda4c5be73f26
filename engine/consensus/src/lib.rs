//! The consensus protocols, as state machines without I/O.
//!
//! * `partition` replicates one log. The controller names its leader.
//! * `metadata_quorum` elects the leader of the metadata log, which `partition` then replicates.
//!
//! `docs/internals/replication.md` has the rules and why they are safe.

#![forbid(unsafe_code)]

mod invariants;
mod metadata_quorum;
mod partition;

pub use metadata_quorum::ballot::{Ballot, Choice, Timing, Vote};
pub use metadata_quorum::elector::Elector;
pub use metadata_quorum::voter_set::{QuorumState, SetVersion, Voter, VoterSet};
pub use partition::assignment::{Assignment, Target};
pub use partition::epochs::{Log, SyncPoint, sync_point};
pub use partition::message::{Ack, Fenced, Incarnation, Lead, Message, Partition};
pub use partition::quorum::{DOUBT_WAIT_NS, Quorum, Winner, choose_leader};
pub use partition::reconfiguration::Proposal;
pub use partition::replica::{Notice, Output, Replica};
