//! Holes at the log start, beside retention and deleted records.

use super::*;

#[test]
fn a_segment_does_not_expire_while_a_hole_hides_its_timestamps() {
    let (mut world, _, peer) = whole();
    for path in &segments(&world)[..2] {
        world.disk.damage(path, |bytes| bytes[BLOCK..].fill(0));
        let removed = world.disk.remove(&path.replace(".log", ".index"));
        removed.expect("it was written");
    }
    for path in world.disk.paths(&directory(0)) {
        // Otherwise recovery would trust the sealed segments.
        if path.ends_with(".producers") {
            world.disk.remove(&path).expect("it was written");
        }
    }
    world.disk.modified_ms = -2_000_000;
    let log = restart(&mut world, Keep::All);
    let age_ms = world.now.wall_ms - Batch::of(1, 10).timestamp;
    let config = LogConfig {
        retention_ms: age_ms + 1_000_000,
        ..replica().config
    };
    world.store.set_config(log, config);
    world.store.set_decides_retention(log, true);
    world.pass_ms(2_000);
    world.settle();
    assert_eq!(world.store.log_start(log), Offset(0));
    repair(&mut world, log, &peer, 7);
    assert_eq!(world.consume(log, 0, 10_000).len(), peer.len());
}

#[test]
fn a_hole_at_the_log_start_is_found_again_without_marks() {
    let (mut world, _, peer) = whole();
    world.disk.damage(&segments(&world)[0], |bytes| {
        bytes[BLOCK + 3 * BATCH_BYTES..].fill(0);
    });
    for path in world.disk.paths(&directory(0)) {
        // Otherwise recovery would trust the sealed segments.
        if !path.ends_with(".log") {
            world.disk.remove(&path).expect("it was written");
        }
    }
    let log = restart(&mut world, Keep::All);
    let deleted = world.store.delete_records(log, Offset(10));
    deleted.expect("it is committed");
    world.pass_ms(10_000);
    world.settle();
    let hole = world.store.holes(log)[0];
    assert_eq!(hole.from, 10);

    world.shutdown();
    world.disk.remove("marks").expect("removed");
    let log = restart(&mut world, Keep::All);
    assert!(world.store.log_start(log) <= Offset(10));
    assert_eq!(world.store.holes(log), [Hole { from: 6, ..hole }]);
    commit(&mut world, log, END);
    repair(&mut world, log, &peer, 7);
    assert_eq!(peer_of(&world, log), peer);
}

#[test]
fn a_corrupt_last_segment_at_the_log_start_is_repaired() {
    let (mut world, log, peer) = whole();
    let deleted = world.store.delete_records(log, Offset(END - 4));
    deleted.expect("it is committed");
    world.pass_ms(10_000);
    world.settle();
    let mut paths = segments(&world);
    paths.retain(|path| path.contains("/000"));
    let last = paths.last().expect("it has segments");
    world.disk.damage(last, |bytes| bytes[BLOCK..].fill(0));
    let log = restart(&mut world, Keep::All);
    let hole = Hole {
        from: END - 4,
        to: END,
    };
    assert_eq!(world.store.holes(log), [hole]);
    assert_eq!(world.store.first_offset(log), Offset(END - 4));
    repair(&mut world, log, &peer, 7);
    let first = world.store.first_offset(log);
    let read = world
        .store
        .read_for_replication(log, first, 1 << 20, &mut Vec::new());
    assert!(!matches!(read, Ok(it) if it.bytes == 0), "a gap at {first}");
    assert_eq!(world.consume(log, END - 4, 10_000).len(), 2);
}

#[test]
fn no_follower_is_reset_to_an_offset_that_may_lie_inside_a_batch() {
    let (mut world, log, peer) = whole();
    let deleted = world.store.delete_records(log, Offset(3));
    deleted.expect("it is committed");
    world.settle();
    world.disk.remove(&segments(&world)[0]).expect("removed");
    let log = restart(&mut world, Keep::All);
    let first = world.store.first_offset(log);
    assert_eq!(
        (first, world.store.export_producers(log, first)),
        (Offset(3), None)
    );
    repair(&mut world, log, &peer, 7);
    let first = world.store.first_offset(log);
    assert!(first == Offset(2) && world.store.export_producers(log, first).is_some());
}

#[test]
fn corrupt_batches_before_the_log_start_are_not_replicated() {
    let (mut world, log, _) = whole();
    let deleted = world.store.delete_records(log, Offset(10 * RECORDS));
    deleted.expect("it is committed");
    world.settle();
    let log = restart(&mut world, Keep::All);
    let path = segments(&world).swap_remove(0);
    world
        .disk
        .damage(&path, |bytes| bytes[BLOCK + 2 * BATCH_BYTES + 100] ^= 1);
    assert_eq!(world.store.first_offset(log), Offset(0));
    world.store.distrust(log, Offset(2 * RECORDS));
    world.settle();
    assert_eq!(world.store.holes(log), []);
    assert_eq!(world.store.first_offset(log), Offset(3 * RECORDS));
}

/// The log after the loss of its marks and of these segment files.
fn without_marks_and(lost: impl Fn(usize) -> bool) -> (World, LogId, Peer) {
    let (mut world, _, peer) = whole();
    world.shutdown();
    world.disk.remove("marks").expect("removed");
    for (at, path) in segments(&world).iter().enumerate() {
        if lost(at) {
            world.disk.remove(path).expect("removed");
        }
    }
    let log = restart(&mut world, Keep::All);
    commit(&mut world, log, END);
    (world, log, peer)
}

#[test]
fn a_replica_without_marks_does_not_take_lost_segments_for_deleted() {
    // The first epoch has two files, so that both epochs lose their beginning.
    for count in 1..=3 {
        let (mut world, log, peer) = without_marks_and(|at| at < count);
        assert_eq!(world.store.log_start(log), Offset(0));
        // The doubt outlasts the marks that this startup has written.
        world.shutdown();
        let log = restart(&mut world, Keep::All);
        commit(&mut world, log, END);
        assert_eq!(world.store.holes(log)[0].from, 0);
        repair(&mut world, log, &peer, 7);
        assert_eq!(peer_of(&world, log), peer);
        assert_eq!(
            world.store.epochs(log).last(),
            Some(&(Epoch(3), Offset(107 * RECORDS)))
        );
        check_whole(&mut world, log, &peer);
    }
}

#[test]
fn a_replica_without_marks_finds_the_beginning_of_an_epoch_in_a_lost_segment() {
    let (mut world, log, peer) = without_marks_and(|at| at == 2);
    repair(&mut world, log, &peer, 7);
    check_whole(&mut world, log, &peer);
}

#[test]
fn a_replica_without_marks_rejects_an_epoch_after_that_of_its_next_segment() {
    let (mut world, log, peer) = without_marks_and(|at| at == 0);
    let mut batch = peer[&0].clone();
    patch_offset_and_epoch(&mut batch, Offset(0), Epoch(3));
    let taken = world.store.repair(log, Offset(0), &batch);
    assert!(matches!(taken, Err(RepairError::Refused(_))), "{taken:?}");
}

#[test]
fn the_only_replica_takes_its_oldest_segment_for_the_log_start() {
    let (mut world, _, _) = whole();
    world.shutdown();
    world.disk.remove("marks").expect("removed");
    world.disk.remove(&segments(&world)[0]).expect("removed");
    let image = world.restart(test_config(), Keep::All);
    let alone = PartitionSpec {
        has_peers: false,
        ..replica()
    };
    let (log, report) = world.recover(&image, alone).expect("recovers");
    assert!(report.log_start > Offset(0) && world.store.holes(log).is_empty());
}

#[test]
fn a_repaired_log_expires_without_another_write() {
    let (mut world, _, peer) = whole();
    let last = segments(&world).pop().expect("it has segments");
    world.disk.damage(&last, |bytes| bytes[BLOCK + 100] ^= 1);
    let log = restart(&mut world, Keep::All);
    repair(&mut world, log, &peer, 7);
    let config = LogConfig {
        retention_ms: 1,
        ..replica().config
    };
    world.store.set_config(log, config);
    world.store.set_decides_retention(log, true);
    world.now.wall_ms += Batch::of(1, 10).timestamp.abs();
    world.pass_ms(5_000);
    world.settle();
    assert_eq!(world.store.log_start(log), Offset(END));
}

#[test]
fn a_hole_is_repaired_although_the_peers_have_removed_its_deleted_batches() {
    for start in [20 * RECORDS, 20 * RECORDS + 1] {
        let (mut world, log, mut peer) = whole();
        let deleted = world.store.delete_records(log, Offset(start));
        deleted.expect("it is committed");
        world.settle();
        world.disk.damage(&segments(&world)[0], |bytes| {
            bytes[BLOCK + 3 * BATCH_BYTES..BLOCK + 40 * BATCH_BYTES].fill(0);
        });
        for path in world.disk.paths(&directory(0)) {
            // Otherwise recovery would trust the sealed segments.
            if path.ends_with(".producers") {
                world.disk.remove(&path).expect("it was written");
            }
        }
        let log = restart(&mut world, Keep::All);
        let first = Offset(20 * RECORDS);
        peer.retain(|base, _| *base >= first.0);
        world.store.note_peer_start(log, first);

        let wanted = Offset(world.store.missing(log, Offset(0)).expect("a hole").from);
        assert!(wanted >= first, "no peer has {wanted}");
        commit(&mut world, log, END);
        let wrong = world.store.repair(log, wanted, &peer[&first.0]);
        assert!(matches!(wrong, Err(RepairError::Refused(_))), "{wrong:?}");
        repair(&mut world, log, &peer, 7);
        assert_eq!(world.store.first_offset(log), first);
        scrub(&mut world);
        assert_eq!(world.store.holes(log), []);
        assert_eq!(world.consume(log, start, 10_000).len(), peer.len());

        let log = restart(&mut world, Keep::All);
        scrub(&mut world);
        assert_eq!(world.store.holes(log), []);
        assert_eq!(world.consume(log, start, 10_000).len(), peer.len());
    }
}

#[test]
fn the_only_copy_of_a_corrupt_first_segment_stays_until_its_records_are_deleted() {
    let mut world = verification::world();
    let alone = || spec(0, LogConfig::default());
    let log = world.create(alone());
    for _ in 0..10 {
        world.append(log, &Batch::of(1, 1000)).expect("room");
    }
    world.settle();
    world.shutdown();
    let path = segments(&world).swap_remove(0);
    world
        .disk
        .damage(&path, |bytes| bytes.truncate(BLOCK + 100));
    let image = world.restart(test_config(), Keep::All);
    let (log, _) = world.recover(&image, alone()).expect("recovers");
    world.store.allow_appends_behind_holes(log);
    for (start, stays) in [(0, true), (5, true), (10, false)] {
        let deleted = world.store.delete_records(log, Offset(start));
        deleted.expect("it is committed");
        for _ in 0..3 {
            world.pass_ms(600_000);
            world.settle();
        }
        assert_eq!(segments(&world).contains(&path), stays, "from {start}");
    }
}

#[test]
fn a_replica_that_lost_its_directory_asks_for_the_producers_before_its_start() {
    for (start, lacks) in [(0, false), (20 * RECORDS, true)] {
        let (mut world, log, peer) = whole();
        let deleted = world.store.delete_records(log, Offset(start));
        deleted.expect("it is committed");
        world.settle();
        world.disk.remove(&directory(0)).expect("removed");

        let log = restart(&mut world, Keep::All);
        repair(&mut world, log, &peer, 7);
        assert_eq!(world.store.lacks_producers(log), lacks);
    }
}
