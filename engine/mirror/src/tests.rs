//! The decisions of a cursor, on batches that only Apache Kafka or a faulty source sends.

use std::ops::Range;

use highwater_base::{BatchHeader, Now};
use highwater_client::Codec;
use highwater_meta::mirror::{Checkpoint, Loss, Progress};
use highwater_wire::fetch::PartitionData;
use highwater_wire::records::RecordBatchBuilder;

use crate::batches::Converter;
use crate::cursor::{Cursor, Identity, Survey};

fn batch(codec: Codec, base_offset: i64, count: i32, span: i32) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new();
    builder.set_producer(7, 0, 0);
    (0..count).for_each(|_| builder.append(5, Some(b"key"), Some(&[1; 100]), &[]));
    let mut bytes = builder.into_batch(codec).unwrap();
    BatchHeader {
        base_offset,
        last_offset_delta: span - 1,
        partition_leader_epoch: 3,
        ..BatchHeader::parse(&bytes).unwrap()
    }
    .seal(&mut bytes);
    bytes
}

fn at(wall_ms: i64) -> Now {
    Now {
        wall_ms,
        monotonic_ns: wall_ms as u64 * 1_000_000,
    }
}

/// The copy has epoch 2, ends at 10, and was complete at 1 ms.
fn begun(loss: Loss, source_start: i64, epoch_end: (i32, i64)) -> Cursor {
    let mut cursor = Cursor::new(
        Identity {
            delete_retention_ms: Some(1000),
            ..Identity::default()
        },
        Progress::default(),
    );
    cursor.follow(&Checkpoint {
        epoch: Some(2),
        current_ms: 1,
        loss,
        ..Checkpoint::default()
    });
    cursor.begin(
        at(1),
        Survey {
            copy: 0..10,
            source_start,
            epoch_end: Some(epoch_end),
        },
    );
    cursor
}

fn healthy() -> Cursor {
    begun(Loss::None, 0, (2, 10))
}

/// The offsets and the number of records of each batch; none for a marker.
fn fetch(cursor: &mut Cursor, ms: i64, bytes: &[u8]) -> Result<Vec<(Range<i64>, i32)>, String> {
    let row = PartitionData {
        records: Some(bytes),
        last_stable_offset: 1 << 60,
        ..Default::default()
    };
    let batches = cursor
        .fetched((at(ms), ms), &row, &mut Converter::new(10_000))
        .map_err(|it| it.to_string())?;
    Ok(batches
        .iter()
        .map(|it| BatchHeader::parse(it).unwrap())
        .map(|it| {
            (
                it.base_offset..it.next_offset().0,
                it.record_count - i32::from(it.is_control()),
            )
        })
        .collect())
}

#[test]
fn batches_are_cut_and_stretched_and_a_last_gap_is_covered_later() {
    let cursor = &mut healthy();
    let bytes = [
        batch(Codec::Gzip, 8, 4, 4),
        batch(Codec::Zstd, 20, 2, 5),
        batch(Codec::None, 25, 1, 1),
    ]
    .concat();
    assert_eq!(
        fetch(cursor, 1, &bytes[..bytes.len() - 1]),
        Ok(vec![(10..12, 2), (12..22, 2)])
    );
    assert!(cursor.is_dirty && cursor.checkpoint.epoch == Some(3));
    assert_eq!(fetch(cursor, 2, &[]), Ok(vec![]));
    assert_eq!(fetch(cursor, 500, &[]), Ok(vec![(22..25, 0)]));
    let (far, span) = (3 << 30, i64::from(i32::MAX));
    assert_eq!(
        fetch(cursor, 500, &batch(Codec::None, far, 1, 1)),
        Ok(vec![
            (25..25 + span, 0),
            (25 + span..far, 0),
            (far..far + 1, 1)
        ])
    );
}

/// The ids of the source's producers mean other producers in this cluster.
#[test]
fn a_copied_batch_has_no_producer() {
    let bytes = batch(Codec::None, 10, 2, 2);
    let row = PartitionData {
        records: Some(&bytes),
        last_stable_offset: 12,
        ..Default::default()
    };
    let copied = healthy().fetched((at(1), 1), &row, &mut Converter::new(10_000));
    let header = BatchHeader::parse(&copied.unwrap()[0]).unwrap();
    assert_eq!((header.record_count, header.producer_id), (2, -1));
}

#[test]
fn a_compressed_batch_after_a_marker_is_copied_as_it_is() {
    for (codec, expected) in [
        (Codec::Gzip, vec![(10..11, 0), (11..14, 3)]),
        (Codec::None, vec![(10..14, 3)]),
    ] {
        let bytes = [
            highwater_base::gap::gap_marker(10..11, 5),
            batch(codec, 11, 3, 3),
        ]
        .concat();
        assert_eq!(fetch(&mut healthy(), 1, &bytes), Ok(expected));
    }
}

#[test]
fn a_copy_is_not_complete_while_a_transaction_holds_records_back() {
    let (cursor, converter) = (&mut healthy(), &mut Converter::new(10_000));
    let mut complete_ms = |ms, high_watermark| {
        let row = PartitionData {
            last_stable_offset: 10,
            high_watermark,
            ..Default::default()
        };
        cursor.fetched((at(ms + 250), ms), &row, converter).unwrap();
        cursor.progress.complete_ms
    };
    assert_eq!(
        [
            complete_ms(1000, 10),
            complete_ms(2000, 5010),
            complete_ms(3000, 5010)
        ],
        [1000; 3]
    );
}

#[test]
fn a_rule_accepts_a_loss_in_advance_and_counts_it() {
    let identity = Identity {
        accepts_loss: true,
        ..Identity::default()
    };
    let mut cursor = Cursor::new(identity, Progress::default());
    let survey = Survey {
        copy: 0..10,
        source_start: 25,
        epoch_end: None,
    };
    cursor.begin(at(1), survey);
    assert_eq!(
        (cursor.position.map(|it| it.read), cursor.progress.skipped),
        (Some(25), 15)
    );
}

#[test]
fn the_copy_ends_before_a_bad_batch_and_names_it() {
    let changed = |at: usize| {
        let mut it = batch(Codec::None, 11, 1, 1);
        it[at] ^= 3;
        it
    };
    for (bad, words) in [
        (changed(16), "message format 1"),
        (changed(90), "CRC"),
        (batch(Codec::Lz4, 12, 200, 200), "mirror_memory_mb"),
        (batch(Codec::None, 1 << 50, 1, 1), "2^38"),
    ] {
        let cursor = &mut healthy();
        assert_eq!(
            fetch(
                cursor,
                1,
                &[&batch(Codec::None, 10, 1, 1), &bad[..]].concat()
            ),
            Ok(vec![(10..11, 1)])
        );
        assert!(
            fetch(cursor, 1, &bad).unwrap_err().contains(words),
            "{words}"
        );
    }
}

#[test]
fn a_source_that_has_lost_copied_records_stops_the_copy() {
    for epoch_end in [(2, 9), (1, 50), (-1, -1)] {
        assert!(begun(Loss::Accepted, 0, epoch_end).position.is_none());
    }
}

#[test]
fn a_loss_needs_the_word_of_an_operator() {
    for (loss, goes_on) in [(Loss::None, false), (Loss::Accepted, true)] {
        assert_eq!(begun(loss, 11, (2, 10)).position.is_some(), goes_on);
        let cursor = &mut begun(loss, 10, (2, 10));
        assert_eq!(
            fetch(cursor, 2000, &batch(Codec::None, 10, 1, 1)),
            Ok(vec![(10..11, 1)])
        );
        assert_eq!(
            fetch(cursor, 2000, &batch(Codec::None, 15, 1, 1))
                .unwrap()
                .len(),
            usize::from(goes_on)
        );
    }
}

#[test]
fn altered_batches_never_make_an_invalid_copy() {
    let mut prng = highwater_base::prng::Prng::new(1);
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ] {
        let intact = [batch(codec, 0, 3, 3), batch(codec, 9, 2, 4)].concat();
        for _ in 0..500 {
            let mut bytes = intact.clone();
            for _ in 0..2 {
                bytes[prng.below(intact.len() as u64) as usize] = prng.next_u64() as u8;
            }
            crate::fuzzing::check(&bytes);
        }
    }
}

#[test]
fn a_stop_is_reported_once_and_only_when_the_controller_has_stored_it() {
    let mut cursor = begun(Loss::None, 0, (2, 7));
    let verdict = cursor.checkpoint.clone();
    assert!(verdict.stop.contains("the source has lost records"));

    assert_eq!(cursor.stop_to_report(&Checkpoint::default()), None);
    assert_eq!(cursor.stop_to_report(&verdict), Some(&*verdict.stop));
    assert_eq!(cursor.stop_to_report(&verdict), None);
}
