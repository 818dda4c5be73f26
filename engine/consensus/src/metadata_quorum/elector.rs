//! The replicas of the metadata log elect their leader themselves: there is nobody above them.
//!
//! ```text
//!  follower ──timeout──▶ pre-candidate ──majority──▶ candidate ──majority──▶ leader
//!     ▲                       │                         │                      │
//!     └── a leader, or a later term ────────────────────┴── no majority hears ─┘
//! ```
//! It is the election of Raft, with its pre-vote: nobody's term grows for a node that could not win, and no
//! node that hears its leader helps to depose it. A term is the epoch that its leader begins in the log. A
//! vote is durable before anybody hears of it, so two nodes never lead in one term, whatever restarts.
//!
//! Time decides when to look for a leader and how long one may answer without asking, and nothing else.
//! Who votes may change: see `electorate`. Every node has an elector, and those of nodes that are no voters
//! only learn.

use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use highwater_base::{DiskId, Epoch, NodeId, Position};

use crate::metadata_quorum::ballot::{Ballot, Choice, Timing, Vote};
use crate::metadata_quorum::tally::{DoubtWait, Outcome, Response, Tally};
use crate::metadata_quorum::voter_set::{QuorumState, SetVersion, VoterSet};

/// A candidate's time doubles with each failed election, at most so often.
const DOUBLINGS_MAX: u32 = 6;

#[derive(Debug)]
pub(crate) enum Stage {
    Follower,
    /// Who would vote for this node.
    PreCandidate(Tally),
    /// Who has.
    Candidate(Tally),
    /// When each other voter was sent what it heard last, and which voters it knew.
    Leading {
        heard: Vec<(NodeId, u64, SetVersion)>,
        since_ns: u64,
        heartbeat_at_ns: u64,
    },
}

/// Whether a candidate's log has all that this node's has.
fn is_up_to_date(candidate: Position, mine: Position) -> bool {
    candidate >= mine || mutant("P12")
}

/// See the module.
#[derive(Debug)]
pub struct Elector {
    pub(crate) me: NodeId,
    pub(crate) disk: DiskId,
    pub(crate) voters: VoterSet,
    /// Later ones, on their way to the disk.
    pub(crate) coming: Option<VoterSet>,
    /// See [`QuorumState::last_start`].
    pub(crate) last_start: Option<u64>,
    /// The disk did not take them: they are written again.
    pub(crate) has_failed: bool,
    /// See [`Elector::abstain`].
    pub(crate) abstains: bool,
    /// See [`crate::Replica::is_tail_in_doubt`].
    in_doubt: bool,
    doubt_wait: DoubtWait,
    /// Voters other than this node.
    pub(crate) others: Vec<NodeId>,
    timing: Timing,
    pub(crate) vote: Vote,
    /// Somebody who gets an answer when the vote is durable.
    pub(crate) owes: Option<Vote>,
    pub(crate) stage: Stage,
    /// When a leader was heard, and whether it has ended since.
    heard_at_ns: u64,
    has_lost: bool,
    /// When this node last did something about the leader that is missing.
    pub(crate) tried_at_ns: u64,
    timeout_ns: u64,
    /// How often this node's candidacy has timed out since the last leader.
    failed_elections: u32,
    prng: Prng,
}

impl Elector {
    /// A node that has just started, with its last durable state and the last epoch in its log. For all it
    /// knows there is a leader.
    ///
    /// # Panics
    /// When the times contradict each other.
    #[must_use]
    pub fn new(
        now_ns: u64,
        (me, disk): (NodeId, DiskId),
        (state, last_epoch): (QuorumState, Epoch),
        timing: Timing,
        seed: u64,
    ) -> Elector {
        assert!(timing.is_consistent(), "{timing:?}");
        let QuorumState {
            vote,
            voters,
            last_start,
        } = state;
        let followed = Vote {
            term: last_epoch.max(voters.version.term),
            candidate: None,
        };
        let mut elector = Elector {
            me,
            disk,
            others: voters.others(me),
            voters,
            coming: None,
            last_start,
            has_failed: false,
            abstains: false,
            in_doubt: false,
            doubt_wait: DoubtWait::default(),
            timing,
            vote: if vote.term < followed.term {
                followed
            } else {
                vote
            },
            owes: None,
            stage: Stage::Follower,
            heard_at_ns: now_ns,
            has_lost: false,
            tried_at_ns: now_ns,
            timeout_ns: 0,
            failed_elections: 0,
            prng: Prng::new(seed),
        };
        // Who votes alone waits for nobody.
        if !elector.others.is_empty() {
            elector.random_timeout();
        }
        elector
    }

    /// Sets the time for an election. That includes the other voters' writes, which a slow drive may not
    /// finish within the configured time.
    fn random_timeout(&mut self) {
        let least_ns = self.timing.election_ns << self.failed_elections;
        self.timeout_ns = least_ns + self.prng.below(least_ns / 2);
    }

    /// There is a leader, so the next election begins with the configured time again.
    fn end_backoff(&mut self) {
        if std::mem::take(&mut self.failed_elections) > 0 {
            self.random_timeout();
        }
    }

    /// Whether the tail of this node's log is in doubt from now on.
    pub fn set_tail_in_doubt(&mut self, in_doubt: bool) {
        self.in_doubt = in_doubt;
    }

    /// The latest term that this node knows.
    #[must_use]
    pub fn term(&self) -> Epoch {
        self.vote.term
    }

    /// When [`Elector::tick`] has something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> u64 {
        match self.stage {
            _ if self.has_failed => self.tried_at_ns + self.timing.election_ns,
            _ if !self.votes() => u64::MAX,
            Stage::Leading {
                heartbeat_at_ns, ..
            } => heartbeat_at_ns + self.timing.heartbeat_ns,
            // Another attempt would only queue a later vote behind the one that the disk is writing.
            _ if self.owes.is_some() && !mutant("P59") => u64::MAX,
            Stage::Follower | Stage::PreCandidate(_) | Stage::Candidate(_) => {
                self.heard_at_ns.max(self.tried_at_ns) + self.timeout_ns
            }
        }
    }

    /// Until when this node, which leads, may answer without asking: no other can have been elected.
    #[must_use]
    pub fn lease_until_ns(&self) -> Option<u64> {
        let Stage::Leading { heard, .. } = &self.stage else {
            return None;
        };
        // With so many others this node is a majority.
        let needed = self.others.len().div_ceil(2);
        if needed == 0 {
            return Some(u64::MAX);
        }
        // This runs in every turn, so it counts instead of sorting a copy.
        let times = heard.iter().map(|it| it.1);
        let has_majority = |at_ns: &u64| times.clone().filter(|it| it >= at_ns).count() >= needed;
        Some(times.clone().filter(has_majority).max()? + self.timing.lease_ns)
    }

    /// Time has passed.
    pub fn tick(&mut self, now_ns: u64, position: Position, out: &mut Vec<Choice>) {
        if now_ns < self.deadline_ns() {
            return;
        }
        if std::mem::take(&mut self.has_failed) {
            self.persist(out);
        }
        if let Stage::Leading {
            since_ns,
            heartbeat_at_ns,
            ..
        } = &mut self.stage
        {
            *heartbeat_at_ns = now_ns;
            let since_ns = *since_ns;
            let heard_ns = self.lease_until_ns().unwrap_or(0).max(since_ns);
            if now_ns > heard_ns.saturating_add(2 * self.timing.election_ns) {
                self.rest(out);
                return;
            }
            let term = self.vote.term;
            let sent_at_ns = now_ns;
            self.send_all(Ballot::Heartbeat { term, sent_at_ns }, out);
            return;
        }
        if !self.votes() {
            return;
        }
        if matches!(self.stage, Stage::Candidate(_)) && !mutant("P58") {
            self.failed_elections = (self.failed_elections + 1).min(DOUBLINGS_MAX);
        }
        self.tried_at_ns = now_ns;
        self.random_timeout();
        // No leader can have an epoch behind the last one. And whoever is about to know other voters waits
        // until it does.
        if self.vote.term.0 >= i32::MAX as u32 - 1 || self.coming.is_some() {
            return;
        }
        self.stage = Stage::PreCandidate(Tally::default());
        let ask = Ballot::RequestPreVote {
            term: Epoch(self.vote.term.0 + 1),
            position,
            voters: self.voters.version,
        };
        self.send_all(ask, out);
        self.count(now_ns, self.me, Response::vote(self.in_doubt), out);
    }

    fn send_all(&self, ballot: Ballot, out: &mut Vec<Choice>) {
        out.extend(self.others.iter().map(|node| Choice::Send(*node, ballot)));
    }

    /// Ends what it does for this term.
    pub(crate) fn rest(&mut self, out: &mut Vec<Choice>) {
        if let Stage::Leading { .. } = self.stage {
            out.push(Choice::Resign(self.vote.term));
        }
        self.stage = Stage::Follower;
    }

    /// Votes, and says so when it is durable.
    fn give_vote(&mut self, term: Epoch, candidate: NodeId, out: &mut Vec<Choice>) {
        assert!(term >= self.vote.term, "the term only grows");
        self.vote = Vote {
            term,
            candidate: Some(candidate),
        };
        self.owes = Some(self.vote);
        out.push(Choice::Promise(term));
        self.persist(out);
        if mutant("P13") && candidate != self.me {
            let in_doubt = self.in_doubt;
            out.push(Choice::Send(candidate, Ballot::Voted { term, in_doubt }));
        }
    }

    /// Its state is durable.
    pub fn persisted(
        &mut self,
        now_ns: u64,
        state: &QuorumState,
        position: Position,
        out: &mut Vec<Choice>,
    ) {
        self.install(now_ns, state.voters.version, out);
        let vote = state.vote;
        if self.owes != Some(vote) {
            // A later one is on its way.
            return;
        }
        self.owes = None;
        // The time of this node's own write does not count against the election.
        let write_ns = now_ns.saturating_sub(std::mem::replace(&mut self.tried_at_ns, now_ns));
        let (term, in_doubt) = (vote.term, self.in_doubt);
        match vote.candidate {
            Some(candidate) if candidate != self.me => {
                out.push(Choice::Send(candidate, Ballot::Voted { term, in_doubt }));
            }
            // Unless other voters have ended that.
            Some(_) if matches!(self.stage, Stage::Candidate(_)) => {
                // The drives of the other voters may be just as slow.
                self.timeout_ns += write_ns.min(self.timing.election_ns << DOUBLINGS_MAX);
                let stand = Ballot::RequestVote {
                    term,
                    position,
                    voters: self.voters.version,
                };
                self.send_all(stand, out);
                self.count(now_ns, self.me, Response::vote(in_doubt), out);
            }
            Some(_) | None => {}
        }
    }

    /// Counts a response to this node's candidacy. With enough of them it stands, or leads.
    fn count(&mut self, now_ns: u64, voter: NodeId, response: Response, out: &mut Vec<Choice>) {
        let (Stage::PreCandidate(tally) | Stage::Candidate(tally)) = &mut self.stage else {
            return;
        };
        tally.add(voter, response);
        let absent = match tally.outcome(self.others.len() + 1) {
            Outcome::Won => None,
            Outcome::InDoubt if self.doubt_wait.is_over(now_ns) => {
                let absent = self.others.iter().filter(|it| !tally.has(**it));
                Some(absent.copied().collect())
            }
            Outcome::InDoubt | Outcome::NoMajority => return,
        };
        if let Stage::PreCandidate(_) = self.stage {
            self.stage = Stage::Candidate(Tally::default());
            return self.give_vote(Epoch(self.vote.term.0 + 1), self.me, out);
        }
        self.doubt_wait.reset();
        self.end_backoff();
        self.stage = Stage::Leading {
            heard: Vec::new(),
            since_ns: now_ns,
            heartbeat_at_ns: now_ns,
        };
        let (term, sent_at_ns) = (self.vote.term, now_ns);
        out.extend(absent.map(|absent| Choice::ElectedInDoubt(term, absent)));
        out.push(Choice::Lead(term));
        self.send_all(Ballot::Heartbeat { term, sent_at_ns }, out);
        self.adopt_voters(out);
    }

    /// Counts the response of another voter, if it belongs to the current round.
    fn count_response(&mut self, now_ns: u64, from: NodeId, ballot: Ballot, out: &mut Vec<Choice>) {
        let (mine, next) = (self.vote.term, Epoch(self.vote.term.0.saturating_add(1)));
        let response = match (&self.stage, ballot) {
            (Stage::PreCandidate(_), Ballot::PreVoted { term, in_doubt }) if term == next => {
                Response::vote(in_doubt)
            }
            (Stage::Candidate(_), Ballot::Voted { term, in_doubt }) if term == mine => {
                Response::vote(in_doubt)
            }
            (Stage::PreCandidate(_), Ballot::Abstains { term }) if term == next => {
                Response::Abstention
            }
            // A late response to `Ask` has the same term, and must not count before this node's own vote.
            (Stage::Candidate(tally), Ballot::Abstains { term })
                if term == mine && tally.has(self.me) =>
            {
                Response::Abstention
            }
            _ => return,
        };
        if self.others.contains(&from) {
            self.count(now_ns, from, response, out);
        }
    }

    /// The process of a leader has ended: nobody has to wait for it. The others stand one after the
    /// other, so that their votes are not split.
    pub fn lost(&mut self, now_ns: u64, leader: NodeId) {
        if matches!(self.stage, Stage::Leading { .. }) || !self.votes() {
            return;
        }
        let before = |node: &&NodeId| **node != leader && **node < self.me;
        let rank = self.others.iter().filter(before).count() as u64;
        self.has_lost = true;
        self.tried_at_ns = now_ns;
        self.timeout_ns = rank * self.timing.election_ns / 16;
    }

    /// This node has not run for so long, which is no reason to stand for election or to step down.
    pub fn excuse(&mut self, now_ns: u64, stall_ns: u64) {
        let heard_ns = self.lease_until_ns().unwrap_or(self.heard_at_ns);
        let since_ns = match &mut self.stage {
            Stage::Leading { since_ns, .. } => since_ns,
            Stage::Follower | Stage::PreCandidate(_) | Stage::Candidate(_) => &mut self.tried_at_ns,
        };
        *since_ns = heard_ns.max(*since_ns).saturating_add(stall_ns).min(now_ns);
    }

    /// This node cannot lead, whatever the votes say: somebody else has to.
    pub fn abort(&mut self, now_ns: u64, out: &mut Vec<Choice>) {
        if let Stage::Leading { .. } = self.stage {
            self.rest(out);
            self.tried_at_ns = now_ns;
        }
    }

    /// The same, and the others have time to be elected before this node stands again.
    pub fn step_down(&mut self, now_ns: u64, out: &mut Vec<Choice>) {
        self.abort(now_ns, out);
        self.timeout_ns = 4 * self.timing.election_ns;
    }

    /// A leader of this term sends batches or anything else.
    pub fn hear(&mut self, now_ns: u64, term: Epoch, out: &mut Vec<Choice>) {
        if term < self.vote.term {
            return;
        }
        self.learn(term, out);
        if !matches!(self.stage, Stage::Leading { .. }) {
            self.stage = Stage::Follower;
            (self.heard_at_ns, self.has_lost) = (now_ns, false);
            self.doubt_wait.reset();
            self.end_backoff();
        }
    }

    /// There is a later term: whatever this node did is over.
    pub(crate) fn learn(&mut self, term: Epoch, out: &mut Vec<Choice>) {
        if term > self.vote.term {
            self.rest(out);
            let candidate = None;
            self.vote = Vote { term, candidate };
            self.owes = None;
            out.push(Choice::Promise(term));
        }
    }

    /// Whether a candidate can have this node's vote: neither its log nor its voters are behind.
    fn is_eligible(&self, (of, voters): (Position, SetVersion), position: Position) -> bool {
        is_up_to_date(of, position) && (voters >= self.latest_version() || mutant("P26"))
    }

    /// A message of another voter has arrived; `position` is this node's.
    pub fn receive(
        &mut self,
        now_ns: u64,
        from: NodeId,
        ballot: Ballot,
        position: Position,
        out: &mut Vec<Choice>,
    ) {
        let mine = self.vote.term;
        match ballot {
            Ballot::RequestPreVote { term, .. } if term <= mine => {
                out.push(Choice::Send(from, Ballot::StaleTerm { term: mine }));
            }
            Ballot::RequestPreVote { term, .. } | Ballot::RequestVote { term, .. }
                if self.abstains =>
            {
                out.push(Choice::Send(from, Ballot::Abstains { term }));
            }
            // Two slow voters would otherwise keep ending each other's elections during their writes.
            Ballot::RequestPreVote { .. } if self.owes.is_some() && !mutant("P60") => {}
            Ballot::RequestPreVote {
                term,
                position: of,
                voters,
            } if self.is_without_leader(now_ns) => {
                if of > position && self.others.contains(&from) {
                    // A voter with a longer log is up: this node must not give up waiting for it.
                    self.doubt_wait.reset();
                }
                let in_doubt = self.in_doubt;
                match self.is_eligible((of, voters), position) {
                    true => out.push(Choice::Send(from, Ballot::PreVoted { term, in_doubt })),
                    false => self.hurry(),
                }
            }
            Ballot::PreVoted { .. } | Ballot::Voted { .. } | Ballot::Abstains { .. } => {
                self.count_response(now_ns, from, ballot, out);
            }
            Ballot::RequestVote {
                term,
                position: of,
                voters,
            } => {
                let is_eligible = self.is_eligible((of, voters), position);
                self.judge_candidate(now_ns, from, term, is_eligible, out);
            }
            Ballot::Heartbeat { term, sent_at_ns } => {
                if term < mine {
                    out.push(Choice::Send(from, Ballot::StaleTerm { term: mine }));
                    return;
                }
                self.hear(now_ns, term, out);
                let heard = Ballot::HeartbeatAck {
                    term,
                    sent_at_ns,
                    voters: self.voters.version,
                };
                out.push(Choice::Send(from, heard));
            }
            Ballot::HeartbeatAck {
                term,
                sent_at_ns,
                voters,
            } if term == mine && self.others.contains(&from) => {
                self.note_heard(now_ns, (from, sent_at_ns, voters));
            }
            Ballot::StaleTerm { term } => self.learn(term, out),
            Ballot::RequestPreVote { .. } | Ballot::HeartbeatAck { .. } => {}
        }
    }

    /// A voter has heard this node, which leads.
    fn note_heard(&mut self, now_ns: u64, (voter, sent_at_ns, voters): (NodeId, u64, SetVersion)) {
        if let Stage::Leading { heard, .. } = &mut self.stage {
            heard.retain(|it| it.0 != voter);
            let since_ns = match mutant("P18") {
                true => now_ns,
                false => sent_at_ns,
            };
            heard.push((voter, since_ns, voters));
        }
    }

    /// Whoever asks lacks records that this node has, and cannot win. This one may have asked before the
    /// other knew that there is no leader: it asks again.
    fn hurry(&mut self) {
        if let Stage::Follower | Stage::PreCandidate(_) = self.stage {
            self.timeout_ns = 0;
        }
    }

    fn judge_candidate(
        &mut self,
        now_ns: u64,
        candidate: NodeId,
        term: Epoch,
        is_eligible: bool,
        out: &mut Vec<Choice>,
    ) {
        if term < self.vote.term {
            let term = self.vote.term;
            out.push(Choice::Send(candidate, Ballot::StaleTerm { term }));
            return;
        }
        let is_free = term > self.vote.term || self.vote.candidate.is_none() || mutant("P11");
        if is_free && is_eligible && self.is_without_leader(now_ns) {
            self.rest(out);
            self.tried_at_ns = now_ns;
            self.give_vote(term, candidate, out);
        }
    }

    /// Whether no leader was heard for as long as one may answer by itself.
    fn is_without_leader(&self, now_ns: u64) -> bool {
        let leads = matches!(self.stage, Stage::Leading { .. });
        !leads && (self.has_lost || now_ns >= self.heard_at_ns + self.timing.election_ns)
    }
}

#[cfg(test)]
mod tests;
