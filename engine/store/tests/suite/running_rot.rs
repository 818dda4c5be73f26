//! Corruption that appears on the device while the process that wrote the bytes is still running.

use highwater_base::batch_verifier::BatchVerifier;
use highwater_base::disk::DiskOperation;
use highwater_base::{Epoch, Offset};
use highwater_store::{
    LogConfig, LogId, PartitionSpec, Quorum, ReadError, ReadPiece, StoreConfig, StoreEvent,
};

use crate::support::{Batch, World, directory, spec, without_journal};

/// Twice as many as the tail cache holds.
const BATCHES: i64 = 512;
/// One block each, so batch `n` is block `n + 1` of the segment.
const BATCH_BYTES: usize = 4096;

fn filled(quorum: Quorum, committed: i64) -> (World, LogId) {
    let mut world = World::new(StoreConfig {
        first_segment_bytes: 4 << 20,
        ..without_journal()
    });
    let config = LogConfig {
        segment_bytes: 4 << 20,
        ..LogConfig::default()
    };
    let log = world.create(PartitionSpec {
        quorum,
        ..spec(0, config)
    });
    for _ in 0..BATCHES {
        let batch = Batch::of(1, BATCH_BYTES - 61);
        world.append(log, &batch).expect("room");
        world.settle();
    }
    if quorum == Quorum::OfSeveral {
        world.store.commit(log, Offset(committed), &mut Vec::new());
    }
    (world, log)
}

fn segment(world: &World) -> String {
    let paths = world.disk.paths(&directory(0));
    let is_segment = |path: &String| path.ends_with(".log") && !path.contains("prepared");
    paths.into_iter().find(is_segment).expect("a segment")
}

fn corrupt(world: &mut World, offset: i64, byte: usize) {
    world
        .disk
        .flip(&segment(world), offset as u64 + 1, byte * 8);
}

fn hole(offset: i64) -> ReadError {
    ReadError::Hole {
        from: Offset(offset),
        to: Offset(offset + 1),
    }
}

fn replicate(world: &mut World, log: LogId, offset: i64) -> Result<Vec<ReadPiece>, ReadError> {
    let mut pieces = Vec::new();
    loop {
        let store = &mut world.store;
        match store.read_for_replication(log, Offset(offset), BATCH_BYTES, &mut pieces) {
            Err(ReadError::Locating) => world.await_located(),
            result => return result.map(|_| pieces),
        }
    }
}

#[test]
fn bytes_that_this_process_wrote_are_verified_when_they_come_back() {
    let (mut world, log) = filled(Quorum::OfOne, BATCHES);
    corrupt(&mut world, 20, 2000);
    assert_eq!(world.read(log, 20, 1 << 20, true).err(), Some(hole(20)));
    let (before, _) = world.read(log, 19, 1 << 20, true).expect("intact");
    assert_eq!(before.next_offset, Offset(20));
    assert_eq!(world.consume(log, 21, 1 << 20).len() as i64, BATCHES - 21);
}

/// Byte 7 is in the base offset, 11 in the length and 15 in the epoch. The CRC covers none of them.
#[test]
fn a_range_that_was_verified_before_fails_at_its_sender_and_becomes_a_hole() {
    for byte in [7, 11, 15, 2000] {
        let (mut world, log) = filled(Quorum::OfOne, BATCHES);
        world.consume(log, 0, 1 << 20);
        world.expire_chunks();
        corrupt(&mut world, 20, byte);
        corrupt(&mut world, 100, byte);
        let mut pieces = Vec::new();
        let read = world.store.read(log, Offset(0), 200_000, true, &mut pieces);
        read.expect("the store has not noticed yet");
        let ReadPiece::File {
            file,
            offset,
            len,
            expected,
            ..
        } = pieces[0]
        else {
            panic!("a verified range goes out from its file");
        };
        let bytes = world.disk.file_bytes(file, offset, len);
        let failure = BatchVerifier::new(expected, len).update(&bytes);
        let at = failure.expect_err("the sender notices").at;
        assert_eq!(at, 20 * BATCH_BYTES, "byte {byte}");
        assert!(world.store.suspect(&segment(&world), offset + at as u64));
        for corrupt in [20, 100] {
            let read = world.read(log, corrupt, 1, true);
            assert_eq!(read.err(), Some(hole(corrupt)), "byte {byte}");
        }
    }
}

#[test]
fn the_first_read_for_a_replica_is_verified() {
    let (mut world, log) = filled(Quorum::OfSeveral, BATCHES);
    corrupt(&mut world, 20, 2000);
    assert_eq!(replicate(&mut world, log, 20).err(), Some(hole(20)));
}

#[test]
fn distrust_drops_copies_in_memory_and_verifies_the_device() {
    // In a verified chunk, in an older tail buffer, and in the append window.
    for offset in [20, BATCHES - 100, BATCHES - 1] {
        let (mut world, log) = filled(Quorum::OfSeveral, BATCHES);
        replicate(&mut world, log, offset).expect("intact");
        world.store.distrust(log, Offset(offset));
        let store = &mut world.store;
        let read = store.read_for_replication(log, Offset(offset), 1, &mut Vec::new());
        assert_eq!(read, Err(ReadError::Locating), "offset {offset}");
        replicate(&mut world, log, offset).expect("the device has it intact");

        corrupt(&mut world, offset, 2000);
        world.store.distrust(log, Offset(offset));
        world.settle();
        assert_eq!(replicate(&mut world, log, offset).err(), Some(hole(offset)));
    }
}

#[test]
fn distrust_ignores_offsets_that_the_log_does_not_have() {
    let (mut world, log) = filled(Quorum::OfSeveral, BATCHES);
    for offset in [i64::MIN, -1, BATCHES, i64::MAX] {
        world.store.distrust(log, Offset(offset));
    }
    world.end_turn();
    assert!(world.pending.is_empty());
}

#[test]
fn a_truncation_during_a_verifying_read_is_not_corruption() {
    let (mut world, log) = filled(Quorum::OfSeveral, 10);
    let store = &mut world.store;
    let read = store.read_for_replication(log, Offset(20), 1, &mut Vec::new());
    assert_eq!(read, Err(ReadError::Locating));
    world.end_turn();
    let is_read = |operation: &DiskOperation| matches!(operation, DiskOperation::Read { .. });
    let at = world.pending.iter().position(|it| is_read(&it.operation));
    let read = world.pending.remove(at.expect("a read"));
    world.store.truncate(log, Offset(15), Epoch(0));
    for _ in 0..5 {
        world.pass_ms(20);
        world.settle();
    }
    assert_eq!(world.store.log_end(log), Offset(15));
    world.pending.push(read);
    world.settle();
    let is_damage = |event: &StoreEvent| matches!(event, StoreEvent::Damaged { .. });
    assert!(!world.events.iter().any(is_damage));
}
