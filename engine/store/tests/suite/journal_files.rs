//! The journal's files: their owner, their use by the next run, and a device of their own.

use highwater_base::disk::{BootDisk, DiskOperation};
use highwater_base::{ClusterId, DiskId, NodeId, Offset};
use highwater_store::journal::{self, Mismatch, Owner};
use highwater_store::{
    Barrier, LedgerImage, LogConfig, LogId, PartitionSpec, Quorum, StoreConfig, Superblock,
};

use crate::support::disk::{Keep, SimDisk};
use crate::support::{Batch, CLUSTER, World, spec};

fn config() -> StoreConfig {
    StoreConfig {
        journal_bytes: 4 << 20,
        ..StoreConfig::default()
    }
}

/// Appends records one at a time, and returns how many bytes were zeroed meanwhile.
fn produce(world: &mut World, log: LogId, count: usize) -> u64 {
    let mut zeros = 0;
    for _ in 0..count {
        world.append(log, &Batch::of(1, 10)).expect("room");
        world.end_turn();
        while let Some(request) = world.pending.first() {
            if let DiskOperation::Zero { len, .. } = request.operation {
                zeros += len;
            }
            world.execute(0);
        }
    }
    zeros
}

/// A log with three records, and a journal of which 2 MiB are zeroed.
fn warm(config: StoreConfig) -> (World, LogId) {
    let mut world = World::new(config);
    let log = world.create(spec(0, LogConfig::default()));
    assert_eq!(produce(&mut world, log, 3), 2 << 20);
    (world, log)
}

fn durable_writes(world: &World) -> Vec<bool> {
    let writes = world.pending.iter().filter_map(|it| match it.operation {
        DiskOperation::Write { durable, .. } => Some(durable),
        _ => None,
    });
    writes.collect()
}

#[test]
fn each_block_is_zeroed_once_until_the_size_changes() {
    let (mut world, _) = warm(config());
    for (run, (journal_mib, zeroed_mib)) in (0..).zip([(4, 2), (4, 0), (3, 3), (3, 0)]) {
        let config = StoreConfig {
            journal_bytes: journal_mib << 20,
            ..config()
        };
        let image = world.restart(config, Keep::Nothing);
        let (log, report) = world
            .recover(&image, spec(0, LogConfig::default()))
            .expect("it recovers");
        assert_eq!(report.end, Offset(3 + 300 * run));
        assert_eq!(produce(&mut world, log, 300), zeroed_mib << 20, "run {run}");
    }
}

#[test]
fn a_claim_voids_the_blocks_before_any_ledger_does() {
    let (World { mut disk, .. }, _) = warm(config());
    let ledgers = LedgerImage::read(&disk).expect("readable");
    let replayed = |disk: &mut SimDisk| journal::replay(disk, &ledgers).expect("writable").segments;
    assert_eq!(replayed(&mut disk), 1);

    let mut owner = Owner::read(&disk).expect("readable").expect("claimed");
    owner.run += 1;
    owner.claim(&mut disk, 1).expect("writable");
    assert_eq!(replayed(&mut disk), 0);
}

#[test]
fn only_the_own_journal_of_the_last_run_is_accepted() {
    let disk = &mut SimDisk::default();
    let mut superblock =
        Superblock::format(disk, CLUSTER, NodeId(1), DiskId([5; 16])).expect("room");
    let mut ledgers = LedgerImage::read(disk).expect("readable");
    let run = journal::begin_run(disk, &mut superblock, &mut ledgers, 1).expect("room");
    superblock.mark_serving(disk, run, 1).expect("room");

    let own = Owner::read(disk).expect("readable").expect("claimed");
    let other_node = Owner {
        node_id: NodeId(2),
        ..own
    };
    let other_cluster = Owner {
        cluster_id: ClusterId([9; 16]),
        ..own
    };
    for is_clean in [false, true] {
        let lost = if is_clean {
            Ok(())
        } else {
            Err(Mismatch::Lost { run })
        };
        let stored = Superblock::open(disk).expect("readable");
        for (owner, expected) in [
            (Some(own), Ok(())),
            (None, lost),
            (
                Some(Owner {
                    run: run - 1,
                    ..own
                }),
                lost,
            ),
            (
                Some(Owner {
                    run: run + 1,
                    ..own
                }),
                Err(Mismatch::Newer { run: run + 1 }),
            ),
            (Some(other_node), Err(Mismatch::Foreign(other_node))),
            (Some(other_cluster), Err(Mismatch::Foreign(other_cluster))),
        ] {
            disk.remove(journal::DIRECTORY).expect("writable");
            owner.inspect(|it| it.claim(disk, 1).expect("room"));
            let found = journal::find_mismatch(disk, &stored, &ledgers).expect("readable");
            assert_eq!(found, expected.err(), "{owner:?}");
        }

        assert_eq!(stored.journal_version == 0, is_clean);
        superblock.mark_clean(disk).expect("room");
    }
}

#[test]
fn the_journals_own_device_decides_how_it_is_written() {
    use Barrier::{DeviceFlush, WriteThrough};
    for (barrier, own, expected) in [
        (WriteThrough, None, vec![false; 16]),
        (WriteThrough, Some(DeviceFlush), vec![true; 2]),
        (DeviceFlush, Some(WriteThrough), vec![false; 16]),
    ] {
        let (mut world, log) = warm(StoreConfig {
            barrier,
            journal_barrier: own,
            ..config()
        });
        for _ in 0..20 {
            world.append(log, &Batch::of(1, 10)).expect("room");
            world.end_turn();
        }
        assert_eq!(durable_writes(&world), expected, "{barrier:?}, {own:?}");
    }
}

#[test]
fn writes_overlap_without_a_cache_even_if_each_is_its_own_barrier() {
    let (mut world, log) = warm(StoreConfig {
        barrier: Barrier::PerWrite,
        is_journal_uncached: true,
        ..config()
    });
    for _ in 0..20 {
        world.append(log, &Batch::of(1, 10)).expect("room");
        world.end_turn();
    }
    assert_eq!(durable_writes(&world), [true; 16]);
}

#[test]
fn a_flush_of_another_device_does_not_confirm_the_marks() {
    for journal_barrier in [None, Some(Barrier::DeviceFlush)] {
        let (mut world, log) = warm(StoreConfig {
            journal_barrier,
            ..config()
        });
        world.pass_ms(config().ledger_lag_ms);
        world.settle();
        produce(&mut world, log, 1);

        world.pass_ms(config().ledger_lag_ms);
        assert_eq!(
            durable_writes(&world).contains(&true),
            journal_barrier.is_some()
        );
    }
}

#[test]
fn an_essential_log_does_not_depend_on_another_device() {
    for quorum in [Quorum::OfOne, Quorum::OfSeveral] {
        let (mut world, _) = warm(StoreConfig {
            journal_barrier: Some(Barrier::PerWrite),
            ..config()
        });
        let log = world.create(PartitionSpec {
            quorum,
            ..spec(1, LogConfig::default())
        });
        world.store.set_essential(log);
        produce(&mut world, log, 5);
        assert_eq!(world.store.settled_end(log), Offset(5), "{quorum:?}");
    }
}

#[test]
fn a_copy_of_the_journal_that_is_older_than_the_marks_is_rejected() {
    let mut world = World::new(config());
    Superblock::format(&mut world.disk, CLUSTER, NodeId(1), DiskId([5; 16])).expect("room");
    world.restart(config(), Keep::All);
    let run = Owner::read(&world.disk)
        .expect("readable")
        .expect("claimed")
        .run;
    let mut superblock = Superblock::open(&world.disk).expect("readable");
    (
        superblock.journal_version,
        superblock.served_run,
        superblock.served_cores,
    ) = (2, run, 1);
    let log = world.create(spec(0, LogConfig::default()));

    let path = "journal/core-0";
    let produce_and_copy = |world: &mut World| {
        produce(world, log, 3);
        world.pass_ms(1_000);
        world.settle();
        let mut copy = Vec::new();
        world.disk.damage(path, |bytes| copy = bytes.to_vec());
        copy
    };
    let (older, newer) = (produce_and_copy(&mut world), produce_and_copy(&mut world));
    let corrupt: Vec<u8> = newer.iter().map(|byte| byte ^ 1).collect();

    let ledgers = LedgerImage::read(&world.disk).expect("readable");
    for (copy, expected) in [
        (older, Some(Mismatch::Lost { run })),
        (newer, None),
        (corrupt, None),
    ] {
        world
            .disk
            .damage(path, |bytes| bytes.copy_from_slice(&copy));
        let found = journal::find_mismatch(&world.disk, &superblock, &ledgers);
        assert_eq!(found.expect("readable"), expected);
    }
}
