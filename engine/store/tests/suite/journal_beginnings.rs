//! Segments that begin in the journal: one write acknowledges them, and a replay makes their files.

use highwater_base::disk::{BootDisk, DiskOperation};
use highwater_base::volume::VolumeSpace;
use highwater_base::{Epoch, Offset};
use highwater_store::{
    LogConfig, LogId, PartitionSpec, Quorum, RecoveryReport, StoreConfig, StoreEvent,
};

use crate::support::disk::Keep;
use crate::support::verification::verify;
use crate::support::{Batch, World, directory, spec};

const JOURNAL: &str = "journal/core-0";
const SEGMENT_MS: i64 = 60_000;

fn config() -> StoreConfig {
    let config = StoreConfig {
        journal_bytes: 1 << 20,
        ..StoreConfig::default()
    };
    config.volume.set_reserve_bytes(32 << 20);
    config
}

fn spec_of(partition: i32) -> PartitionSpec {
    let config = LogConfig {
        segment_bytes: 64 << 10,
        segment_ms: SEGMENT_MS,
        ..LogConfig::default()
    };
    spec(partition, config)
}

fn segment(base: i64) -> String {
    format!("{}/{base:020}-0.log", directory(0))
}

/// Logs without records.
fn new_logs<const N: usize>(config: StoreConfig) -> (World, [LogId; N]) {
    let mut world = World::new(config);
    world.disk.has_reserve = true;
    let logs = std::array::from_fn(|it| world.create(spec_of(it as i32)));
    world.tick();
    world.settle();
    (world, logs)
}

/// Completes the writes to files below `prefix` that are under way, and nothing else.
fn write_to(world: &mut World, prefix: &str) {
    world.end_turn();
    for at in (0..world.pending.len()).rev() {
        // The store names all files but those of the ledger.
        if let DiskOperation::Write { file, .. } = world.pending[at].operation
            && world
                .store
                .file_name(file)
                .map_or("marks", |it| &it.path)
                .starts_with(prefix)
        {
            world.execute(at);
        }
    }
}

/// Appends to each log, and returns for how many of them one step of the journal is enough.
fn in_one_step(world: &mut World, logs: &[LogId], batch: &Batch) -> usize {
    for log in logs {
        world.append(*log, batch).expect("room");
    }
    write_to(world, JOURNAL);
    let store = &world.store;
    logs.iter()
        .filter(|log| store.durable_end(**log) == store.log_end(**log))
        .count()
}

fn small() -> Batch {
    Batch::of(1, 100)
}

/// A batch that rolls a segment which has begun with a small one.
fn late() -> Batch {
    small().at(3 * SEGMENT_MS)
}

fn after_power_loss(world: &mut World) -> RecoveryReport {
    let image = world.restart(config(), Keep::Nothing);
    let (log, report) = world.recover(&image, spec_of(0)).expect("it recovers");
    assert_eq!(report.holes, []);
    let read = world.consume(log, report.log_start.0, 100_000);
    assert_eq!(report.log_start.plus(read.len() as i64), report.end);
    report
}

#[test]
fn first_records_and_new_epochs_take_one_step_beside_a_deletion() {
    let (mut world, [first, second, logs @ ..]) = new_logs::<66>(config());
    for (epoch, deleted) in [(Epoch(0), first), (Epoch(1), second)] {
        in_one_step(&mut world, &[deleted], &small());
        world.drop_partition(deleted);
        logs.iter().for_each(|log| world.lead(*log, epoch));
        assert_eq!(in_one_step(&mut world, &logs, &small()), 64, "{epoch}");
        world.settle();
    }
    assert_eq!(world.store.segments(logs[0]).count(), 2);
}

#[test]
fn a_roll_by_size_or_age_takes_one_step() {
    for (bytes, pause_ms) in [(8000, 0), (100, SEGMENT_MS)] {
        let (mut world, logs) = new_logs::<1>(config());
        for number in 0..40 {
            if number % 2 == 0 {
                world.settle();
            }
            let batch = Batch::of(1, bytes).at(number * pause_ms);
            assert_eq!(
                in_one_step(&mut world, &logs, &batch),
                1,
                "batch {number} of {bytes} bytes"
            );
        }
        assert!(world.store.segments(logs[0]).count() >= 5);
        assert_eq!(after_power_loss(&mut world).end, Offset(40));
    }
}

#[test]
fn a_replay_makes_a_file_that_is_missing_or_half_made() {
    for size_bytes in [None, Some(0), Some(4096), Some(64 << 10)] {
        let (mut world, logs) = new_logs::<1>(config());
        in_one_step(&mut world, &logs, &small());
        in_one_step(&mut world, &logs, &small());
        assert!(!world.disk.exists(&segment(0)));
        if let Some(size_bytes) = size_bytes {
            world
                .disk
                .create_zeroed(&segment(0), size_bytes)
                .expect("room");
        }

        assert_eq!(verify(&world.disk).1[0].records, 2, "{size_bytes:?}");
        let report = after_power_loss(&mut world);
        assert_eq!((report.end, report.set_aside), (Offset(2), vec![]));
    }
}

#[test]
fn a_replay_keeps_a_file_that_has_the_name() {
    let (mut world, logs) = new_logs::<1>(config());
    in_one_step(&mut world, &logs, &small());
    world
        .disk
        .write_whole(&segment(0), &[7; 4096])
        .expect("room");

    world.restart(config(), Keep::Nothing);
    assert_eq!(world.disk.image()[&segment(0)], [7; 4096]);
    assert!(
        world
            .disk
            .exists(&format!("{}/prepared-0.log", directory(0)))
    );
}

#[test]
fn a_replay_begins_no_segment_behind_a_torn_write() {
    let (mut world, [log]) = new_logs(config());
    in_one_step(&mut world, &[log], &small());
    world.settle();
    for batch in [small(), late()] {
        world.append(log, &batch).expect("room");
        world.end_turn();
    }
    // Only the second write of the journal arrives.
    world.pending.remove(0);
    write_to(&mut world, JOURNAL);

    world.restart(config(), Keep::Nothing);
    assert!(!world.disk.exists(&segment(2)));
    assert_eq!(after_power_loss(&mut world).end, Offset(1));
}

/// A log with two segments, whose beginnings another log keeps in the journal.
fn held_in_the_journal(quorum: Quorum) -> (World, LogId) {
    let mut world = World::new(config());
    let log = world.create(PartitionSpec {
        quorum,
        ..spec_of(0)
    });
    let other = world.create(spec_of(1));
    world.tick();
    for (to, batch) in [
        (other, small()),
        (other, small()),
        (log, small()),
        (log, late()),
    ] {
        world.settle();
        assert_eq!(in_one_step(&mut world, &[to], &batch), 1);
    }
    (world, log)
}

#[test]
fn a_replay_brings_back_no_deleted_segment() {
    let (mut world, log) = held_in_the_journal(Quorum::OfOne);
    world.settle();
    world
        .store
        .delete_records(log, Offset(1))
        .expect("in range");
    world.outlast_removals();
    assert!(!world.disk.exists(&segment(0)));

    world.restart(config(), Keep::Nothing);
    assert!(!world.disk.exists(&segment(0)));
}

#[test]
fn a_replay_brings_back_no_deleted_log_and_no_truncated_segment() {
    for is_deleted in [true, false] {
        let (mut world, log) = held_in_the_journal(Quorum::OfSeveral);
        match is_deleted {
            true => world.drop_partition(log),
            false => world.store.truncate(log, Offset(1), Epoch(0)),
        }
        (0..4).for_each(|_| world.settle());

        world.restart(config(), Keep::Nothing);
        assert_eq!(
            [0, 1].map(|base| world.disk.exists(&segment(base))),
            [!is_deleted, false]
        );
    }
}

#[test]
fn a_log_start_waits_for_the_file_that_it_lies_in() {
    let (mut world, [log]) = new_logs(config());
    in_one_step(&mut world, &[log, log], &small());
    world
        .store
        .delete_records(log, Offset(1))
        .expect("in range");
    write_to(&mut world, "marks");
    assert_eq!(after_power_loss(&mut world).end, Offset(2));
}

#[test]
fn an_owed_file_is_made_from_the_reserve_of_a_full_disk() {
    let (mut world, [log, other]) = new_logs(config());
    assert_eq!(in_one_step(&mut world, &[log], &small()), 1);
    world.disk.full = true;
    world.settle();

    assert_eq!(world.disk.allocated_bytes("topics"), 8192);
    assert_eq!(
        in_one_step(&mut world, &[other], &small()),
        0,
        "nothing more is owed"
    );
    world.shutdown();
    assert_eq!(after_power_loss(&mut world).end, Offset(1));
}

#[test]
fn without_any_space_the_journal_keeps_the_records() {
    for is_freed in [true, false] {
        let (mut world, [log]) = new_logs(config());
        in_one_step(&mut world, &[log], &small());
        (world.disk.full, world.disk.has_reserve) = (true, false);
        world.outlast_removals();
        assert!(world.append(log, &small()).is_err());
        assert_eq!(world.consume(log, 0, 1000).len(), 1);

        world.disk.full = !is_freed;
        world.outlast_removals();
        assert_eq!(world.store.lacks_room(), !is_freed);
        world.begin_shutdown();
        world.settle();
        match world.events.last() {
            Some(StoreEvent::ShutdownComplete) if is_freed => {}
            Some(StoreEvent::Fatal { .. }) if !is_freed => {}
            other => panic!("{other:?}"),
        }
        assert_eq!(after_power_loss(&mut world).end, Offset(1));
    }
}

#[test]
fn owed_files_take_a_quarter_of_the_reserve_at_most() {
    let config = config();
    // Each needs four blocks.
    config.volume.set_reserve_bytes(4 * 3 * (16 << 10));
    let (mut world, logs) = new_logs::<10>(config);
    assert_eq!(in_one_step(&mut world, &logs[..5], &small()), 3);
    assert_eq!(in_one_step(&mut world, &logs[..1], &Batch::of(1, 5000)), 0);

    world.settle();
    assert_eq!(in_one_step(&mut world, &logs[5..], &small()), 3);
}

#[test]
fn nothing_is_owed_on_a_nearly_full_disk() {
    let config = config();
    let (mut world, logs) = new_logs::<1>(config.clone());
    config.volume.write(VolumeSpace {
        total_bytes: 1 << 30,
        usable_bytes: 50 << 20,
    });
    assert_eq!(in_one_step(&mut world, &logs, &small()), 0);
}
