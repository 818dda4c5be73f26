//! A partition that checks sizes, sequences and expected offsets as a broker does.

use std::collections::BTreeMap;

use highwater_base::record_batch::HEADER_BYTES;
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::records::RecordIterator;

use super::*;

/// Partition 0 of the story's topic.
pub struct Partition {
    pub bytes_max: usize,
    /// The number with which each stored value begins.
    pub log: Vec<u64>,
    /// The header of each stored batch, with its offset.
    pub batches: Vec<BatchHeader>,
    pub rejected_as_too_large: usize,
    sequences_next: BTreeMap<i64, i32>,
}

impl Partition {
    pub fn with_limit(bytes_max: usize) -> Partition {
        Partition {
            bytes_max,
            log: Vec::new(),
            batches: Vec::new(),
            rejected_as_too_large: 0,
            sequences_next: BTreeMap::new(),
        }
    }

    /// Returns the base offset.
    pub fn append(&mut self, request: &[u8]) -> Result<i64, ErrorCode> {
        let request = ProduceRequest::parse(VERSION, request).expect("decodes");
        let mut partitions = request.topic_data.iter().flat_map(|it| it.partition_data);
        let partition = partitions.next().expect("a partition");
        let bytes = partition.records.expect("a batch");
        let mut header = BatchHeader::parse(bytes).expect("a header");
        header.verify_crc(bytes).expect("a valid CRC");

        if bytes.len() > self.bytes_max {
            self.rejected_as_too_large += 1;
            return Err(ErrorCode::MessageTooLarge);
        }
        if let Some(offset) = self.check_sequence(&header)? {
            return Ok(offset);
        }
        header.base_offset = self.log.len() as i64;
        if ![-1, header.base_offset].contains(&partition.expected_offset) {
            return Err(ErrorCode::OffsetOutOfRange);
        }

        let codec = Codec::from_attributes(header.attributes).expect("a codec");
        let body = decompress(codec, &bytes[HEADER_BYTES..], usize::MAX).expect("decompresses");
        for record in RecordIterator::new(&header, &body) {
            let record = record.expect("a record");
            let number = record
                .value
                .and_then(|it| it.first_chunk())
                .expect("a number");
            let number = u64::from_be_bytes(*number);
            assert_eq!(
                (record.timestamp, record.key),
                (number as i64, Some(&b"k"[..]))
            );
            assert!(record.headers().map(|it| it.key).eq(["h"]));
            self.log.push(number);
        }
        self.sequences_next.insert(
            header.producer_id,
            header.base_sequence + header.record_count,
        );
        self.batches.push(header);
        Ok(header.base_offset)
    }

    /// The offset of a duplicate among the producer's last five batches.
    fn check_sequence(&self, header: &BatchHeader) -> Result<Option<i64>, ErrorCode> {
        let next = self.sequences_next.get(&header.producer_id);
        if !header.is_idempotent() || next.is_none_or(|it| *it == header.base_sequence) {
            return Ok(None);
        }
        let own = self
            .batches
            .iter()
            .rev()
            .filter(|it| it.producer_id == header.producer_id);
        let range = |it: &BatchHeader| (it.base_sequence, it.record_count);
        let duplicate = own.take(5).find(|it| range(it) == range(header));
        let duplicate = duplicate.ok_or(ErrorCode::OutOfOrderSequenceNumber)?;
        Ok(Some(duplicate.base_offset))
    }
}

impl Story {
    /// Queues records whose values begin with their token, and do not compress well.
    pub fn numbered(&mut self, count: usize, value_bytes: usize) {
        for _ in 0..count {
            let number = self.tokens + 1;
            let mut noise = highwater_base::prng::Prng::new(number);
            let mut value = number.to_be_bytes().to_vec();
            value.resize_with(value_bytes, || noise.below(256) as u8);
            let record = RecordToSend {
                key: Some(b"k"),
                value: Some(&value),
                headers: &[("h", None)],
                timestamp: Some(number as i64),
                partition: Some(0),
            };
            self.send(&record).expect("room");
        }
    }

    /// All requests that the producer sends without a response.
    pub fn requests(&mut self) -> Vec<(ProduceRequestPlan, Vec<u8>)> {
        self.identify(100 + self.producer.identity_generation as i64);
        let next = || {
            let (plan, mut body) = (self.poll()?.0, Vec::new());
            let encoded = self.producer.encode_request(&plan, VERSION, &mut body);
            encoded.map(|()| (plan, body)).ok()
        };
        std::iter::from_fn(next).collect()
    }

    pub fn respond(&mut self, plan: ProduceRequestPlan, result: Result<i64, ErrorCode>) {
        self.answer(
            plan,
            result.err().unwrap_or(ErrorCode::None),
            result.unwrap_or(-1),
        );
    }

    /// Runs until every record has a result.
    pub fn finish(&mut self, partition: &mut Partition) {
        for _ in 0..1_000 {
            for (plan, request) in self.requests() {
                self.respond(plan, partition.append(&request));
            }
            if self.producer.outstanding_records() == 0 {
                return assert_eq!(self.producer.queued_bytes, 0);
            }
            self.later(10);
        }
        panic!("the producer makes no progress");
    }

    /// The tokens of the records that have failed. The others must be at their reported offsets.
    pub fn failed(&mut self, partition: &Partition) -> Vec<u64> {
        let mut failed = Vec::new();
        for (tokens, outcome) in self.delivered() {
            match outcome {
                Ok(offset) => {
                    let stored = &partition.log[offset.expect("an offset") as usize..];
                    assert_eq!(stored[..tokens.len()], tokens);
                }
                Err(_) => failed.extend(tokens),
            }
        }
        failed
    }
}
