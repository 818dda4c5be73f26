//! Single steps of one replica. Whole runs are in `tests/world`.

use super::*;

fn log(end: i64) -> Log<'static> {
    Log {
        first: Offset::ZERO,
        start: Offset::ZERO,
        committed: Offset::ZERO,
        durable: Offset(end),
        intact: Offset(end),
        end: Offset(end),
        epochs: &[(Epoch(1), Offset::ZERO)],
    }
}

#[test]
fn a_tail_is_in_doubt_until_the_replica_has_caught_up() {
    let [me, leader] = [1, 2].map(|node| Incarnation {
        node: NodeId(node),
        registration: 1,
    });
    let (mut replica, mut out) = (Replica::new(me, Epoch(1), &log(5), true), Vec::new());
    replica.doubt_tail();
    let lead = Lead {
        epoch: Epoch(1),
        epochs: log(9).epochs.to_vec(),
        first: Offset::ZERO,
        end: Offset(9),
        committed: Offset::ZERO,
        version: 0,
    };
    replica.receive(&log(5), leader, Message::Lead(lead), &mut out);
    replica.persisted(&log(8), &mut out);
    assert!(replica.is_led() && replica.is_tail_in_doubt());
    replica.persisted(&log(9), &mut out);
    assert!(!replica.is_tail_in_doubt());
}

#[test]
fn a_fenced_replica_follows_no_earlier_epoch() {
    let [me, leader] = [1, 2].map(|node| Incarnation {
        node: NodeId(node),
        registration: 1,
    });
    let (mut replica, mut out) = (Replica::new(me, Epoch(1), &log(5), true), Vec::new());
    replica.fence(&log(5), (Epoch(2), 0), &mut out);
    let lead = Lead {
        epoch: Epoch(1),
        epochs: log(9).epochs.to_vec(),
        first: Offset::ZERO,
        end: Offset(9),
        committed: Offset::ZERO,
        version: 0,
    };
    replica.receive(&log(5), leader, Message::Lead(lead), &mut out);
    assert!(!replica.is_led());
}

fn incarnation(node: i32, registration: u64) -> Incarnation {
    Incarnation {
        node: NodeId(node),
        registration,
    }
}

/// The first message of a leader that has begun epoch 3 at offset `end`, after records of epoch 1.
fn later_lead(end: i64) -> Message {
    Message::Lead(Lead {
        epoch: Epoch(3),
        epochs: vec![(Epoch(1), Offset::ZERO), (Epoch(3), Offset(end))],
        first: Offset::ZERO,
        end: Offset(end),
        committed: Offset::ZERO,
        version: 0,
    })
}

/// It may have lost records that its followers have, and would give their offsets to others.
#[test]
fn a_restarted_leader_does_not_go_on_with_its_epoch() {
    let quorum = crate::Quorum::new([1, 2, 3].map(NodeId).to_vec(), 2);
    let assignment = Assignment::new(Epoch(1), Some(incarnation(1, 1)), quorum);
    let mut replica = Replica::new(incarnation(1, 2), Epoch(1), &log(5), true);
    let mut out = Vec::new();
    replica.assign(0, &log(5), &assignment, &mut out);
    assert_eq!((replica.leads(), out), (None, vec![]));
}

#[test]
fn an_epoch_without_records_that_the_leader_lacks_is_truncated() {
    let with_empty_epoch = Log {
        epochs: &[(Epoch(1), Offset::ZERO), (Epoch(2), Offset(5))],
        ..log(5)
    };
    let mut replica = Replica::new(incarnation(1, 1), Epoch(2), &with_empty_epoch, true);
    let mut out = Vec::new();
    replica.receive(
        &with_empty_epoch,
        incarnation(2, 1),
        later_lead(5),
        &mut out,
    );
    let (to, upto_epoch) = (Offset(5), Epoch(1));
    assert_eq!(out, [Output::Truncate { to, upto_epoch }]);
}

#[test]
fn a_follower_acknowledges_nothing_while_it_truncates() {
    let mut replica = Replica::new(incarnation(1, 1), Epoch(1), &log(9), true);
    let mut out = Vec::new();
    replica.receive(&log(9), incarnation(2, 1), later_lead(5), &mut out);
    replica.persisted(&log(9), &mut out);
    let (to, upto_epoch) = (Offset(5), Epoch(1));
    assert_eq!(out, [Output::Truncate { to, upto_epoch }]);
}

#[test]
fn a_follower_takes_only_the_batch_at_its_log_end() {
    let (leader, epoch) = (incarnation(2, 1), Epoch(1));
    let mut replica = Replica::new(incarnation(1, 1), epoch, &log(5), true);
    let lead = Lead {
        epoch,
        epochs: log(9).epochs.to_vec(),
        first: Offset::ZERO,
        end: Offset(9),
        committed: Offset::ZERO,
        version: 0,
    };
    let mut out = Vec::new();
    replica.receive(&log(5), leader, Message::Lead(lead), &mut out);

    let is_taken = [4, 5, 6].map(|base| {
        replica.offer(
            &log(5),
            (leader, epoch),
            Offset(base),
            Offset::ZERO,
            &mut out,
        )
    });
    assert_eq!(is_taken, [false, true, false]);
}
