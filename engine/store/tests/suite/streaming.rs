//! Several writes of one log under way.

use highwater_base::Offset;
use highwater_store::{LogConfig, LogId, StoreConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec, test_config};

fn config() -> StoreConfig {
    StoreConfig {
        tail_cache_bytes: 64 << 20,
        first_segment_bytes: 16 << 20,
        ledger_lag_bytes: u64::MAX,
        ..test_config()
    }
}

/// A log of three large batches: the first is durable, and a write is under way for each of the others.
fn streaming() -> (World, LogId) {
    let mut world = World::new(config());
    let log = world.create(spec(0, LogConfig::default()));
    for number in 0..3 {
        world.append(log, &Batch::of(1, 200_000)).expect("room");
        world.end_turn();
        if number == 1 {
            world.execute(0);
        }
    }
    assert_eq!(
        (world.pending.len(), world.store.durable_end(log)),
        (2, Offset(1))
    );
    (world, log)
}

#[test]
fn a_write_counts_when_those_before_it_do() {
    let (mut world, log) = streaming();
    world.execute(1);
    assert_eq!(world.store.durable_end(log), Offset(1));
    let image = world.restart(config(), Keep::Nothing);
    let (_, report) = world
        .recover(&image, spec(0, LogConfig::default()))
        .expect("it recovers");
    assert_eq!(
        (report.end, report.torn, report.holes),
        (Offset(1), true, vec![])
    );
}

#[test]
fn a_batch_is_durable_with_its_last_block() {
    let (mut world, log) = streaming();
    for durable in 1..=3 {
        world.execute(0);
        assert_eq!(world.store.durable_end(log), Offset(durable));
    }
    assert!(world.pending.is_empty(), "nothing is zeroed");
}
