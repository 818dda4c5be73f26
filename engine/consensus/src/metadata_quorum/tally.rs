//! A candidate's count of the responses in one round of an election for the metadata log.
//!
//! A voter whose tail is in doubt may have lost records that it acknowledged, so its vote does not prove
//! that the candidate has them. The rule is that of partitions: the candidate needs a majority that is
//! not in doubt, or a majority and a response from every voter.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;

use crate::partition::quorum::DOUBT_WAIT_NS;

/// The wait for the other voters starts again when the candidate has had no majority for this long.
const MAJORITY_GAP_NS: u64 = 2_000_000_000;

/// A voter's response to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Vote,
    VoteInDoubt,
    Abstention,
}

impl Response {
    pub fn vote(in_doubt: bool) -> Response {
        match in_doubt && !mutant("P46") {
            true => Response::VoteInDoubt,
            false => Response::Vote,
        }
    }
}

/// The result of a round so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    NoMajority,
    /// The majority depends on a tail in doubt, and a voter has not responded.
    InDoubt,
    Won,
}

/// The responses of one round, the candidate's own included.
#[derive(Debug, Default)]
pub(crate) struct Tally(Vec<(NodeId, Response)>);

impl Tally {
    pub fn add(&mut self, voter: NodeId, response: Response) {
        self.0.retain(|it| it.0 != voter);
        self.0.push((voter, response));
    }

    /// The voters that have responded.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.0.iter().map(|(voter, _)| *voter)
    }

    pub fn has(&self, voter: NodeId) -> bool {
        self.0.iter().any(|it| it.0 == voter)
    }

    /// `voters` is the size of the voter set.
    pub fn outcome(&self, voters: usize) -> Outcome {
        let count = |response| self.0.iter().filter(|it| it.1 == response).count();
        let certain = count(Response::Vote);
        if 2 * (certain + count(Response::VoteInDoubt)) <= voters {
            Outcome::NoMajority
        } else if 2 * certain > voters || self.0.len() == voters {
            Outcome::Won
        } else {
            Outcome::InDoubt
        }
    }
}

/// A candidate's wait for the other voters, over any number of rounds: when it first and last had a
/// majority in doubt.
#[derive(Debug, Default)]
pub(crate) struct DoubtWait(Option<(u64, u64)>);

impl DoubtWait {
    /// The candidate has a majority in doubt. Whether it has waited long enough.
    pub fn is_over(&mut self, now_ns: u64) -> bool {
        let ongoing = self.0.filter(|it| now_ns < it.1 + MAJORITY_GAP_NS);
        let since_ns = ongoing.map_or(now_ns, |it| it.0);
        self.0 = Some((since_ns, now_ns));
        now_ns >= since_ns + DOUBT_WAIT_NS
    }

    pub fn reset(&mut self) {
        self.0 = None;
    }
}
