//! What readers hold never keeps appends from their memory.

use highwater_base::{BufferSlice, Offset};
use highwater_store::{AppendError, LogConfig, LogId, Lookup, StoreConfig};

use crate::support::{Batch, World, spec, test_config};

const CACHE_BYTES: usize = 1 << 20;
/// Each such batch takes a sixteenth of the cache.
const VALUE_BYTES: usize = 50_000;

fn world_with_logs(count: i32) -> (World, Vec<LogId>) {
    let mut world = World::new(StoreConfig {
        tail_cache_bytes: CACHE_BYTES,
        ..test_config()
    });
    let logs =
        Vec::from_iter((0..count).map(|index| world.create(spec(index, LogConfig::default()))));
    (world, logs)
}

/// Appends a batch, and waits until its segment has it.
fn append(world: &mut World, log: LogId) -> Result<(), AppendError> {
    world.append(log, &Batch::of(1, VALUE_BYTES))?;
    world.settle();
    Ok(())
}

fn first_batch(world: &mut World, log: LogId) -> BufferSlice {
    match world
        .store
        .read_batches(log, Offset::ZERO, 0, &mut Vec::new())
    {
        Lookup::Ready(bytes) => bytes,
        other => panic!("the batch is not in the cache: {other:?}"),
    }
}

#[test]
fn workers_that_keep_a_batch_of_each_log_leave_memory_for_appends() {
    let (mut world, logs) = world_with_logs(40);
    let mut held = Vec::new();
    for log in logs {
        append(&mut world, log).expect("producers go on");
        let bytes = first_batch(&mut world, log);
        held.extend(world.store.lend_found(log, &bytes).then_some(bytes));
        // The next window of such a log must not stay with the buffer that is held.
        append(&mut world, log).expect("producers go on");
    }
    assert!((1..=8).contains(&held.len()), "{} are held", held.len());
    assert!(world.store.take_shortage());
}

#[test]
fn a_store_reports_appends_that_keep_finding_no_memory() {
    let (mut world, logs) = world_with_logs(40);
    let mut leaked = Vec::new();
    while append(&mut world, logs[leaked.len()]).is_ok() {
        leaked.push(first_batch(&mut world, logs[leaked.len()]));
    }
    let log = logs[leaked.len()];
    assert!(!world.store.lacks_memory(world.now));

    for _ in 0..7 {
        world.pass_ms(500);
        assert_eq!(append(&mut world, log), Err(AppendError::NoMemory));
    }
    assert!(world.store.lacks_memory(world.now));

    leaked.clear();
    world.settle();
    append(&mut world, log).expect("the memory is back");
    assert!(!world.store.lacks_memory(world.now));
}
