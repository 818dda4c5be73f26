//! The filter as a pure function, on random logs of all codecs and in slices of any size.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_base::record_batch::{HEADER_BYTES, patch_offset_and_epoch};
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_compaction::Budget;
use highwater_compaction::filter::{Filter, Rules};
use highwater_compaction::key_map::KeyMap;
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::record_stream::StreamError;
use highwater_wire::records::{RecordBatchBuilder, RecordIterator};

const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::Gzip,
    Codec::Snappy,
    Codec::Lz4,
    Codec::Zstd,
];

#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    offset: i64,
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    header: Option<Vec<u8>>,
    codec: u8,
}

fn header_of(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).expect("a header")
}

fn rows(batches: &[Vec<u8>]) -> Vec<Row> {
    let mut rows = Vec::new();
    for batch in batches {
        let header = header_of(batch);
        header.verify_crc(batch).expect("a right checksum");
        let codec = Codec::from_attributes(header.attributes).expect("a codec");
        let body = decompress(codec, &batch[HEADER_BYTES..], usize::MAX).expect("a body");
        rows.extend(
            RecordIterator::new(&header, &body)
                .map(|it| it.expect("a record"))
                .map(|it| Row {
                    offset: it.offset,
                    timestamp: it.timestamp,
                    key: it.key.map(Vec::from),
                    value: it.value.map(Vec::from),
                    header: it.headers().next().and_then(|it| it.value.map(Vec::from)),
                    codec: header.codec(),
                }),
        );
    }
    rows
}

fn random_batch(base: i64, keys: u64, prng: &mut Prng) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new();
    builder.set_producer(7, 0, 0);
    for _ in 0..=prng.below(30) {
        let key = prng.below(keys).to_string();
        let bytes_max = if prng.chance(1, 200) { 100_000 } else { 60 };
        let mut value = vec![0; prng.below(bytes_max) as usize];
        prng.fill(&mut value);
        let (key, value) = (
            prng.chance(19, 20).then_some(key.as_bytes()),
            prng.chance(4, 5).then_some(&value[..]),
        );
        builder.append(prng.below(1_000) as i64, key, value, &[("header", key)]);
    }
    let mut batch = builder
        .into_batch(CODECS[prng.below(5) as usize])
        .expect("it compresses");
    patch_offset_and_epoch(&mut batch, Offset(base), Epoch(1));
    batch
}

/// A pass over a generation and the batches after it.
fn pass(
    clean: &[Vec<u8>],
    dirty: &[Vec<u8>],
    purge_below: i64,
    prng: &mut Prng,
) -> Result<Vec<Vec<u8>>, StreamError> {
    let from = Offset(header_of(&dirty[0]).base_offset);
    let base = header_of(&dirty[dirty.len() - 1]).next_offset();
    let rules = Rules {
        start: Offset::ZERO,
        base,
        purge_below: Offset(purge_below),
        epoch: Epoch(5),
        accepts_loss: false,
    };
    let (mut map, mut filter) = (KeyMap::new([1, 2], from, 1_000), Filter::default());
    while map.grow() {}
    let (mut slice, mut output) = (|| Budget(1 + prng.below(3_000) as i64), Vec::new());
    for batch in dirty {
        while !filter.map((&header_of(batch), batch), (&mut map, &rules), &mut slice())? {}
    }
    let mut sink = |_: &BatchHeader, batch: &[u8]| output.push(batch.to_vec());
    for batch in clean.iter().chain(dirty) {
        while !filter.filter(
            (&header_of(batch), batch),
            (&map, &rules),
            &mut slice(),
            &mut sink,
        )? {}
    }
    filter.finish(&rules, &mut sink);
    assert_eq!(filter.mapped, map.keys());
    let mut next = 0;
    for header in output.iter().map(|it| header_of(it)) {
        let found = (
            header.base_offset,
            header.partition_leader_epoch,
            header.producer_id,
        );
        assert_eq!(found, (next, 5, -1));
        next = header.next_offset().0;
    }
    assert_eq!(next, base.0);
    Ok(output)
}

#[test]
fn the_last_record_of_each_key_survives_unchanged() {
    for seed in 0..60 {
        let prng = &mut Prng::new(seed);
        let (keys, mut clean, mut end) = (1 + prng.below(300), Vec::new(), 0);
        for _ in 0..3 {
            let (purge_below, mut dirty) = (prng.below(end as u64 + 1) as i64, Vec::new());
            for _ in 0..=prng.below(8) {
                dirty.push(random_batch(end, keys, prng));
                end = header_of(&dirty[dirty.len() - 1]).next_offset().0;
            }
            let mut expected = [rows(&clean), rows(&dirty)].concat();
            let last = BTreeMap::from_iter(expected.iter().map(|it| (it.key.clone(), it.offset)));
            expected.retain(|it| {
                let is_purged = it.value.is_none() && it.offset < purge_below;
                it.offset == end - 1 || it.key.is_some() && last[&it.key] == it.offset && !is_purged
            });
            clean = pass(&clean, &dirty, purge_below, prng).expect("all batches are valid");
            assert!(rows(&clean) == expected, "seed {seed}");
            for batch in &clean {
                let (header, rows) = (header_of(batch), rows(std::slice::from_ref(batch)));
                assert_eq!(
                    rows.last().map(|it| it.offset),
                    Some(header.last_offset().0)
                );
                assert_eq!(
                    rows.iter().map(|it| it.timestamp).max(),
                    Some(header.max_timestamp)
                );
            }
        }
    }
}

#[test]
fn a_tombstone_survives_the_pass_that_first_covers_it() {
    let mut builder = RecordBatchBuilder::new();
    builder.append(0, Some(b"deleted"), Some(b"value"), &[]);
    builder.append(0, Some(b"deleted"), None, &[]);
    builder.append(0, Some(b"other"), Some(b"value"), &[]);
    let output = pass(&[], &[builder.finish()], 0, &mut Prng::new(1)).expect("it is valid");
    let offsets = Vec::from_iter(rows(&output).iter().map(|row| row.offset));
    assert_eq!(offsets, [1, 2]);
}

#[test]
fn a_large_uncompressed_batch_is_split() {
    let mut builder = RecordBatchBuilder::new();
    for key in 0..300_u32 {
        builder.append(0, Some(&key.to_be_bytes()), Some(&[7; 1_000]), &[]);
    }
    let dirty = [builder
        .into_batch(Codec::None)
        .expect("it is not compressed")];
    let output = pass(&[], &dirty, 0, &mut Prng::new(1)).expect("it is valid");
    assert_eq!(output.len(), 5);
    assert!(rows(&output) == rows(&dirty));
}

#[test]
fn a_gap_that_no_offset_delta_can_span_gets_empty_batches() {
    let prng = &mut Prng::new(1);
    let dirty = [random_batch(5 << 30, 1_000_000, prng)];
    let output = pass(&[], &dirty, 0, prng).expect("it is valid");
    let counts = Vec::from_iter(output.iter().map(|it| header_of(it).record_count.min(1)));
    assert_eq!(counts, [0, 0, 1]);
    assert_eq!(rows(&output).last(), rows(&dirty).last());
}

#[test]
fn records_that_cannot_be_decoded_end_a_pass_without_a_panic() {
    let mut failures = 0;
    for seed in 0..1_000 {
        let prng = &mut Prng::new(seed);
        let mut batch = random_batch(0, 10, prng);
        let at = HEADER_BYTES + prng.below((batch.len() - HEADER_BYTES) as u64) as usize;
        batch[at] = prng.next_u64() as u8;
        failures += usize::from(pass(&[], &[batch], 0, prng).is_err());
    }
    assert!(failures > 100, "{failures}");
}
