//! Holes are closed with what another replica has: whatever was damaged, in whatever order the disk works,
//! and wherever a crash comes in between.

mod gaps;
mod last_segment;
mod log_start;
mod markers;

use std::collections::BTreeMap;

use highwater_base::disk::BootDisk;
use highwater_base::prng::Prng;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_store::{
    AppendError, Hole, LedgerImage, LogConfig, LogId, PartitionSpec, Quorum, ReadError,
    RepairError, ScrubConfig, StoreEvent,
};

use crate::support::disk::Keep;
use crate::support::verification::{self, BLOCK, verify};
use crate::support::{Batch, World, directory, spec, test_config};

const BATCHES: i64 = 200;
const RECORDS: i64 = 2;
const END: i64 = BATCHES * RECORDS;
const BATCH_BYTES: usize = 61 + 1000;

/// Another replica: each batch by its first offset.
type Peer = BTreeMap<i64, Vec<u8>>;

fn replica() -> PartitionSpec {
    let config = LogConfig {
        segment_bytes: 64 << 10,
        ..LogConfig::default()
    };
    PartitionSpec {
        quorum: Quorum::OfSeveral,
        has_peers: true,
        ..spec(0, config)
    }
}

fn commit(world: &mut World, log: LogId, upto: i64) {
    let mut events = Vec::new();
    world.store.commit(log, Offset(upto), &mut events);
    world.events.extend(events);
}

/// A log of several segments in two epochs, all of it committed, and a replica that has the same.
fn whole() -> (World, LogId, Peer) {
    let mut world = verification::world();
    let log = world.create(replica());
    for at in 0..BATCHES {
        if at == BATCHES / 2 + 7 {
            world.lead(log, Epoch(3));
        }
        let mut batch = Batch::of(RECORDS as i32, 1000).by_producer(at % 5, 0, (at / 5 * 2) as i32);
        batch.seed = at as u64;
        world.append(log, &batch).expect("room");
        world.settle();
    }
    commit(&mut world, log, END);
    world.pass_ms(10_000);
    world.settle();
    let peer = peer_of(&world, log);
    (world, log, peer)
}

fn peer_of(world: &World, log: LogId) -> Peer {
    let mut peer = Peer::new();
    let mut keep = |header: &BatchHeader, bytes: &[u8]| {
        peer.insert(header.base_offset, bytes[..header.total_bytes()].to_vec());
    };
    let scanned = world.store.scan(&world.disk, log, Offset(0), &mut keep);
    scanned.expect("it is whole");
    peer
}

fn segments(world: &World) -> Vec<String> {
    let paths = world.disk.paths(&directory(0)).into_iter();
    paths.filter(|path| path.ends_with(".log")).collect()
}

fn restart(world: &mut World, keep: Keep) -> LogId {
    let image: LedgerImage = world.restart(test_config(), keep);
    let (log, _) = world.recover(&image, replica()).expect("recovers");
    log
}

/// Everything is read by the scrubber.
fn scrub(world: &mut World) {
    world.store.set_scrub(ScrubConfig {
        bytes_per_second: 1 << 40,
        interval_ms: 0,
    });
    let passes = world.store.scrub_progress().passes;
    world.store.request_scrub(world.now.wall_ms + 1);
    while world.store.scrub_progress().passes == passes {
        world.pass_ms(1_100);
        world.settle();
    }
}

/// What the peer sends: whole batches from the one that holds `from` on.
fn batches(peer: &Peer, from: Offset, count: usize) -> Vec<u8> {
    let from = peer.range(..=from.0).next_back().map_or(0, |it| *it.0);
    let batches = peer.range(from..).take(count);
    batches.flat_map(|(_, bytes)| bytes).copied().collect()
}

/// Closes all holes, some batches at a time.
fn repair(world: &mut World, log: LogId, peer: &Peer, count: usize) {
    let mut rounds = 0;
    while let Some(missing) = world.store.missing(log, Offset(0)) {
        rounds += 1;
        assert!(
            rounds <= 10 * BATCHES,
            "the repair of {missing:?} does not end"
        );
        let from = Offset(missing.from);
        let sent = batches(peer, from, count);
        let taken = world.store.repair(log, from, &sent);
        assert_eq!(taken, Ok(()), "{missing:?}");
        world.settle();
    }
    assert_eq!(world.store.holes(log), []);
}

/// The log has every batch, in memory and for whoever starts on it or looks at its files.
fn check_whole(world: &mut World, log: LogId, peer: &Peer) {
    let read = |world: &mut World, log| {
        let found = world.consume(log, 0, 10_000);
        found.iter().map(|it| it.base_offset).collect::<Vec<i64>>()
    };
    let all: Vec<i64> = peer.keys().copied().collect();
    assert_eq!(read(world, log), all);
    let appended = world.append(log, &Batch::of(1, 10));
    assert_eq!(appended.map(|it| it.base_offset), Ok(Offset(END)));
    world.settle();
    commit(world, log, END + 1);
    world.shutdown();
    let (found, _) = verify(&world.disk);
    assert!(found.damages().is_empty(), "{:#?}", found.findings);
    let log = restart(world, Keep::All);
    assert_eq!(world.store.holes(log), []);
    assert_eq!(read(world, log).len(), all.len() + 1);
}

#[test]
fn flipped_bits_are_put_right_in_the_file_that_has_them() {
    let (mut world, _, peer) = whole();
    let log = restart(&mut world, Keep::All);
    let path = segments(&world)[1].clone();
    let before = world.disk.image()[&path].clone();
    world.disk.damage(&path, |bytes| {
        for batch in [3, 4, 9] {
            bytes[BLOCK + batch * BATCH_BYTES + 100] ^= 1;
        }
    });
    scrub(&mut world);
    assert_eq!(world.store.holes(log).len(), 2);
    // The log goes on meanwhile: others have what is missing.
    world.append(log, &Batch::of(1, 10)).expect("it goes on");
    world.settle();
    repair(&mut world, log, &peer, 1);
    let repaired = |event: &&StoreEvent| matches!(event, StoreEvent::Repaired { .. });
    assert_eq!(world.events.iter().filter(repaired).count(), 3);
    assert!(world.disk.image()[&path] == before, "byte by byte");
    assert_eq!(world.consume(log, 0, 10_000).len(), peer.len());
}

#[test]
fn only_what_is_missing_is_taken() {
    let (mut world, log, peer) = whole();
    let path = segments(&world)[1].clone();
    let first = world.store.segments(log).nth(1).expect("several");
    let first = first.base_offset;
    world.disk.damage(&path, |bytes| bytes[BLOCK + 100] ^= 1);
    let log = restart(&mut world, Keep::All);
    scrub(&mut world);
    let hole = Hole {
        from: first.0,
        to: first.0 + RECORDS,
    };
    assert_eq!(world.store.missing(log, Offset(0)), Some(hole));
    let right = batches(&peer, first, 1);
    let patched = |at: usize, byte: u8| {
        let mut bytes = right.clone();
        bytes[at] = byte;
        bytes
    };
    let mut offer = |bytes: &[u8]| world.store.repair(log, first, bytes);
    let refused = |why| Err(RepairError::Refused(why));
    let no_batch = refused("no batch begins there");
    assert_eq!(offer(&[]), no_batch);
    assert_eq!(offer(&right[..50]), no_batch);
    let wrong_sum = refused("a checksum does not match");
    assert_eq!(offer(&right[..right.len() - 1]), wrong_sum);
    assert_eq!(offer(&patched(500, !right[500])), wrong_sum);
    let other_epoch = refused("they are of another epoch than this log had there");
    assert_eq!(offer(&patched(15, 3)), other_epoch);
    let later = batches(&peer, first.plus(RECORDS), 1);
    assert_eq!(offer(&later), refused("they begin at another offset"));
    // As many records, and less bytes: what follows would not be found any more.
    let mut short = Batch::of(RECORDS as i32, 900).bytes();
    patch_offset_and_epoch(&mut short, first, Epoch(0));
    assert_eq!(offer(&short), refused("they are longer or shorter"));
    let mut long = Batch::of(RECORDS as i32 + 1, 1000).bytes();
    patch_offset_and_epoch(&mut long, first, Epoch(0));
    assert_eq!(offer(&long), refused("they overlap existing batches"));
    assert_eq!(offer(&right), Ok(()));
    assert_eq!(offer(&right), Err(RepairError::Busy), "one at a time");
    world.settle();
    let taken = world.store.repair(log, first, &right);
    assert_eq!(taken, Err(RepairError::Outdated));
    check_whole(&mut world, log, &peer);
}

/// A log of ten batches, four of them committed, of which some are damaged; and its file as it was.
fn damaged_behind_the_committed_end(batches: &[usize]) -> (World, LogId, Vec<u8>) {
    let mut world = verification::world();
    let log = world.create(replica());
    for _ in 0..10 {
        world.append(log, &Batch::of(1, 1000)).expect("room");
        world.settle();
    }
    commit(&mut world, log, 4);
    world.pass_ms(10_000);
    world.settle();
    let path = segments(&world)[0].clone();
    let whole = world.disk.image()[&path].clone();
    world.disk.damage(&path, |bytes| {
        for batch in batches {
            bytes[BLOCK + batch * BATCH_BYTES + 100] ^= 1;
        }
    });
    let log = restart(&mut world, Keep::All);
    (world, log, whole)
}

/// A replica may have written them in an epoch that never committed them.
#[test]
fn what_is_not_committed_is_not_repaired() {
    let (mut world, log, whole) = damaged_behind_the_committed_end(&[5]);
    assert_eq!(world.store.holes(log), [Hole { from: 5, to: 6 }]);
    assert_eq!(world.store.committed_end(log), Offset(4));
    assert_eq!(world.store.missing(log, Offset(0)), None);
    let sent = &whole[BLOCK + 5 * BATCH_BYTES..][..BATCH_BYTES];
    let taken = world.store.repair(log, Offset(5), sent);
    assert_eq!(taken, Err(RepairError::Busy));
    commit(&mut world, log, 10);
    assert_eq!(world.store.repair(log, Offset(5), sent), Ok(()));
    world.settle();
    assert_eq!(world.consume(log, 0, 10_000).len(), 10);
}

/// The leader has less than this replica, and where its log ends nothing can be read here.
#[test]
fn a_log_is_cut_in_a_hole_and_repaired_up_to_there() {
    for to in [5, 6, 7, 8, 9] {
        let (mut world, log, whole) = damaged_behind_the_committed_end(&[6, 7]);
        world.store.truncate(log, Offset(to), Epoch(0));
        world.settle();
        let holes = [Hole {
            from: 6,
            to: to.min(8),
        }];
        let holes = &holes[..usize::from(to > 6)];
        assert_eq!(world.store.log_end(log), Offset(to));
        assert_eq!(world.store.holes(log), holes);
        let log = restart(&mut world, Keep::Nothing);
        assert_eq!(world.store.log_end(log), Offset(to));
        assert_eq!(world.store.holes(log), holes);
        commit(&mut world, log, to);
        if to > 6 {
            let sent = &whole[BLOCK + 6 * BATCH_BYTES..][..2 * BATCH_BYTES];
            assert_eq!(world.store.repair(log, Offset(6), sent), Ok(()));
            world.settle();
        }
        world.append(log, &Batch::of(1, 1000)).expect("room");
        world.settle();
        commit(&mut world, log, to + 1);
        assert_eq!(world.consume(log, 0, 10_000).len() as i64, to + 1);
        world.shutdown();
        let (found, _) = verify(&world.disk);
        assert!(found.damages().is_empty(), "{:#?}", found.findings);
    }
}

/// A file was put where this segment was. It may be the only copy of what is in it.
#[test]
fn nothing_is_written_to_a_file_that_is_another_segment() {
    let (mut world, _, peer) = whole();
    let log = restart(&mut world, Keep::All);
    let paths = segments(&world);
    let other = world.disk.image()[&paths[2]].clone();
    world
        .disk
        .damage(&paths[1], |bytes| bytes.clone_from(&other));
    scrub(&mut world);
    repair(&mut world, log, &peer, 7);
    let aside = format!("{}.superseded", paths[1]);
    assert!(world.disk.image().get(&aside) == Some(&other));
    check_whole(&mut world, log, &peer);
}

/// What broke: the repair of the segment in front of it went on over its offsets, and it kept its name.
#[test]
fn a_foreign_file_is_moved_aside_though_no_repair_needs_its_name() {
    let (mut world, _, peer) = whole();
    let paths = segments(&world);
    let other = world.disk.image()[&paths[3]].clone();
    world.disk.remove(&paths[0]).expect("it is there");
    world
        .disk
        .damage(&paths[1], |bytes| bytes.clone_from(&other));
    let log = restart(&mut world, Keep::All);
    repair(&mut world, log, &peer, 200);
    let aside = format!("{}.superseded", paths[1]);
    assert!(world.disk.image().get(&aside) == Some(&other));
    check_whole(&mut world, log, &peer);
}

/// What broke: the name for it was taken by the first, and the log could not be opened.
#[test]
fn one_foreign_file_after_the_other_is_moved_aside() {
    let (mut world, _, peer) = whole();
    let mut log = restart(&mut world, Keep::All);
    let paths = segments(&world);
    let other = world.disk.image()[&paths[2]].clone();
    for is_restarted in [false, false, true] {
        world
            .disk
            .damage(&paths[1], |bytes| bytes.clone_from(&other));
        match is_restarted {
            true => log = restart(&mut world, Keep::All),
            false => scrub(&mut world),
        }
        repair(&mut world, log, &peer, 7);
    }
    for number in ["", ".1", ".2"] {
        let aside = format!("{}{number}.superseded", paths[1]);
        assert!(world.disk.image().get(&aside) == Some(&other), "{aside}");
    }
    check_whole(&mut world, log, &peer);
}

/// What broke: nothing read them while the node ran, and nothing wrote them again.
#[test]
fn the_scrubber_replaces_damaged_files_beside_a_segment() {
    let (mut world, _, _) = whole();
    let before = world.disk.image();
    let [index, producers] =
        ["index", "producers"].map(|it| segments(&world)[1].replace("log", it));
    world.disk.damage(&index, |bytes| bytes.truncate(40));
    world.disk.damage(&producers, |bytes| bytes[30] ^= 1);
    scrub(&mut world);
    let told = world.events.iter().filter_map(|event| match event {
        StoreEvent::DamagedSidecar { path } => Some(path),
        _ => None,
    });
    assert_eq!(told.collect::<Vec<_>>(), [&index, &producers]);
    assert_eq!(world.disk.image()[&index], before[&index]);
    assert!(!world.disk.image().contains_key(&producers));
}

/// What broke: a start wrote the other half, and `log verify` went on finding damage.
#[test]
fn a_start_mends_the_copy_of_the_ledger_that_it_has_read() {
    let harms: [fn(&mut Vec<u8>); 2] = [
        |bytes| bytes[BLOCK + 9] ^= 1,
        |bytes| bytes.truncate(BLOCK + 9),
    ];
    for harm in harms {
        let (mut world, _, _) = whole();
        let block =
            |world: &World| world.disk.image()["marks/core-0-0a"][BLOCK..][..BLOCK].to_vec();
        let before = block(&world);
        world.disk.damage("marks/core-0-0a", harm);
        restart(&mut world, Keep::All);
        assert!(block(&world) == before);
    }
}

#[test]
fn what_no_replica_has_stops_the_log_until_one_has_it() {
    let (mut world, _, peer) = whole();
    let path = segments(&world)[0].clone();
    world.disk.damage(&path, |bytes| bytes[BLOCK + 100] ^= 1);
    let log = restart(&mut world, Keep::All);
    scrub(&mut world);
    world.store.set_lost(log, true);
    let refused = world.append(log, &Batch::of(1, 10));
    assert_eq!(refused, Err(AppendError::Offline));
    let hole = ReadError::Hole {
        from: Offset(0),
        to: Offset(RECORDS),
    };
    assert_eq!(world.read(log, 0, 100, true).map(|_| ()), Err(hole));
    repair(&mut world, log, &peer, 1);
    check_whole(&mut world, log, &peer);
}

/// Damages a file in one of the ways in which files are.
fn damage(world: &mut World, path: &str, prng: &mut Prng) {
    let image = world.disk.image();
    let bytes = image.get(path).map_or(&[][..], Vec::as_slice);
    let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else {
        return;
    };
    let at = prng.below(last as u64 + 1) as usize;
    match prng.below(9) {
        0..3 => world
            .disk
            .damage(path, |bytes| bytes[at] ^= 1 << prng.below(8)),
        3 => world.disk.damage(path, |bytes| {
            let to = (at + 40_000).min(bytes.len());
            bytes[at..to].fill(0);
        }),
        4 => world
            .disk
            .damage(path, |bytes| bytes.truncate(at - at % BLOCK)),
        5 => world.disk.damage(path, Vec::clear),
        6..8 => {
            let paths = segments(world);
            let other = &image[&paths[prng.below(paths.len() as u64) as usize]];
            world.disk.damage(path, |bytes| bytes.clone_from(other));
        }
        _ => world.disk.remove(path).expect("it is there"),
    }
}

#[test]
fn any_damage_is_repaired_whenever_the_power_fails() {
    for seed in 0..200 {
        let mut prng = Prng::new(seed);
        let (mut world, _, peer) = whole();
        let paths = segments(&world);
        for _ in 0..1 + prng.below(4) {
            let path = &paths[prng.below(paths.len() as u64) as usize];
            damage(&mut world, path, &mut prng);
        }
        let mut log = restart(&mut world, Keep::All);
        commit(&mut world, log, END);
        scrub(&mut world);
        let mut crashes = prng.below(4);
        while let Some(missing) = world.store.missing(log, Offset(0)) {
            let from = Offset(missing.from);
            let sent = batches(&peer, from, 1 + prng.below(20) as usize);
            let taken = world.store.repair(log, from, &sent);
            assert_eq!(taken, Ok(()), "seed {seed}: {missing:?}");
            if crashes > 0 && prng.chance(1, 4) {
                crashes -= 1;
                world.end_turn();
                world.execute_some(&mut prng, 4);
                world.crash_disk(Keep::Some(prng.next_u64()), &mut prng);
                log = restart(&mut world, Keep::All);
                commit(&mut world, log, END);
            }
            world.settle();
            if world.store.missing(log, Offset(0)).is_none() {
                // A start does not look at segments whose index fits.
                scrub(&mut world);
            }
        }
        assert_eq!(world.store.holes(log), [], "seed {seed}");
        check_whole(&mut world, log, &peer);
    }
}

/// The cut took a position of the second segment for one of the first, and emptied that.
#[test]
fn a_cut_beside_a_hole_between_two_segments_keeps_what_is_in_front() {
    for (segment, damaged, to) in [(0, 4..5, 5), (1, 0..2, 6), (0, 3..5, 4)] {
        let mut world = verification::world();
        let log = world.create(replica());
        for at in 0..14 {
            if at == 5 {
                world.lead(log, Epoch(3));
            }
            world.append(log, &Batch::of(1, 1000)).expect("room");
            world.settle();
        }
        commit(&mut world, log, 2);
        world.pass_ms(10_000);
        world.settle();
        let peer = peer_of(&world, log);
        let path = segments(&world)[segment].clone();
        world.disk.damage(&path, |bytes| {
            damaged.for_each(|at| bytes[BLOCK + at * BATCH_BYTES + 100] ^= 1)
        });
        let log = restart(&mut world, Keep::All);
        world.store.truncate(log, Offset(to), Epoch(3));
        // Each of its two marks takes a turn.
        world.settle();
        world.settle();
        commit(&mut world, log, to);
        repair(&mut world, log, &peer, 10);
        assert_eq!(world.consume(log, 0, 10_000).len() as i64, to);
        let log = restart(&mut world, Keep::All);
        assert_eq!(
            (world.store.holes(log), world.store.log_end(log)),
            (&[][..], Offset(to))
        );
    }
}

#[test]
fn a_repair_ends_when_retention_has_taken_its_segment() {
    let (mut world, _, peer) = whole();
    let path = segments(&world)[0].clone();
    world.disk.damage(&path, |bytes| bytes[BLOCK + 100] ^= 1);
    let log = restart(&mut world, Keep::All);
    scrub(&mut world);
    assert_eq!(
        world
            .store
            .repair(log, Offset(0), &batches(&peer, Offset(0), 1)),
        Ok(())
    );
    world.end_turn();
    let read = std::mem::take(&mut world.pending);
    world
        .store
        .delete_records(log, Offset(END / 2))
        .expect("it is committed");
    world.settle();
    world.pending.extend(read);
    world.settle();
    assert!(
        world
            .events
            .iter()
            .any(|it| matches!(it, StoreEvent::NotRepaired { .. }))
    );
    assert_eq!(world.store.holes(log), []);
}

fn of_producer(sequence: i32) -> Batch {
    Batch::of(1, 1000).by_producer(1, 0, sequence)
}

/// Four batches of a producer, of which a start finds one damaged; those behind it are not committed.
fn with_unseen_batch(damaged: i32) -> (World, LogId, Peer) {
    let mut world = verification::world();
    let log = world.create(replica());
    for sequence in 0..4 {
        world.append(log, &of_producer(sequence)).expect("room");
    }
    world.settle();
    commit(&mut world, log, i64::from(damaged) + 1);
    world.pass_ms(100);
    world.settle();
    let (peer, path) = (peer_of(&world, log), &segments(&world)[0]);
    let at = BLOCK + damaged as usize * BATCH_BYTES + 500;
    world.disk.damage(path, |bytes| bytes[at] ^= 1);
    let log = restart(&mut world, Keep::All);
    (world, log, peer)
}

#[test]
fn a_batch_in_a_hole_is_not_stored_twice_when_it_is_sent_again() {
    for damaged in (0..4).rev() {
        let (mut world, log, peer) = with_unseen_batch(damaged);
        assert_eq!(
            world.append(log, &of_producer(damaged)),
            Err(AppendError::Busy)
        );
        repair(&mut world, log, &peer, 1);
        for end in [4, damaged + 1] {
            world.store.truncate(log, Offset(end.into()), Epoch(0));
            (0..4).for_each(|_| world.settle());
            for sequence in 0..end {
                let again = world
                    .append(log, &of_producer(sequence))
                    .expect("it is known");
                assert_eq!(
                    (again.duplicate, again.base_offset.0),
                    (true, sequence.into())
                );
            }
        }
    }
}

#[test]
fn repaired_batches_keep_their_order_in_a_table_that_replication_has_created() {
    let mut world = verification::world();
    let log = world.create(replica());
    for sequence in 0..3 {
        world.append(log, &of_producer(sequence)).expect("room");
    }
    world.settle();
    commit(&mut world, log, 3);
    world.pass_ms(100);
    world.settle();
    let (peer, path) = (peer_of(&world, log), &segments(&world)[0]);
    world.disk.damage(path, |bytes| bytes[BLOCK..].fill(0));
    let log = restart(&mut world, Keep::All);

    let mut other = Batch::of(1, 10).by_producer(2, 0, 0).bytes();
    patch_offset_and_epoch(&mut other, Offset(3), Epoch(0));
    let header = BatchHeader::parse(&other).expect("a batch");
    let appended = world
        .store
        .append_replicated(log, world.now, &header, &other);
    appended.expect("it continues the log");
    world.settle();
    repair(&mut world, log, &peer, 7);
    let next = world.append(log, &of_producer(3));
    assert_eq!(next.map(|it| it.base_offset), Ok(Offset(4)));
}

#[test]
fn a_producer_goes_on_behind_a_hole_that_was_deleted() {
    let (mut world, log, _) = with_unseen_batch(3);
    world
        .store
        .delete_records(log, Offset(4))
        .expect("it is committed");
    world.settle();
    world.store.accept_incomplete_producers(log);
    let again = world.append(log, &of_producer(2)).expect("it is known");
    assert_eq!((again.duplicate, again.base_offset), (true, Offset(2)));
    assert!(world.append(log, &of_producer(4)).is_ok());
}

#[test]
fn a_batch_that_was_corrupted_and_deleted_is_not_stored_twice() {
    let mut intact = verification::world();
    let other = intact.create(replica());
    for sequence in 0..4 {
        intact.append(other, &of_producer(sequence)).expect("room");
    }
    intact.settle();
    commit(&mut intact, other, 4);
    let state = intact.store.export_producers(other, Offset(4));
    let state = state.expect("it is committed");
    for restarts in 0..3 {
        let (mut world, mut log, _) = with_unseen_batch(3);
        let deleted = world.store.delete_records(log, Offset(4));
        deleted.expect("it is committed");
        world.settle();
        // The first restart follows a crash, the second one a clean stop.
        for restarted in 0..restarts {
            if restarted == 1 {
                world.shutdown();
            }
            log = restart(&mut world, Keep::All);
        }
        assert_eq!(world.append(log, &of_producer(3)), Err(AppendError::Busy));
        let own = world.store.export_producers(log, Offset(4));
        for (state, lacks) in [(&own.expect("it is committed"), true), (&state, false)] {
            let completed = world
                .store
                .complete_producers(world.now, log, (Offset(4), state));
            assert_eq!(
                (completed, world.store.lacks_producers(log)),
                (Ok(()), lacks)
            );
        }
        let again = world.append(log, &of_producer(3)).expect("it is known");
        assert_eq!((again.duplicate, again.base_offset), (true, Offset(3)));
    }
}

#[test]
fn a_torn_segment_behind_a_hole_gives_up_its_name() {
    let (mut world, _, peer) = with_unseen_batch(1);
    let torn = format!("{}/{:020}-0.log", directory(0), 4);
    world
        .disk
        .create_zeroed(&torn, 4 * BLOCK as u64)
        .expect("the name is free");
    let log = restart(&mut world, Keep::All);
    repair(&mut world, log, &peer, 1);
    world.append(log, &of_producer(4)).expect("room");
    world.settle();
    assert_eq!(world.store.durable_end(log), Offset(5));
}

#[test]
fn a_batch_that_is_half_deleted_is_repaired_when_its_file_is_gone() {
    let (mut world, log, peer) = whole();
    world
        .store
        .delete_records(log, Offset(3))
        .expect("it is committed");
    world.settle();
    world.disk.remove(&segments(&world)[0]).expect("removed");
    let log = restart(&mut world, Keep::All);
    repair(&mut world, log, &peer, 7);
    let log = restart(&mut world, Keep::All);
    assert_eq!(world.consume(log, 3, 10_000).len() as i64, BATCHES - 1);
}

/// Recovers a replica that has lost its marks, after `corrupt` has changed its last segment.
fn recovered_without_marks(corrupt: impl FnOnce(&mut [u8])) -> (Offset, bool) {
    let (mut world, _, _) = whole();
    world.shutdown();
    world.disk.remove("marks").expect("removed");
    let mut paths = segments(&world);
    paths.retain(|path| {
        path.rsplit('/')
            .next()
            .is_some_and(|it| it.starts_with('0'))
    });
    world
        .disk
        .damage(paths.last().expect("it has segments"), |bytes| {
            corrupt(bytes)
        });
    // After a crash the batch would count as torn.
    let runs = highwater_store::superblock::Runs {
        served: 1,
        cores: 1,
        begun: 1,
        stopped_cleanly: true,
    };
    let image = LedgerImage::read_of(&world.disk, runs).expect("readable");
    world.restart(test_config(), Keep::All);
    let (_, report) = world.recover(&image, replica()).expect("recovers");
    assert_eq!(report.holes, []);
    (report.end, report.vouch)
}

#[test]
fn a_replica_without_marks_ends_before_its_corrupt_last_batch() {
    let found = recovered_without_marks(|bytes| {
        let last = bytes.iter().rposition(|byte| *byte != 0);
        bytes[last.expect("it holds batches") - 10] ^= 1;
    });
    assert_eq!(found, (Offset(END - RECORDS), false));
}

#[test]
fn a_corrupt_base_offset_after_a_hole_is_not_trusted() {
    let found = recovered_without_marks(|bytes| {
        let base = (END - RECORDS).to_be_bytes();
        let last = bytes
            .windows(8)
            .rposition(|it| it == base)
            .expect("the last batch");
        bytes[last - 10] ^= 1;
        bytes[last + 7] += 1;
    });
    assert_eq!(found, (Offset(END - 2 * RECORDS), false));
}

#[test]
fn a_hole_that_begins_before_the_log_start_is_repaired_in_pieces() {
    let (mut world, _, peer) = whole();
    let lost = BLOCK + BATCH_BYTES..BLOCK + 6 * BATCH_BYTES;
    let path = segments(&world).swap_remove(0);
    world.disk.damage(&path, |bytes| bytes[lost].fill(0));
    let log = restart(&mut world, Keep::All);
    scrub(&mut world);
    let start = 4 * RECORDS + 1;
    let deleted = world.store.delete_records(log, Offset(start));
    deleted.expect("it is committed");
    world.settle();
    assert_eq!(world.store.holes(log)[0].from, start);
    repair(&mut world, log, &peer, 1);
    assert_eq!(world.consume(log, start, 10_000).len() as i64, BATCHES - 4);
}
