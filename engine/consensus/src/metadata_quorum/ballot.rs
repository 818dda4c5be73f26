//! What electors say to each other, what they want done, and how long things take.

use highwater_base::{Epoch, NodeId, Position};

use crate::metadata_quorum::voter_set::{QuorumState, SetVersion, VoterSet};

/// What must outlast a node: the term it has promised to, and whom it has given its vote in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    pub term: Epoch,
    pub candidate: Option<NodeId>,
}

/// Between two voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ballot {
    /// Would you vote for me in this term? Promises nothing.
    RequestPreVote {
        term: Epoch,
        position: Position,
        voters: SetVersion,
    },
    /// Yes. `in_doubt`: see [`crate::Replica::is_tail_in_doubt`].
    PreVoted { term: Epoch, in_doubt: bool },
    /// Vote for me.
    RequestVote {
        term: Epoch,
        position: Position,
        voters: SetVersion,
    },
    /// You have my vote.
    Voted { term: Epoch, in_doubt: bool },
    /// The response of a voter that cannot verify its log: do not wait for its vote.
    Abstains { term: Epoch },
    /// The leader is there; the time is the sender's.
    Heartbeat { term: Epoch, sent_at_ns: u64 },
    /// It was heard, with the time that it sent, by a node that has these voters on its disk.
    HeartbeatAck {
        term: Epoch,
        sent_at_ns: u64,
        voters: SetVersion,
    },
    /// There is a later term than the one of your message.
    StaleTerm { term: Epoch },
}

/// What is to happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    Send(NodeId, Ballot),
    /// This is to become durable; then [`Elector::persisted`].
    Persist(QuorumState),
    /// These are the voters from now on: every node is to hear of them.
    VotersAre(VoterSet),
    /// Nobody of an earlier term is followed any more: [`crate::Replica::promise`].
    Promise(Epoch),
    /// This node leads: [`crate::Replica::assign`].
    Lead(Epoch),
    /// This node was elected with votes in doubt, and without these voters. Its log may lack committed
    /// records.
    ElectedInDoubt(Epoch, Vec<NodeId>),
    /// It leads no more.
    Resign(Epoch),
}

/// How long things take, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// A leader says that it is there this often.
    pub heartbeat_ns: u64,
    /// A voter that has heard no leader for so long, and up to half as long again, looks for one.
    pub election_ns: u64,
    /// A leader that a majority has heard may answer for so long without asking.
    pub lease_ns: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing::of_election_timeout(300_000_000)
    }
}

impl Timing {
    /// Heartbeats keep their rate, so nodes with different timeouts work together.
    #[must_use]
    pub fn of_election_timeout(election_ns: u64) -> Timing {
        Timing {
            heartbeat_ns: 50_000_000,
            election_ns,
            lease_ns: election_ns / 6 * 5,
        }
    }

    /// Nobody votes against a leader that may still answer by itself.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        self.heartbeat_ns * 2 < self.lease_ns && self.lease_ns < self.election_ns
    }
}
