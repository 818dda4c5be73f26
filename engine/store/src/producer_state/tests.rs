//! Tests of the verdicts on batches, and of the table's limits.

use super::*;

fn header(producer_epoch: i16, base_sequence: i32, records: i32) -> BatchHeader {
    BatchHeader {
        base_offset: 0,
        batch_length: 49,
        partition_leader_epoch: 0,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: records - 1,
        base_timestamp: 0,
        max_timestamp: 0,
        producer_id: 7,
        producer_epoch,
        base_sequence,
        record_count: records,
    }
}

fn table_with(batches: i32) -> ProducerTable {
    let mut table = ProducerTable::default();
    for at in 0..batches {
        let next = header(0, at * 2, 2);
        let expected = match at {
            0 => ProducerVerdict::Unknown,
            _ => ProducerVerdict::Fresh,
        };
        assert_eq!(table.judge(&next), expected, "batch {at}");
        table.note(&next, Offset(i64::from(at) * 2), 0);
    }
    table
}

#[test]
fn five_batches_back_is_a_duplicate_with_its_offset_and_six_is_one_without() {
    let table = table_with(7);
    for at in 2..7 {
        assert_eq!(
            table.judge(&header(0, at * 2, 2)),
            ProducerVerdict::Duplicate {
                base_offset: Offset(i64::from(at) * 2),
                next_offset: Offset(i64::from(at) * 2 + 2),
                max_timestamp: 0,
            }
        );
    }
    for first in [0, 2] {
        assert_eq!(
            table.judge(&header(0, first, 2)),
            ProducerVerdict::Duplicate {
                base_offset: Offset(-1),
                next_offset: Offset(4),
                max_timestamp: -1
            }
        );
    }
    // One that reaches into the window, a gap, and one before the first offset of the log.
    for found in [3, 16, i32::MAX - 1] {
        assert_eq!(
            table.judge(&header(0, found, 2)),
            ProducerVerdict::OutOfOrderSequence {
                expected: 14,
                found
            }
        );
    }
}

#[test]
fn epochs_fence_and_start_over_at_zero() {
    let mut table = table_with(3);
    assert_eq!(
        table.judge(&header(1, 6, 1)),
        ProducerVerdict::OutOfOrderSequence {
            expected: 0,
            found: 6
        }
    );
    let bumped = header(1, 0, 1);
    assert_eq!(table.judge(&bumped), ProducerVerdict::Fresh);
    table.note(&bumped, Offset(6), 0);
    assert_eq!(
        table.judge(&header(0, 6, 1)),
        ProducerVerdict::InvalidProducerEpoch {
            current: 1,
            found: 0
        }
    );
}

#[test]
fn rolling_back_restores_sequence_and_epoch() {
    let before = table_with(7);
    let mut table = before.clone();
    for at in 7..20 {
        table.note(&header(0, at * 2, 2), Offset(i64::from(at) * 2), 0);
    }
    table.cut(Offset(14));
    assert_eq!(table, before, "however many there were");
    assert_eq!(table.judge(&header(0, 14, 2)), ProducerVerdict::Fresh);
    table.note(&header(3, 0, 1), Offset(14), 0);
    table.cut(Offset(14));
    assert_eq!(table, before, "epochs included");
}

#[test]
fn producers_that_made_room_come_back_with_a_cut() {
    let mut table = ProducerTable::default();
    let most = PRODUCERS_PER_PARTITION_MAX as i64;
    let note = |table: &mut ProducerTable, id: i64| {
        let mut next = header(0, 0, 1);
        next.producer_id = id;
        table.note(&next, Offset(id), id);
    };
    (0..most).for_each(|id| note(&mut table, id));
    table.commit(Offset(most));
    let before = table.clone();
    (most..most + 700).for_each(|id| note(&mut table, id));
    assert!(!table.producers.contains_key(&3));
    table.cut(Offset(most));
    assert_eq!(table, before);
}

#[test]
fn sequences_wrap() {
    let mut table = ProducerTable::default();
    table.note(&header(0, i32::MAX - 1, 2), Offset(0), 0);
    assert_eq!(table.judge(&header(0, 0, 1)), ProducerVerdict::Fresh);
    table.note(&header(0, i32::MAX, 3), Offset(2), 0);
    assert_eq!(sequence_plus(i32::MAX, 2), 1);
    assert_eq!(table.judge(&header(0, 2, 1)), ProducerVerdict::Fresh);
}

#[test]
fn the_table_is_bounded_and_keeps_what_is_not_committed() {
    let mut table = ProducerTable::default();
    for id in 0..PRODUCERS_PER_PARTITION_MAX as i64 {
        let mut next = header(0, 0, 1);
        next.producer_id = id;
        table.note(&next, Offset(id), id);
    }
    let mut newcomer = header(0, 0, 1);
    newcomer.producer_id = -5;
    assert_eq!(table.judge(&newcomer), ProducerVerdict::TooMany);
    let end = Offset(PRODUCERS_PER_PARTITION_MAX as i64);
    table.commit(end);
    assert_eq!(table.judge(&newcomer), ProducerVerdict::Unknown);
    table.note(&newcomer, end, 0);
    assert_eq!(
        table.len(),
        PRODUCERS_PER_PARTITION_MAX - FORGOTTEN_AT_ONCE + 1
    );
    while table.expire(20_000, 5_000) {}
    assert_eq!(table.len(), 1, "the newcomer is not committed");
}

#[test]
fn snapshots_round_trip() {
    let table = table_with(4);
    assert_eq!(ProducerTable::from_snapshot(table.snapshot()), table);
}

#[test]
fn replay_keeps_to_the_bound_and_forgets_the_oldest() {
    let most = PRODUCERS_PER_PARTITION_MAX as i64;
    let mut table = ProducerTable::default();
    let now_ms = 2 * most;
    for id in 0..most + 10 {
        let mut next = header(0, 0, 1);
        // The last half says it comes from the future.
        next.max_timestamp = if id < most / 2 { id } else { i64::MAX };
        next.producer_id = most - id;
        table.replay(&next, Offset(id), now_ms);
        assert!(table.len() <= PRODUCERS_PER_PARTITION_MAX);
    }
    let kept = table.snapshot();
    let first = kept.iter().map(|it| it.batches[0].base_offset).min();
    assert_eq!(first, Some(FORGOTTEN_AT_ONCE as i64));
    assert!(kept.iter().all(|it| it.last_used_ms <= now_ms));
}

#[test]
fn old_timestamps_do_not_expire_a_producer_that_may_be_resending() {
    let (day_ms, now_ms) = (24 * 3600 * 1000, 1_700_000_000_000);
    let mut table = ProducerTable::default();
    table.replay(&header(0, 0, 1), Offset(0), now_ms);
    table.commit(Offset(1));
    table.keep_for_resends(now_ms, day_ms);
    table.expire(now_ms + RESEND_GRACE_MS - 1, day_ms);
    assert_eq!(table.len(), 1);
    table.expire(now_ms + RESEND_GRACE_MS, day_ms);
    assert_eq!(table.len(), 0);
}
