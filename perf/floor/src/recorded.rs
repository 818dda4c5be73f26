//! A Produce request of a real client, and the fields that change when it is sent again.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use crc_fast::CrcAlgorithm::Crc32Iscsi;
use crc_fast::checksum_combine;

use crate::floor_frames::crc32c;
use crate::kafka_frames::{
    BATCH_ATTRIBUTES_AT, BATCH_CRC_AT, CORRELATION_AT, Decoder, check_error,
};

const PRODUCER_ID_AT: usize = 43;
const EPOCH_AT: usize = 51;
const SEQUENCE_AT: usize = 53;
const RECORD_COUNT_AT: usize = 57;
const TOPIC_IDS_SINCE: i16 = 13;

/// An idempotent producer in its first epoch.
pub(crate) struct Producer {
    id: i64,
    next_sequences: BTreeMap<i32, u32>,
}

impl Producer {
    pub(crate) fn new(id: i64) -> Producer {
        Producer {
            id,
            next_sequences: BTreeMap::new(),
        }
    }
}

pub(crate) struct Batch {
    partition: i32,
    /// The batch's place in its request.
    pub(crate) range: Range<usize>,
    pub(crate) records: u32,
    checksum: Checksum,
}

/// Computes a batch's checksum from its header alone, because the bytes after that never change.
struct Checksum {
    of_rest: u32,
    /// The polynomial that carries the header's checksum past those bytes.
    shift: u32,
}

impl Checksum {
    /// The polynomial of CRC-32C, and the polynomial 1, with their bits reflected.
    const MODULUS: u32 = 0x82f6_3b78;
    const ONE: u32 = 1 << 31;

    fn new(rest: &[u8]) -> Checksum {
        let shift = checksum_combine(Crc32Iscsi, Self::ONE.into(), 0, rest.len() as u64) as u32;
        Checksum {
            of_rest: crc32c(rest),
            shift,
        }
    }

    fn with_header(&self, header: &[u8]) -> u32 {
        let (mut sum, mut term) = (self.of_rest, crc32c(header));
        for bit in (0..32).rev() {
            sum ^= term * (self.shift >> bit & 1);
            term = (term >> 1) ^ (Self::MODULUS * (term & 1));
        }
        sum
    }
}

pub(crate) struct Recorded {
    frame: Vec<u8>,
    version: i16,
    pub(crate) batches: Vec<Batch>,
}

impl Recorded {
    /// Splits a recording into at least one request, and addresses each to `topic_id`.
    pub(crate) fn parse_all(bytes: &[u8], topic_id: u128) -> io::Result<Vec<Recorded>> {
        let mut file = Decoder { bytes };
        let mut requests = Vec::new();
        while requests.is_empty() || !file.bytes.is_empty() {
            let length = Decoder { bytes: file.bytes }.i32()? as u32;
            requests.push(Recorded::parse(file.take(4 + length as usize)?, topic_id)?);
        }
        Ok(requests)
    }

    fn parse(bytes: &[u8], topic_id: u128) -> io::Result<Recorded> {
        let mut frame = bytes.to_vec();
        let mut request = Decoder { bytes };
        request.i32()?; // length
        let key = request.i16()?;
        let version = request.i16()?;
        if key != 0 || version < 9 {
            return Err(io::Error::other(format!(
                "the recording has API {key} in version {version}; allowed is Produce 9 or later"
            )));
        }
        request.i32()?; // correlation number
        let client_id_bytes = request.i16()?.max(0);
        request.take(client_id_bytes as usize)?;
        request.skip_tags()?;
        request.compact_bytes()?; // transactional id
        request.take(6)?; // acks and timeout
        request.exactly_one("topics")?;
        let topic_at = bytes.len() - request.bytes.len();
        skip_topic(&mut request, version)?;
        if version >= TOPIC_IDS_SINCE {
            put(&mut frame, topic_at, &topic_id.to_be_bytes());
        }
        let mut batches = Vec::new();
        for _ in 0..request.compact_length()? {
            let partition = request.i32()?;
            let mut batch = Decoder {
                bytes: request.compact_bytes()?,
            };
            let end = bytes.len() - request.bytes.len();
            let range = end - batch.bytes.len()..end;
            batch.take(RECORD_COUNT_AT)?;
            let checksum = Checksum::new(batch.bytes);
            let records = batch.i32()? as u32;
            batches.push(Batch {
                partition,
                range,
                records,
                checksum,
            });
            request.skip_tags()?;
        }
        Ok(Recorded {
            frame,
            version,
            batches,
        })
    }

    /// Returns the request as the next one of `producer`.
    pub(crate) fn renumber(&mut self, correlation: u32, producer: &mut Producer) -> &[u8] {
        put(&mut self.frame, CORRELATION_AT, &correlation.to_be_bytes());
        for batch in &self.batches {
            let bytes = &mut self.frame[batch.range.clone()];
            let sequence = producer.next_sequences.entry(batch.partition).or_default();
            put(bytes, PRODUCER_ID_AT, &producer.id.to_be_bytes());
            put(bytes, EPOCH_AT, &[0; 2]);
            put(bytes, SEQUENCE_AT, &sequence.to_be_bytes());
            *sequence = sequence.wrapping_add(batch.records) & i32::MAX as u32;
            let checksum = batch
                .checksum
                .with_header(&bytes[BATCH_ATTRIBUTES_AT..RECORD_COUNT_AT]);
            put(bytes, BATCH_CRC_AT, &checksum.to_be_bytes());
        }
        &self.frame
    }

    /// Fails unless the response (without its length) has this number and no error code.
    pub(crate) fn check_response(&self, correlation: u32, bytes: &[u8]) -> io::Result<()> {
        let mut response = Decoder { bytes };
        let found = response.i32()? as u32;
        if found != correlation {
            return Err(io::Error::other(format!(
                "response {found} to request {correlation}"
            )));
        }
        response.skip_tags()?;
        for _ in 0..response.compact_length()? {
            skip_topic(&mut response, self.version)?;
            for _ in 0..response.compact_length()? {
                response.i32()?; // partition
                check_error("Produce", response.i16()?)?;
                response.take(24)?; // base offset, append time and log start
                response.compact_length()?; // no record errors
                response.compact_bytes()?; // error message
                response.skip_tags()?;
            }
            response.skip_tags()?;
        }
        Ok(())
    }
}

fn skip_topic(decoder: &mut Decoder<'_>, version: i16) -> io::Result<()> {
    let length = if version >= TOPIC_IDS_SINCE {
        16
    } else {
        decoder.compact_length()?
    };
    decoder.take(length).map(drop)
}

fn put(bytes: &mut [u8], at: usize, field: &[u8]) {
    bytes[at..at + field.len()].copy_from_slice(field);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_frames::{Target, metadata_request, produce_request, record_batch};

    fn three_records_to(partition: i32) -> Vec<u8> {
        let target = Target {
            topic: "t".into(),
            partition,
        };
        produce_request(&target, &record_batch(10, 3, 0))
    }

    #[test]
    fn sequences_continue_per_partition_under_a_valid_checksum() {
        let recording = [three_records_to(0), three_records_to(1)].concat();
        let mut requests = Recorded::parse_all(&recording, 0).unwrap();
        let mut producer = Producer::new(7);
        for (index, sequence) in [(0, 0), (0, 3), (1, 0), (0, 6)] {
            let range = requests[index].batches[0].range.clone();
            let batch = &requests[index].renumber(0, &mut producer)[range];
            let mut header = Decoder {
                bytes: &batch[BATCH_CRC_AT..],
            };
            assert_eq!(header.i32().unwrap() as u32, crc32c(header.bytes));
            assert_eq!(
                batch[43..57],
                [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, sequence]
            );
        }
    }

    #[test]
    fn an_error_in_a_later_partition_fails_the_response() {
        let request = Recorded::parse(&three_records_to(0), 0).unwrap();
        let partition = |code| [&[0, 0, 0, 0, 0, code][..], &[0; 24], &[1, 0, 0]].concat();
        let head = vec![0, 0, 0, 9, 0, 2, 2, b't', 3];
        let response = |code| [head.clone(), partition(0), partition(code), vec![0; 6]].concat();
        request.check_response(9, &response(0)).unwrap();
        assert!(request.check_response(8, &response(0)).is_err());
        let error = request.check_response(9, &response(45)).unwrap_err();
        assert_eq!(error.to_string(), "Produce answered error code 45");
    }

    #[test]
    fn empty_truncated_and_foreign_recordings_are_rejected() {
        for recording in [&[], &three_records_to(0)[..50], &metadata_request()] {
            assert!(Recorded::parse_all(recording, 0).is_err());
        }
    }
}
