//! Offsets that are committed in a transaction.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::account::{Accounts, Party, Resource};
use highwater_base::transaction::{Claim, Marker, Outcome, ProducerEpoch, Protocol};
use highwater_groups::{GroupRequest, Ticket};

use crate::harness::{World, commit_of, commit_request, config, identity};

const PRODUCER: ProducerEpoch = ProducerEpoch::new(1, 0);
/// The offset in a response with UNSTABLE_OFFSET_COMMIT.
const UNSTABLE: i64 = -1;

fn commit_of_offset_2() -> GroupRequest {
    let GroupRequest::Commit(commit) = commit_request("", -1, 2) else {
        unreachable!()
    };
    let claim = Claim {
        transactional_id: Arc::from("a"),
        producer: PRODUCER,
        protocol: Protocol::V1,
    };
    GroupRequest::CommitInTransaction(claim, commit)
}

/// Offset 1 is committed, and 2 is pending.
fn pending() -> World {
    let mut world = World::new(config());
    world.commit("", -1, 1);
    world.answer_to(commit_of_offset_2());
    world
}

fn ends_with(world: &mut World, outcome: Outcome, offset: i64) {
    let marker = Marker {
        producer: PRODUCER,
        outcome,
        coordinator_epoch: 0,
    };
    let write = world
        .coordinator
        .marker_appended(0, marker)
        .expect("it succeeds");
    world
        .in_flight
        .push_back((write, marker.encode(0).1.to_vec()));
    world.flush();
    world.pass_ms(1000);
    assert_eq!(world.fetch(), offset);
    world.restart();
    assert_eq!(world.fetch(), offset);
}

#[test]
fn an_offset_counts_as_memory_while_it_is_written() {
    let used = |world: &World| world.coordinator.memory.bytes.own();
    let mut world = World::new(config());
    world.commit("", -1, 1);
    let before = used(&world);

    world.send(commit_of_offset_2());
    assert!(!world.in_flight.is_empty());
    let while_written = used(&world);
    assert!(while_written > before);

    world.flush();
    assert_eq!(used(&world), while_written);
}

#[test]
fn a_party_pays_for_an_offset_while_it_is_written() {
    for fails in [false, true] {
        let account = Accounts::of_one_core().of(Party::Principal("shop".into()));
        let mut world = World::new(config());
        let (payer, mut out) = (Some(account.clone()), Vec::new());
        world
            .coordinator
            .handle_for(payer, world.now, Ticket(0), commit_of_offset_2(), &mut out);
        world.take(out);
        let while_written = account.held(Resource::GroupBytes);
        assert!(while_written > 0);
        assert_eq!(while_written, world.coordinator.memory.bytes.own());

        if fails {
            world.fail(ErrorCode::KafkaStorageError);
            assert_eq!(account.held(Resource::GroupBytes), 0);
        } else {
            world.flush();
            assert_eq!(account.held(Resource::GroupBytes), while_written);
        }
    }
}

#[test]
fn an_offset_is_unstable_until_its_marker() {
    for (outcome, offset) in [(Outcome::Commit, 2), (Outcome::Abort, 1)] {
        let mut world = pending();
        assert_eq!(world.fetch(), UNSTABLE);
        world.restart();
        assert_eq!(world.fetch(), UNSTABLE);
        ends_with(&mut world, outcome, offset);
    }
}

#[test]
fn the_later_record_wins() {
    let mut world = pending();
    world.commit("", -1, 3);
    ends_with(&mut world, Outcome::Commit, 3);
}

#[test]
fn a_rewrite_keeps_pending_offsets() {
    for (outcome, offset) in [(Outcome::Commit, 2), (Outcome::Abort, 1)] {
        let mut world = pending();
        for other in 0..12_000 {
            world.answer_to(commit_of("other", 0, identity("", -1), other));
        }
        world.pass_ms(1000);
        ends_with(&mut world, outcome, offset);
        assert!(world.truncations > 0);
    }
}
