//! Single rounds of elections. Whole runs are in `tests/world`.

use highwater_base::Offset;

use super::*;
use crate::metadata_quorum::reconfiguration::testing::elector;

/// The controller was killed, and its connections were closed one after the other: nobody was elected
/// for 390 ms.
#[test]
fn whoever_is_asked_by_somebody_who_cannot_win_asks_at_once() {
    let (leader, me, other) = (NodeId(1), NodeId(2), NodeId(3));
    let [mine, its] = [9, 8].map(|end| Position {
        epoch: Epoch(1),
        end: Offset(end),
    });
    let timing = Timing::default();
    let mut elector = elector(me, &[1, 2, 3], Epoch(1));
    // Neither had this process run for as long as an election may take.
    let (mut now_ns, mut out) = (timing.election_ns / 4, Vec::new());
    elector.lost(now_ns, leader);
    elector.tick(now_ns, mine, &mut out);
    let (term, voters) = (Epoch(2), elector.voters().version);
    let ask = Choice::Send(
        other,
        Ballot::RequestPreVote {
            term,
            position: mine,
            voters,
        },
    );
    assert!(out.contains(&ask), "{out:?}");
    out.clear();
    now_ns += timing.election_ns / 8;
    assert!(
        elector.deadline_ns() > now_ns,
        "the other one has not answered"
    );
    let late = Ballot::RequestPreVote {
        term,
        position: its,
        voters,
    };
    elector.receive(now_ns, other, late, mine, &mut out);
    assert_eq!(out, [], "it cannot have this vote");
    assert!(elector.deadline_ns() <= now_ns);
    elector.tick(now_ns, mine, &mut out);
    assert!(out.contains(&ask), "{out:?}");
}

#[test]
fn who_has_given_up_its_log_neither_stands_nor_votes() {
    let mut elector = elector(NodeId(1), &[1, 2, 3], Epoch(1));
    elector.abstain();
    let (term, voters) = (Epoch(2), elector.voters().version);
    let (now_ns, position, mut out) = (1 << 40, Position::default(), Vec::new());
    elector.tick(now_ns, position, &mut out);
    let stand = Ballot::RequestVote {
        term,
        position,
        voters,
    };
    elector.receive(now_ns, NodeId(2), stand, position, &mut out);
    assert_eq!(out, [Choice::Send(NodeId(2), Ballot::Abstains { term })]);
}

/// A voter waits for as long after it has heard its leader, and the answer may have taken that long.
#[test]
fn a_lease_counts_from_when_the_leader_spoke() {
    let (me, other, term) = (NodeId(1), NodeId(2), Epoch(1));
    let (position, timing) = (Position::default(), Timing::default());
    let mut elector = elector(me, &[1, 2, 3], Epoch(0));
    let (now_ns, mut out) = (elector.deadline_ns(), Vec::new());
    elector.tick(now_ns, position, &mut out);
    let in_doubt = false;
    elector.receive(
        now_ns,
        other,
        Ballot::PreVoted { term, in_doubt },
        position,
        &mut out,
    );
    let candidate = Some(me);
    let state = QuorumState {
        vote: Vote { term, candidate },
        voters: elector.voters().clone(),
        last_start: None,
    };
    elector.persisted(now_ns, &state, position, &mut out);
    elector.receive(
        now_ns,
        other,
        Ballot::Voted { term, in_doubt },
        position,
        &mut out,
    );
    assert!(out.contains(&Choice::Lead(term)), "{out:?}");
    assert_eq!(elector.lease_until_ns(), None);
    let sent_at_ns = now_ns;
    let heard = Ballot::HeartbeatAck {
        term,
        sent_at_ns,
        voters: elector.voters().version,
    };
    elector.receive(
        now_ns + timing.lease_ns / 2,
        other,
        heard,
        position,
        &mut out,
    );
    assert_eq!(elector.lease_until_ns(), Some(now_ns + timing.lease_ns));
}

/// Runs rounds in which node 2 votes with a tail in doubt and node 3 responds as given, until node 1 is
/// elected: after how many seconds, and whether it reports the doubt.
fn elect(third: impl Fn(Epoch, bool) -> Option<Ballot>) -> (u64, bool) {
    let (mut elector, position) = (
        elector(NodeId(1), &[1, 2, 3], Epoch(1)),
        Position::default(),
    );
    loop {
        let (now_ns, mut out) = (elector.deadline_ns(), Vec::new());
        assert!(now_ns < 60_000_000_000, "nobody is elected");
        elector.tick(now_ns, position, &mut out);
        let mut is_reported = false;
        while !out.is_empty() {
            let (from, ballot) = match out.remove(0) {
                Choice::Persist(state) => {
                    elector.persisted(now_ns, &state, position, &mut out);
                    continue;
                }
                Choice::ElectedInDoubt(_, absent) => {
                    is_reported = absent == [NodeId(3)];
                    continue;
                }
                Choice::Lead(_) => return (now_ns / 1_000_000_000, is_reported),
                Choice::Send(to, Ballot::RequestPreVote { term, .. }) => (to, (term, false)),
                Choice::Send(to, Ballot::RequestVote { term, .. }) => (to, (term, true)),
                _ => continue,
            };
            let response = match from {
                NodeId(2) => Some(vote_in_doubt(ballot.0, ballot.1)),
                _ => third(ballot.0, ballot.1),
            };
            if let Some(response) = response {
                elector.receive(now_ns, from, response, position, &mut out);
            }
        }
    }
}

fn vote_in_doubt(term: Epoch, is_binding: bool) -> Ballot {
    let in_doubt = true;
    match is_binding {
        true => Ballot::Voted { term, in_doubt },
        false => Ballot::PreVoted { term, in_doubt },
    }
}

#[test]
fn a_vote_in_doubt_makes_the_candidate_wait_for_the_other_voters() {
    assert_eq!(elect(|_, _| None), (10, true));
    assert_eq!(
        elect(|term, is_binding| Some(vote_in_doubt(term, is_binding))),
        (0, false)
    );
    assert_eq!(elect(|term, _| Some(Ballot::Abstains { term })), (0, false));
}

/// Whether a voter whose log ends at offset 9 votes for a candidate in term 2.
fn votes_for(elector: &mut Elector, now_ns: u64, candidate: NodeId, end: i64) -> bool {
    let [mine, position] = [9, end].map(|end| Position {
        epoch: Epoch(1),
        end: Offset(end),
    });
    let request = Ballot::RequestVote {
        term: Epoch(2),
        position,
        voters: elector.voters().version,
    };
    elector.receive(now_ns, candidate, request, mine, &mut Vec::new());
    elector.vote.candidate == Some(candidate)
}

#[test]
fn a_voter_gives_one_vote_in_a_term() {
    let mut elector = elector(NodeId(1), &[1, 2, 3], Epoch(1));
    assert!(votes_for(&mut elector, 1 << 40, NodeId(2), 9));
    assert!(!votes_for(&mut elector, 2 << 40, NodeId(3), 9));
}

#[test]
fn a_voter_votes_for_no_shorter_log() {
    let mut elector = elector(NodeId(1), &[1, 2, 3], Epoch(1));
    assert!(!votes_for(&mut elector, 1 << 40, NodeId(2), 8));
    assert!(votes_for(&mut elector, 2 << 40, NodeId(3), 9));
}
