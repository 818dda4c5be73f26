//! When files of segments get their names, and when they go.

use highwater_base::Offset;
use highwater_base::disk::DiskOperation;
use highwater_base::prng::Prng;
use highwater_base::volume::VolumeSpace;
use highwater_store::{LogConfig, LogId, StoreConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

fn world_with(config: LogConfig) -> (World, LogId) {
    let mut world = World::new(test_config());
    let log = world.create(spec(0, config));
    (world, log)
}

#[test]
fn the_segment_that_is_written_to_is_not_removed() {
    let config = LogConfig {
        segment_bytes: 64 << 10,
        retention_bytes: 1,
        ..LogConfig::default()
    };
    let (mut world, log) = world_with(config.clone());
    for round in 1..=5 {
        world.append(log, &Batch::of(1, 900)).expect("room");
        world.settle();
        match round % 2 {
            0 => world.pass_ms(2_000),
            _ => {
                let end = world.store.committed_end(log);
                world.store.delete_records(log, end).expect("in range");
            }
        }
        world.settle();
        assert_eq!(world.store.segments(log).count(), 1, "round {round}");
        let (start, end) = (world.store.log_start(log), world.store.log_end(log));
        assert_eq!(
            world.consume(log, start.0, 1 << 20).len() as i64,
            end.0 - start.0
        );
    }
    let image = world.restart(test_config(), Keep::Nothing);
    let (_, report) = world.recover(&image, spec(0, config)).expect("recovers");
    assert_eq!((report.end, report.segments), (Offset(5), 1));
}

/// The base offset in the name of a segment.
fn base_of(path: &str) -> Offset {
    let name = path.rsplit('/').next().expect("a name");
    Offset(name[..20].parse().expect("a base offset"))
}

/// A file without a batch that bore a segment's name would be damage to whoever verifies the log.
#[test]
fn a_prepared_file_is_named_behind_its_first_durable_batch() {
    let (mut world, log) = world_with(LogConfig {
        segment_bytes: 48 << 10,
        ..LogConfig::default()
    });
    let mut prng = Prng::new(1);
    let mut renames = 0;
    for _ in 0..600 {
        let _ = world.append(log, &Batch::of(1, 900));
        world.end_turn();
        world.execute_some(&mut prng, 2);
        for request in &world.pending {
            if let DiskOperation::Rename { to, .. } = &request.operation {
                renames += 1;
                assert!(world.store.committed_end(log) > base_of(to), "{to}");
            }
        }
    }
    assert!(renames > 5, "only {renames} renames");
}

#[test]
fn large_batches_skip_the_small_segments_within_the_allowance() {
    let segments = |preallocation_bytes: u64, batch_bytes: usize| {
        let mut config = test_config();
        config.preallocation_bytes = preallocation_bytes;
        let mut world = World::new(config);
        let log = world.create(spec(0, LogConfig::default()));
        for _ in 0..1_000_000 / batch_bytes {
            world.append(log, &Batch::of(1, batch_bytes)).expect("room");
            world.settle();
        }
        world.store.segments(log).count()
    };
    assert_eq!(segments(256 << 20, 50_000), 1);
    assert_eq!(segments(256 << 20, 10_000), 3);
    assert!(segments(0, 50_000) > 3);
}

/// The sizes of a log's segments after so many batches of 10 kB at this interval.
fn sizes_after(batches: usize, interval_ms: u64, free_bytes: u64) -> Vec<u64> {
    let config = StoreConfig {
        preallocation_bytes: 2 << 20,
        first_segment_bytes: 128 << 10,
        ..test_config()
    };
    config.volume.write(VolumeSpace {
        total_bytes: free_bytes,
        usable_bytes: free_bytes,
    });
    let mut world = World::new(config);
    let log = world.create(spec(0, LogConfig::default()));
    for _ in 0..batches {
        world.append(log, &Batch::of(1, 10_000)).expect("room");
        world.settle();
        world.pass_ms(interval_ms);
    }
    world.store.segments(log).map(|it| it.size_bytes).collect()
}

#[test]
fn a_young_log_sizes_its_segments_for_its_rate_and_the_free_space() {
    let fast = sizes_after(3000, 20, 100 << 30);
    assert!(fast.len() <= 4, "more than three rolls: {fast:?}");

    let slow = sizes_after(100, 2000, 100 << 30);
    assert!(slow.iter().all(|it| *it <= 2 << 20), "{slow:?}");

    let burst = sizes_after(30, 1, 100 << 30);
    assert!(burst.iter().all(|it| *it <= 2 << 20), "{burst:?}");

    let cramped = sizes_after(3000, 20, 64 << 20);
    assert!(cramped.iter().all(|it| *it <= 4 << 20), "{cramped:?}");
}
