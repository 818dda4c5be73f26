//! A log that is one of several replicas: what is committed, who reads what, and what is never given up.

use highwater_base::{Epoch, Offset};
use highwater_store::{
    AppendError, LogConfig, LogId, PartitionSpec, Quorum, ReadError, ReadPiece, StoreConfig,
    StoreEvent,
};

use crate::support::disk::Keep;
use crate::support::{Batch, World, directory, spec, test_config};

fn replica_spec(config: LogConfig) -> PartitionSpec {
    PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, config)
    }
}

fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 64 << 10,
        ..LogConfig::default()
    }
}

fn replica(config: StoreConfig) -> (World, LogId) {
    let mut world = World::new(config);
    let log = world.create(replica_spec(small_segments()));
    (world, log)
}

fn commit(world: &mut World, log: LogId, upto: i64) {
    let mut events = Vec::new();
    world.store.commit(log, Offset(upto), &mut events);
    world.events.extend(events);
}

/// Bytes of batches that another replica is given from `offset` on.
fn replicated_bytes(world: &mut World, log: LogId, offset: i64) -> Result<usize, ReadError> {
    let mut pieces = Vec::new();
    let (store, from) = (&mut world.store, Offset(offset));
    let outcome = store.read_for_replication(log, from, 1 << 20, &mut pieces)?;
    assert_eq!(outcome.next_offset, store.log_end(log));
    Ok(outcome.bytes)
}

#[test]
fn consumers_read_what_is_committed_and_replicas_what_was_appended() {
    let (mut world, log) = replica(test_config());
    for _ in 0..3 {
        world.append(log, &Batch::of(2, 439)).expect("room");
    }
    // Nothing is on this disk yet. The other replicas are faster, and they are a quorum.
    assert_eq!(replicated_bytes(&mut world, log, 0), Ok(3 * 500));
    assert!(world.consume(log, 0, 10_000).is_empty());
    commit(&mut world, log, 5);
    assert_eq!(world.store.committed_end(log), Offset(4), "whole batches");
    assert_eq!(world.store.durable_end(log), Offset(0));
    assert_eq!(world.consume(log, 0, 10_000).len(), 2);
    world.settle();
    assert_eq!(world.store.durable_end(log), Offset(6));
    assert_eq!(
        world.consume(log, 0, 10_000).len(),
        2,
        "durable is not committed"
    );
    assert_eq!(replicated_bytes(&mut world, log, 4), Ok(500));
    let beyond = world.read(log, 6, 100, true).map(|_| ());
    let out_of_range = ReadError::OutOfRange {
        log_start: Offset(0),
        high_watermark: Offset(4),
    };
    assert_eq!(beyond, Err(out_of_range));
    assert_eq!(
        world.store.delete_records(log, Offset(5)),
        Err(out_of_range)
    );
}

#[test]
fn what_is_not_committed_outlives_retention_and_a_restart() {
    let (mut world, log) = replica(test_config());
    for at in 0..300 {
        world.append(log, &Batch::of(1, 900).at(at)).expect("room");
        world.settle();
    }
    commit(&mut world, log, 150);
    world.store.set_decides_retention(log, true);
    for _ in 0..5 {
        world.pass_ms(30 * 24 * 3600 * 1000);
        world.settle();
    }
    let start = world.store.log_start(log);
    assert!(start > Offset(0) && start <= Offset(150), "{start}");
    let image = world.restart(test_config(), Keep::Nothing);
    let (log, report) = world
        .recover(&image, replica_spec(small_segments()))
        .expect("recovers");
    assert_eq!((report.log_start, report.end), (start, Offset(300)));
    let committed = world.store.committed_end(log);
    assert!(
        start <= committed && committed <= Offset(150),
        "{committed}"
    );
    commit(&mut world, log, 300);
    assert_eq!(
        world.consume(log, start.0, 10_000).len() as i64,
        300 - start.0
    );
}

#[test]
fn a_follower_removes_an_active_segment_that_the_leader_has_expired() {
    const MONTH_MS: u64 = 30 * 24 * 3600 * 1000;
    let (mut world, log) = replica(test_config());
    for _ in 0..3 {
        world.append(log, &Batch::of(1, 900)).expect("room");
        world.settle();
    }
    commit(&mut world, log, 3);

    for (start, segments) in [(2, 1), (3, 0)] {
        world.store.follow_log_start(log, Offset(start));
        for _ in 0..3 {
            world.pass_ms(MONTH_MS);
            world.settle();
        }
        assert_eq!(world.store.log_start(log), Offset(start));
        assert_eq!(world.store.segments(log).count(), segments);
    }

    world.append(log, &Batch::of(1, 900)).expect("room");
    world.settle();
    let image = world.restart(test_config(), Keep::Nothing);
    let recovered = world.recover(&image, replica_spec(small_segments()));
    let (_, report) = recovered.expect("recovers");
    assert_eq!((report.log_start, report.end), (Offset(3), Offset(4)));
}

#[test]
fn a_full_disk_takes_nothing_back_that_other_replicas_may_have() {
    let (mut world, log) = replica(test_config());
    world.disk.full = true;
    let mut appended = 0;
    let refused = loop {
        match world.append(log, &Batch::of(1, 1000)) {
            Ok(done) => assert_eq!(done.base_offset, Offset(appended)),
            Err(error) => break error,
        }
        appended += 1;
        world.settle();
        world.pass_ms(600);
        assert!(appended < 1000, "a full disk is noticed");
    };
    assert_eq!(refused, AppendError::DiskFull);
    assert_eq!(world.store.log_end(log), Offset(appended));
    assert_eq!(
        replicated_bytes(&mut world, log, 0),
        Ok(appended as usize * 1061)
    );
    world.disk.full = false;
    for _ in 0..3 {
        world.pass_ms(600);
        world.settle();
    }
    assert_eq!(world.store.durable_end(log), Offset(appended));
    let discarded = |event: &StoreEvent| matches!(event, StoreEvent::Discarded { .. });
    assert!(!world.events.iter().any(discarded));
    let next = world
        .append(log, &Batch::of(1, 1000))
        .expect("there is room");
    assert_eq!(next.base_offset, Offset(appended));
}

#[test]
fn replicas_are_served_from_memory_when_slow_consumers_hold_their_share() {
    let (mut world, log) = replica(StoreConfig {
        tail_cache_bytes: 512 << 10,
        ..test_config()
    });
    let (mut held, mut from_memory) = (Vec::new(), 0);
    for at in 0..2000 {
        world
            .append(log, &Batch::of(1, 900))
            .expect("producers go on");
        world.settle();
        commit(&mut world, log, at + 1);
        let (store, from) = (&mut world.store, Offset(at));
        store
            .read(log, from, 10_000, true, &mut held)
            .expect("in range");
        let was_file = matches!(held.last(), Some(ReadPiece::File { .. }));
        let mut pieces = Vec::new();
        let read = store.read_for_replication(log, from, 10_000, &mut pieces);
        read.expect("in range");
        if was_file {
            assert!(matches!(pieces[0], ReadPiece::Memory(_)), "offset {at}");
            from_memory += 1;
        }
    }
    assert!(from_memory > 1000, "{from_memory}");
}

#[test]
fn an_epoch_without_records_is_durable_when_it_is_said_to_have_begun() {
    let (mut world, log) = replica(test_config());
    world.append(log, &Batch::of(1, 10)).expect("room");
    world.settle();
    world.lead(log, Epoch(5));
    world.settle();
    let begun = world.events.iter().filter_map(|event| match event {
        StoreEvent::EpochBegun { epoch, .. } => Some(*epoch),
        _ => None,
    });
    assert_eq!(begun.collect::<Vec<_>>(), [Epoch(0), Epoch(5)]);
    let image = world.restart(test_config(), Keep::Nothing);
    let recovered = world.recover(&image, replica_spec(small_segments()));
    let (log, _) = recovered.expect("recovers");
    let end = world.store.epoch_end(log, Epoch(5));
    assert_eq!(end, Some((Epoch(5), Offset(1))));
}

#[test]
fn a_log_is_quiet_when_all_of_it_is_durable() {
    let (mut world, log) = replica(test_config());
    world.lead(log, Epoch(3));
    world.append(log, &Batch::of(2, 5000)).expect("room");
    world.store.quiesce(log);
    let quiet = |world: &World| {
        let mut events = world.events.iter();
        events.any(|event| matches!(event, StoreEvent::Quiet { end: Offset(2), .. }))
    };
    world.end_turn();
    while world.store.durable_end(log) < Offset(2) {
        assert!(!quiet(&world));
        world.execute(0);
    }
    world.settle();
    world.pass_ms(1);
    assert!(quiet(&world));
}

/// Simulated cluster 1700: the partition came back, power was lost, and the node missed for ever what the
/// former log had.
#[test]
fn what_a_dropped_log_had_is_missed_by_none_that_takes_its_place() {
    for steps in 0.. {
        let (mut world, log) = replica(test_config());
        world.append(log, &Batch::of(2, 439)).expect("room");
        world.settle();
        // With it the ledger says how far the log is durable.
        world.lead(log, Epoch(5));
        world.settle();
        world.move_partition_away(log);
        world.end_turn();
        let (mut left, mut is_back) = (steps, false);
        while left > 0 && !world.pending.is_empty() {
            left -= 1;
            world.execute(0);
            if !is_back && !world.store.is_clearing(&directory(0)) {
                is_back = true;
                let log = world.create(replica_spec(small_segments()));
                world.append(log, &Batch::of(1, 10)).expect("room");
                world.end_turn();
            }
        }
        let image = world.restart(test_config(), Keep::Nothing);
        let recovered = world.recover(&image, replica_spec(small_segments()));
        let (_, report) = recovered.expect("recovers");
        assert_eq!(report.holes, [], "after {steps} requests");
        if left > 0 {
            assert!(is_back);
            return;
        }
    }
}

#[test]
fn a_delayed_removal_takes_no_file_of_a_log_that_has_come_back() {
    let (mut world, mut log) = replica(test_config());
    for is_back in [false, true] {
        for _ in 0..8 {
            world.append(log, &Batch::of(1, 30_000)).expect("room");
            world.settle();
        }
        world.store.commit(log, Offset(8), &mut Vec::new());
        world.settle();
        if !is_back {
            let deleted = world.store.delete_records(log, Offset(8));
            deleted.expect("it is committed");
            world.settle();
            world.move_partition_away(log);
            world.settle();
            log = world.create(replica_spec(small_segments()));
        }
    }
    let files = world.disk.paths(&directory(0));
    world.pass_ms(1_100);
    world.settle();
    assert_eq!(world.disk.paths(&directory(0)), files);
}

#[test]
fn a_log_that_is_moved_aside_twice_under_one_name_is_kept_twice() {
    let (mut world, mut log) = replica(test_config());
    let mut kept = Vec::new();
    for _ in 0..2 {
        world.append(log, &Batch::of(2, 439)).expect("room");
        world.settle();
        world.move_partition_away(log);
        world.pass_ms(1_100);
        world.settle();
        assert!(!world.store.is_clearing(&directory(0)));
        kept.push(world.disk.paths("aside").len());
        log = world.create(replica_spec(small_segments()));
    }
    assert!(0 < kept[0] && kept[0] < kept[1], "{kept:?}");
}

/// What broke: the partition came back, met its former files, and the process ended.
#[test]
fn nothing_takes_the_place_of_a_log_that_a_full_disk_could_not_move_aside() {
    let (mut world, log) = replica(test_config());
    world.append(log, &Batch::of(2, 439)).expect("room");
    world.settle();
    world.disk.full = true;
    world.move_partition_away(log);
    for is_full in [true, true, false] {
        world.disk.full = is_full;
        world.pass_ms(1_100);
        world.settle();
        assert_eq!(world.store.is_clearing(&directory(0)), is_full);
    }
    assert!(world.disk.paths(&directory(0)).is_empty());
    assert!(!world.disk.paths("aside").is_empty());
}

#[test]
fn a_replica_that_waits_for_room_does_not_keep_its_node_from_stopping() {
    let (mut world, log) = replica(test_config());
    world.disk.full = true;
    world
        .append(log, &Batch::of(1, 1000))
        .expect("nobody knows yet");
    world.settle();
    world.shutdown();
    assert_eq!(world.store.durable_end(log), Offset(0));
}
