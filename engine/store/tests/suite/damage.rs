//! Damage that nobody has met when the node starts: after a clean stop nothing is scanned, and
//! sealed segments are not after a crash either. Whatever is damaged, a consumer gets the records
//! that were written, at their offsets, and an error for every one that it does not get.

use std::ops::Range;

use highwater_base::disk::{DiskCompletion, DiskError, DiskOperation};
use highwater_base::{BatchHeader, Offset};
use highwater_store::{
    AppendError, LogConfig, LogId, Lookup, PartitionSpec, Quorum, ReadError, ReadPiece,
    StoreConfig, StoreEvent,
};

use crate::support::disk::Keep;
use crate::support::{Batch, World, directory, spec, test_config};

const BATCHES: i64 = 200;
const RECORDS: i64 = 3;

/// Header fields: name, first byte, bytes.
const FIELDS: [(&str, usize, usize); 13] = [
    ("base_offset", 0, 8),
    ("batch_length", 8, 4),
    ("partition_leader_epoch", 12, 4),
    ("magic", 16, 1),
    ("crc", 17, 4),
    ("attributes", 21, 2),
    ("last_offset_delta", 23, 4),
    ("base_timestamp", 27, 8),
    ("max_timestamp", 35, 8),
    ("producer_id", 43, 8),
    ("producer_epoch", 51, 2),
    ("base_sequence", 53, 4),
    ("record_count", 57, 4),
];

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 64 << 10,
        ..LogConfig::default()
    }
}

/// A node that stopped, and what its partitions 0 and 1 hold.
struct Stopped {
    world: World,
    written: Vec<BatchHeader>,
}

/// Two partitions of several segments, of the same shape but not of the same records.
fn stopped(clean: bool) -> Stopped {
    let mut world = World::new(test_config());
    let logs = [0, 1].map(|at| world.create(spec(at, config())));
    let mut written = Vec::new();
    for at in 0..BATCHES {
        for (partition, log) in logs.into_iter().enumerate() {
            let mut batch = Batch::of(RECORDS as i32, 1000).at(at);
            batch.seed = (at as u64) << 8 | partition as u64;
            let done = world.append(log, &batch).expect("room");
            if partition == 0 {
                let mut bytes = batch.bytes();
                bytes[..8].copy_from_slice(&done.base_offset.0.to_be_bytes());
                written.push(BatchHeader::parse(&bytes).expect("a valid batch"));
            }
        }
        world.settle();
    }
    if clean {
        world.shutdown();
    } else {
        // The marks ledger has caught up.
        for _ in 0..2 {
            world.pass_ms(20);
            world.settle();
        }
    }
    Stopped { world, written }
}

impl Stopped {
    fn segments(&self, partition: i32) -> Vec<String> {
        let paths = self.world.disk.paths(&directory(partition));
        let is_segment = |path: &String| path.ends_with(".log") && !path.contains("prepared");
        paths.into_iter().filter(is_segment).collect()
    }

    /// Where the batches of a file are.
    fn batches(&self, path: &str) -> Vec<Range<usize>> {
        let bytes = self.world.disk.image()[path].clone();
        let mut found = Vec::new();
        let mut at = 4096;
        while let Ok(header) = BatchHeader::parse(&bytes[at..]) {
            found.push(at..at + header.total_bytes());
            at += header.total_bytes();
        }
        found
    }

    fn start(&mut self) -> LogId {
        let image = self.world.restart(test_config(), Keep::All);
        let recovered = self.world.recover(&image, spec(0, config()));
        recovered.expect("recovers").0
    }
}

/// What a consumer that passes over holes got: the number of records, and the holes it met.
fn survey(world: &mut World, log: LogId, written: &[BatchHeader]) -> (i64, Vec<Range<i64>>) {
    let (mut offset, mut got, mut holes) = (0, 0, Vec::new());
    let end = BATCHES * RECORDS;
    while offset < end {
        match world.read(log, offset, 20_000, true) {
            Ok((outcome, headers)) => {
                assert!(!headers.is_empty(), "nothing at {offset} and no error");
                for header in &headers {
                    let original = &written[(header.base_offset / RECORDS) as usize];
                    assert_eq!(header, original, "a batch as it was written, at its offset");
                }
                got += outcome.next_offset.0 - offset;
                offset = outcome.next_offset.0;
            }
            Err(ReadError::Hole { from, to }) => {
                assert!(from.0 <= offset && offset < to.0);
                holes.push(offset..to.0);
                offset = to.0;
            }
            Err(error) => panic!("{error} at {offset}"),
        }
    }
    (got, holes)
}

fn lost(holes: &[Range<i64>]) -> i64 {
    holes.iter().map(|hole| hole.end - hole.start).sum()
}

/// Flips a bit of one field and says what a consumer sees after a start.
fn flipped(clean: bool, segment: usize, batch: usize, at: usize) -> (i64, Vec<Range<i64>>) {
    let mut stopped = stopped(clean);
    let path = stopped.segments(0)[segment].clone();
    let place = stopped.batches(&path)[batch].start + at;
    stopped
        .world
        .disk
        .damage(&path, |bytes| bytes[place] ^= 0x04);
    let log = stopped.start();
    let (got, holes) = survey(&mut stopped.world, log, &stopped.written);
    let before = lost(&holes);
    // It is the same for whoever comes later, and nothing goes behind damage.
    let again = survey(&mut stopped.world, log, &stopped.written);
    assert_eq!(again, (got, holes.clone()));
    if before > 0 {
        let refused = stopped.world.append(log, &Batch::of(1, 10));
        assert_eq!(refused, Err(AppendError::Offline));
    }
    (got, holes)
}

#[test]
fn a_flip_in_any_header_field_costs_the_batch_it_is_in_and_is_an_error() {
    let shape = stopped(true);
    let segments = shape.segments(0);
    assert!(segments.len() >= 3, "{segments:?}");
    for (at_segment, segment) in [
        (0, &segments[0]),
        (segments.len() - 1, &segments[segments.len() - 1]),
    ] {
        let batches = shape.batches(segment).len();
        for batch in [0, batches / 2, batches - 1] {
            for (field, from, bytes) in FIELDS {
                for clean in [true, false] {
                    let case = format!("{field} of batch {batch} of {segment}, clean: {clean}");
                    let (got, holes) = flipped(clean, at_segment, batch, from + bytes - 1);
                    assert_eq!(got + lost(&holes), BATCHES * RECORDS, "{case}");
                    assert_eq!(lost(&holes), RECORDS, "{case}: {holes:?}");
                }
            }
        }
    }
}

/// Found by the simulated world: the batch behind the damage was taken for the segment's last one.
#[test]
fn a_damaged_offset_behind_a_damaged_batch_is_not_believed_for_ending_where_the_segment_does() {
    for has_index in [true, false] {
        let mut stopped = stopped(has_index);
        let path = stopped.segments(0)[0].clone();
        let batches = stopped.batches(&path);
        let last = (batches.len() as i64 - 1) * RECORDS;
        let disk = &mut stopped.world.disk;
        disk.damage(&path, |bytes| {
            bytes[batches[2].start + 100] ^= 1;
            bytes[batches[3].start..][..8].copy_from_slice(&last.to_be_bytes());
        });
        if !has_index {
            disk.damage(&path.replace(".log", ".index"), Vec::clear);
        }
        let log = stopped.start();
        let read = stopped.world.read(log, 2 * RECORDS, 5_000, true);
        let Err(ReadError::Hole { to, .. }) = read else {
            panic!("{read:?}");
        };
        assert_ne!(to.0, last, "index: {has_index}");
    }
}

/// Found by the simulated world: the hole began in front of the log's start.
#[test]
fn damage_to_a_batch_that_is_half_deleted_is_a_hole_from_the_log_start_on() {
    let mut stopped = stopped(true);
    let path = stopped.segments(0)[0].clone();
    let batch = stopped.batches(&path)[2].clone();
    let flip = |bytes: &mut Vec<u8>| bytes[batch.start + 100] ^= 1;
    stopped.world.disk.damage(&path, flip);
    let log = stopped.start();
    let world = &mut stopped.world;
    let start = Offset(2 * RECORDS + 1);
    world.store.delete_records(log, start).expect("in range");
    world.settle();
    let hole = ReadError::Hole {
        from: start,
        to: Offset(3 * RECORDS),
    };
    let read = world.read(log, start.0, 5_000, true);
    assert_eq!(read.map(|_| ()), Err(hole));
}

/// Found by the simulated world: the check of invariants did not know such a hole for one.
#[test]
fn a_log_that_starts_in_the_damaged_end_of_a_segment_keeps_its_invariants() {
    let mut stopped = stopped(false);
    let path = stopped.segments(0)[0].clone();
    let batches = stopped.batches(&path);
    let start = Offset(batches.len() as i64 * RECORDS - 1);
    let log = stopped.start();
    let world = &mut stopped.world;
    world.store.delete_records(log, start).expect("in range");
    world.settle();
    let last = batches[batches.len() - 1].start;
    world.disk.damage(&path, |bytes| bytes[last + 100] ^= 1);
    let log = stopped.start();
    let store = &stopped.world.store;
    let holes = store.holes(log);
    assert_eq!((store.log_start(log), holes.len()), (start, 1));
    assert_eq!((holes[0].from, holes[0].to), (start.0, start.0 + 1));
    store.check_invariants();
}

#[test]
fn flips_in_records_and_zeroed_blocks_cost_what_they_hit() {
    for segment in [0, 2] {
        for clean in [true, false] {
            let (got, holes) = flipped(clean, segment, 7, 700);
            assert_eq!((got, lost(&holes)), (BATCHES * RECORDS - RECORDS, RECORDS));
            let mut stopped = stopped(clean);
            let path = stopped.segments(0)[segment].clone();
            stopped
                .world
                .disk
                .damage(&path, |bytes| bytes[20_480..24_576].fill(0));
            let log = stopped.start();
            let (got, holes) = survey(&mut stopped.world, log, &stopped.written);
            assert_eq!(got + lost(&holes), BATCHES * RECORDS);
            assert!(lost(&holes) <= 6 * RECORDS, "{holes:?}");
        }
    }
}

#[test]
fn segment_files_that_changed_places_serve_nothing_of_each_other() {
    for clean in [true, false] {
        // Within the partition, and with the partition beside it, whose names are the same.
        for (from, to) in [((0, 0), (0, 1)), ((0, 1), (1, 1)), ((0, 0), (1, 0))] {
            let mut stopped = stopped(clean);
            let paths = [from, to].map(|(partition, at)| stopped.segments(partition)[at].clone());
            let image = stopped.world.disk.image();
            for (path, other) in [(&paths[0], &paths[1]), (&paths[1], &paths[0])] {
                let bytes = image[other].clone();
                stopped.world.disk.damage(path, |place| *place = bytes);
            }
            let image = stopped.world.restart(test_config(), Keep::All);
            let recovered = stopped.world.recover(&image, spec(0, config()));
            // A partition that is not opened serves nothing either.
            if let Ok((log, _)) = recovered {
                let (got, holes) = survey(&mut stopped.world, log, &stopped.written);
                assert_eq!(got + lost(&holes), BATCHES * RECORDS);
                assert!(lost(&holes) >= 30 * RECORDS, "{holes:?}");
            }
        }
    }
}

/// The start has looked at the header blocks; what is behind a name may change after it.
#[test]
fn a_segment_file_that_is_replaced_after_the_start_serves_nothing() {
    let mut stopped = stopped(true);
    let log = stopped.start();
    let path = stopped.segments(0)[0].clone();
    let other = stopped.world.disk.image()[&stopped.segments(1)[0]].clone();
    stopped.world.disk.damage(&path, |bytes| *bytes = other);
    let (got, holes) = survey(&mut stopped.world, log, &stopped.written);
    assert_eq!(got + lost(&holes), BATCHES * RECORDS);
    assert!(
        holes[0].start == 0 && lost(&holes) >= 30 * RECORDS,
        "{holes:?}"
    );
}

#[test]
fn a_damaged_header_block_costs_no_record() {
    let mut stopped = stopped(true);
    for path in stopped.segments(0) {
        stopped.world.disk.damage(&path, |bytes| bytes[50] ^= 1);
    }
    let log = stopped.start();
    let (got, holes) = survey(&mut stopped.world, log, &stopped.written);
    assert_eq!((got, holes), (BATCHES * RECORDS, vec![]));
}

#[test]
fn what_was_found_is_found_again_after_another_stop() {
    let mut stopped = stopped(true);
    let path = stopped.segments(0)[1].clone();
    let place = stopped.batches(&path)[5].start + 7;
    stopped.world.disk.damage(&path, |bytes| bytes[place] ^= 1);
    let log = stopped.start();
    let (_, holes) = survey(&mut stopped.world, log, &stopped.written);
    assert_eq!(lost(&holes), RECORDS);
    stopped.world.settle();
    stopped.world.shutdown();
    let image = stopped.world.restart(test_config(), Keep::All);
    let recovered = stopped.world.recover(&image, spec(0, config()));
    let (_, report) = recovered.expect("recovers");
    assert!(!report.from_checkpoint);
    let found: Vec<_> = report.holes.iter().map(|hole| hole.from..hole.to).collect();
    assert_eq!(found, holes);
}

/// Reads at `offset` while the device refuses one block of a file.
fn read_with_bad_block(stopped: &mut Stopped, log: LogId, block: u64) -> Result<(), ReadError> {
    let offset = 60;
    let mut pieces = Vec::new();
    for _ in 0..10_000 {
        let read = stopped
            .world
            .store
            .read(log, Offset(offset), 1000, true, &mut pieces);
        if read != Err(ReadError::Locating) {
            return read.map(|_| ());
        }
        stopped.world.end_turn();
        let world = &mut stopped.world;
        let hits = |operation: &DiskOperation| match operation {
            DiskOperation::Read { offset, len, .. } => {
                *offset <= block && block < offset + *len as u64
            }
            _ => false,
        };
        if world
            .pending
            .first()
            .is_some_and(|request| hits(&request.operation))
        {
            let token = world.pending.remove(0).token;
            let result = Err(DiskError::Io(5));
            let completion = DiskCompletion { token, result };
            let mut fresh = Vec::new();
            world
                .store
                .complete(world.now, completion, &mut fresh, &mut world.events);
            world.pending.extend(fresh);
        } else {
            world.execute(0);
        }
    }
    panic!("it is never read");
}

#[test]
fn a_block_that_cannot_be_read_is_a_hole_and_the_process_goes_on() {
    let mut stopped = stopped(true);
    let path = stopped.segments(0)[0].clone();
    let batches = stopped.batches(&path);
    let block = (batches[20].start / 4096 * 4096) as u64;
    let log = stopped.start();
    let read = read_with_bad_block(&mut stopped, log, block);
    assert!(matches!(read, Err(ReadError::Hole { .. })), "{read:?}");
    let fatal = |event: &StoreEvent| matches!(event, StoreEvent::Fatal { .. });
    assert!(!stopped.world.events.iter().any(fatal));
    let hole = stopped.world.store.holes(log)[0];
    let hit = |at: &Range<usize>| at.start < block as usize + 4096 && (block as usize) < at.end;
    let damaged = batches.iter().filter(|at| hit(at)).count() as i64;
    assert!(hole.from <= 60 && 60 < hole.to);
    assert!(hole.to - hole.from <= damaged * RECORDS, "{hole:?}");
    let (got, holes) = survey(&mut stopped.world, log, &stopped.written);
    assert_eq!(got + lost(&holes), BATCHES * RECORDS);
    assert_eq!(lost(&holes), hole.to - hole.from);
}

/// The device refuses the last block: producers are told, and the partition takes no more.
#[test]
fn an_append_behind_an_unreadable_block_is_refused_and_not_fatal() {
    let mut stopped = stopped(true);
    let log = stopped.start();
    let end = stopped.world.store.log_end(log);
    stopped.world.append(log, &Batch::of(1, 100)).expect("room");
    stopped.world.end_turn();
    let is_read = |operation: &DiskOperation| matches!(operation, DiskOperation::Read { .. });
    // The block, then the batches around it as one, then block by block.
    for _ in 0..1000 {
        let world = &mut stopped.world;
        let Some(at) = world.pending.iter().position(|it| is_read(&it.operation)) else {
            break;
        };
        let token = world.pending.remove(at).token;
        let result = Err(DiskError::Io(5));
        let completion = DiskCompletion { token, result };
        let mut fresh = Vec::new();
        world
            .store
            .complete(world.now, completion, &mut fresh, &mut world.events);
        world.pending.extend(fresh);
        world.end_turn();
    }
    stopped.world.settle();
    let events = &stopped.world.events;
    let discarded = events.iter().any(|event| match event {
        StoreEvent::Discarded { from, .. } => *from == end,
        _ => false,
    });
    assert!(discarded, "{events:?}");
    let fatal = |event: &StoreEvent| matches!(event, StoreEvent::Fatal { .. });
    assert!(!events.iter().any(fatal));
    assert_eq!(stopped.world.store.log_end(log), end);
    let refused = stopped.world.append(log, &Batch::of(1, 100));
    assert_eq!(refused, Err(AppendError::Offline));
}

#[test]
fn a_replica_that_cannot_read_its_last_block_stops_with_the_error() {
    let mut world = stopped(true).world;
    let image = world.restart(test_config(), Keep::All);
    let replicated = PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, config())
    };
    let (log, _) = world.recover(&image, replicated).expect("recovers");
    world.append(log, &Batch::of(1, 100)).expect("room");
    world.end_turn();

    let is_read = |operation: &DiskOperation| matches!(operation, DiskOperation::Read { .. });
    let read = world.pending.iter().find(|it| is_read(&it.operation));
    let completion = DiskCompletion {
        token: read.expect("the last block is read").token,
        result: Err(DiskError::Io(5)),
    };
    world
        .store
        .complete(world.now, completion, &mut Vec::new(), &mut world.events);

    let is_fatal = |event: &StoreEvent| matches!(event, StoreEvent::Fatal { .. });
    assert!(world.events.iter().any(is_fatal), "{:?}", world.events);
}

#[test]
fn look_ups_by_time_are_not_fooled() {
    let mut stopped = stopped(true);
    let path = stopped.segments(0)[0].clone();
    let place = stopped.batches(&path)[1].start + 7;
    stopped
        .world
        .disk
        .damage(&path, |bytes| bytes[place] ^= 0x40);
    let log = stopped.start();
    let mut fresh = Vec::new();
    let world = &mut stopped.world;
    let found = world.store.find_timestamp(log, 0, Offset(0), 1, &mut fresh);
    assert!(matches!(found, Lookup::Pending));
    world.pending.extend(fresh);
    world.settle();
    let failed = world.events.iter().any(|event| match event {
        StoreEvent::LookupRead { result, .. } => result.is_err(),
        _ => false,
    });
    assert!(failed, "{:?}", world.events);
    assert_eq!(world.store.holes(log)[0].from, RECORDS);
}

/// A segment in which nothing is left ends no search: later ones hold records of later times.
#[test]
fn a_time_lost_with_its_whole_segment_is_looked_for_behind_it() {
    let mut stopped = stopped(true);
    let path = stopped.segments(0)[1].clone();
    let places = stopped.batches(&path);
    let before = stopped.batches(&stopped.segments(0)[0]).len() as i64;
    stopped.world.disk.damage(&path, |bytes| {
        for place in &places {
            bytes[place.start + 7] ^= 0x40;
        }
    });
    let log = stopped.start();
    let holes = survey(&mut stopped.world, log, &stopped.written).1;
    assert_eq!(lost(&holes), places.len() as i64 * RECORDS, "{holes:?}");
    let mut fresh = Vec::new();
    let world = &mut stopped.world;
    let found = world
        .store
        .find_timestamp(log, before, Offset(0), 1, &mut fresh);
    world.pending.extend(fresh);
    world.settle();
    let read = world.events.drain(..).find_map(|event| match event {
        StoreEvent::LookupRead { result, .. } => result.ok(),
        _ => None,
    });
    let bytes = match found {
        Lookup::Ready(bytes) => Some(bytes),
        _ => read,
    };
    let bytes = bytes.expect("the next segment's records");
    let first = BatchHeader::parse(bytes.bytes()).expect("a batch");
    assert_eq!(first.base_offset, before * RECORDS + lost(&holes));
}

#[test]
fn a_topic_that_verifies_on_fetch_never_sends_from_a_file() {
    let mut stopped = stopped(true);
    let image = stopped.world.restart(test_config(), Keep::All);
    let config = LogConfig {
        verify_on_fetch: true,
        ..config()
    };
    let recovered = stopped.world.recover(&image, spec(0, config));
    let log = recovered.expect("recovers").0;
    for _ in 0..2 {
        let (got, _) = survey(&mut stopped.world, log, &stopped.written);
        assert_eq!(got, BATCHES * RECORDS);
    }
    let path = stopped.segments(0)[0].clone();
    let place = stopped.batches(&path)[9].start + 500;
    stopped.world.disk.damage(&path, |bytes| bytes[place] ^= 1);
    let (_, holes) = survey(&mut stopped.world, log, &stopped.written);
    assert_eq!(holes, vec![9 * RECORDS..10 * RECORDS]);
}

/// Where a piece of one segment ended says nothing of the next one, which may be longer.
#[test]
fn a_checked_read_over_two_segments_begins_the_second_at_its_front() {
    let config = LogConfig {
        segment_ms: 1000,
        verify_on_fetch: true,
        ..config()
    };
    let store = StoreConfig {
        tail_cache_bytes: 64 << 20,
        ..test_config()
    };
    let mut world = World::new(store.clone());
    let log = world.create(spec(0, config.clone()));
    for batches in [5, 40] {
        for _ in 0..batches {
            let batch = Batch::of(1, 1000).at(world.now.wall_ms);
            world.append(log, &batch).expect("room");
            world.settle();
        }
        world.pass_ms(2000);
        world.settle();
    }
    assert_eq!(world.store.segments(log).count(), 2);
    world.shutdown();
    let image = world.restart(store, Keep::All);
    let recovered = world.recover(&image, spec(0, config));
    let log = recovered.expect("recovers").0;
    // The second segment is still being sent to one reader when another comes to it from the first.
    world.read(log, 5, 1 << 20, true).expect("in range");
    let mut sent = Vec::new();
    let again = world.store.read(log, Offset(5), 1 << 20, true, &mut sent);
    again.expect("it was checked just now");
    let (_, headers) = world.read(log, 4, 1 << 20, true).expect("in range");
    assert!(headers.len() > 1, "it goes on in the second segment");
}

/// They were read past the page cache: for a range of the file the device would read them again.
#[test]
fn a_reader_gets_the_bytes_that_were_checked_for_it_however_much_it_reads() {
    let mut stopped = stopped(true);
    let log = stopped.start();
    let world = &mut stopped.world;
    let mut offset = Offset::ZERO;
    while offset < Offset(BATCHES * RECORDS) {
        let mut pieces = Vec::new();
        match world.store.read(log, offset, 20_000, true, &mut pieces) {
            Err(ReadError::Locating) => world.await_located(),
            read => {
                let is_memory = |piece: &ReadPiece| matches!(piece, ReadPiece::Memory(_));
                assert!(pieces.iter().all(is_memory), "at {offset}");
                offset = read.expect("in range").next_offset;
                drop(pieces);
                world.end_turn();
            }
        }
    }
}
