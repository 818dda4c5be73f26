//! Batches that are received into the tail cache.

use highwater_base::Epoch;
use highwater_base::buffer::{Claim, costs};
use highwater_base::prng::Prng;
use highwater_base::record_batch::{BatchHeader, patch_offset_and_epoch};
use highwater_store::{LogConfig, LogId, StoreConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, spec};

fn config() -> StoreConfig {
    StoreConfig {
        first_segment_bytes: 16 << 20,
        journal_bytes: 256 << 10,
        ..StoreConfig::default()
    }
}

fn started(config: StoreConfig) -> (World, LogId) {
    let mut world = World::new(config);
    let log = world.create(spec(0, LogConfig::default()));
    world.append(log, &Batch::of(1, 100)).expect("room");
    world.settle();
    (world, log)
}

/// Stamps it for the offset that is `ahead` of the log's end.
fn receive(world: &mut World, log: LogId, batch: &Batch, ahead: i64) -> Option<Claim> {
    let mut bytes = batch.bytes();
    patch_offset_and_epoch(&mut bytes, world.store.log_end(log).plus(ahead), Epoch(0));
    let mut claim = world.store.claim(log, bytes.len())?;
    claim.room().copy_from_slice(&bytes);
    claim.advance(bytes.len());
    Some(claim)
}

fn append(world: &mut World, log: LogId, claim: &Claim, time: Option<i64>) -> Option<u32> {
    let header = BatchHeader::parse(claim.bytes()).expect("a batch");
    world
        .store
        .append(log, world.now, &header, claim.bytes(), time)
        .ok()
        .map(|_| header.crc)
}

fn recovered(world: &mut World) -> Vec<BatchHeader> {
    world.settle();
    let image = world.restart(config(), Keep::Nothing);
    let (log, _) = world
        .recover(&image, spec(0, LogConfig::default()))
        .expect("it recovers");
    world.consume(log, 0, 1 << 20)
}

#[test]
fn a_single_writer_is_not_copied() {
    let (mut world, log) = started(config());
    let before = costs::copied_bytes();
    for _ in 0..30 {
        let claim = receive(&mut world, log, &Batch::of(1, 300_000), 0).expect("a claim");
        world.settle();
        append(&mut world, log, &claim, None);
    }
    assert!(costs::copied_bytes() - before < 300_000);
    assert_eq!(recovered(&mut world).len(), 31);
}

#[test]
fn a_batch_with_another_stamp_is_copied() {
    for (ahead, time) in [(1, None), (0, Some(1000))] {
        let (mut world, log) = started(config());
        let claim = receive(&mut world, log, &Batch::of(1, 100_000), ahead).expect("a claim");
        append(&mut world, log, &claim, time);
        let header = recovered(&mut world)[1];
        assert_eq!(
            (header.base_offset, header.attributes != 0),
            (1, time.is_some())
        );
    }
}

#[test]
fn a_window_for_another_position_is_not_adopted() {
    let (mut world, log) = started(config());
    let claim = receive(&mut world, log, &Batch::of(1, 100_000), 1).expect("a claim");
    world.append(log, &Batch::of(1, 100)).expect("room");
    append(&mut world, log, &claim, None);
    assert_eq!(recovered(&mut world).len(), 3);
}

#[test]
fn stalled_senders_leave_half_of_the_cache() {
    let (mut world, log) = started(config());
    let claims = Vec::from_iter((0..1000).filter_map(|_| world.store.claim(log, 1_000_000)));
    assert!((16..=32).contains(&claims.len()));
    world.append(log, &Batch::of(1, 1_000_000)).expect("room");
    drop(claims);
    world.settle();
    assert!(world.store.claim(log, 1_000_000).is_some());
}

#[test]
fn claims_that_race_with_appends_lose_nothing() {
    for seed in 0..200 {
        let mut prng = Prng::new(seed);
        let (mut world, log) = started(StoreConfig {
            large_write_bytes: 8 << 10,
            first_segment_bytes: 128 << 10,
            tail_cache_bytes: 1 << 20,
            ..config()
        });
        let (mut claims, mut crcs) = (Vec::new(), Vec::new());
        for seed in 0..60 {
            let batch = Batch {
                seed,
                ..Batch::of(1, prng.below(30_000) as usize)
            };
            match prng.below(12) {
                0 if world.append(log, &batch).is_ok() => {
                    crcs.push(BatchHeader::parse(&batch.bytes()).expect("a batch").crc)
                }
                1 => drop(claims.pop()),
                2..=5 => claims.extend(receive(&mut world, log, &batch, prng.below(5) as i64 / 4)),
                _ => crcs.extend(
                    claims
                        .pop()
                        .and_then(|it| append(&mut world, log, &it, None)),
                ),
            }
            world.end_turn();
            world.execute_some(&mut prng, 4);
        }
        let found = Vec::from_iter(recovered(&mut world)[1..].iter().map(|it| it.crc));
        assert_eq!(found, crcs, "seed {seed}");
    }
}
