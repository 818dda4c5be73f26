use highwater_base::record_batch::LENGTH_PREFIX_BYTES;
use highwater_wire::compression::compress;
use highwater_wire::records::RecordBatchBuilder;

use super::*;

const RECORD_COUNT_AT: usize = 57;
const LAST_OFFSET_DELTA_AT: usize = 23;
const ATTRIBUTES_AT: usize = 21;
const MAX_TIMESTAMP_AT: usize = 35;
const NOW: Now = Now {
    monotonic_ns: 0,
    wall_ms: 1_000,
};

/// Smallest records there are, in one batch.
fn smallest(records: i32, codec: Codec) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new();
    for _ in 0..records {
        builder.append(1_000, None, None, &[]);
    }
    builder.finish_compressed(codec).expect("packs")
}

/// The batch claims to hold so many records, and its CRC agrees.
fn claim(batch: &mut [u8], count: i32) {
    batch[RECORD_COUNT_AT..][..4].copy_from_slice(&count.to_be_bytes());
    let last = count.wrapping_sub(1);
    batch[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&last.to_be_bytes());
    seal(batch);
}

fn seal(batch: &mut [u8]) {
    let crc = crc32c(&batch[CRC_COVERED_FROM..]);
    batch[CRC_COVERED_FROM - 4..CRC_COVERED_FROM].copy_from_slice(&crc.to_be_bytes());
}

fn code_of(batch: &[u8]) -> ErrorCode {
    let checked = check(batch, &TopicConfig::default());
    checked.map_or_else(|refusal| refusal.code, |_| ErrorCode::None)
}

fn check(batch: &[u8], config: &TopicConfig) -> Result<BatchHeader, Refusal> {
    check_batch(batch, config, 9, NOW, &mut Unpacker::default())
}

fn config(settings: &[(&str, &str)]) -> TopicConfig {
    let mut config = TopicConfig::default();
    for (name, value) in settings {
        config.set(name, value).expect("allowed");
    }
    config
}

/// A batch with these bytes behind its header.
fn with_body(mut batch: Vec<u8>, body: &[u8]) -> Vec<u8> {
    batch.truncate(HEADER_BYTES);
    batch.extend_from_slice(body);
    let length = (batch.len() - LENGTH_PREFIX_BYTES) as i32;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    seal(&mut batch);
    batch
}

/// Records at these times, and what the header says of the largest.
fn timed(times: &[i64], claimed: i64, codec: Codec) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new();
    for time in times {
        builder.append(*time, None, Some(b"v"), &[]);
    }
    let mut batch = builder.finish_compressed(codec).expect("packs");
    batch[MAX_TIMESTAMP_AT..][..8].copy_from_slice(&claimed.to_be_bytes());
    seal(&mut batch);
    batch
}

#[test]
fn a_small_batch_cannot_claim_more_records_than_its_bytes_hold() {
    for codec in Codec::ALL {
        let mut batch = smallest(1, codec);
        claim(&mut batch, i32::MAX);
        assert_eq!(code_of(&batch), ErrorCode::InvalidRecord, "{codec:?}");
        let body_bytes = (batch.len() - HEADER_BYTES) as u64;
        let unpacked = body_bytes * codec.expansion_max();
        claim(&mut batch, (unpacked / 7) as i32 + 1);
        assert_eq!(code_of(&batch), ErrorCode::InvalidRecord, "{codec:?}");
    }
    // The one record of seven bytes does not become two.
    let mut batch = smallest(1, Codec::None);
    claim(&mut batch, 2);
    assert_eq!(code_of(&batch), ErrorCode::InvalidRecord);
}

#[test]
fn batches_of_the_smallest_records_are_taken_in_every_codec() {
    for codec in Codec::ALL {
        for records in [1, 2, 63, 64, 100_000] {
            let batch = smallest(records, codec);
            let checked = check(&batch, &TopicConfig::default());
            assert!(checked.is_ok(), "{codec:?}, {records}: {checked:?}");
        }
    }
}

/// One record, with these bytes behind its attributes.
fn record(fields: &[u8]) -> Vec<u8> {
    let mut body = vec![(fields.len() as u8 + 1) << 1, 0];
    body.extend_from_slice(fields);
    with_body(smallest(1, Codec::None), &body)
}

#[test]
fn a_batch_whose_records_no_consumer_could_read_is_refused() {
    let good = [0, 0, 1, 0, 0];
    assert_eq!(code_of(&record(&good)), ErrorCode::None);
    for (what, fields) in [
        ("junk", &[0xff; 50][..]),
        ("offset delta 1 of the first record", &[0, 2, 1, 0, 0]),
        ("negative number of headers", &[0, 0, 1, 0, 5]),
        ("header without a key", &[0, 0, 1, 0, 2, 1, 0]),
        ("value beyond the record", &[0, 0, 1, 20, 0]),
        ("a byte behind the last field", &[0, 0, 1, 0, 0, 0]),
    ] {
        assert_eq!(code_of(&record(fields)), ErrorCode::InvalidRecord, "{what}");
    }
    let mut fewer = smallest(3, Codec::None);
    claim(&mut fewer, 2);
    assert_eq!(code_of(&fewer), ErrorCode::InvalidRecord, "one too many");
}

#[test]
fn a_compressed_batch_that_does_not_unpack_to_its_records_is_refused() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = smallest(1, codec);
        assert_eq!(code_of(&batch), ErrorCode::None, "{codec:?}");
        let junk = with_body(batch.clone(), &[0x55; 60]);
        assert_eq!(code_of(&junk), ErrorCode::InvalidRecord, "{codec:?}: junk");
        let cut = with_body(batch.clone(), &batch[HEADER_BYTES..batch.len() - 3]);
        assert_eq!(
            code_of(&cut),
            ErrorCode::InvalidRecord,
            "{codec:?}: cut off"
        );
        let misplaced = compress(codec, &[12, 0, 0, 2, 1, 1, 0]).expect("packs");
        let misplaced = with_body(batch.clone(), &misplaced);
        assert_eq!(
            code_of(&misplaced),
            ErrorCode::InvalidRecord,
            "{codec:?}: delta"
        );
        let mut fewer = smallest(3, codec);
        claim(&mut fewer, 2);
        assert_eq!(
            code_of(&fewer),
            ErrorCode::InvalidRecord,
            "{codec:?}: count"
        );
    }
}

#[test]
fn a_topic_may_have_the_headers_of_compressed_batches_believed() {
    let believing = config(&[("record.validation", "uncompressed")]);
    let junk = with_body(smallest(1, Codec::Gzip), &[0x55; 60]);
    assert!(check(&junk, &believing).is_ok());
    let late = timed(&[1_000], 9_000_000, Codec::Gzip);
    let refusal = check(&late, &believing).expect_err("its header says so");
    assert_eq!(refusal.code, ErrorCode::InvalidTimestamp);
    let junk = with_body(smallest(1, Codec::None), &[0x55; 60]);
    assert!(check(&junk, &believing).is_err(), "not compressed");
}

#[test]
fn the_largest_timestamp_is_that_of_the_records_whatever_the_header_claims() {
    for codec in [Codec::None, Codec::Lz4] {
        for claimed in [-1, 0, 900, 3_000_000] {
            let batch = timed(&[800, 1_000, 900], claimed, codec);
            let header = check(&batch, &TopicConfig::default()).expect("taken");
            assert_eq!(header.max_timestamp, 1_000, "{codec:?}, {claimed}");
        }
        let timeless = timed(&[-1, -1], 5, codec);
        let header = check(&timeless, &TopicConfig::default()).expect("taken");
        assert_eq!(header.max_timestamp, -1);
        let ancient = timed(&[-62_135_596_800_000], 5, codec);
        let header = check(&ancient, &TopicConfig::default()).expect("taken");
        assert_eq!(header.max_timestamp, -1);
    }
}

#[test]
fn time_limits_are_those_of_every_record_and_the_refused_are_named() {
    let day = 86_400_000;
    let refused = |times: &[i64], settings: &[(&str, &str)]| -> Vec<i32> {
        match check(&timed(times, 1_000, Codec::None), &config(settings)) {
            Ok(_) => Vec::new(),
            Err(refusal) => {
                assert_eq!(refusal.code, ErrorCode::InvalidTimestamp);
                let errors = refusal.record_errors.iter();
                errors.map(|error| error.batch_index).collect()
            }
        }
    };
    assert_eq!(refused(&[1_000, day, 1_000, day], &[]), [1, 3]);
    let before = [("message.timestamp.before.max.ms", "500")];
    assert_eq!(refused(&[1_000, 499, 500, -1], &before), [1]);
    assert_eq!(refused(&[-62_135_596_800_000], &before), [0]);
    assert!(refused(&[-62_135_596_800_000], &[]).is_empty());
    let append_time = [("message.timestamp.type", "LogAppendTime")];
    assert!(refused(&[day], &append_time).is_empty());
    let many = vec![day; 1_000];
    assert_eq!(refused(&many, &[]).len(), RECORD_ERRORS_MAX);
}

#[test]
fn only_the_broker_says_that_timestamps_are_its_own() {
    let mut batch = timed(&[700, 800], 900, Codec::None);
    batch[ATTRIBUTES_AT + 1] |= ATTRIBUTE_LOG_APPEND_TIME as u8;
    seal(&mut batch);
    let header = check(&batch, &TopicConfig::default()).expect("taken");
    assert_eq!((header.attributes, header.max_timestamp), (0, 800));
    let append_time = config(&[("message.timestamp.type", "LogAppendTime")]);
    let refusal = check(&batch, &append_time).expect_err("refused");
    assert_eq!(refusal.code, ErrorCode::InvalidTimestamp);
}

#[test]
fn a_batch_that_brings_its_own_offsets_is_refused() {
    let mut batch = smallest(1, Codec::None);
    batch[..8].copy_from_slice(&77i64.to_be_bytes());
    assert_eq!(code_of(&batch), ErrorCode::InvalidRecord);
}

#[test]
fn a_last_offset_delta_at_its_greatest_is_refused_not_added_to() {
    let mut batch = smallest(1, Codec::None);
    batch[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&i32::MAX.to_be_bytes());
    seal(&mut batch);
    assert_eq!(code_of(&batch), ErrorCode::InvalidRecord);
}
