//! Replicas are compared by what they hold, however each has it in its files.

use highwater_base::{Digest, Offset};
use highwater_store::{Compared, LogConfig, LogId, PartitionSpec, Quorum, ScrubConfig, StoreEvent};

use crate::support::{Batch, World, spec, verification};

const BATCHES: u64 = 200;

/// A log with a batch for each of these seeds, all of it committed.
fn replica(segment_bytes: u64, seeds: impl Iterator<Item = u64>) -> (World, LogId) {
    let mut world = verification::world();
    let config = LogConfig {
        segment_bytes,
        ..LogConfig::default()
    };
    let log = world.create(PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, config)
    });
    for seed in seeds {
        let mut batch = Batch::of(1, 1000);
        batch.seed = seed;
        world.append(log, &batch).expect("room");
        world.settle();
    }
    world.store.commit(log, Offset(i64::MAX), &mut Vec::new());
    world.store.set_scrub(ScrubConfig {
        bytes_per_second: 1 << 40,
        interval_ms: 0,
    });
    (world, log)
}

fn pass_minutes(world: &mut World) {
    for _ in 0..300 {
        world.pass_ms(1_100);
        world.settle();
    }
}

/// What comes of a leader's digests at a follower with smaller segments, and those that differ.
fn compared_with(seeds: impl Iterator<Item = u64>) -> (Compared, Vec<Digest>) {
    let (mut leader, _) = replica(64 << 10, 0..BATCHES);
    leader.store.request_scrub(leader.now.wall_ms + 1);
    pass_minutes(&mut leader);
    let (mut follower, log) = replica(24 << 10, seeds);
    for event in &leader.events {
        if let StoreEvent::Digested { digest, .. } = event {
            follower.store.compare(follower.now, log, *digest);
        }
    }
    pass_minutes(&mut follower);
    let different = follower.events.iter().filter_map(|event| match event {
        StoreEvent::Differs { digest, .. } => Some(*digest),
        _ => None,
    });
    (follower.store.compared(), different.collect())
}

#[test]
fn equal_replicas_are_equal_in_other_segments() {
    let (compared, different) = compared_with(0..BATCHES);
    assert!(compared.equal > 3 && compared.skipped == 0, "{compared:?}");
    assert_eq!(different, []);
}

#[test]
fn another_batch_with_a_right_checksum_is_found() {
    for other in [0, 77, BATCHES - 1] {
        let (_, different) = compared_with((0..BATCHES).map(|at| at + u64::from(at == other)));
        let [digest] = different[..] else {
            panic!("{different:?}");
        };
        assert!((digest.from.0..digest.to.0).contains(&(other as i64)));
    }
}

#[test]
fn a_replica_that_is_behind_does_not_differ() {
    let (compared, different) = compared_with(0..BATCHES / 2);
    assert!(compared.equal > 0 && compared.skipped > 0, "{compared:?}");
    assert_eq!(different, []);
}
