//! Single rounds of elections. Whole runs are in `tests/world`.

use std::collections::VecDeque;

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

/// Runs elections of node 1 until it leads, and returns their number. Its own vote takes `own_ns` to become
/// durable, and that of node 2 arrives `other_ns` later. Node 3 is dead.
fn elections_until_led(elector: &mut Elector, own_ns: u64, other_ns: u64) -> u32 {
    let (other, position, in_doubt) = (NodeId(2), Position::default(), false);
    for attempt in 1..20 {
        let (began_ns, mut out) = (elector.deadline_ns(), Vec::new());
        elector.tick(began_ns, position, &mut out);
        let term = Epoch(elector.term().0 + 1);
        elector.receive(
            began_ns,
            other,
            Ballot::PreVoted { term, in_doubt },
            position,
            &mut out,
        );
        let Some(Choice::Persist(state)) = out.pop() else {
            panic!("it does not stand: {out:?}");
        };

        let durable_ns = began_ns + own_ns;
        if elector.deadline_ns() <= durable_ns {
            continue;
        }
        elector.persisted(durable_ns, &state, position, &mut out);
        let voted_ns = durable_ns + other_ns;
        if elector.deadline_ns() > voted_ns {
            elector.receive(
                voted_ns,
                other,
                Ballot::Voted { term, in_doubt },
                position,
                &mut out,
            );
            assert!(out.contains(&Choice::Lead(term)), "{out:?}");
            return attempt;
        }
    }
    panic!("nobody is elected");
}

#[test]
fn a_slow_drive_of_the_candidate_costs_no_election() {
    let mut elector = elector(NodeId(1), &[1, 2, 3], Epoch(1));
    let own_ns = 10 * Timing::default().election_ns;
    assert_eq!(elections_until_led(&mut elector, own_ns, 0), 1);
}

#[test]
fn failed_elections_get_longer_until_there_is_a_leader() {
    let election_ns = Timing::default().election_ns;
    let mut elector = elector(NodeId(1), &[1, 2, 3], Epoch(1));
    assert_eq!(elections_until_led(&mut elector, 0, 7 * election_ns), 4);

    let (now_ns, later_term) = (1 << 40, Epoch(elector.term().0 + 1));
    elector.hear(now_ns, later_term, &mut Vec::new());
    assert!(elector.deadline_ns() < now_ns + 2 * election_ns);
}

#[test]
fn a_voter_grants_no_pre_vote_while_it_writes_a_vote() {
    let mut elector = elector(NodeId(1), &[1, 2, 3], Epoch(1));
    let (now_ns, position, voters) = (1 << 40, Position::default(), elector.voters().version);
    let grants_pre_vote = |elector: &mut Elector| {
        let (term, mut out) = (Epoch(3), Vec::new());
        let ask = Ballot::RequestPreVote {
            term,
            position,
            voters,
        };
        elector.receive(now_ns, NodeId(3), ask, position, &mut out);
        matches!(out[..], [Choice::Send(_, Ballot::PreVoted { .. })])
    };

    let (term, mut out) = (Epoch(2), Vec::new());
    let stand = Ballot::RequestVote {
        term,
        position,
        voters,
    };
    elector.receive(now_ns, NodeId(2), stand, position, &mut out);
    let Some(Choice::Persist(state)) = out.pop() else {
        panic!("it does not vote: {out:?}");
    };
    assert!(!grants_pre_vote(&mut elector));

    elector.persisted(now_ns, &state, position, &mut out);
    assert!(grants_pre_vote(&mut elector));
}

/// When one of the nodes 1 and 2 leads, if each needs its `write_ns` for a vote. Node 3 is dead.
fn time_of_election(write_ns: [u64; 2], seed: u64) -> Option<u64> {
    let position = Position::default();
    let mut electors = [1, 2].map(|node| elector(NodeId(node), &[1, 2, 3], Epoch(1)));
    for (at, elector) in electors.iter_mut().enumerate() {
        elector.prng = Prng::new(2 * seed + at as u64);
        elector.random_timeout();
    }
    let mut writes: [VecDeque<(u64, QuorumState)>; 2] = Default::default();

    let mut now_ns = 0;
    while now_ns < 120_000_000_000 {
        let due_ns = |at: usize| {
            let written_ns = writes[at].front().map_or(u64::MAX, |it| it.0);
            written_ns.min(electors[at].deadline_ns())
        };
        let first = usize::from(due_ns(1) < due_ns(0));
        now_ns = now_ns.max(due_ns(first));
        let mut out = Vec::new();
        match writes[first].pop_front_if(|it| it.0 <= now_ns) {
            Some((_, state)) => electors[first].persisted(now_ns, &state, position, &mut out),
            None => electors[first].tick(now_ns, position, &mut out),
        }

        let mut choices: VecDeque<_> = out.drain(..).map(|choice| (first, choice)).collect();
        while let Some((at, choice)) = choices.pop_front() {
            match choice {
                Choice::Lead(_) => return Some(now_ns),
                Choice::Persist(state) => {
                    let free_ns = writes[at].back().map_or(now_ns, |it| it.0);
                    writes[at].push_back((free_ns + write_ns[at], state));
                }
                Choice::Send(to, ballot) if to != NodeId(3) => {
                    let from = electors[at].me;
                    electors[1 - at].receive(now_ns, from, ballot, position, &mut out);
                    choices.extend(out.drain(..).map(|choice| (1 - at, choice)));
                }
                _ => {}
            }
        }
    }
    None
}

#[test]
fn two_voters_elect_a_leader_within_twenty_of_their_slowest_writes() {
    for slow_ns in [400_000_000, 1_200_000_000, 5_000_000_000] {
        for write_ns in [[slow_ns, 0], [0, slow_ns], [slow_ns, slow_ns]] {
            for seed in 0..50 {
                let led_ns = time_of_election(write_ns, seed);
                assert!(
                    led_ns.is_some_and(|ns| ns < 20 * slow_ns),
                    "{led_ns:?} for {write_ns:?}, seed {seed}"
                );
            }
        }
    }
}
