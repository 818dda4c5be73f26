//! The read cache: what it keeps, what gives way, and what must leave it.

use highwater_base::buffer::memory::Pages;
use highwater_base::disk::DiskOperation;
use highwater_base::spare_memory::SpareMemory;
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_store::scrub::ScrubConfig;
use highwater_store::{
    BACKGROUND_LOOKUP, LogConfig, LogId, Lookup, PartitionSpec, Quorum, ReadError, ReadPiece,
    StoreConfig, StoreEvent,
};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

const MIB: usize = 1 << 20;
/// With its header, a batch takes about 1/128 MiB. It is just too long for a small append.
const VALUE_BYTES: usize = 8140;
const BATCHES_PER_MIB: usize = 128;

fn config() -> StoreConfig {
    StoreConfig {
        tail_cache_bytes: 4 * MIB,
        read_cache_bytes: 12 * MIB,
        ..test_config()
    }
}

fn fill(world: &mut World, log: LogId, mib: usize) {
    for _ in 0..mib * BATCHES_PER_MIB {
        world.append(log, &Batch::of(1, VALUE_BYTES)).expect("room");
        world.settle();
    }
    let mut events = Vec::new();
    if world.store.committed_end(log) < world.store.log_end(log) {
        world
            .store
            .commit(log, world.store.log_end(log), &mut events);
    }
}

/// Logs that are only on the disk.
fn cold(specs: &[PartitionSpec], mib: usize) -> (World, Vec<LogId>) {
    cold_with(&config(), specs, mib)
}

fn cold_with(config: &StoreConfig, specs: &[PartitionSpec], mib: usize) -> (World, Vec<LogId>) {
    let mut world = World::new(config.clone());
    for spec in specs {
        let log = world.create(spec.clone());
        fill(&mut world, log, mib);
    }
    world.shutdown();

    let image = world.restart(config.clone(), Keep::All);
    let recover = |spec: &PartitionSpec| world.recover(&image, spec.clone()).expect("recovers").0;
    let logs = specs.iter().map(recover).collect();
    (world, logs)
}

fn one_cold(config: LogConfig, mib: usize) -> (World, LogId) {
    let (world, logs) = cold(&[spec(0, config)], mib);
    (world, logs[0])
}

/// What one consumer has cost the device.
#[derive(Debug, Default, PartialEq)]
struct Cost {
    bytes: usize,
    /// How often it has had to wait.
    steps: usize,
}

/// Reads these logs in turn to their ends, all from memory. The device works only while nothing is ready.
fn consume(world: &mut World, logs: &[LogId]) -> Cost {
    let (mut offsets, mut cost) = (vec![Offset::ZERO; logs.len()], Cost::default());
    loop {
        let (mut pieces, mut waits) = (Vec::new(), false);
        for (log, offset) in logs.iter().zip(&mut offsets) {
            match world.store.read(*log, *offset, 64 << 10, true, &mut pieces) {
                Ok(outcome) => *offset = outcome.next_offset,
                Err(ReadError::Locating) => waits = true,
                Err(error) => panic!("{error}"),
            }
        }
        assert!(pieces.iter().all(|it| matches!(it, ReadPiece::Memory(_))));
        world.end_turn();
        if !pieces.is_empty() {
            continue;
        }
        if !waits {
            return cost;
        }

        cost.steps += 1;
        for _ in 0..world.pending.len() {
            if let DiskOperation::Read { len, .. } = world.pending[0].operation {
                cost.bytes += len;
            }
            world.execute(0);
        }
    }
}

#[test]
fn recent_records_beyond_the_tail_cache_need_no_device() {
    let mut world = World::new(config());
    let log = world.create(spec(0, LogConfig::default()));
    world.tick();
    fill(&mut world, log, 10);
    assert_eq!(consume(&mut world, &[log]), Cost::default());
}

#[test]
fn history_is_read_once_for_all_its_readers() {
    let specs = Vec::from_iter((0..6).map(|at| spec(at, LogConfig::default())));
    let (mut world, logs) = cold(&specs, 1);
    world.tick();

    // A chunk of this small cache has three batches, and takes the blocks around them too.
    let first = consume(&mut world, &logs);
    assert!(first.bytes < 6 * MIB * 5 / 4, "{first:?}");
    world.expire_chunks();
    assert_eq!(consume(&mut world, &logs), Cost::default());
}

#[test]
fn reading_ahead_grows_until_it_keeps_the_device_busy() {
    let (mut world, log) = one_cold(LogConfig::default(), 8);
    world.tick();
    world.read(log, 0, 1, true).expect("it is there");
    world.settle();
    assert!(
        world.store.history_bytes() <= 2 * (64 << 10),
        "one chunk is read ahead"
    );

    // Its 8 MiB are over 250 chunks, of which 16 can be in flight.
    let cost = consume(&mut world, &[log]);
    assert!(cost.steps < 40, "{cost:?}");
}

#[test]
fn a_cold_consumer_gets_four_mib_for_each_step_of_the_device() {
    let large = StoreConfig {
        tail_cache_bytes: 128 * MIB,
        read_cache_bytes: 512 * MIB,
        ..test_config()
    };
    for (partitions, mib) in [(1, 128), (16, 8)] {
        let specs = Vec::from_iter((0..partitions).map(|at| spec(at, LogConfig::default())));
        let (mut world, logs) = cold_with(&large, &specs, mib);
        world.tick();
        let cost = consume(&mut world, &logs);
        assert!(cost.steps <= 128 / 4, "{partitions} partitions: {cost:?}");
    }
}

/// Reads a log as a queue does, and returns how often that has needed the device.
fn scan(world: &mut World, log: LogId, ticket: u64) -> usize {
    let (mut next, mut reads) = (Offset::ZERO, 0);
    loop {
        let mut requests = Vec::new();
        let bytes = match world.store.read_batches(log, next, ticket, &mut requests) {
            Lookup::Empty => break,
            Lookup::Ready(bytes) => bytes,
            Lookup::Busy => panic!("nothing else is read"),
            Lookup::Pending => {
                reads += 1;
                world.pending.extend(requests);
                world.settle();
                let read = world.events.drain(..).find_map(|event| match event {
                    StoreEvent::LookupRead { result, .. } => result.ok(),
                    _ => None,
                });
                read.expect("it succeeds")
            }
        };
        assert!(world.store.lend_found(log, &bytes));

        let (mut rest, wanted) = (bytes.bytes(), next);
        while let Ok(header) = BatchHeader::parse(rest) {
            assert!(header.base_offset <= next.0 && header.verify_crc(rest).is_ok());
            (next, rest) = (
                next.max(header.next_offset()),
                &rest[header.total_bytes()..],
            );
        }
        assert!(next > wanted && rest.is_empty());
        world.end_turn();
    }
    assert_eq!(next, world.store.log_end(log));
    reads
}

#[test]
fn fetches_and_look_ups_share_what_they_have_read() {
    let (mut world, log) = one_cold(LogConfig::default(), 2);
    consume(&mut world, &[log]);
    assert_eq!(scan(&mut world, log, 1), 0);
    assert_eq!(scan(&mut world, log, BACKGROUND_LOOKUP), 0);

    let (mut world, log) = one_cold(LogConfig::default(), 2);
    assert!(scan(&mut world, log, 1) > 0);
    assert_eq!(scan(&mut world, log, 1), 0);
    assert_eq!(consume(&mut world, &[log]), Cost::default());
}

#[test]
fn the_small_chunks_of_look_ups_do_not_make_replays_read_again() {
    let (mut world, log) = one_cold(LogConfig::default(), 2);
    for offset in (0..2 * BATCHES_PER_MIB as i64).step_by(7) {
        let mut requests = Vec::new();
        world
            .store
            .find_offset(log, Offset(offset), 1, &mut requests);
        world.pending.extend(requests);
        world.settle();
    }
    world.events.clear();

    consume(&mut world, &[log]);
    world.expire_chunks();
    assert_eq!(consume(&mut world, &[log]), Cost::default());
}

#[test]
fn a_background_job_adds_nothing_to_the_history() {
    let (mut world, log) = one_cold(LogConfig::default(), 1);
    assert!(scan(&mut world, log, BACKGROUND_LOOKUP) > 0);
    assert_eq!(world.store.history_bytes(), 0);
}

#[test]
fn a_replay_leaves_half_of_the_cache_to_recent_records() {
    let (mut world, old) = one_cold(LogConfig::default(), 24);
    let live = world.create(spec(1, LogConfig::default()));
    world.tick();
    fill(&mut world, live, 4);

    consume(&mut world, &[old]);
    assert!(world.store.history_bytes() > 7 * MIB);
    assert_eq!(consume(&mut world, &[live]), Cost::default());

    // History that nobody reads again gives up its half too.
    fill(&mut world, live, 40);
    assert_eq!(world.store.history_bytes(), 0);
}

#[test]
fn the_cache_follows_the_spare_memory_of_the_host() {
    let spare = SpareMemory::default();
    let mut world = World::new(StoreConfig {
        spare_memory: spare.clone(),
        ..config()
    });
    let log = world.create(spec(0, LogConfig::default()));
    world.tick();
    fill(&mut world, log, 20);
    assert!(world.store.buffer_bytes() > 14 * MIB);

    spare.set_bytes_per_core(-100 << 20);
    world.pass_ms(250);
    assert!(
        world.store.buffer_bytes() > 11 * MIB,
        "one turn frees little"
    );
    (0..20).for_each(|_| world.pass_ms(1));
    fill(&mut world, log, 8);
    assert!(world.store.buffer_bytes() <= 4 * MIB);

    spare.set_bytes_per_core(100 << 20);
    world.pass_ms(250);
    fill(&mut world, log, 20);
    assert!(world.store.buffer_bytes() > 14 * MIB);
}

#[test]
fn the_cache_grows_gently_beside_small_appends() {
    let mut world = World::new(StoreConfig {
        read_cache_bytes: 64 * MIB,
        ..config()
    });
    let log = world.create(spec(0, LogConfig::default()));
    for _ in 0..3 {
        world.append(log, &Batch::of(1, 100)).expect("room");
        world.settle();
    }

    for (looks, allowed_mib) in [(1, 8), (4, 12), (100, 16)] {
        (0..looks).for_each(|_| world.pass_ms(250));
        fill(&mut world, log, 24);
        let bytes = world.store.buffer_bytes();
        assert!(
            (allowed_mib * MIB * 3 / 4..=allowed_mib * MIB).contains(&bytes),
            "{bytes}"
        );
    }
}

#[test]
fn the_cache_keeps_its_size_beside_small_appends_when_spliced_records_are_deleted() {
    let mut world = World::new(StoreConfig {
        read_cache_bytes: 64 * MIB,
        ..config()
    });
    let [spliced, later] = [0, 1].map(|at| world.create(spec(at, LogConfig::default())));
    world.tick();
    fill(&mut world, spliced, 40);
    world.pass_ms(250);

    for mib in 0..40 {
        let (offset, mut pieces) = (Offset(mib * BATCHES_PER_MIB as i64), Vec::new());
        let read = world.store.read(spliced, offset, MIB, true, &mut pieces);
        read.expect("it is cached");
        for piece in pieces {
            if let ReadPiece::Memory(slice) = piece
                && slice.pages() != Pages::Reused
            {
                slice.mark_spliced();
            }
        }
        world.end_turn();
    }
    world.drop_partition(spliced);
    world.settle();
    assert!(world.store.buffer_bytes() >= 40 * MIB);

    world.append(later, &Batch::of(1, 100)).expect("room");
    world.pass_ms(250);
    fill(&mut world, later, 36);
    assert_eq!(consume(&mut world, &[later]), Cost::default());
}

#[test]
fn a_topic_that_verifies_each_fetch_keeps_no_history() {
    let verified = LogConfig {
        verify_on_fetch: true,
        ..LogConfig::default()
    };
    let (mut world, log) = one_cold(verified, 1);
    let first = consume(&mut world, &[log]);
    world.expire_chunks();
    assert_eq!(world.store.history_bytes(), 0);
    assert!(consume(&mut world, &[log]).bytes >= MIB, "{first:?}");
}

#[test]
fn turning_verification_on_drops_the_cached_history() {
    let (mut world, log) = one_cold(LogConfig::default(), 1);
    consume(&mut world, &[log]);
    let verified = LogConfig {
        verify_on_fetch: true,
        ..LogConfig::default()
    };
    world.store.set_config(log, verified);
    assert!(consume(&mut world, &[log]).bytes >= MIB);
}

#[test]
fn evicted_history_comes_back_into_the_cache_also_after_a_scrub() {
    let (mut world, log) = one_cold(LogConfig::default(), 24);
    world.store.set_scrub(ScrubConfig {
        bytes_per_second: 1 << 40,
        interval_ms: 1 << 40,
    });
    world.store.request_scrub(world.now.wall_ms + 1);
    while world.store.scrub_progress().passes == 0 {
        world.pass_ms(1_100);
        world.settle();
    }

    for _ in 0..2 {
        assert!(consume(&mut world, &[log]).bytes > 8 * MIB);
    }
}

#[test]
fn a_fetch_that_is_wider_than_the_cache_does_not_load_its_chunks_again_and_again() {
    const LOGS: i32 = 40;
    let specs = Vec::from_iter((0..LOGS).map(|at| spec(at, LogConfig::default())));
    let mut world = World::new(config());
    for spec in &specs {
        let log = world.create(spec.clone());
        world.append(log, &Batch::of(1, 750_000)).expect("room");
        world.settle();
    }
    world.shutdown();
    let image = world.restart(config(), Keep::All);
    let recover = |spec: &PartitionSpec| world.recover(&image, spec.clone()).expect("recovers").0;
    let mut logs = Vec::from_iter(specs.iter().map(recover));

    // Only the first partition of a response may exceed its limit.
    let mut reads = 0;
    while !logs.is_empty() {
        let mut pieces = Vec::new();
        logs.retain(|log| {
            let is_first = pieces.is_empty();
            let read = world
                .store
                .read(*log, Offset::ZERO, 100_000, is_first, &mut pieces);
            !read.is_ok_and(|it| it.bytes > 0)
        });
        world.pass_ms(100);
        while !world.pending.is_empty() {
            let operation = &world.pending[0].operation;
            reads += i32::from(matches!(
                operation,
                DiskOperation::Read { len: 700_000.., .. }
            ));
            world.execute(0);
            world.end_turn();
        }
    }
    assert_eq!(reads, LOGS);
}

#[test]
fn history_goes_with_its_segments() {
    let segmented = LogConfig {
        segment_bytes: 256 << 10,
        ..LogConfig::default()
    };
    let (mut world, log) = one_cold(segmented, 2);
    consume(&mut world, &[log]);
    let whole = world.store.history_bytes();

    let half = Offset(BATCHES_PER_MIB as i64);
    world
        .store
        .delete_records(log, half)
        .expect("it is committed");
    world.outlast_removals();
    assert!((1..whole * 2 / 3).contains(&world.store.history_bytes()));

    world.drop_partition(log);
    world.settle();
    assert_eq!(world.store.history_bytes(), 0);
}

#[test]
fn a_truncation_drops_the_history_of_the_segment_that_it_cuts() {
    let replica = PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, LogConfig::default())
    };
    let mut world = World::new(config());
    let log = world.create(replica.clone());
    for _ in 0..8 {
        world.append(log, &Batch::of(1, VALUE_BYTES)).expect("room");
    }
    world.settle();
    world.shutdown();
    let image = world.restart(config(), Keep::All);
    let (log, _) = world.recover(&image, replica).expect("recovers");

    let read = world
        .store
        .read_for_replication(log, Offset(6), MIB, &mut Vec::new());
    assert_eq!(read, Err(ReadError::Locating));
    world.await_located();
    assert!(world.store.history_bytes() > 0);

    world.store.truncate(log, Offset(7), Epoch(0));
    (0..8).for_each(|_| world.settle());
    assert_eq!(world.store.log_end(log), Offset(7));
    assert_eq!(world.store.history_bytes(), 0);
}
