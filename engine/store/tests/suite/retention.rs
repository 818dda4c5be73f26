//! When records go, and what their segments' ages are counted from.

use highwater_base::Offset;
use highwater_base::disk::BootDisk;
use highwater_base::prng::Prng;
use highwater_store::{LedgerImage, LogConfig, LogId, StoreConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

const INTERVAL_MS: u64 = 300_000;

/// Looked at as seldom as a node does by default.
fn world_with(config: LogConfig) -> (World, LogId) {
    let store = StoreConfig {
        retention_check_interval_ms: INTERVAL_MS,
        ..test_config()
    };
    let mut world = World::new(store);
    let log = world.create(spec(0, config));
    // The first look is at once.
    world.tick();
    (world, log)
}

fn append(world: &mut World, log: LogId, timestamp: i64) {
    let batch = Batch::of(1, 900).at(timestamp);
    world.append(log, &batch).expect("room");
    world.settle();
}

fn retained_for(retention_ms: i64) -> LogConfig {
    LogConfig {
        retention_ms,
        ..LogConfig::default()
    }
}

#[test]
fn records_with_old_times_stay_until_the_next_look_at_the_logs() {
    let (mut world, log) = world_with(retained_for(INTERVAL_MS as i64));
    append(&mut world, log, 0);
    for _ in 0..4 {
        world.pass_ms(INTERVAL_MS / 5);
        world.settle();
        append(&mut world, log, 0);
        assert_eq!(world.store.log_start(log), Offset(0));
        assert_eq!(world.store.segments(log).count(), 1, "it was not sealed");
    }
    world.pass_ms(INTERVAL_MS / 5);
    world.settle();
    assert_eq!(world.store.log_start(log), Offset(5));
    assert_eq!(world.store.segments(log).count(), 0);
}

/// A topic that keeps records for seconds is not asked to keep them for minutes.
#[test]
fn a_short_retention_is_kept_to_without_waiting_for_the_interval() {
    for timestamp in [-1, 0] {
        let (mut world, log) = world_with(retained_for(4000));
        let other = world.create(spec(1, retained_for(-1)));
        append(&mut world, log, timestamp);
        append(&mut world, other, timestamp);
        world.pass_ms(3999);
        world.settle();
        assert_eq!(world.store.log_start(log), Offset(0));
        world.pass_ms(4002);
        world.settle();
        assert_eq!(world.store.log_start(log), Offset(1));
        assert_eq!(world.store.log_start(other), Offset(0));
    }
}

#[test]
fn a_retention_that_is_made_shorter_makes_room_at_once() {
    let (mut world, log) = world_with(retained_for(-1));
    append(&mut world, log, 0);
    world
        .store
        .set_config(log, retained_for(INTERVAL_MS as i64));
    world.tick();
    world.settle();
    assert_eq!(world.store.log_start(log), Offset(1));
}

#[test]
fn records_without_a_time_go_by_the_last_append_to_their_segment() {
    for timestamp in [-1, -62_135_596_800_000] {
        let config = retained_for(2 * INTERVAL_MS as i64);
        let (mut world, log) = world_with(config.clone());
        append(&mut world, log, timestamp);
        world.pass_ms(INTERVAL_MS);
        append(&mut world, log, timestamp);
        world.pass_ms(INTERVAL_MS);
        world.settle();
        assert_eq!(world.store.log_start(log), Offset(0), "they are young");
        // Another process knows the age from the file.
        let image = world.restart(test_config(), Keep::All);
        let (log, _) = world.recover(&image, spec(0, config)).expect("recovers");
        world.tick();
        world.settle();
        assert_eq!(world.store.log_start(log), Offset(0), "they are young");
        world.pass_ms(2 * INTERVAL_MS + 1);
        world.settle();
        assert_eq!(world.store.log_start(log), Offset(2));
    }
}

#[test]
fn a_young_record_keeps_those_behind_it() {
    let config = LogConfig {
        segment_ms: 1000,
        ..retained_for(10 * INTERVAL_MS as i64)
    };
    let (mut world, log) = world_with(config);
    let young_ms = world.now.wall_ms + 20 * INTERVAL_MS as i64;
    append(&mut world, log, young_ms);
    append(&mut world, log, young_ms + 2000);
    assert_eq!(world.store.segments(log).count(), 2);
    append(&mut world, log, 5);
    world.pass_ms(12 * INTERVAL_MS);
    world.settle();
    assert_eq!(world.store.log_start(log), Offset(0));
    assert_eq!(world.store.segments(log).count(), 2);
}

#[test]
fn a_segment_is_closed_by_a_batch_that_is_younger_and_not_by_time() {
    let config = LogConfig {
        segment_ms: 1000,
        ..retained_for(-1)
    };
    let (mut world, log) = world_with(config);
    for timestamp in [5000, 6000, 100] {
        append(&mut world, log, timestamp);
        world.pass_ms(INTERVAL_MS);
        world.settle();
        assert_eq!(world.store.segments(log).count(), 1, "at {timestamp}");
    }
    append(&mut world, log, 6001);
    assert_eq!(world.store.segments(log).count(), 2);
    // Without a time in its first batch a segment's age is how long it has been open.
    append(&mut world, log, 9000);
    append(&mut world, log, -1);
    assert_eq!(world.store.segments(log).count(), 3);
}

#[test]
fn a_segment_whose_first_batch_has_no_time_is_closed_by_how_long_it_was_open() {
    let config = LogConfig {
        segment_ms: 1000,
        ..retained_for(-1)
    };
    let (mut world, log) = world_with(config);
    append(&mut world, log, -1);
    append(&mut world, log, 1 << 50);
    world.pass_ms(1000);
    append(&mut world, log, -1);
    assert_eq!(world.store.segments(log).count(), 1);
    world.pass_ms(1);
    append(&mut world, log, -1);
    assert_eq!(world.store.segments(log).count(), 2);
}

/// Found by the power-loss simulation: producers were known as of the segment that was left.
#[test]
fn a_segment_that_outlives_the_removal_of_all_says_nothing_of_the_log() {
    let config = LogConfig {
        segment_bytes: 48 << 10,
        ..retained_for(1000)
    };
    let (mut world, log) = world_with(config.clone());
    let batch = |sequence, bytes| Batch::of(1, bytes).by_producer(7, 0, sequence);
    for sequence in 0..12 {
        world.append(log, &batch(sequence, 9_000)).expect("room");
        world.settle();
    }
    let files = world.disk.contents();
    world.pass_ms(2 * INTERVAL_MS);
    world.outlast_removals();
    assert_eq!(world.store.segments(log).count(), 0);
    let paths = world.disk.paths("topics/");
    assert!(
        !paths.iter().any(|path| path.ends_with("-0.log")),
        "{paths:?}"
    );
    // The process was killed when one of the files was still there.
    let segments = files.keys().filter(|path| path.ends_with(".log"));
    for left in segments.filter(|path| path.starts_with("topics/")) {
        let (mut disk, now) = (world.disk.clone(), world.now);
        let bytes = files[left].bytes(0, files[left].size());
        disk.write_whole(left, &bytes).expect("written");
        let mut world = World::new(test_config());
        (world.disk, world.now) = (disk, now);
        for sequence in 12..15 {
            let image = world.restart(test_config(), Keep::All);
            let recovered = world.recover(&image, spec(0, config.clone()));
            let (log, report) = recovered.expect("recovers");
            let end = Offset(i64::from(sequence));
            assert_eq!((report.end, &report.holes[..]), (end, &[][..]), "{left}");
            assert_eq!(report.log_start, Offset(12));
            // It fits into what is left of any segment.
            let appended = world.append(log, &batch(sequence, 100));
            assert_eq!(appended.map(|it| it.base_offset), Ok(end), "{left}");
            world.settle();
        }
    }
}

/// Retention has taken the only batch, of which its producer may not have heard.
fn world_after_retention() -> (World, LogId, Batch) {
    let (mut world, log) = world_with(retained_for(1000));
    let batch = Batch::of(1, 9_000).by_producer(7, 0, 0);
    world.append(log, &batch).expect("room");
    world.settle();
    world.pass_ms(2 * INTERVAL_MS);
    world.settle();
    assert_eq!(world.store.segments(log).count(), 0);
    (world, log, batch)
}

/// Whether a batch that is sent again after a start is known for what it is.
fn is_known_after(
    world: &mut World,
    start: &LedgerImage,
    config: LogConfig,
    batch: &Batch,
) -> bool {
    let recovered = world.recover(start, spec(0, config));
    let (log, _) = recovered.expect("recovers");
    world.append(log, batch).expect("it is known").duplicate
}

/// Found by the simulated world: retention had taken the segment with a batch, the process was killed
/// before what is known of producers was saved, and the batch was stored again when it was sent again.
#[test]
fn who_resends_is_known_however_the_removal_of_segments_is_interrupted() {
    let batch = |sequence| Batch::of(1, 9_000).by_producer(7, 0, sequence);
    for seed in 0..600 {
        let mut prng = Prng::new(seed);
        let config = LogConfig {
            segment_bytes: 48 << 10,
            ..retained_for(1000)
        };
        let (mut world, log) = world_with(config.clone());
        let last = prng.below(12) as i32;
        for sequence in 0..=last {
            world.append(log, &batch(sequence)).expect("room");
            world.end_turn();
            while world.store.committed_end(log) <= Offset(i64::from(sequence)) {
                world.execute_some(&mut prng, 1);
            }
        }
        world.pass_ms(2 * INTERVAL_MS);
        for _ in 0..prng.below(60) {
            world.execute_some(&mut prng, 1);
            world.pass_ms(prng.below(300));
        }
        let image = world.restart(test_config(), Keep::All);
        let is_known = is_known_after(&mut world, &image, config, &batch(last));
        assert!(is_known, "seed {seed}");
    }
}

/// Found by the simulated world: a clean stop replaces the snapshot that knows what retention took by one
/// that reaches farther than the marks do yet.
#[test]
fn who_resends_is_known_when_a_clean_stop_is_killed() {
    for seed in 0..300 {
        let mut prng = Prng::new(seed);
        let (mut world, log, old) = world_after_retention();
        for sequence in 0..3 {
            let new = Batch::of(1, 100).by_producer(8, 0, sequence);
            world.append(log, &new).expect("room");
            world.settle();
        }
        world.begin_shutdown();
        for _ in 0..prng.below(12) {
            world.execute_some(&mut prng, 1);
        }
        let image = world.restart(test_config(), Keep::All);
        let is_known = is_known_after(&mut world, &image, retained_for(1000), &old);
        assert!(is_known, "seed {seed}");
    }
}

/// Found by the simulated world: retention had taken every batch, the file for the next one was there, and
/// a start removed that with the snapshot beside it, which alone knew the producers.
#[test]
fn who_resends_is_known_after_a_start_that_removes_an_empty_segment() {
    for seed in 0..300 {
        let mut prng = Prng::new(seed);
        let (mut world, log, old) = world_after_retention();
        let new = Batch::of(1, 100).by_producer(8, 0, 0);
        world.append(log, &new).expect("room");
        world.end_turn();
        for _ in 0..prng.below(4) {
            world.execute_some(&mut prng, 1);
        }
        for start in 0..3 {
            let image = world.crash_now(test_config(), Keep::Some(1), seed);
            let is_known = is_known_after(&mut world, &image, retained_for(1000), &old);
            assert!(is_known, "seed {seed}, start {start}");
        }
    }
}

/// The snapshot of producers that the last segment waits for finds no room either.
#[test]
fn retention_makes_room_on_a_full_disk() {
    let (mut world, log) = world_with(retained_for(1000));
    let batch = Batch::of(1, 9_000).by_producer(7, 0, 0);
    world.append(log, &batch).expect("room");
    world.settle();
    (world.disk.full, world.disk.is_exhausted) = (true, true);
    world.pass_ms(2 * INTERVAL_MS);
    world.settle();
    assert_eq!(world.store.segments(log).count(), 0);
}

#[test]
fn a_snapshot_that_found_no_room_is_written_later() {
    let (mut world, log) = world_with(retained_for(1000));
    let batch = Batch::of(1, 9_000).by_producer(7, 0, 0);
    world.append(log, &batch).expect("room");
    world.settle();
    for is_full in [true, false] {
        world.disk.is_exhausted = is_full;
        world.pass_ms(2 * INTERVAL_MS);
        world.settle();
        let paths = world.disk.paths("topics/");
        assert_eq!(paths.iter().any(|it| it.ends_with(".producers")), !is_full);
    }
    let image = world.crash_now(test_config(), Keep::Nothing, 0);
    assert!(is_known_after(
        &mut world,
        &image,
        retained_for(1000),
        &batch
    ));
}

/// The snapshot beside a segment that found no room is removed, and the segment before needs the same name.
#[test]
fn a_snapshot_is_not_written_while_its_name_is_being_removed() {
    let config = || LogConfig {
        segment_ms: 10,
        ..retained_for(-1)
    };
    for seed in 0..2_000 {
        let mut prng = Prng::new(seed);
        let (mut world, log) = world_with(config());
        let old = Batch::of(1, 100).by_producer(7, 0, 0);
        world.append(log, &old).expect("room");
        world.settle();
        world.pass_ms(100);
        world.disk.full = true;
        world
            .store
            .delete_records(log, Offset(1))
            .expect("it is committed");
        let _ = world.append(log, &Batch::of(1, 100).at(old.timestamp + 100));
        world.end_turn();
        while !world.pending.is_empty() {
            world.execute_some(&mut prng, 3);
            world.pass_ms(INTERVAL_MS * prng.below(2));
            world.end_turn();
        }
        let image = world.crash_now(test_config(), Keep::Nothing, seed);
        assert!(
            is_known_after(&mut world, &image, config(), &old),
            "seed {seed}"
        );
    }
}

#[test]
fn the_floor_outranks_retention_by_time_and_by_size() {
    for (retention_ms, retention_bytes) in [(1000, -1), (-1, 0)] {
        let (mut world, log) = world_with(LogConfig {
            retention_bytes,
            floor_ms: 3 * INTERVAL_MS as i64,
            segment_ms: 1000,
            ..retained_for(retention_ms)
        });
        let now_ms = world.now.wall_ms;
        append(&mut world, log, 0);
        append(&mut world, log, now_ms);

        world.pass_ms(2 * INTERVAL_MS);
        world.settle();
        assert_eq!(
            world.store.log_start(log),
            Offset(1),
            "only the old record expires"
        );

        world.pass_ms(2 * INTERVAL_MS);
        world.settle();
        assert_eq!(
            world.store.log_start(log),
            Offset(2),
            "the other one has aged"
        );
    }
}

#[test]
fn a_segment_that_only_a_future_timestamp_keeps_is_reported() {
    const RETENTION_MS: u64 = 4000;
    const HOUR_MS: u64 = 3_600_000;
    let (mut world, log) = world_with(retained_for(RETENTION_MS as i64));
    let kept = |world: &World| world.store.kept_by_future_timestamp(world.now, log);
    let ahead_ms = world.now.wall_ms + HOUR_MS as i64;
    append(&mut world, log, ahead_ms);
    assert_eq!(kept(&world), None, "it is too young to expire anyway");

    world.pass_ms(2 * RETENTION_MS);
    world.settle();
    assert_eq!(kept(&world), Some(Offset(1)));

    world.pass_ms(HOUR_MS);
    world.settle();
    assert_eq!(
        (kept(&world), world.store.log_start(log)),
        (None, Offset(1))
    );
}
