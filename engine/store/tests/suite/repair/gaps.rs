//! A hole that no replica can repair becomes a gap, and all other records stay.

use highwater_base::disk::BootDisk;
use highwater_base::prng::Prng;
use highwater_base::record_batch::ATTRIBUTE_TRANSACTIONAL;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_base::{BatchHeader, Offset};
use highwater_store::{GapError, Hole, LogId, Loss, StoreConfig};

use super::{
    BATCH_BYTES, END, Peer, commit, peer_of, repair, replica, restart, scrub, segments, whole,
};
use crate::support::disk::Keep;
use crate::support::verification::{self, BLOCK, verify};
use crate::support::{Batch, World, test_config};

fn loss_of(hole: Hole) -> Loss {
    Loss {
        hole,
        aborts_transactions: true,
    }
}

/// Covers all holes, and returns what they were.
fn give_up(world: &mut World, log: LogId) -> Vec<Hole> {
    let holes = world.store.holes(log).to_vec();
    world.store.set_lost(log, true);
    for _ in 0..1000 {
        world.settle();
        let Some(hole) = world.store.holes(log).first().copied() else {
            return holes;
        };
        match world.store.make_gap(log, loss_of(hole)) {
            Ok(_) | Err(GapError::Repair(highwater_store::RepairError::Busy)) => world.pass_ms(10),
            Err(error) => panic!("{hole:?}: {error}"),
        }
    }
    panic!("holes stay: {:?}", world.store.holes(log));
}

fn records_of(batches: Peer) -> Peer {
    let has_records = |bytes: &[u8]| !BatchHeader::parse(bytes).expect("a batch").is_control();
    batches
        .into_iter()
        .filter(|(_, bytes)| has_records(bytes))
        .collect()
}

/// Removes a segment or its end, or corrupts some of its batches.
fn corrupt(world: &mut World, seed: u64) {
    let mut prng = Prng::new(seed);
    let paths = segments(world);
    let path = &paths[1 + prng.below(3) as usize];
    let at = BLOCK + prng.below(8) as usize * BATCH_BYTES + 100;
    match seed % 3 {
        0 => world.disk.remove(path).expect("it exists"),
        1 => world.disk.damage(path, |bytes| bytes[at..].fill(0)),
        _ => world
            .disk
            .damage(path, |bytes| bytes[at..at + BATCH_BYTES].fill(0x55)),
    }
}

#[test]
fn only_the_records_of_the_holes_are_lost() {
    for seed in 0..30 {
        let (mut world, _, mut expected) = whole();
        corrupt(&mut world, seed);
        let log = restart(&mut world, Keep::All);
        scrub(&mut world);

        let holes = give_up(&mut world, log);
        assert!(!holes.is_empty(), "seed {seed}");
        expected.retain(|base, _| !holes.iter().any(|it| (it.from..it.to).contains(base)));
        let log = restart(&mut world, Keep::Nothing);
        scrub(&mut world);

        assert_eq!(world.store.holes(log), [], "seed {seed}");
        assert_eq!(world.store.log_end(log), Offset(END), "seed {seed}");
        assert!(records_of(peer_of(&world, log)) == expected, "seed {seed}");
        assert!(verify(&world.disk).0.damages().is_empty(), "seed {seed}");
    }
}

#[test]
fn the_cache_does_not_serve_the_records_that_a_gap_has_replaced() {
    for is_history in [false, true] {
        let (mut world, mut log, mut expected) = whole();
        if is_history {
            let config = StoreConfig {
                read_cache_bytes: 8 << 20,
                ..test_config()
            };
            let image = world.restart(config, Keep::All);
            log = world.recover(&image, replica()).expect("recovers").0;
            world.consume(log, 0, 10_000);
        }
        corrupt(&mut world, 2);
        scrub(&mut world);

        let holes = give_up(&mut world, log);
        assert!(!holes.is_empty());
        expected.retain(|base, _| !holes.iter().any(|it| (it.from..it.to).contains(base)));
        let served = world.consume(log, 0, 10_000).into_iter();
        let served = served
            .filter(|it| !it.is_control())
            .map(|it| it.base_offset);
        assert!(served.eq(expected.into_keys()), "history: {is_history}");
    }
}

#[test]
fn another_replica_with_the_same_hole_takes_the_same_batches() {
    for seed in 0..6 {
        let [(mut first, log), (mut second, other)] = [(); 2].map(|()| {
            let (mut world, ..) = whole();
            corrupt(&mut world, seed);
            let log = restart(&mut world, Keep::All);
            scrub(&mut world);
            (world, log)
        });
        give_up(&mut first, log);

        let peer = peer_of(&first, log);
        repair(&mut second, other, &peer, 7);
        assert!(peer_of(&second, other) == peer, "seed {seed}");
    }
}

#[test]
fn a_hole_stays_unless_it_is_named_and_no_replica_has_it() {
    let (mut world, ..) = whole();
    corrupt(&mut world, 2);
    let log = restart(&mut world, Keep::All);
    scrub(&mut world);
    let hole = world.store.holes(log)[0];
    assert_eq!(
        world.store.make_gap(log, loss_of(hole)),
        Err(GapError::Repairable)
    );

    world.store.set_lost(log, true);
    let shorter = Hole {
        to: hole.to - 1,
        ..hole
    };
    assert_eq!(
        world.store.make_gap(log, loss_of(shorter)),
        Err(GapError::OtherHole)
    );
}

const PRODUCER: i64 = 7;

fn append(world: &mut World, log: LogId, batch: &[u8]) {
    let header = BatchHeader::parse(batch).expect("a batch");
    let appended = world.store.append(log, world.now, &header, batch, None);
    appended.expect("room");
    world.settle();
}

/// A transaction of one record at offset 0 is aborted at 2. The next one commits 4 at 6.
fn with_two_transactions() -> (World, LogId) {
    with_transactions([Outcome::Abort, Outcome::Commit])
}

fn with_transactions(outcomes: [Outcome; 2]) -> (World, LogId) {
    let mut world = verification::world();
    let log = world.create(replica());
    for (sequence, outcome) in (0..).zip(outcomes) {
        let mut batch = Batch::of(1, 100).by_producer(PRODUCER, 0, sequence).bytes();
        let mut header = BatchHeader::parse(&batch).expect("a batch");
        header.attributes |= ATTRIBUTE_TRANSACTIONAL;
        header.seal(&mut batch);
        let marker = Marker {
            producer: ProducerEpoch::new(PRODUCER, 0),
            outcome,
            coordinator_epoch: 0,
        };
        let plain = Batch::of(1, 100).bytes();
        for batch in [&batch[..], &plain, &marker.encode(0).1, &plain] {
            append(&mut world, log, batch);
        }
    }
    commit(&mut world, log, 8);
    world.pass_ms(10_000);
    world.settle();
    (world, log)
}

#[test]
fn a_transaction_whose_abort_marker_is_lost_stays_aborted() {
    for is_found_by_a_start in [false, true] {
        let (mut world, mut log) = with_two_transactions();
        let path = &segments(&world)[0];
        // The checksums of the batches at offsets 1, 2 and 3.
        for at in [161, 2 * 161, 2 * 161 + 78] {
            world.disk.damage(path, |bytes| bytes[BLOCK + at + 70] ^= 1);
        }
        if is_found_by_a_start {
            log = restart(&mut world, Keep::All);
        }
        scrub(&mut world);
        world.store.set_lost(log, true);
        let hole = Hole { from: 1, to: 4 };
        let cautious = Loss {
            hole,
            aborts_transactions: false,
        };
        assert_eq!(
            world.store.check_gap(log, cautious),
            Err(GapError::Doubtful(1))
        );
        assert_eq!(give_up(&mut world, log), [hole]);

        let log = restart(&mut world, Keep::Nothing);
        let aborted = world.store.aborted_in(log, Offset(0), Offset(8));
        let aborted: Vec<_> = aborted
            .map(|it| (it.first_offset, it.marker_offset))
            .collect();
        let marker_offset = if is_found_by_a_start { 3 } else { 2 };
        assert_eq!(aborted, [(0, marker_offset)]);
        assert_eq!(world.store.stable_end(log), Offset(8));
    }
}

#[test]
fn a_transaction_whose_commit_marker_is_lost_stays_committed() {
    let (mut world, log) = with_two_transactions();
    let path = &segments(&world)[0];
    world
        .disk
        .damage(path, |bytes| bytes[BLOCK + 5 * 161 + 78 + 70] ^= 1);
    scrub(&mut world);
    assert_eq!(give_up(&mut world, log), [Hole { from: 6, to: 7 }]);

    let log = restart(&mut world, Keep::Nothing);
    assert_eq!(world.store.stable_end(log), Offset(8));
    assert_eq!(world.store.aborted_count(log), 1);
}

#[test]
fn a_lost_end_leaves_transactions_to_their_coordinators_and_lets_producers_go_on() {
    let (mut world, _) = with_two_transactions();
    let path = &segments(&world)[0];
    world
        .disk
        .damage(path, |bytes| bytes[BLOCK + 161..].fill(0));
    let log = restart(&mut world, Keep::All);
    assert_eq!(give_up(&mut world, log), [Hole { from: 1, to: 8 }]);

    world
        .append(log, &Batch::of(1, 100))
        .expect("the log is whole");
    world.settle();
    commit(&mut world, log, 9);
    world.shutdown();
    let log = restart(&mut world, Keep::All);
    let open = world
        .store
        .unmarked_transaction(log, PRODUCER)
        .expect("no marker has ended it");
    assert!(open.first_offset < world.store.last_gap(log));

    let mut next = Batch::of(1, 100).by_producer(PRODUCER, 0, 2).bytes();
    let mut header = BatchHeader::parse(&next).expect("a batch");
    header.attributes |= ATTRIBUTE_TRANSACTIONAL;
    header.seal(&mut next);
    append(&mut world, log, &next);
}

#[test]
fn a_lost_abort_marker_does_not_abort_the_producers_previous_transaction() {
    let (mut world, log) = with_transactions([Outcome::Commit, Outcome::Abort]);
    let path = &segments(&world)[0];
    // The checksums of the batches at offsets 2 to 6.
    for at in [0, 78, 78 + 161, 78 + 2 * 161, 78 + 3 * 161] {
        world
            .disk
            .damage(path, |bytes| bytes[BLOCK + 2 * 161 + at + 70] ^= 1);
    }
    scrub(&mut world);
    assert_eq!(give_up(&mut world, log), [Hole { from: 2, to: 7 }]);

    let log = restart(&mut world, Keep::Nothing);
    assert_eq!(world.store.stable_end(log), Offset(8));
    assert_eq!(world.store.aborted_in(log, Offset(0), Offset(1)).count(), 0);
}
