//! The journal: what it takes, what a crash leaves of that, and what a replay must not bring back.

use highwater_base::disk::{BootDisk, DiskCompletion, DiskError, DiskOperation, DiskRequest};
use highwater_base::{BatchHeader, DiskId, Epoch, NodeId, Offset};
use highwater_store::inspect::FindingKind;
use highwater_store::superblock::FORMAT_VERSION;
use highwater_store::{
    Barrier, Hole, LogConfig, LogId, Lookup, PartitionSpec, Quorum, ReadError, RecoveryReport,
    StoreConfig, StoreEvent, Superblock,
};

use crate::support::disk::Keep;
use crate::support::verification::verify;
use crate::support::{Batch, CLUSTER, World, directory, spec, test_config};

const JOURNAL: &str = "journal/core-0";
const LOGS: i32 = 4;
const BATCH_BYTES: usize = 61 + 100;

fn spec_of(partition: i32, quorum: Quorum) -> PartitionSpec {
    PartitionSpec {
        quorum,
        ..spec(partition, LogConfig::default())
    }
}

fn append_to_all(world: &mut World, logs: &[LogId]) {
    for log in logs {
        world.append(*log, &Batch::of(1, 100)).expect("room");
    }
    world.end_turn();
}

fn rounds(world: &mut World, logs: &[LogId], count: usize) {
    for _ in 0..count {
        append_to_all(world, logs);
        world.settle();
    }
}

/// Logs with two records in their segments, and a journal that is ready and empty.
fn prepared(config: StoreConfig, quorum: Quorum) -> (World, Vec<LogId>) {
    let mut world = World::new(config);
    let logs: Vec<LogId> = (0..LOGS)
        .map(|it| world.create(spec_of(it, quorum)))
        .collect();
    rounds(&mut world, &logs.repeat(2), 1);
    (world, logs)
}

/// The same with three more, a block of the journal each, of which the marks know.
fn journalled(quorum: Quorum) -> (World, Vec<LogId>) {
    let (mut world, logs) = prepared(test_config(), quorum);
    rounds(&mut world, &logs, 3);
    for _ in 0..2 {
        world.pass_ms(20);
        world.settle();
    }
    assert_eq!(world.store.settled_end(logs[0]), Offset(2));
    (world, logs)
}

fn truncate(world: &mut World, log: LogId, to: Offset) {
    world.store.truncate(log, to, Epoch(0));
    // A turn for each of its steps.
    (0..4).for_each(|_| world.settle());
    assert_eq!(world.store.log_end(log), to);
}

fn after_power_loss(world: &mut World, quorum: Quorum) -> (LogId, RecoveryReport) {
    let image = world.restart(test_config(), Keep::Nothing);
    world
        .recover(&image, spec_of(0, quorum))
        .expect("it recovers")
}

#[test]
fn one_write_makes_the_appends_of_many_logs_durable() {
    let (mut world, logs) = prepared(test_config(), Quorum::OfOne);
    append_to_all(&mut world, &logs);
    assert_eq!(world.pending.len(), 1);
    world.execute(0);
    for log in logs {
        assert_eq!(world.consume(log, 0, 1000).len(), 3);
    }
    let (log, _) = after_power_loss(&mut world, Quorum::OfOne);
    assert_eq!(world.consume(log, 0, 1000).len(), 3);
}

#[test]
fn retention_does_not_wait_until_the_journal_flushes_by_itself() {
    let config = StoreConfig {
        journal_settle_ms: 60_000,
        ..test_config()
    };
    let (mut world, logs) = prepared(config, Quorum::OfOne);
    rounds(&mut world, &logs, 3);
    assert_eq!(world.store.settled_end(logs[0]), Offset(2));

    let expired = LogConfig {
        retention_ms: 1,
        ..LogConfig::default()
    };
    world.store.set_config(logs[0], expired);
    for _ in 0..3 {
        world.pass_ms(1000);
        world.settle();
    }
    assert_eq!(world.store.log_start(logs[0]), Offset(5));
}

#[test]
fn two_logs_and_large_appends_go_straight_into_their_segments() {
    let (mut world, logs) = prepared(test_config(), Quorum::OfOne);
    rounds(&mut world, &logs[..2], 1);
    for log in logs {
        world.append(log, &Batch::of(1, 40_000)).expect("room");
    }
    world.settle();
    assert_eq!(world.store.journal_figures().journalled_bytes, 0);
}

#[test]
fn a_single_log_acknowledges_from_the_journal_and_flushes_whole_windows() {
    let config = StoreConfig {
        first_segment_bytes: 32 << 20,
        journal_bytes: 4 << 20,
        ..StoreConfig::default()
    };
    let (mut world, logs) = prepared(config, Quorum::OfOne);
    let (mut flushes, mut zeros) = (Vec::new(), 0);
    for _ in 0..400 {
        let appended = world
            .append(logs[0], &Batch::of(1, (32 << 10) - 61))
            .expect("room");
        world.end_turn();
        while let Some(at) = world
            .pending
            .iter()
            .position(|it| written(&world, it).is_some_and(|it| it.0 == JOURNAL))
        {
            world.execute(at);
        }
        assert_eq!(world.store.durable_end(logs[0]), appended.next_offset);
        while let Some(request) = world.pending.first() {
            flushes.extend(
                written(&world, request)
                    .filter(|it| it.0.ends_with(".log"))
                    .map(|it| it.1),
            );
            if let DiskOperation::Zero { len, .. } = request.operation {
                zeros += len;
            }
            world.execute(0);
        }
    }
    assert_eq!(zeros, 3 << 20, "the rest of the first lap");
    assert!(
        flushes[3..]
            .iter()
            .all(|it| (990 << 10..=1 << 20).contains(it)),
        "{flushes:?}"
    );
    assert!(flushes.len() > 12);
}

/// The path and length of a write.
fn written<'a>(world: &'a World, request: &DiskRequest) -> Option<(&'a str, usize)> {
    let DiskOperation::Write { file, len, .. } = request.operation else {
        return None;
    };
    Some((&world.store.file_name(file)?.path, len))
}

#[test]
fn larger_batches_are_journalled_only_while_the_device_has_bandwidth_to_spare() {
    let config = StoreConfig {
        first_segment_bytes: 32 << 20,
        ..StoreConfig::default()
    };
    let mut world = World::new(config);
    let logs = [0, 1].map(|it| world.create(spec_of(it, Quorum::OfOne)));
    for case @ (producers, bytes, write_ms, idle_ms, expected) in [
        (1, 100_000, 1, 0, true),
        (2, 100_000, 1, 9, true),
        (2, 100_000, 1, 0, false),
        (1, 100_000, 9, 0, true),
        (2, 30_000, 9, 0, true),
        (1, 140_000, 1, 9, false),
    ] {
        let mut is_journalled = false;
        for _ in 0..45 {
            let before = world.store.journal_figures().journalled_bytes;
            for log in &logs[..producers] {
                world.append(*log, &Batch::of(1, bytes)).expect("room");
            }
            world.end_turn();
            world.pass_ms(write_ms);
            world.settle();
            world.pass_ms(idle_ms);
            is_journalled = world.store.journal_figures().journalled_bytes > before;
        }
        assert_eq!(is_journalled, expected, "{case:?}");
    }
}

#[test]
fn a_saturated_device_gets_full_batches_once_and_small_ones_through_the_journal() {
    const FULL_BYTES: usize = 16_000;
    let mut world = World::new(StoreConfig {
        first_segment_bytes: 32 << 20,
        ..StoreConfig::default()
    });
    let logs = Vec::from_iter((0..31).map(|it| world.create(spec_of(it, Quorum::OfOne))));

    for (idle_ms, expected) in [(0, 0), (9, 30), (0, 0)] {
        let mut journalled = 0;
        for _ in 0..20 {
            let before = world.store.journal_figures().journalled_bytes;
            world.append(logs[0], &Batch::of(1, 100)).expect("room");
            for log in &logs[1..] {
                world.append(*log, &Batch::of(1, FULL_BYTES)).expect("room");
            }
            world.end_turn();
            world.pass_ms(9);
            world.settle();
            world.pass_ms(idle_ms);
            journalled = (world.store.journal_figures().journalled_bytes - before) as usize;
        }
        let full_bytes = expected * Batch::of(1, FULL_BYTES).bytes().len();
        assert_eq!(
            journalled,
            BATCH_BYTES + full_bytes,
            "idle for {idle_ms} ms"
        );
    }
}

#[test]
fn the_read_cache_lets_more_logs_stay_in_the_journal() {
    for (read_cache_bytes, takes_all) in [(0, false), (8 << 20, true)] {
        let mut world = World::new(StoreConfig {
            tail_cache_bytes: 2 << 20,
            read_cache_bytes,
            ..StoreConfig::default()
        });
        let logs = Vec::from_iter((0..100).map(|it| world.create(spec_of(it, Quorum::OfOne))));
        world.tick();
        rounds(&mut world, &logs, 3);

        let before = world.store.journal_figures().journalled_bytes;
        rounds(&mut world, &logs, 1);
        let journalled = world.store.journal_figures().journalled_bytes - before;
        assert_eq!(journalled as usize == 100 * BATCH_BYTES, takes_all);
    }
}

#[test]
fn a_journal_that_cannot_be_created_is_reported_once_and_tried_again() {
    let mut world = World::new(StoreConfig::default());
    let logs = [world.create(spec_of(0, Quorum::OfOne))];
    let creates_journal = |world: &World| match world.pending[0].operation {
        DiskOperation::Create { file, .. } => world
            .store
            .file_name(file)
            .is_some_and(|it| it.path == JOURNAL),
        _ => false,
    };

    let mut failures = 0;
    for _ in 0..3 {
        append_to_all(&mut world, &logs);
        while !world.pending.is_empty() {
            if !creates_journal(&world) {
                world.execute(0);
                continue;
            }
            let completion = DiskCompletion {
                token: world.pending.remove(0).token,
                result: Err(DiskError::Full),
            };
            world
                .store
                .complete(world.now, completion, &mut world.pending, &mut world.events);
            failures += 1;
        }
        world.pass_ms(11_000);
    }
    assert!(failures > 1, "{failures} attempts");
    assert_eq!(world.store.durable_end(logs[0]), Offset(3));
    let is_report = |it: &&StoreEvent| matches!(it, StoreEvent::NoJournal { .. });
    assert_eq!(world.events.iter().filter(is_report).count(), 1);

    rounds(&mut world, &logs, 3);
    assert!(world.store.journal_figures().journalled_bytes > 0);
}

#[test]
fn a_write_through_device_gets_plain_writes_only_into_zeroed_blocks() {
    for has_zeros in [true, false] {
        let mut world = World::new(StoreConfig {
            barrier: Barrier::WriteThrough,
            ..StoreConfig::default()
        });
        let logs = [world.create(spec_of(0, Quorum::OfOne))];
        append_to_all(&mut world, &logs);
        while !matches!(
            world.pending[..],
            [DiskRequest {
                operation: DiskOperation::Zero { .. },
                ..
            }]
        ) {
            world.execute(0);
        }
        let mut completion = world
            .disk
            .execute(world.pending.remove(0))
            .expect("it completes");
        completion.result = if has_zeros {
            Ok(0)
        } else {
            Err(DiskError::Full)
        };
        world
            .store
            .complete(world.now, completion, &mut world.pending, &mut world.events);
        append_to_all(&mut world, &logs);
        let request = world.pending.last().expect("a write");
        assert_eq!(written(&world, request), Some((JOURNAL, 4096)));
        assert!(
            matches!(request.operation, DiskOperation::Write { durable, .. } if durable != has_zeros)
        );
    }
}

#[test]
fn a_write_of_the_journal_counts_when_those_before_it_do() {
    let (mut world, logs) = prepared(test_config(), Quorum::OfOne);
    append_to_all(&mut world, &logs);
    append_to_all(&mut world, &logs);
    world.execute(1);
    assert_eq!(world.store.durable_end(logs[0]), Offset(2));
    world.execute(0);
    assert_eq!(world.store.durable_end(logs[0]), Offset(4));
}

/// The place of the first pending write of the journal.
fn journal_write(world: &World) -> Option<usize> {
    let is_of_journal = |request| written(world, request).is_some_and(|it| it.0 == JOURNAL);
    world.pending.iter().position(is_of_journal)
}

/// Appends for so many turns, in which only the writes of the journal complete.
fn rounds_with_stalled_segments(world: &mut World, logs: &[LogId], count: usize) {
    for _ in 0..count {
        append_to_all(world, logs);
        while let Some(at) = journal_write(world) {
            world.execute(at);
        }
    }
}

#[test]
fn a_torn_write_into_a_full_journal_is_no_corruption() {
    let (mut world, logs) = prepared(test_config(), Quorum::OfOne);
    rounds_with_stalled_segments(&mut world, &logs, 64);
    let figures = world.store.journal_figures();
    assert_eq!(figures.used_bytes, figures.size_bytes);
    world.settle();
    assert!(world.store.journal_figures().used_bytes < figures.size_bytes);

    // The journal is used again, without the help of a timer.
    for _ in 0..2 {
        world.settle();
        append_to_all(&mut world, &logs);
        if journal_write(&world).is_some() {
            break;
        }
    }
    let write = &world.pending[journal_write(&world).expect("the journal has room again")];
    let DiskOperation::Write { offset, .. } = write.operation else {
        unreachable!("it is a write");
    };

    // The power fails during that write, which leaves neither the old block nor the new one.
    world.disk.flip(JOURNAL, offset / 4096, 999);
    let (found, _) = verify(&world.disk);
    let kinds = found.kinds();
    assert!(!kinds.contains(&"journal-block"), "{kinds:?}");
    let acknowledged = world.store.committed_end(logs[0]);
    let (_, report) = after_power_loss(&mut world, Quorum::OfOne);
    assert_eq!((report.end, report.holes), (acknowledged, vec![]));
}

#[test]
fn blocks_stay_while_their_segments_are_not_written() {
    let (mut world, logs) = prepared(test_config(), Quorum::OfOne);
    rounds_with_stalled_segments(&mut world, &logs, 90);
    let acknowledged = world.store.committed_end(logs[0]);
    assert_eq!(
        after_power_loss(&mut world, Quorum::OfOne).1.end,
        acknowledged
    );
    assert_eq!(acknowledged, Offset(2 + 64), "a round for each block");
}

#[test]
fn what_is_written_is_not_settled_before_its_barrier() {
    // The first block is of one log alone.
    let config = StoreConfig {
        journal_logs_min: 1,
        ..test_config()
    };
    let (mut world, logs) = prepared(config, Quorum::OfOne);
    rounds(&mut world, &logs[..1], 1);
    rounds(&mut world, &logs, 2);
    for _ in 0..2 {
        world.pass_ms(20);
        world.settle();
    }
    world.pass_ms(test_config().journal_settle_ms);
    world.pending.reverse();
    world.write_without_flush();
    let image = world.restart(test_config(), Keep::Marks);
    let (_, report) = world
        .recover(&image, spec_of(0, Quorum::OfOne))
        .expect("it recovers");
    assert_eq!((report.end, report.holes), (Offset(5), vec![]));
}

#[test]
fn it_is_settled_by_age_and_by_a_clean_stop() {
    let (mut world, logs) = journalled(Quorum::OfOne);
    let figures = world.store.journal_figures();
    assert_eq!(
        figures.unsettled_bytes as usize,
        3 * logs.len() * BATCH_BYTES
    );
    world.pass_ms(test_config().journal_settle_ms);
    world.settle();
    let figures = world.store.journal_figures();
    assert_eq!(
        (
            figures.unsettled_bytes,
            figures.used_bytes,
            figures.pinned_bytes
        ),
        (0, 0, 0)
    );
    rounds(&mut world, &logs, 1);
    world.shutdown();
    let (_, report) = after_power_loss(&mut world, Quorum::OfOne);
    assert_eq!((report.end, report.from_checkpoint), (Offset(6), true));
}

#[test]
fn logs_beyond_its_share_of_memory_go_without_it() {
    let mut world = World::new(test_config());
    let logs: Vec<LogId> = (0..50)
        .map(|it| world.create(spec_of(it, Quorum::OfOne)))
        .collect();
    rounds(&mut world, &logs, 5);
    let figures = world.store.journal_figures();
    assert_eq!(figures.pinned_bytes, figures.pinned_bytes_max);
    assert!(
        logs.iter()
            .all(|log| world.store.durable_end(*log) == Offset(5))
    );
}

#[test]
fn a_full_disk_stops_neither_settling_nor_logs_that_get_no_journal() {
    let (mut world, logs) = journalled(Quorum::OfOne);
    world.disk.full = true;
    rounds(&mut world, &logs, 200);
    assert_eq!(
        after_power_loss(&mut world, Quorum::OfOne).1.end,
        Offset(205)
    );

    let mut world = World::new(test_config());
    let logs: Vec<LogId> = (0..LOGS)
        .map(|it| world.create(spec_of(it, Quorum::OfOne)))
        .collect();
    // One log at a time does not want a journal.
    logs.chunks(1).for_each(|log| rounds(&mut world, log, 1));
    world.disk.full = true;
    rounds(&mut world, &logs, 3);
    assert_eq!(world.store.settled_end(logs[0]), Offset(4));
}

#[test]
fn rot_in_the_journal_is_a_hole() {
    for block in 0..3 {
        let (mut world, _) = journalled(Quorum::OfOne);
        world.disk.flip(JOURNAL, 1 + block, 999);
        let (found, verdicts) = verify(&world.disk);
        let (_, report) = after_power_loss(&mut world, Quorum::OfOne);
        let from = 2 + block as i64;
        assert_eq!((report.holes[0].from, report.end), (from, Offset(5)));
        assert_eq!(verdicts[0].holes, report.holes);
        assert_eq!(found.kinds().contains(&"journal-block"), block < 2);
    }
    let (mut world, _) = journalled(Quorum::OfOne);
    world.disk.remove(JOURNAL).expect("removed");
    assert_eq!(
        after_power_loss(&mut world, Quorum::OfOne).1.holes,
        [Hole { from: 2, to: 5 }]
    );
}

#[test]
fn damage_in_front_of_the_last_mark_took_the_records_behind_it_along() {
    let (mut world, logs) = journalled(Quorum::OfOne);
    rounds(&mut world, &logs, 2);
    world.disk.flip(JOURNAL, 3, 999);
    let (_, report) = after_power_loss(&mut world, Quorum::OfOne);
    assert_eq!(report.holes, [Hole { from: 4, to: 5 }]);
    assert_eq!(report.end, Offset(7));
}

#[test]
fn verification_sees_what_a_start_will() {
    let (world, _) = journalled(Quorum::OfOne);
    let (found, verdicts) = verify(&world.disk);
    found.of(FindingKind::JournalUnsettled);
    assert!(
        verdicts
            .iter()
            .all(|it| it.records == 5 && it.holes.is_empty())
    );
}

#[test]
fn a_replay_does_not_undo_a_truncation() {
    let (mut world, logs) = journalled(Quorum::OfSeveral);
    // The other logs still hold the blocks.
    world.store.quiesce(logs[0]);
    world.tick();
    truncate(&mut world, logs[0], Offset(3));
    assert_eq!(
        after_power_loss(&mut world, Quorum::OfSeveral).1.end,
        Offset(3)
    );
}

#[test]
fn a_journal_of_an_earlier_run_is_not_believed() {
    let (mut world, _) = journalled(Quorum::OfSeveral);
    let old = world.disk.image().remove(JOURNAL).expect("it is there");
    let (log, _) = after_power_loss(&mut world, Quorum::OfSeveral);
    truncate(&mut world, log, Offset(3));
    world.disk.write_whole(JOURNAL, &old).expect("written");
    assert_eq!(
        after_power_loss(&mut world, Quorum::OfSeveral).1.end,
        Offset(3)
    );
}

#[test]
fn a_partition_that_is_put_aside_has_all_its_records() {
    let (mut world, logs) = journalled(Quorum::OfOne);
    append_to_all(&mut world, &logs);
    world.events.clear();
    world.move_partition_away(logs[0]);
    assert!(world.store.key(logs[0]).is_none() && world.store.is_clearing(&directory(0)));
    world.settle();
    assert!(
        world
            .events
            .iter()
            .all(|event| event.log() != Some(logs[0]))
    );
    world.shutdown();
    world
        .disk
        .rename("aside", &directory(0))
        .expect("it is there");
    assert_eq!(after_power_loss(&mut world, Quorum::OfOne).1.end, Offset(6));
}

#[test]
fn a_reader_that_needs_the_file_has_it_settled() {
    let (mut world, logs) = journalled(Quorum::OfOne);
    let read = |world: &mut World| {
        let outcome = world
            .store
            .read_files(logs[0], Offset(2), 1000, true, &mut Vec::new());
        outcome.map(|it| it.bytes)
    };
    assert_eq!(read(&mut world), Err(ReadError::Locating));
    world.settle();
    world.pass_ms(1);
    assert_eq!(
        (world.located(), read(&mut world)),
        (1, Ok(3 * BATCH_BYTES))
    );
}

#[test]
fn lookups_find_in_memory_what_no_file_has() {
    let (mut world, logs) = prepared(test_config(), Quorum::OfOne);
    for offset in 2..300 {
        rounds(&mut world, &logs, 1);
        if world.store.settled_end(logs[0]) > Offset(offset) {
            continue;
        }
        let found = world
            .store
            .read_batches(logs[0], Offset(offset), 1, &mut Vec::new());
        let Lookup::Ready(batches) = found else {
            panic!("{found:?} at {offset}");
        };
        let last = BatchHeader::parse(&batches.bytes()[batches.len() - BATCH_BYTES..]);
        assert_eq!(last.expect("a batch").base_offset, offset);
    }
}

#[test]
fn a_raised_format_stays() {
    let disk = &mut World::new(test_config()).disk;
    let new = Superblock::format(disk, CLUSTER, NodeId(1), DiskId([5; 16])).expect("written");
    assert_eq!(new.format_version, FORMAT_VERSION);

    // The node's own copy is from before core 0 has raised the format.
    let mut older = Superblock {
        format_version: 1,
        ..new
    };
    older.mark_clean(disk).expect("written");
    let stored = Superblock::open(disk).expect("it is intact");
    assert_eq!(stored.format_version, FORMAT_VERSION);
}
