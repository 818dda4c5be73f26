//! The models draw the conclusions that make a careless broker lose or duplicate records.

use highwater_base::{ErrorCode, Now};

use super::partition::{Attempt, Library, Partition, Reply, Report};

const NOT_LEADER: Reply = Reply::Error(ErrorCode::NotLeaderOrFollower);
const OUT_OF_ORDER: Reply = Reply::Error(ErrorCode::OutOfOrderSequenceNumber);
const TIMED_OUT: Reply = Reply::Error(ErrorCode::RequestTimedOut);

fn at(seconds: u64) -> Now {
    Now {
        monotonic_ns: seconds * 1_000_000_000,
        wall_ms: 0,
    }
}

fn send(partition: &mut Partition, now: Now, leader: i32) -> Vec<Attempt> {
    std::iter::from_fn(|| partition.next_attempt(now, leader)).collect()
}

/// Batches of one record each, sent to broker 1 as far as the library allows.
fn started(library: Library, batches: u64) -> (Partition, Vec<Attempt>) {
    let mut partition = Partition::new(library);
    (0..batches).for_each(|token| partition.push(token..token + 1, 0));
    let sent = send(&mut partition, at(0), 1);
    (partition, sent)
}

#[test]
fn five_batches_are_in_flight_and_only_java_uses_two_leaders() {
    for (library, to_new_leader) in [(Library::Librdkafka, 0), (Library::Java, 2)] {
        let (mut partition, sent) = started(library, 7);
        assert_eq!(sent.len(), 5);
        assert_eq!(send(&mut partition, at(0), 2).len(), to_new_leader);
    }
}

#[test]
fn librdkafka_acknowledges_earlier_batches_implicitly() {
    let (mut partition, sent) = started(Library::Librdkafka, 2);
    partition.handle(at(0), &sent[0], NOT_LEADER);
    assert_eq!(
        partition.handle(at(0), &sent[1], Reply::Stored(9)),
        [
            Report::ImplicitlyAcknowledged(0..1),
            Report::Acknowledged(1..2, 9)
        ]
    );
}

#[test]
fn a_gap_after_an_error_makes_librdkafka_bump_and_java_retry() {
    for (library, reports, resent) in [
        (Library::Librdkafka, vec![Report::DrainsForBump], 2),
        (Library::Java, vec![], 1),
    ] {
        let (mut partition, sent) = started(library, 2);
        partition.handle(at(0), &sent[0], TIMED_OUT);
        assert_eq!(partition.handle(at(0), &sent[1], OUT_OF_ORDER), reports);
        assert_eq!(send(&mut partition, at(1), 1), sent[..resent]);
    }
}

#[test]
fn java_bumps_when_its_oldest_batch_is_out_of_order() {
    let (mut partition, sent) = started(Library::Java, 2);
    partition.handle(at(0), &sent[0], Reply::Stored(0));
    assert_eq!(partition.handle(at(0), &sent[1], OUT_OF_ORDER), []);
    let resent = &send(&mut partition, at(1), 1)[0];
    assert_eq!((resent.epoch, resent.sequence), (1, 0));
}

#[test]
fn librdkafka_reports_only_definite_rejections_as_not_stored() {
    let (mut partition, sent) = started(Library::Librdkafka, 2);
    partition.handle(at(0), &sent[0], TIMED_OUT);
    partition.handle(at(0), &sent[1], NOT_LEADER);
    for attempt in send(&mut partition, at(1), 1) {
        partition.handle(at(1), &attempt, NOT_LEADER);
    }
    assert_eq!(Vec::from_iter(partition.close()), [Report::NotStored(1..2)]);
}
