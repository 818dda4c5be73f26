//! The part of an elector that is about who votes.
//!
//! A voter set counts for a node from when it is on its disk. The leader changes it only when a majority of
//! the present voters has the present set and everything that is committed: then no earlier set can elect
//! anybody any more, and whoever the next one elects has it all. `docs/internals/replication.md` has the
//! rules.

use highwater_base::NodeId;
use highwater_base::mutants::mutant;

use crate::metadata_quorum::ballot::Choice;
use crate::metadata_quorum::elector::{Elector, Stage};
use crate::metadata_quorum::voter_set::{QuorumState, SetVersion, Voter, VoterSet};

impl VoterSet {
    pub(crate) fn others(&self, me: NodeId) -> Vec<NodeId> {
        let others = self.voters.iter().filter(|voter| voter.node != me);
        others.map(|voter| voter.node).collect()
    }
}

impl Elector {
    /// The nodes that vote, as far as this one knows.
    #[must_use]
    pub fn voters(&self) -> &VoterSet {
        &self.voters
    }

    /// Whether this node does.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.voters.has(self.me, self.disk) && !self.abstains
    }

    /// This node lacks what its log has acknowledged. It neither stands nor votes: with its vote somebody
    /// could win who lacks the same.
    pub fn abstain(&mut self) {
        self.abstains = !mutant("P38");
    }

    /// Of the latest set that this node knows, on its disk or on the way there.
    pub(crate) fn latest_version(&self) -> SetVersion {
        let coming = self.coming.as_ref();
        coming.map_or(self.voters.version, |coming| coming.version)
    }

    pub(crate) fn persist(&self, out: &mut Vec<Choice>) {
        let voters = self.coming.as_ref().unwrap_or(&self.voters);
        out.push(Choice::Persist(QuorumState {
            vote: self.vote,
            voters: voters.clone(),
            last_start: self.last_start,
        }));
    }

    /// The process of this start is about to ask to join: the disk is to know.
    pub fn note_start(&mut self, starts: u64, out: &mut Vec<Choice>) {
        self.last_start = Some(starts);
        self.persist(out);
    }

    /// The disk does not take its state. Nobody hears of a vote in it; a voter set is tried again.
    pub fn not_persisted(&mut self, now_ns: u64) {
        self.has_failed = self.coming.is_some();
        self.tried_at_ns = now_ns;
    }

    /// Another node knows these voters.
    pub fn hear_of_voters(&mut self, voters: &VoterSet, out: &mut Vec<Choice>) {
        if voters.version <= self.latest_version() {
            return;
        }
        self.learn(voters.version.term, out);
        self.coming = Some(voters.clone());
        self.persist(out);
    }

    /// Whoever is elected has the voters that elected it in its own term: what a former leader may have
    /// decided and told nobody is earlier.
    pub(crate) fn adopt_voters(&mut self, out: &mut Vec<Choice>) {
        let mut voters = self.voters.clone();
        voters.version.term = self.vote.term;
        self.coming = Some(voters);
        self.persist(out);
    }

    /// A set of this version is on the disk.
    pub(crate) fn install(&mut self, now_ns: u64, version: SetVersion, out: &mut Vec<Choice>) {
        let Some(voters) = self.coming.take_if(|coming| coming.version == version) else {
            return;
        };
        self.others = voters.others(self.me);
        self.voters = voters;
        match &mut self.stage {
            Stage::Leading {
                heard, since_ns, ..
            } => {
                heard.retain(|it| self.others.contains(&it.0));
                // A new voter has had no heartbeat to respond to yet. The lease does not depend on this.
                *since_ns = now_ns;
            }
            // Votes for a former set do not count.
            Stage::PreCandidate(_) | Stage::Candidate(_) => {
                self.stage = Stage::Follower;
                self.tried_at_ns = now_ns;
            }
            Stage::Follower => {}
        }
        if !self.votes() {
            self.rest(out);
        }
        out.push(Choice::VotersAre(self.voters.clone()));
    }

    /// Whether this node leads, and a majority of the voters has them on disk as they are now.
    #[must_use]
    pub fn are_voters_settled(&self) -> bool {
        let Stage::Leading { heard, .. } = &self.stage else {
            return false;
        };
        let version = self.voters.version;
        let know = heard.iter().filter(|it| it.2 == version).count();
        let is_mine = self.coming.is_none() && version.term == self.vote.term;
        is_mine && (know >= self.others.len().div_ceil(2) || mutant("P25"))
    }

    /// The leader wants other voters: one more, one less, or the same ones with what is known of them by
    /// now. False if that has to wait. Everything that is committed has to be on the disks of a majority of
    /// the present ones, says the caller.
    ///
    /// # Panics
    /// When more than one of them changes.
    pub fn change_voters(&mut self, voters: Vec<Voter>, out: &mut Vec<Choice>) -> bool {
        if !self.are_voters_settled() {
            return false;
        }
        assert!(self.voters.is_next_to(&voters), "one at a time");
        let mut version = self.voters.version;
        version.number += 1;
        self.coming = Some(VoterSet { version, voters });
        self.persist(out);
        true
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use std::net::SocketAddr;

    use highwater_base::{DiskId, Epoch};

    use super::*;
    use crate::metadata_quorum::ballot::{Timing, Vote};

    const DISK: DiskId = DiskId([1; 16]);

    pub fn voter(node: i32) -> Voter {
        Voter {
            node: NodeId(node),
            disk: Some(DISK),
            address: SocketAddr::from(([10, 0, 0, 1], 9093)),
        }
    }

    /// A node that has just started, with this last epoch in its log.
    pub fn elector(me: NodeId, voters: &[i32], last_epoch: Epoch) -> Elector {
        let state = QuorumState {
            vote: Vote::default(),
            voters: VoterSet::founding(voters.iter().copied().map(voter).collect()),
            last_start: None,
        };
        Elector::new(0, (me, DISK), (state, last_epoch), Timing::default(), 7)
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::{Epoch, Offset, Position};

    use super::testing::{elector, voter};
    use super::*;
    use crate::metadata_quorum::ballot::{Ballot, Timing};

    fn persist(elector: &mut Elector, now_ns: u64, out: &mut Vec<Choice>) {
        let states = out.extract_if(.., |it| matches!(it, Choice::Persist(_)));
        let Some(Choice::Persist(state)) = states.last() else {
            panic!("there is something to write");
        };
        elector.persisted(now_ns, &state, Position::default(), out);
    }

    /// The former voters may be enough to elect somebody who lacks what the present ones have committed.
    #[test]
    fn whoever_knows_later_voters_votes_for_nobody_with_earlier_ones() {
        let (mut elector, mut out) = (elector(NodeId(1), &[1, 2, 3], Epoch(0)), Vec::new());
        let former = elector.voters().version;
        let mut voters = VoterSet::founding(vec![voter(1), voter(3)]);
        voters.version.number = 1;
        elector.hear_of_voters(&voters, &mut out);
        let position = Position {
            epoch: Epoch(9),
            end: Offset(9),
        };
        let now_ns = 10 * Timing::default().election_ns;
        let asks = |elector: &mut Elector, voters| {
            let term = Epoch(1);
            let ask = Ballot::RequestPreVote {
                term,
                position,
                voters,
            };
            let in_doubt = false;
            let (mut answer, would) = (Vec::new(), Ballot::PreVoted { term, in_doubt });
            elector.receive(now_ns, NodeId(2), ask, Position::default(), &mut answer);
            answer == [Choice::Send(NodeId(2), would)]
        };
        assert!(!asks(&mut elector, former), "they are on their way to disk");
        persist(&mut elector, now_ns, &mut out);
        assert_eq!(out, [Choice::VotersAre(voters.clone())]);
        assert!(!asks(&mut elector, former));
        assert!(asks(&mut elector, voters.version));
    }

    #[test]
    fn the_only_voter_keeps_leading_when_it_adds_a_second_one() {
        let (mut elector, mut out) = (elector(NodeId(1), &[1], Epoch(0)), Vec::new());
        elector.tick(0, Position::default(), &mut out);
        // Its vote, then the voters of its term.
        persist(&mut elector, 0, &mut out);
        persist(&mut elector, 0, &mut out);
        let now_ns = 10 * Timing::default().election_ns;
        assert!(elector.change_voters(vec![voter(1), voter(2)], &mut out));
        persist(&mut elector, now_ns, &mut out);
        elector.tick(now_ns, Position::default(), &mut out);
        assert!(!out.contains(&Choice::Resign(Epoch(1))), "{out:?}");
        assert_eq!(elector.lease_until_ns(), None);
    }

    #[test]
    fn voters_that_the_disk_did_not_take_are_written_again() {
        let (mut elector, mut out) = (elector(NodeId(4), &[1, 2, 3], Epoch(0)), Vec::new());
        let mut voters = VoterSet::founding(vec![voter(1), voter(2), voter(3), voter(4)]);
        voters.version.number = 1;
        elector.hear_of_voters(&voters, &mut out);
        assert_eq!(elector.deadline_ns(), u64::MAX, "it does not vote yet");
        out.clear();
        elector.not_persisted(5);
        elector.tick(elector.deadline_ns(), Position::default(), &mut out);
        assert!(!elector.votes());
        persist(&mut elector, 6, &mut out);
        assert!(elector.votes());
    }

    #[test]
    fn a_vote_is_sent_only_when_it_is_durable() {
        let (mut elector, mut out) = (elector(NodeId(1), &[1, 2, 3], Epoch(0)), Vec::new());
        let (now_ns, term, position) = (1 << 40, Epoch(1), Position::default());
        let voters = elector.voters().version;
        let ask = Ballot::RequestVote {
            term,
            position,
            voters,
        };
        let in_doubt = false;
        let voted = Choice::Send(NodeId(2), Ballot::Voted { term, in_doubt });
        elector.receive(now_ns, NodeId(2), ask, position, &mut out);
        assert!(!out.contains(&voted), "{out:?}");
        persist(&mut elector, now_ns, &mut out);
        assert!(out.contains(&voted), "{out:?}");
    }

    #[test]
    fn the_voters_change_only_when_a_majority_has_the_present_ones() {
        let (mut elector, mut out) = (elector(NodeId(1), &[1, 2, 3], Epoch(0)), Vec::new());
        let (now_ns, term, position) = (1 << 40, Epoch(1), Position::default());
        let (other, in_doubt) = (NodeId(2), false);
        elector.tick(now_ns, position, &mut out);
        for ballot in [
            Ballot::PreVoted { term, in_doubt },
            Ballot::Voted { term, in_doubt },
        ] {
            elector.receive(now_ns, other, ballot, position, &mut out);
            persist(&mut elector, now_ns, &mut out);
        }
        let more = || [1, 2, 3, 4].map(voter).to_vec();
        assert!(!elector.change_voters(more(), &mut out));
        let heard = Ballot::HeartbeatAck {
            term,
            sent_at_ns: now_ns,
            voters: elector.voters().version,
        };
        elector.receive(now_ns, other, heard, position, &mut out);
        assert!(elector.change_voters(more(), &mut out));
    }
}
