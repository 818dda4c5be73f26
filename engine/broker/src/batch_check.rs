//! What a client claims of a batch is checked before it is stored: the header against the bytes, and
//! each record against the header. Nothing that a consumer could not read is acknowledged.
//!
//! Refused is what Apache Kafka refuses, with its error codes, and offset deltas that are no places in
//! the batch, packed or not. What Kafka computes is computed: the largest timestamp, and that the
//! timestamps are the client's. A topic may have compressed batches believed instead of unpacked
//! (`record.validation`); then only their header is judged.

use highwater_base::crc::crc32c;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_LOG_APPEND_TIME, ATTRIBUTE_TRANSACTIONAL, CRC_COVERED_FROM,
    HEADER_BYTES,
};
use highwater_base::{BatchHeader, BatchHeaderError, ErrorCode, Now, Timestamp};
use highwater_meta::config::TopicConfig;
use highwater_wire::batch_walk::{BatchFlaw, BatchWalk};
use highwater_wire::compression::{Codec, CompressionError};
use highwater_wire::produce_response::RecordError;
use highwater_wire::records::record_count_max;
use highwater_wire::unpack::Unpacker;

/// First Produce version that may carry zstd batches (KIP-110).
const ZSTD_VERSION_MIN: i16 = 7;
/// A record without a time.
const NO_TIMESTAMP: Timestamp = -1;
/// How many records an answer names that were refused; clients report of the others that they
/// were in the same batch.
const RECORD_ERRORS_MAX: usize = 100;

/// A batch that is refused: the code and, where it helps, what is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    pub message: Option<String>,
    /// The records it is about, where it is about single ones.
    pub record_errors: Vec<RecordError>,
}

impl Refusal {
    /// A refusal with what is wrong and what is allowed.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal {
            code,
            message: Some(message.into()),
            record_errors: Vec::new(),
        }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Refusal {
        Refusal {
            code,
            message: None,
            record_errors: Vec::new(),
        }
    }
}

/// The check of one partition's records of a produce request: exactly one whole, undamaged batch of
/// format v2 that fits the topic's configuration.
#[derive(Debug)]
pub struct BatchCheck {
    header: BatchHeader,
    /// None where the header is believed.
    walk: Option<BatchWalk>,
    /// What the topic allows of timestamps.
    earliest: Timestamp,
    latest: Timestamp,
    /// Largest timestamp, -1 when no record has any.
    max_timestamp: Timestamp,
    record_errors: Vec<RecordError>,
    refused_records: usize,
}

/// Checks a batch in one go, however long that takes.
///
/// # Errors
/// The Kafka error for what is wrong, with a message.
pub fn check_batch(
    records: &[u8],
    config: &TopicConfig,
    version: i16,
    now: Now,
    unpacker: &mut Unpacker,
) -> Result<BatchHeader, Refusal> {
    let mut check = BatchCheck::begin(records, config, version, now, unpacker)?;
    while !check.walk_on(records, unpacker, usize::MAX)? {}
    check.finish()
}

impl BatchCheck {
    /// Checks everything but the records. The unpacker is this check's until its end.
    ///
    /// # Errors
    /// The Kafka error for what is wrong, with a message.
    pub fn begin(
        records: &[u8],
        config: &TopicConfig,
        version: i16,
        now: Now,
        unpacker: &mut Unpacker,
    ) -> Result<BatchCheck, Refusal> {
        let mut header = whole_batch(records, config)?;
        let codec = check_fields(&header, version)?;
        let walks = codec == Codec::None || config.walks_compressed;
        let is_stamped = header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0;
        if is_stamped && (config.log_append_time || header.max_timestamp == NO_TIMESTAMP) {
            return Err(Refusal::new(
                ErrorCode::InvalidTimestamp,
                "the batch has the timestamp type LogAppendTime, which only the broker may set",
            ));
        }
        header.attributes &= !ATTRIBUTE_LOG_APPEND_TIME;
        let (earliest, latest) = allowed_timestamps(config, now);
        let walk = BatchWalk::new(&header, codec, unpacker);
        let mut check = BatchCheck {
            header,
            walk: walks.then_some(walk),
            earliest,
            latest,
            max_timestamp: NO_TIMESTAMP,
            record_errors: Vec::new(),
            refused_records: 0,
        };
        if !walks {
            // The first record's time and the largest are all that is known.
            check.note(0, header.base_timestamp);
            check.note(header.last_offset_delta, header.max_timestamp);
        }
        Ok(check)
    }

    /// Walks on over the records and stops when so many more bytes were unpacked. `records` are
    /// those the check began with. Whether it is through.
    ///
    /// # Errors
    /// The Kafka error for what is wrong, with a message.
    pub fn walk_on(
        &mut self,
        records: &[u8],
        unpacker: &mut Unpacker,
        bytes_max: usize,
    ) -> Result<bool, Refusal> {
        let Some(mut walk) = self.walk.take() else {
            return Ok(true);
        };
        let visit = |offset_delta, timestamp| self.note(offset_delta, timestamp);
        match walk.walk_on(records, unpacker, bytes_max, visit) {
            Ok(true) => Ok(true),
            Ok(false) => {
                self.walk = Some(walk);
                Ok(false)
            }
            Err(flaw) => Err(refusal_of_flaw(&flaw)),
        }
    }

    #[inline]
    fn note(&mut self, offset_delta: i32, timestamp: Timestamp) {
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let is_allowed = (self.earliest..=self.latest).contains(&timestamp);
        if !is_allowed && timestamp != NO_TIMESTAMP {
            self.refuse_record(offset_delta, timestamp);
        }
    }

    #[cold]
    fn refuse_record(&mut self, offset_delta: i32, timestamp: Timestamp) {
        self.refused_records += 1;
        if self.record_errors.len() < RECORD_ERRORS_MAX {
            let (earliest, latest) = (self.earliest, self.latest);
            self.record_errors.push(RecordError {
                batch_index: offset_delta,
                message: format!("timestamp {timestamp}; allowed is {earliest} to {latest}"),
            });
        }
    }

    /// The batch's header, with what the records really have where it claimed something else.
    ///
    /// # Errors
    /// Records whose time the topic does not allow.
    pub fn finish(self) -> Result<BatchHeader, Refusal> {
        if self.refused_records > 0 {
            let message = format!(
                "{} of {} records have a timestamp that message.timestamp.before.max.ms or \
                 message.timestamp.after.max.ms does not allow",
                self.refused_records, self.header.record_count
            );
            return Err(Refusal {
                record_errors: self.record_errors,
                ..Refusal::new(ErrorCode::InvalidTimestamp, message)
            });
        }
        Ok(BatchHeader {
            max_timestamp: self.max_timestamp,
            ..self.header
        })
    }
}

/// The header of the one batch that `records` must be, whole and undamaged.
fn whole_batch(records: &[u8], config: &TopicConfig) -> Result<BatchHeader, Refusal> {
    let header = BatchHeader::parse(records).map_err(|error| refusal_of_header(records, error))?;
    let total = header.total_bytes();
    if total > config.max_message_bytes {
        return Err(Refusal::new(
            ErrorCode::MessageTooLarge,
            format!(
                "record batch of {total} bytes; max.message.bytes allows {}",
                config.max_message_bytes
            ),
        ));
    }
    if total < records.len() {
        return Err(Refusal::new(
            ErrorCode::InvalidRecord,
            "a produce request carries exactly one record batch per partition, this one has more",
        ));
    }
    let intact = header.verify_crc(records).or_else(|error| {
        // What is stored under a wrong CRC is damage from its first day on.
        if mutant("B07") { Ok(()) } else { Err(error) }
    });
    intact.map_err(|error| Refusal::new(ErrorCode::CorruptMessage, error.to_string()))?;
    Ok(header)
}

/// Clients send again what is refused as corrupt: only what was damaged on its way is.
fn refusal_of_header(records: &[u8], error: BatchHeaderError) -> Refusal {
    let code = match error {
        BatchHeaderError::Truncated { have: 0, .. } => {
            return Refusal::new(
                ErrorCode::InvalidRecord,
                "a produce request carries exactly one record batch per partition, this one is \
                 empty",
            );
        }
        BatchHeaderError::Magic(_) => ErrorCode::InvalidRecord,
        BatchHeaderError::Field { .. } if has_right_crc(records) => ErrorCode::InvalidRecord,
        BatchHeaderError::Truncated { .. }
        | BatchHeaderError::Field { .. }
        | BatchHeaderError::Crc { .. } => ErrorCode::CorruptMessage,
    };
    Refusal::new(code, error.to_string())
}

fn has_right_crc(batch: &[u8]) -> bool {
    let (head, covered) = batch.split_at(CRC_COVERED_FROM);
    head.ends_with(&crc32c(covered).to_be_bytes())
}

fn refusal_of_flaw(flaw: &BatchFlaw) -> Refusal {
    let code = match flaw {
        BatchFlaw::Packed(CompressionError::TooLarge { .. }) => ErrorCode::MessageTooLarge,
        BatchFlaw::Packed(_) | BatchFlaw::Record(_) => ErrorCode::InvalidRecord,
    };
    Refusal::new(code, flaw.to_string())
}

/// `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms` as times.
fn allowed_timestamps(config: &TopicConfig, now: Now) -> (Timestamp, Timestamp) {
    match config.log_append_time {
        true => (Timestamp::MIN, Timestamp::MAX),
        false => (
            now.wall_ms.saturating_sub(config.timestamp_before_max_ms),
            now.wall_ms.saturating_add(config.timestamp_after_max_ms),
        ),
    }
}

fn check_fields(header: &BatchHeader, version: i16) -> Result<Codec, Refusal> {
    let codec = header.codec();
    let known = Codec::from_attributes(header.attributes)
        .filter(|codec| *codec != Codec::Zstd || version >= ZSTD_VERSION_MIN);
    let Some(known) = known else {
        return Err(Refusal::new(
            ErrorCode::UnsupportedCompressionType,
            format!(
                "compression codec {codec} in produce version {version}; allowed are 0 to 3, and \
                 4 (zstd) from version {ZSTD_VERSION_MIN}"
            ),
        ));
    };
    if header.base_offset != 0 {
        return Err(Refusal::new(
            ErrorCode::InvalidRecord,
            format!(
                "base offset of the batch is {}; allowed is 0, the broker assigns offsets",
                header.base_offset
            ),
        ));
    }
    check_record_count(header, known)?;
    if header.attributes & ATTRIBUTE_CONTROL != 0 {
        return Err(Refusal::new(
            ErrorCode::InvalidRecord,
            "clients may not write control batches",
        ));
    }
    if header.attributes & ATTRIBUTE_TRANSACTIONAL != 0 {
        return Err(Refusal::new(
            ErrorCode::InvalidTxnState,
            "transactions are not supported",
        ));
    }
    if header.is_idempotent() && (header.base_sequence < 0 || header.producer_epoch < 0) {
        return Err(Refusal::new(
            ErrorCode::InvalidRecord,
            format!(
                "producer id {} needs an epoch and a sequence, found {} and {}",
                header.producer_id, header.producer_epoch, header.base_sequence
            ),
        ));
    }
    Ok(known)
}

/// The count moves the log's end: it must agree with the offsets and with what the bytes can hold.
fn check_record_count(header: &BatchHeader, codec: Codec) -> Result<(), Refusal> {
    let (count, last) = (header.record_count, header.last_offset_delta);
    if count < 1 || last != count - 1 {
        return Err(Refusal::new(
            ErrorCode::InvalidRecord,
            format!("record batch holds {count} records but its last offset delta is {last}"),
        ));
    }
    let body_bytes = header.total_bytes() - HEADER_BYTES;
    let allowed = record_count_max(codec, body_bytes);
    if count as u64 > allowed {
        return Err(Refusal::new(
            ErrorCode::InvalidRecord,
            format!(
                "record batch claims {count} records; {body_bytes} bytes ({}) hold at most \
                 {allowed}",
                codec.name()
            ),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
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
}
