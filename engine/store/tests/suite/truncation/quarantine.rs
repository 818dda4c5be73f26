//! Truncated bytes are copied to quarantine.

use highwater_base::disk::{BootDisk, DiskOperation};
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_store::{LogConfig, LogId, PartitionSpec, StoreConfig, StoreEvent};

use super::{Replica, config_of, recover, replica_spec, run_without_room};
use crate::support::disk::Keep;
use crate::support::{Batch, World, directory, spec};

const MINUTE_MS: u64 = 60_000;

/// A replica with so many records in several segments, none of them committed.
fn replica(records: i64) -> Replica {
    let mut replica = Replica::new(config_of(0));
    replica.begin_epoch(Epoch(1));
    for at in 0..records {
        assert!(replica.append(&Batch::of(1, 900).at(at)));
        replica.world.settle();
    }
    replica
}

fn copies(world: &World) -> Vec<String> {
    world.disk.paths("quarantine")
}

/// The offsets of the valid batches in all copies. `skipped` bytes at the front of the first one are torn.
fn copied_offsets(world: &World, mut skipped: usize) -> Vec<i64> {
    let mut offsets = Vec::new();
    for path in copies(world) {
        let mut bytes = vec![0; 64 << 10];
        let start = 4096 + std::mem::take(&mut skipped) as u64;
        world.disk.read(&path, start, &mut bytes).expect("readable");
        let mut rest = &bytes[..];
        while let Ok(header) = BatchHeader::parse(rest) {
            header.verify_crc(rest).expect("it is whole");
            offsets.push(header.base_offset);
            rest = &rest[header.total_bytes()..];
        }
    }
    offsets
}

/// The first offset of each copy that the host was told of, and whether it was written.
fn reported(world: &World) -> Vec<(i64, bool)> {
    let report = |event: &StoreEvent| match event {
        StoreEvent::Quarantined(copy) => Some((copy.0.from.0, copy.1.is_ok())),
        _ => None,
    };
    world.events.iter().filter_map(report).collect()
}

#[test]
fn a_follower_copies_what_it_truncates_before_it_is_gone_and_the_copy_expires() {
    let Replica { mut world, log, .. } = replica(40);
    world.store.truncate(log, Offset(10), Epoch(1));
    world.end_turn();
    while world.store.log_end(log) > Offset(10) {
        world.execute(0);
        world.end_turn();
    }
    assert_eq!(copied_offsets(&world, 0), (10..40).collect::<Vec<_>>());
    assert_eq!(reported(&world), [(10, true), (21, true)]);
    world.settle();
    let (mut restarted, ..) = recover(world.disk.clone(), 0, 1);
    restarted.store.find_truncated_bytes(&restarted.disk);
    for world in [&mut world, &mut restarted] {
        for (minutes, left) in [(59, 2), (2, 0)] {
            world.pass_ms(minutes * MINUTE_MS);
            world.settle();
            assert_eq!(copies(world).len(), left);
        }
    }
}

/// One bit is flipped in a record after the last mark, and whole segments follow.
#[test]
fn recovery_copies_the_tail_and_the_segments_that_it_cuts() {
    let mut world = World::new(StoreConfig {
        ledger_lag_ms: u64::from(u32::MAX),
        ..config_of(0)
    });
    let log = world.create(replica_spec());
    world.settle();
    for at in 0..40 {
        world.append(log, &Batch::of(1, 900).at(at)).expect("room");
        world.settle();
    }
    let mut disk = world.disk;
    disk.crash(Keep::All);
    let mut paths = disk.paths(&directory(0)).into_iter();
    let first = paths
        .find(|path| path.ends_with(".log"))
        .expect("a segment");
    disk.remove(&first.replace(".log", ".index"))
        .expect("removed");
    disk.damage(&first, |bytes| bytes[4096 + 10 * 961 + 100] ^= 1);
    for is_full in [false, true] {
        let (mut world, _, report) = recover(disk.clone(), 0, 1);
        assert_eq!((report.end, report.torn), (Offset(10), true));
        assert!(copies(&world).is_empty(), "startup takes no space for them");
        match is_full {
            true => run_without_room(&mut world),
            false => world.outlast_removals(),
        }
        assert_eq!(reported(&world), [(10, !is_full), (21, !is_full)]);
        if !is_full {
            assert_eq!(copied_offsets(&world, 961), (11..40).collect::<Vec<_>>());
        }
    }
}

#[test]
fn a_full_disk_does_not_block_a_truncation() {
    let Replica { mut world, log, .. } = replica(5);
    world.store.truncate(log, Offset(2), Epoch(1));
    run_without_room(&mut world);
    let has_ended = |event: &StoreEvent| matches!(event, StoreEvent::Truncated { .. });
    assert!(world.events.iter().any(has_ended));
    assert_eq!(
        (reported(&world), copies(&world)),
        (vec![(2, false)], vec![])
    );
}

fn logs(world: &mut World, count: i32, batch: &Batch) -> Vec<LogId> {
    let create = |partition| {
        let log = world.create(PartitionSpec {
            quorum: replica_spec().quorum,
            ..spec(partition, LogConfig::default())
        });
        world.append(log, batch).expect("room");
        world.settle();
        log
    };
    (0..count).map(create).collect()
}

#[test]
fn when_many_logs_are_truncated_few_wait_for_their_copies() {
    let mut world = World::new(config_of(0));
    for log in logs(&mut world, 50, &Batch::of(1, 100)) {
        world.store.truncate(log, Offset::ZERO, Epoch(0));
    }
    // The disk does everything but write copies.
    let is_copy = |operation: &DiskOperation| match operation {
        DiskOperation::WriteWhole { path, .. } => path.starts_with("quarantine"),
        _ => false,
    };
    world.end_turn();
    while let Some(at) = world.pending.iter().position(|it| !is_copy(&it.operation)) {
        world.execute(at);
        world.end_turn();
    }
    let has_ended = |event: &&StoreEvent| matches!(event, StoreEvent::Truncated { .. });
    let ended = world.events.iter().filter(has_ended).count();
    assert_eq!((ended, world.pending.len()), (46, 4));
    world.outlast_removals();
    assert_eq!(copies(&world).len(), 50);
}

#[test]
fn the_oldest_entry_makes_room_when_the_limit_is_reached() {
    let Replica { mut world, log, .. } = replica(5);
    let entry = |since_ms| {
        format!(
            "quarantine/{since_ms}-truncated-{}/orders/0/x",
            crate::support::TOPIC
        )
    };
    world
        .disk
        .create_zeroed(&entry(1), (256 << 20) - 8192)
        .expect("room");
    world.disk.create_zeroed(&entry(2), 4096).expect("room");
    world.store.find_truncated_bytes(&world.disk);
    world.store.truncate(log, Offset(2), Epoch(1));
    world.outlast_removals();
    let copies = copies(&world);
    assert!(
        copies.len() == 2 && copies.contains(&entry(2)),
        "{copies:?}"
    );
    assert_eq!(reported(&world), [(2, true)]);
}
