//! A wipe of the journal: what it removes, and that no crash during one loses a record.

use highwater_base::Offset;
use highwater_base::disk::DiskOperation;
use highwater_base::limits::BLOCK_BYTES;
use highwater_base::prng::Prng;
use highwater_store::journal::block;
use highwater_store::{LogConfig, LogId, StoreConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

const JOURNAL: &str = "journal/core-0";
/// The journal has 64 blocks.
const LAP_RECORDS: u64 = 64;

fn config() -> StoreConfig {
    StoreConfig {
        journal_logs_min: 1,
        ..test_config()
    }
}

/// Each record takes a block of the journal.
fn produce(world: &mut World, log: LogId, records: u64) {
    for _ in 0..records {
        world.append(log, &Batch::of(1, 100)).expect("room");
        world.settle();
    }
}

fn journalled(records: u64) -> (World, LogId) {
    let mut world = World::new(config());
    let log = world.create(spec(0, LogConfig::default()));
    world.tick();
    world.settle();
    produce(&mut world, log, records);
    assert!(entries_of(&world, 0) > 0);
    (world, log)
}

/// The entries of a partition anywhere in the journal's file.
fn entries_of(world: &World, partition: i32) -> usize {
    let file = &world.disk.after_power_loss().image()[JOURNAL];
    let blocks = file.chunks(BLOCK_BYTES).filter_map(block::decode);
    let entries = blocks.flat_map(|(_, entries)| entries);
    entries
        .filter(|entry| entry.segment.key.partition.0 == partition)
        .count()
}

fn is_wiped(world: &mut World) -> bool {
    world.store.wipe_journal_since(world.now, 0)
}

#[test]
fn a_wipe_leaves_no_earlier_block_in_any_lap() {
    for records in [3, LAP_RECORDS - 1, LAP_RECORDS, 2 * LAP_RECORDS + 5] {
        let (mut world, log) = journalled(records);
        assert!(!is_wiped(&mut world), "{records} records");
        world.settle();
        assert!(is_wiped(&mut world), "{records} records");
        assert_eq!(entries_of(&world, 0), 0, "{records} records");

        produce(&mut world, log, 1);
        assert_eq!(entries_of(&world, 0), 1, "the journal is used again");
    }
}

#[test]
fn a_wipe_removes_the_blocks_of_an_earlier_run() {
    let (mut world, _) = journalled(20);
    let image = world.restart(config(), Keep::All);
    let recovered = world.recover(&image, spec(0, LogConfig::default()));
    assert_eq!(recovered.expect("it recovers").1.end, Offset(20));
    assert!(entries_of(&world, 0) > 0);

    world.store.wipe_journal();
    world.shutdown();
    assert_eq!(entries_of(&world, 0), 0, "a clean stop waits for the wipe");
}

#[test]
fn a_dropped_log_leaves_the_journal_and_others_keep_their_records() {
    let (mut world, dropped) = journalled(5);
    let kept = world.create(spec(1, LogConfig::default()));
    produce(&mut world, kept, 5);
    world.drop_partition(dropped);
    (0..3).for_each(|_| world.settle());
    assert_eq!(entries_of(&world, 0), 0);

    let image = world.restart(config(), Keep::Nothing);
    let recovered = world.recover(&image, spec(1, LogConfig::default()));
    assert_eq!(recovered.expect("it recovers").1.end, Offset(5));
}

/// Appends go on while the disk takes its requests in any order, and zeros are often its slowest.
#[test]
fn no_power_loss_during_a_wipe_loses_an_acknowledged_record() {
    for seed in 0..400 {
        let mut prng = Prng::new(seed);
        let (mut world, log) = journalled(2 + prng.below(2 * LAP_RECORDS));
        for step in 0..prng.below(30) {
            if step == 0 || prng.below(10) == 0 {
                world.store.wipe_journal();
            }
            world.append(log, &Batch::of(1, 100)).expect("room");
            world.end_turn();

            let zeros = |world: &World| {
                let mut pending = world.pending.iter();
                pending.position(|it| matches!(it.operation, DiskOperation::Zero { .. }))
            };
            let delayed = zeros(&world).filter(|_| prng.below(3) > 0);
            let delayed = delayed.map(|at| world.pending.remove(at));
            world.execute_some(&mut prng, 4);
            world.pending.extend(delayed);
        }

        let acknowledged = world.store.committed_end(log);
        let image = world.crash_now(config(), Keep::Some(seed), seed);
        let recovered = world.recover(&image, spec(0, LogConfig::default()));
        let (_, report) = recovered.expect("it recovers");
        assert!(report.end >= acknowledged, "seed {seed}: {report:?}");
        assert_eq!(report.holes, [], "seed {seed}");
    }
}
