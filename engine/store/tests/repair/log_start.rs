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
    // A write finalizes the sealed segments, and only finalized ones expire.
    world.append(log, &Batch::of(1, 10)).expect("room");
    world.settle();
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
fn a_corrupt_last_segment_stays_until_its_repair() {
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
    assert!(segments(&world).contains(last));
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
