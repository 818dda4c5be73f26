//! The hold of commit decisions.

use super::*;

const LIMIT_MS: u64 = 500;

fn hold(host: &mut Host) {
    host.it.hold(host.now, LIMIT_MS, &mut host.out);
}

#[test]
fn a_commit_waits_for_the_release() {
    let (mut host, producer) = Host::open();
    hold(&mut host);
    host.send("a", commit(producer));
    host.pass_ms(7);
    assert_eq!((host.responses.len(), host.markers()), (0, 0));

    host.it.release(host.now, &mut host.out);
    host.commit();
    assert!(matches!(host.responses[..], [Response::Granted(_)]));
    assert_eq!(host.markers(), 2);
    assert_eq!(
        (host.it.totals().holds, host.it.totals().held_ns),
        (1, 7_000_000)
    );
}

#[test]
fn a_hold_ends_by_itself() {
    let (mut host, producer) = Host::open();
    host.pass_ms(1);
    hold(&mut host);
    host.send("a", commit(producer));
    assert!(host.it.deadline_ns() <= Some(host.now.plus_ms(LIMIT_MS)));

    host.pass_ms(LIMIT_MS);
    assert_eq!(host.markers(), 2);
    assert_eq!(host.it.holding_partitions().count(), 0);
}

#[test]
fn new_partitions_and_aborts_pass_a_hold() {
    let (mut host, producer) = Host::open();
    hold(&mut host);
    host.grant(add(producer, 3)).expect("it is not held");
    let abort = Action::End {
        producer,
        outcome: Outcome::Abort,
        protocol: Protocol::V2,
    };
    host.grant(abort).expect("it is not held");
    assert_eq!(host.markers(), 3);
}

#[test]
fn an_earlier_decision_is_reported_until_its_markers_are_ordered() {
    let (mut host, producer) = Host::open();
    host.send("a", commit(producer));
    hold(&mut host);
    assert!(host.it.is_writing_commit(0));

    host.commit();
    assert!(!host.it.is_writing_commit(0));
    assert_eq!(host.markers(), 2);
}

#[test]
fn a_partition_that_is_loaded_anew_has_not_held() {
    let (mut host, _) = Host::open();
    hold(&mut host);
    assert_eq!(host.it.holding_partitions().count(), 1);
    host.reload(None);
    assert_eq!(host.it.holding_partitions().count(), 0);
}
