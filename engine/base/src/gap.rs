//! Batches that cover offsets without records. They are control batches, which every client skips. Some
//! clients would stall on an empty batch.

use std::ops::Range;

use crate::Timestamp;
use crate::record_batch::{
    ATTRIBUTE_CONTROL, BatchHeader, GAP_PRODUCER, HEADER_BYTES, IMPORTED_EPOCH,
};
use crate::transaction::{MARKER_BYTES, Marker, Outcome, ProducerEpoch};

/// The size of the smallest batch with a record, and so of the smallest hole.
pub const FILLER_BYTES_MIN: usize = HEADER_BYTES + 7;
/// A filler of this size is a whole marker, however many offsets it covers.
pub const FILLER_BYTES_ENOUGH: usize = MARKER_BYTES + 4;

/// The key and the value of a commit marker of coordinator epoch 0.
const COMMIT_KEY: [u8; 4] = [0, 0, 0, 1];
const MARKER_VALUE_BYTES: usize = 6;
/// The key of a control record whose version and type no client knows, so that none reads its value.
const UNKNOWN_KEY: [u8; 4] = [0x7f; 4];
const VERSION_BYTES: usize = 2;
/// The base sequences of a filler that commits all open transactions, and of any other.
const COMMITTING_SEQUENCE: i32 = -3;
const FILLER_SEQUENCE: i32 = -4;

/// A transaction marker that spans at most 2^31 - 1 offsets.
#[must_use]
pub fn gap_marker(offsets: Range<i64>, timestamp: Timestamp) -> Vec<u8> {
    let header = marker_header(&offsets, timestamp);
    let body = record_body(&header, &COMMIT_KEY, MARKER_VALUE_BYTES);
    assemble(header, &body, varint_bytes(body.len()))
}

/// A batch of exactly `bytes` that covers at most 2^31 - 1 offsets; `None` if no batch is so small.
#[must_use]
pub fn filler(offsets: Range<i64>, bytes: usize) -> Option<Vec<u8>> {
    let mut header = marker_header(&offsets, -1);
    header.base_sequence = FILLER_SEQUENCE;
    let record_bytes = bytes.checked_sub(HEADER_BYTES)?;
    // The attributes, both deltas, the key's length and the count of headers.
    let fixed_bytes = 4 + varint_bytes(header.last_offset_delta as usize);
    let spare_bytes = record_bytes.checked_sub(fixed_bytes + 2)?;

    let mut key = &COMMIT_KEY[..];
    if spare_bytes < COMMIT_KEY.len() + MARKER_VALUE_BYTES {
        // Clients parse a marker strictly, so a smaller batch must not claim to be one.
        key = &UNKNOWN_KEY[..spare_bytes.min(UNKNOWN_KEY.len())];
        header.attributes = ATTRIBUTE_CONTROL;
        (header.producer_id, header.producer_epoch) = (-1, IMPORTED_EPOCH);
    }

    if key.len() < VERSION_BYTES {
        return Some(filler_without_record(header, record_bytes));
    }

    let body_bytes = |value: usize| fixed_bytes + key.len() + varint_bytes(value) + value;
    let fits =
        |value: &usize| body_bytes(*value) + varint_bytes(body_bytes(*value)) <= record_bytes;
    let value_bytes = (0..=spare_bytes - key.len()).rev().find(fits)?;

    // A few sizes lie between two widths of a length. There the record's length gets a leading zero.
    let body = record_body(&header, key, value_bytes);
    Some(assemble(header, &body, record_bytes - body.len()))
}

/// The bytes are too few for a control record, so the batch counts none. librdkafka parses them regardless,
/// and skips what begins like a control record of an unknown version.
fn filler_without_record(mut header: BatchHeader, record_bytes: usize) -> Vec<u8> {
    let mut body = record_body(&header, &UNKNOWN_KEY[..VERSION_BYTES], 0);
    body.truncate(record_bytes - 1);
    header.record_count = 0;
    assemble(header, &body, 1)
}

/// Makes a filler commit every transaction that is open before it. False if it is too small to be a marker.
#[must_use]
pub fn make_committing(batch: &mut [u8]) -> bool {
    let mut header = BatchHeader::parse(batch).expect("it is a batch");
    let is_possible = is_filler(&header) && header.is_transactional();
    if is_possible {
        header.base_sequence = COMMITTING_SEQUENCE;
        header.seal(batch);
    }
    is_possible
}

/// Whether this batch stands for records that are lost.
#[must_use]
pub fn is_filler(header: &BatchHeader) -> bool {
    matches!(header.base_sequence, COMMITTING_SEQUENCE | FILLER_SEQUENCE) && header.is_control()
}

/// Whether [`make_committing`] has marked this batch.
#[must_use]
pub fn is_committing(header: &BatchHeader) -> bool {
    header.base_sequence == COMMITTING_SEQUENCE && header.is_control()
}

fn marker_header(offsets: &Range<i64>, timestamp: Timestamp) -> BatchHeader {
    let marker = Marker {
        producer: ProducerEpoch::new(GAP_PRODUCER, 0),
        outcome: Outcome::Commit,
        coordinator_epoch: 0,
    };
    BatchHeader {
        base_offset: offsets.start,
        last_offset_delta: (offsets.end - 1 - offsets.start) as i32,
        ..marker.encode(timestamp).0
    }
}

/// A record at the last offset of a batch, without its length. Its value consists of zeros.
fn record_body(header: &BatchHeader, key: &[u8], value_bytes: usize) -> Vec<u8> {
    let put = |number, body: &mut Vec<u8>| put_varint(number, varint_bytes(number), body);

    let mut body = vec![0, 0];
    put(header.last_offset_delta as usize, &mut body);
    put(key.len(), &mut body);
    body.extend_from_slice(key);
    put(value_bytes, &mut body);
    body.resize(body.len() + value_bytes + 1, 0);
    body
}

fn assemble(header: BatchHeader, body: &[u8], length_bytes: usize) -> Vec<u8> {
    let mut batch = vec![0; HEADER_BYTES];
    put_varint(body.len(), length_bytes, &mut batch);
    batch.extend_from_slice(body);
    header.seal(&mut batch);
    batch
}

/// The shortest width of a number as a zigzag varint.
fn varint_bytes(number: usize) -> usize {
    (2 * number).max(1).ilog2() as usize / 7 + 1
}

fn put_varint(number: usize, width: usize, out: &mut Vec<u8>) {
    out.extend((0..width).map(|index| {
        let more = if index + 1 < width { 0x80 } else { 0 };
        ((2 * number) >> (7 * index)) as u8 & 0x7f | more
    }));
}
