//! Inquiries of leaders, and ids whose last records may be lost.

use super::*;

const ABORTED: Verdict = Verdict::Ended(Outcome::Abort);
const COMMITTED: Verdict = Verdict::Ended(Outcome::Commit);

impl Host {
    fn send_inquiry(&mut self, producer: ProducerEpoch, is_suspect: bool) {
        let inquiry = Inquiry {
            producer,
            partition: (TopicId([7; 16]), 0),
            is_suspect,
        };
        let request = Request::Inquire {
            index: 0,
            inquiry,
            is_confirmed: false,
        };
        self.it.handle(self.now, Ticket(0), request, &mut self.out);
        self.turn();
    }

    fn verdict(&mut self, producer: ProducerEpoch, is_suspect: bool) -> Verdict {
        self.send_inquiry(producer, is_suspect);
        self.commit();
        let Some(Response::Verdict(verdict)) = self.responses.pop() else {
            panic!("no verdict")
        };
        verdict
    }

    fn end(&mut self, producer: ProducerEpoch, outcome: Outcome, protocol: Protocol) {
        self.grant(Action::End {
            producer,
            outcome,
            protocol,
        })
        .expect("it succeeds");
    }

    fn elect_uncleanly(&mut self) {
        self.unclean_epoch = Some(1);
        self.reload(None);
        self.commit();
    }
}

#[test]
fn a_transaction_is_open_until_its_last_marker() {
    let (mut host, producer) = Host::open();
    assert_eq!(host.verdict(producer, false), Verdict::Open);
    host.end(producer, Outcome::Commit, Protocol::V2);
    host.mark(1);
    assert_eq!(host.verdict(producer, false), Verdict::Open);
    host.mark(1);
    assert_eq!(host.verdict(producer, false), COMMITTED);
}

#[test]
fn a_replaced_coordinator_gives_no_verdict() {
    let (mut host, _) = Host::open();
    host.send_inquiry(ProducerEpoch::new(99, 0), false);
    assert_eq!(host.responses, []);
    host.commit();
    assert_eq!(host.responses, [Response::Verdict(Verdict::Unknown)]);
}

#[test]
fn a_suspect_transaction_is_aborted_in_all_partitions() {
    let (mut host, producer) = Host::open();
    assert_eq!(host.verdict(producer, true), ABORTED);
    assert_eq!(host.markers(), 2);
    assert_eq!(
        host.grant(commit(producer)),
        Err(ErrorCode::InvalidTxnState)
    );
}

#[test]
fn a_commit_is_proved_only_for_an_epoch_without_aborts() {
    let (mut host, producer) = Host::open();
    for (outcome, verdict) in [
        (Outcome::Commit, COMMITTED),
        (Outcome::Abort, ABORTED),
        (Outcome::Commit, ABORTED),
    ] {
        host.grant(add(producer, 2)).expect("it succeeds");
        host.end(producer, outcome, Protocol::V1);
        host.mark(2);
        host.reload(None);
        assert_eq!(host.verdict(producer, true), verdict);
    }
}

#[test]
fn an_unclean_election_retires_the_producer_id_once() {
    let (mut host, producer) = Host::open();
    host.elect_uncleanly();
    assert_eq!(host.record().state, State::Prepare(Outcome::Abort));
    host.reload(None);
    host.mark(2);
    assert_eq!(
        host.grant(add(producer, 1)),
        Err(ErrorCode::InvalidProducerIdMapping)
    );
    let resumes = Some(ProducerEpoch::new(producer.id, 3));
    let next = host
        .grant(Action::Init {
            timeout_ms: 5000,
            resumes,
        })
        .expect("it succeeds");
    assert_ne!(next.id, producer.id);
    host.reload(None);
    assert_eq!(host.grant(add(next, 1)), Ok(next));
}

#[test]
fn a_stale_decision_commits_no_later_transaction() {
    for (protocol, expected) in [
        (Protocol::V1, (Outcome::Abort, 1)),
        (Protocol::V2, (Outcome::Commit, 0)),
    ] {
        let (mut host, first) = Host::open();
        host.end(first, Outcome::Commit, protocol);
        host.elect_uncleanly();
        let Some(Order::Mark(order)) = host.orders.pop_front() else {
            panic!("no marker")
        };
        let Call::Mark {
            producer, outcome, ..
        } = order.call
        else {
            panic!("no marker")
        };
        assert_eq!((outcome, producer.epoch), expected);
        assert_eq!(host.verdict(ProducerEpoch::new(first.id, 1), true), ABORTED);
    }
}
