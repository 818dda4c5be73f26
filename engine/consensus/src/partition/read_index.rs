//! Whether there is a later leader. Nothing tells a leader that it was replaced while it cannot be reached,
//! so what only the latest one may tell waits until enough others have said that they promised nothing to a
//! later one. Then there was none when they were asked, and what this one has committed was all that was.
//!
//! It is the read of Raft's leaders that rests on no clock (Ongaro, "Consensus: Bridging Theory and
//! Practice", 6.4).

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, NodeId};

use crate::partition::message::{Incarnation, Message};
use crate::partition::quorum::Quorum;
use crate::partition::replica::{Notice, Output, Replica, Role};

/// What a leader has asked.
#[derive(Debug, Default)]
pub(crate) struct Confirmation {
    round: u64,
    /// Who has answered in this round, until there are enough.
    answered: Option<Vec<NodeId>>,
}

impl Confirmation {
    /// What is still to be answered.
    pub fn question(&self, epoch: Epoch) -> Option<Message> {
        let round = self.round;
        self.answered
            .as_ref()
            .map(|_| Message::Confirm { epoch, round })
    }

    fn begin(&mut self) {
        self.round += 1;
        self.answered = Some(Vec::new());
    }

    /// True when this answer makes them enough.
    fn note(&mut self, node: NodeId, round: u64, quorums: [Option<&Quorum>; 2]) -> bool {
        let Some(answered) = self.answered.as_mut().filter(|_| round == self.round) else {
            return false;
        };
        answered.push(node);
        self.end_if_enough(quorums)
    }

    fn end_if_enough(&mut self, quorums: [Option<&Quorum>; 2]) -> bool {
        let Some(answered) = &self.answered else {
            return false;
        };
        let mut quorums = quorums.into_iter().flatten();
        let is_enough = quorums.all(|quorum| quorum.is_reached_by(answered)) || mutant("P19");
        if is_enough {
            self.answered = None;
        }
        is_enough
    }
}

impl Replica {
    /// Other voters count than before: those that have answered may be enough now, and nobody else may come
    /// to answer.
    pub(crate) fn check_confirmation(&mut self, out: &mut Vec<Output>) {
        if let Role::Leading(leader) = &mut self.role {
            let quorums = [Some(&leader.quorum), leader.voters.second_quorum()];
            if leader.confirmation.end_if_enough(quorums) {
                out.push(Output::Notice(Notice::Confirmed));
            }
        }
    }

    /// Asks whether there is a later leader. [`Notice::Confirmed`] says that there was none at this moment,
    /// unless this replica leads no more by then.
    pub fn confirm(&mut self, out: &mut Vec<Output>) {
        let me = self.me.node;
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        leader.confirmation.begin();
        let round = leader.confirmation.round;
        let quorums = [Some(&leader.quorum), leader.voters.second_quorum()];
        if leader.confirmation.note(me, round, quorums) {
            out.push(Output::Notice(Notice::Confirmed));
            return;
        }
        let question = leader.confirmation.question(leader.epoch);
        let question = question.expect("it was asked just now");
        let followers = leader.followers().iter();
        out.extend(followers.map(|it| Output::Send(it.follower.node, question.clone())));
    }

    /// A leader asks whether there is a later one.
    pub(crate) fn asked_to_confirm(
        &mut self,
        from: Incarnation,
        (epoch, round): (Epoch, u64),
        out: &mut Vec<Output>,
    ) {
        if epoch < self.promised && !mutant("P20") {
            self.outbid(from, epoch, out);
            return;
        }
        let confirmed = Message::Confirmed { epoch, round };
        out.push(Output::Send(from.node, confirmed));
    }

    /// A replica knows no later leader.
    pub(crate) fn confirmed(
        &mut self,
        from: Incarnation,
        (epoch, round): (Epoch, u64),
        out: &mut Vec<Output>,
    ) {
        if let Role::Leading(leader) = &mut self.role
            && leader.epoch == epoch
        {
            let quorums = [Some(&leader.quorum), leader.voters.second_quorum()];
            if leader.confirmation.note(from.node, round, quorums) {
                out.push(Output::Notice(Notice::Confirmed));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::Offset;

    use super::*;
    use crate::partition::assignment::Assignment;
    use crate::partition::epochs::Log;

    const LOG: Log<'_> = Log {
        first: Offset(0),
        start: Offset(0),
        committed: Offset(0),
        durable: Offset(0),
        intact: Offset(0),
        end: Offset(0),
        epochs: &[],
    };

    fn replica(node: i32) -> Replica {
        Replica::new(incarnation(node), Epoch(0), &LOG, true)
    }

    fn incarnation(node: i32) -> Incarnation {
        Incarnation {
            node: NodeId(node),
            registration: 7,
        }
    }

    fn leader(voters: &[i32]) -> Replica {
        let (mut leader, mut out) = (replica(1), Vec::new());
        let quorum = Quorum::new(voters.iter().copied().map(NodeId).collect(), 1);
        let assignment = Assignment::new(Epoch(4), Some(incarnation(1)), quorum);
        leader.assign(0, &LOG, &assignment, &mut out);
        for node in [2, 3, 4] {
            leader.peer_up(0, &LOG, incarnation(node), &mut out);
        }
        leader
    }

    fn answer(leader: &mut Replica, from: &mut Replica, question: &Message) -> Vec<Output> {
        let (mut answers, mut out) = (Vec::new(), Vec::new());
        from.receive(&LOG, incarnation(1), question.clone(), &mut answers);
        for answer in answers {
            let Output::Send(NodeId(1), answer) = answer else {
                panic!("{answer:?} is no answer");
            };
            leader.receive(&LOG, from.me, answer, &mut out);
        }
        out
    }

    fn ask(leader: &mut Replica) -> (Message, Vec<Output>) {
        let mut out = Vec::new();
        leader.confirm(&mut out);
        match &out[..] {
            [Output::Send(_, question), ..] => (question.clone(), out),
            _ => panic!("{out:?}"),
        }
    }

    #[test]
    fn a_leader_is_confirmed_by_as_many_as_commit() {
        let mut leader = leader(&[1, 2, 3]);
        let (first, _) = ask(&mut leader);
        let (second, asked) = ask(&mut leader);
        assert_eq!(asked.len(), 2, "{asked:?}");
        let mut follower = replica(2);
        assert_eq!(
            answer(&mut leader, &mut follower, &first),
            [],
            "of another round"
        );
        assert_eq!(
            answer(&mut leader, &mut follower, &second),
            [Output::Notice(Notice::Confirmed)]
        );
        assert_eq!(
            answer(&mut leader, &mut replica(3), &second),
            [],
            "it is over"
        );
    }

    #[test]
    fn whoever_has_promised_a_later_leader_confirms_no_earlier_one() {
        let mut leader = leader(&[1, 2, 3]);
        let (question, _) = ask(&mut leader);
        let (mut fenced, mut out) = (replica(2), Vec::new());
        fenced.fence(&LOG, (Epoch(5), 0), &mut out);
        let promised = Epoch(5);
        let epoch = Epoch(4);
        let outbid = Output::Notice(Notice::Abandoned { epoch, promised });
        assert_eq!(answer(&mut leader, &mut fenced, &question), [outbid]);
    }

    /// Committed offsets were not told any more (seed 8262 of the simulated cluster): all had answered that
    /// would, and only then they were enough.
    #[test]
    fn other_voters_may_have_answered_already() {
        let mut leader = leader(&[1, 2, 3]);
        assert_eq!(ask(&mut leader).1.len(), 2, "nobody answers");
        let quorum = Quorum::new(vec![NodeId(1)], 1);
        let mut assignment = Assignment::new(Epoch(4), Some(incarnation(1)), quorum);
        assignment.version = 1;
        let mut out = Vec::new();
        leader.assign(0, &LOG, &assignment, &mut out);
        assert!(out.contains(&Output::Notice(Notice::Confirmed)), "{out:?}");
    }

    #[test]
    fn who_is_reached_later_is_asked_then() {
        let mut leader = leader(&[1, 2, 3]);
        let (question, mut out) = ask(&mut leader);
        out.clear();
        leader.peer_up(0, &LOG, incarnation(2), &mut out);
        assert!(
            matches!(out[0], Output::Send(NodeId(2), Message::Lead(_))),
            "{out:?}"
        );
        assert_eq!(out[1..], [Output::Send(NodeId(2), question)]);
    }

    #[test]
    fn the_only_replica_asks_nobody() {
        let (mut leader, mut out) = (leader(&[1]), Vec::new());
        leader.confirm(&mut out);
        assert_eq!(out, [Output::Notice(Notice::Confirmed)]);
    }
}
