//! Generations of a compacted log through crashes, missing files, retention and a full disk.

use highwater_base::disk::{BootDisk, DiskOperation, DiskRequest};
use highwater_base::prng::Prng;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{BatchHeader, Epoch, GenerationId, Offset};
use highwater_store::generation::{DraftState, GenerationWriter, generation_directory};
use highwater_store::{LedgerImage, LogConfig, LogId, PartitionSpec, Quorum, ScrubConfig};

use crate::support::disk::Keep;
use crate::support::{Batch, World, directory, spec, test_config};

/// Two of the batches fill a file.
fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 24 << 10,
        retention_ms: -1,
        ..LogConfig::default()
    }
}

fn batch() -> Batch {
    Batch::of(1, 9_000)
}

fn world_with(spec: PartitionSpec, batches: i32) -> (World, LogId) {
    let mut world = World::new(test_config());
    let log = world.create(spec);
    for sequence in 0..batches {
        world
            .append(log, &batch().by_producer(7, 0, sequence))
            .expect("room");
        world.settle();
    }
    (world, log)
}

fn id(base: i64) -> GenerationId {
    GenerationId {
        base: Offset(base),
        counter: base as u32,
        nonce: 1,
    }
}

/// Passes a draft in which all records survive to the store. Nothing is written yet.
fn draft(world: &mut World, log: LogId, base: i64) {
    let store = &mut world.store;
    let mut writer =
        GenerationWriter::begin(store, log, (id(base), Epoch(0)), 1 << 20).expect("room");
    for offset in 0..base {
        let mut bytes = batch().bytes();
        patch_offset_and_epoch(&mut bytes, Offset(offset), Epoch(0));
        writer.append(
            store,
            &BatchHeader::parse(&bytes).expect("it is valid"),
            &bytes,
        );
    }
    writer.finish(store, false);
}

fn write_draft(world: &mut World, log: LogId, base: i64) {
    draft(world, log, base);
    (0..20).for_each(|_| world.settle());
    assert_eq!(
        world.store.draft_state(log, id(base)),
        Some(DraftState::Ready)
    );
}

/// Executes one request, and adopts the draft as soon as it is ready.
fn step(world: &mut World, log: LogId, base: i64, prng: &mut Prng) {
    if world.store.draft_state(log, id(base)) == Some(DraftState::Ready) {
        assert!(world.store.adopt_draft(log));
    }
    world.end_turn();
    if !world.pending.is_empty() {
        world.execute(prng.below(world.pending.len() as u64) as usize);
    }
}

fn compact(world: &mut World, log: LogId, base: i64) {
    draft(world, log, base);
    let mut prng = Prng::new(1);
    (0..100).for_each(|_| step(world, log, base, &mut prng));
    assert_eq!(world.store.generation_id(log), Some(id(base)));
}

fn recover(world: &mut World, image: &LedgerImage) -> LogId {
    world
        .recover(image, spec(0, config()))
        .expect("it recovers")
        .0
}

fn restart(world: &mut World, keep: Keep) -> LogId {
    let image = world.restart(test_config(), keep);
    recover(world, &image)
}

fn offsets(world: &mut World, log: LogId) -> Vec<i64> {
    let batches = world.consume(log, world.store.log_start(log).0, 1 << 20);
    Vec::from_iter(batches.iter().map(|it| it.base_offset))
}

fn file(base: i64, name: &str) -> String {
    format!("{}/{name}", generation_directory(&directory(0), id(base)))
}

#[test]
fn a_crash_during_a_swap_loses_no_record() {
    for seed in 0..600 {
        let mut prng = Prng::new(seed);
        let (mut world, log) = world_with(spec(0, config()), 6);
        compact(&mut world, log, 3);
        world.outlast_removals();
        draft(&mut world, log, 6);
        for _ in 0..prng.below(30) {
            step(&mut world, log, 6, &mut prng);
        }
        if world.store.generation_id(log) == Some(id(6)) {
            assert!(world.disk.after_power_loss().exists(&file(6, "manifest")));
        } else {
            assert!(world.disk.exists(&file(3, "manifest")), "seed {seed}");
        }
        let keep = [Keep::All, Keep::Nothing, Keep::Marks, Keep::Some(seed)][seed as usize % 4];
        let image = world.crash_now(test_config(), keep, seed);
        recover(&mut world, &image);
        world.settle();
        let log = restart(&mut world, Keep::Nothing);
        assert_eq!(offsets(&mut world, log), [0, 1, 2, 3, 4, 5], "seed {seed}");
        assert_eq!(world.store.all_holes(log), [], "seed {seed}");
    }
}

#[test]
fn a_ready_draft_has_a_durable_manifest() {
    let (mut world, log) = world_with(spec(0, config()), 2);
    write_draft(&mut world, log, 2);
    assert!(world.disk.after_power_loss().exists(&file(2, "manifest")));
}

#[test]
fn the_former_generation_stays_until_the_mark_of_the_next_is_durable() {
    let (mut world, log) = world_with(spec(0, config()), 6);
    compact(&mut world, log, 3);
    world.outlast_removals();
    write_draft(&mut world, log, 6);
    assert!(world.store.adopt_draft(log));

    // The disk executes everything but the write of the mark.
    world.end_turn();
    let is_no_write = |it: &DiskRequest| !matches!(it.operation, DiskOperation::Write { .. });
    while let Some(at) = world.pending.iter().position(is_no_write) {
        world.execute(at);
    }
    assert_eq!(world.store.generation_id(log), Some(id(3)));
    assert!(world.disk.exists(&file(3, "manifest")));

    world.outlast_removals();
    assert_eq!(world.store.generation_id(log), Some(id(6)));
    assert!(!world.disk.exists(&file(3, "manifest")));
}

#[test]
fn a_draft_is_durable_when_it_is_ready() {
    let (mut world, log) = world_with(spec(0, config()), 2);
    write_draft(&mut world, log, 2);
    let path = file(2, "00000000000000000000-0.log");
    assert_eq!(
        world.disk.after_power_loss().written_blocks(&path),
        [0, 1, 2, 3, 4, 5]
    );
}

#[test]
fn a_generation_that_recovery_takes_without_marks_is_durable() {
    let (mut world, log) = world_with(spec(0, config()), 2);
    draft(&mut world, log, 2);
    let path = file(2, "00000000000000000000-0.log");
    while !world.disk.exists(&path) || world.disk.written_blocks(&path).len() < 6 {
        step(&mut world, log, 2, &mut Prng::new(1));
    }
    world.pending.clear();
    world.disk.crash(Keep::All);
    world.disk.remove("marks").expect("it is there");
    let log = restart(&mut world, Keep::All);
    assert_eq!(world.store.generation_id(log), Some(id(2)));
    assert_eq!(world.disk.after_power_loss().written_blocks(&path).len(), 6);
}

#[test]
fn the_base_must_be_committed() {
    let replicated = PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, config())
    };
    let (mut world, log) = world_with(replicated, 2);
    write_draft(&mut world, log, 2);
    for (committed, is_adopted) in [(1, false), (2, true)] {
        world
            .store
            .commit(log, Offset(committed), &mut world.events);
        assert_eq!(world.store.adopt_draft(log), is_adopted);
    }
}

#[test]
fn a_missing_first_file_is_a_hole_and_not_retention() {
    for (lost, end) in [
        (&["00000000000000000000-0.log"][..], 2),
        (&["00000000000000000000-0.log", "manifest"], 6),
    ] {
        let (mut world, log) = world_with(spec(0, config()), 6);
        compact(&mut world, log, 6);
        world.outlast_removals();
        for name in lost {
            world.disk.remove(&file(6, name)).expect("it is there");
        }
        let log = restart(&mut world, Keep::All);
        assert_eq!(world.store.log_start(log), Offset::ZERO);
        let holes = Vec::from_iter(world.store.all_holes(log).iter().map(|it| (it.from, it.to)));
        assert_eq!(holes, [(0, end)]);
    }
}

#[test]
fn retention_counts_the_generation_and_removes_it_first() {
    let limited = LogConfig {
        retention_bytes: 6 * 9_000,
        ..config()
    };
    let (mut world, log) = world_with(spec(0, limited), 6);
    compact(&mut world, log, 6);
    for _ in 0..2 {
        world.append(log, &batch()).expect("room");
        world.settle();
    }
    world.pass_ms(2_000);
    world.settle();
    assert_eq!(offsets(&mut world, log), [2, 3, 4, 5, 6, 7]);
}

#[test]
fn compacted_segments_wait_for_room_for_their_producer_snapshot() {
    let (mut world, log) = world_with(spec(0, config()), 1);
    write_draft(&mut world, log, 1);
    world.disk.is_exhausted = true;
    assert!(world.store.adopt_draft(log));
    // The generation has one segment.
    for (is_exhausted, segments) in [(true, 2), (false, 1)] {
        world.disk.is_exhausted = is_exhausted;
        for _ in 0..3 {
            world.settle();
            world.pass_ms(2_000);
        }
        assert_eq!(world.store.segments(log).count(), segments);
    }
}

/// After a restart the log continues in a segment whose end had a snapshot, and the base moves past that.
#[test]
fn a_producer_is_known_from_a_snapshot_inside_the_first_segment() {
    let (mut world, log) = world_with(spec(0, config()), 3);
    compact(&mut world, log, 2);
    world.outlast_removals();
    compact(&mut world, log, 3);
    let log = restart(&mut world, Keep::All);
    world.append(log, &Batch::of(1, 100)).expect("room");
    world.settle();
    draft(&mut world, log, 4);
    while world.store.generation_id(log) != Some(id(4)) {
        step(&mut world, log, 4, &mut Prng::new(1));
    }
    let log = restart(&mut world, Keep::Nothing);
    assert!(
        world
            .append(log, &batch().by_producer(7, 0, 0))
            .expect("it is known")
            .duplicate
    );
}

#[test]
fn a_scrub_continues_in_a_generation_that_is_reopened() {
    let (mut world, log) = world_with(spec(0, config()), 6);
    compact(&mut world, log, 6);
    world.outlast_removals();
    world
        .disk
        .flip(&file(6, "00000000000000000004-0.log"), 2, 1);
    world.store.set_scrub(ScrubConfig {
        bytes_per_second: 10_000,
        interval_ms: 0,
    });
    world.store.request_scrub(world.now.wall_ms);
    world.tick();
    let manifest = world
        .store
        .manifest(log, id(6))
        .expect("it has one")
        .clone();
    world
        .store
        .begin_draft(log, id(6), 0)
        .expect("a repair needs no room");
    world.store.finish_draft(log, manifest);
    world.settle();
    assert!(world.store.adopt_draft(log));
    while world.store.scrub_progress().passes == 0 {
        world.settle();
        world.pass_ms(1_000);
    }
    assert_eq!(world.store.all_holes(log).len(), 1);
}

#[test]
fn a_repair_does_not_forget_a_file_that_is_found_corrupt_meanwhile() {
    let (mut world, log) = world_with(spec(0, config()), 6);
    compact(&mut world, log, 6);
    world.outlast_removals();
    let manifest = world
        .store
        .manifest(log, id(6))
        .expect("it has one")
        .clone();
    let begun = world.store.begin_draft(log, id(6), 0);
    begun.expect("a repair needs no room");

    world
        .disk
        .flip(&file(6, "00000000000000000004-0.log"), 2, 1);
    world.store.set_scrub(ScrubConfig {
        bytes_per_second: 1 << 30,
        interval_ms: 0,
    });
    world.store.request_scrub(world.now.wall_ms);
    while world.store.scrub_progress().passes == 0 {
        world.pass_ms(1_000);
        world.settle();
    }
    assert!(world.store.needs_repair(log, Offset(4)));

    world.store.finish_draft(log, manifest);
    world.settle();
    assert!(world.store.adopt_draft(log));
    world.settle();
    assert!(!world.store.has_draft(log), "the repair has ended");
    assert!(world.store.needs_repair(log, Offset(4)));
}

#[test]
fn a_snapshot_is_dropped_when_the_batches_up_to_the_base_are_lost() {
    let (mut world, log) = world_with(spec(0, config()), 3);
    compact(&mut world, log, 2);
    world.outlast_removals();
    write_draft(&mut world, log, 3);
    world.disk.remove("marks").expect("it is there");
    let segment = format!("{}/{:020}-0.log", directory(0), 2);
    world.disk.damage(&segment, |bytes| bytes[4096..].fill(0));
    world.disk.remove("journal").expect("it is there");
    world
        .disk
        .remove(&generation_directory(&directory(0), id(2)))
        .expect("it is there");
    let log = restart(&mut world, Keep::All);
    assert_eq!(world.store.generation_id(log), Some(id(3)));
    assert_eq!(world.store.describe_producers(log), []);
}
