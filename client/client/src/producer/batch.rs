//! A batch on its way: open while it takes records, closed from then on.

use std::fmt::Display;

use highwater_base::record_batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTE_TRANSACTIONAL, CRC_COVERED_FROM, HEADER_BYTES, renew_crc,
};
use highwater_base::{BatchHeader, Timestamp};
use highwater_wire::compression::Codec;
#[cfg(feature = "polling")]
use highwater_wire::records::ClaimedRecord;
use highwater_wire::records::RecordBatchBuilder;

use crate::calls::ProducerIdentity;
use crate::error::ClientError;
use crate::record::RecordToSend;

/// Where identity and sequence stand in the batch header.
const PRODUCER_ID_AT: usize = 43;
const PRODUCER_EPOCH_AT: usize = 51;
const BASE_SEQUENCE_AT: usize = 53;
/// Records of a batch that is taken whole: each costs a token, whatever the batch's size is.
const COPIED_RECORDS_MAX: i32 = 1 << 22;

/// A batch that still takes records.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    builder: RecordBatchBuilder,
    tokens: Vec<u64>,
    created_ns: u64,
}

/// A batch whose bytes are final but for identity, sequence and CRC. It gets those when it is sent.
#[derive(Debug)]
pub(super) struct Batch {
    /// Names the batch within its producer.
    pub id: u64,
    pub bytes: Vec<u8>,
    /// The callers' names of its records, in order.
    pub tokens: Vec<u64>,
    /// Bytes that its records count in the producer's budget.
    pub budget_bytes: usize,
    pub created_ns: u64,
    /// Sequence of its first record, once it was sent under the current identity.
    pub sequence: Option<i32>,
    /// How many batches of its partition were given a sequence before it.
    pub ordinal: u64,
    pub in_flight: bool,
    /// It was in flight at some time, alone or as a part of a larger one.
    pub was_sent: bool,
    /// An attempt has ended without saying whether the broker stored it.
    pub may_be_stored: bool,
    /// The id of a batch that this one is a part of, while that may be stored whole.
    pub uncertain_whole: Option<u64>,
    /// It had a sequence when an earlier batch of its partition failed.
    pub follows_failure: bool,
    /// -1 unless it was sent with a condition.
    pub expected_offset: i64,
}

impl OpenBatch {
    pub fn reusing(bytes: Vec<u8>, tokens: Vec<u64>) -> OpenBatch {
        OpenBatch {
            builder: RecordBatchBuilder::reusing(bytes),
            tokens,
            created_ns: 0,
        }
    }

    pub fn bytes(&self) -> usize {
        self.builder.bytes()
    }

    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    pub fn created_ns(&self) -> u64 {
        self.created_ns
    }

    /// Whether a record fits; an empty batch takes any record that fits at all.
    pub fn has_room(&self, record_bytes: usize, batch_bytes_max: usize) -> bool {
        self.builder.bytes() + record_bytes <= batch_bytes_max
    }

    pub fn append(&mut self, now_ns: u64, time: Timestamp, record: &RecordToSend<'_>, token: u64) {
        self.add_token(now_ns, token);
        self.builder
            .append(time, record.key, record.value, record.headers);
    }

    fn add_token(&mut self, now_ns: u64, token: u64) {
        if self.tokens.is_empty() {
            self.created_ns = now_ns;
        }
        self.tokens.push(token);
    }

    pub fn close(self, id: u64, codec: Codec) -> Result<Batch, (ClientError, Vec<u64>, usize)> {
        let budget_bytes = self.builder.bytes();
        match self.builder.into_batch_without_crc(codec) {
            Ok(bytes) => Ok(Batch::new(
                id,
                bytes,
                self.tokens,
                budget_bytes,
                self.created_ns,
            )),
            Err(error) => {
                let error = ClientError::Usage(format!("the batch cannot be compressed: {error}"));
                Err((error, self.tokens, budget_bytes))
            }
        }
    }
}

#[cfg(feature = "polling")]
impl OpenBatch {
    pub fn claim(
        &mut self,
        now_ns: u64,
        time: Timestamp,
        record: &RecordToSend<'_>,
        value_bytes: usize,
        token: u64,
    ) -> ClaimedRecord {
        self.add_token(now_ns, token);
        self.builder
            .claim(time, record.key, value_bytes, record.headers)
    }

    pub fn value_mut(&mut self, claimed: &ClaimedRecord) -> &mut [u8] {
        self.builder.value_mut(claimed)
    }

    pub fn remove(&mut self, claimed: &ClaimedRecord) {
        self.builder.remove(claimed);
        self.tokens.pop();
    }
}

impl Batch {
    fn new(
        id: u64,
        bytes: Vec<u8>,
        tokens: Vec<u64>,
        budget_bytes: usize,
        created_ns: u64,
    ) -> Batch {
        Batch {
            id,
            bytes,
            tokens,
            budget_bytes,
            created_ns,
            sequence: None,
            ordinal: 0,
            in_flight: false,
            was_sent: false,
            may_be_stored: false,
            uncertain_whole: None,
            follows_failure: false,
            expected_offset: -1,
        }
    }

    /// A batch that was read elsewhere, without what belongs to its former log and producer.
    pub fn copy_of(
        bytes: &[u8],
        id: u64,
        first_token: u64,
        now_ns: u64,
    ) -> Result<Batch, ClientError> {
        let wrong = |why: &dyn Display| ClientError::Usage(format!("invalid record batch: {why}"));
        let header = BatchHeader::parse(bytes).map_err(|error| wrong(&error))?;
        header.verify_crc(bytes).map_err(|error| wrong(&error))?;
        let count = header.record_count;
        if header.total_bytes() != bytes.len() || !(1..=COPIED_RECORDS_MAX).contains(&count) {
            return Err(wrong(&format!(
                "it claims {count} records in {} of {} bytes; allowed are 1 to {COPIED_RECORDS_MAX} in all",
                header.total_bytes(),
                bytes.len()
            )));
        }
        let mut copy = bytes.to_vec();
        copy[..8].fill(0);
        copy[PRODUCER_ID_AT..BASE_SEQUENCE_AT + 4].fill(0xff);
        let attributes = header.attributes & ATTRIBUTE_CODEC_MASK;
        copy[CRC_COVERED_FROM..CRC_COVERED_FROM + 2].copy_from_slice(&attributes.to_be_bytes());
        let tokens = (first_token..first_token + count as u64).collect();
        Ok(Batch::new(id, copy, tokens, bytes.len(), now_ns))
    }

    /// Before [`Batch::stamp`], which renews the checksum.
    pub fn set_transactional(&mut self) {
        self.bytes[CRC_COVERED_FROM + 1] |= ATTRIBUTE_TRANSACTIONAL as u8;
    }

    /// Writes identity and sequence into the header and renews the CRC.
    pub fn stamp(&mut self, identity: ProducerIdentity, sequence: i32) {
        assert!(self.bytes.len() >= HEADER_BYTES, "a batch has a header");
        assert!(sequence >= 0, "sequences count from zero, not {sequence}");
        let bytes = &mut self.bytes;
        bytes[PRODUCER_ID_AT..PRODUCER_ID_AT + 8].copy_from_slice(&identity.id.to_be_bytes());
        bytes[PRODUCER_EPOCH_AT..PRODUCER_EPOCH_AT + 2]
            .copy_from_slice(&identity.epoch.to_be_bytes());
        bytes[BASE_SEQUENCE_AT..BASE_SEQUENCE_AT + 4].copy_from_slice(&sequence.to_be_bytes());
        renew_crc(bytes);
        self.sequence = Some(sequence);
    }
}

/// The sequence `count` records after `sequence`; Kafka wraps from 2^31-1 to 0.
pub(super) fn sequence_after(sequence: i32, count: usize) -> i32 {
    ((i64::from(sequence) + count as i64) % (i64::from(i32::MAX) + 1)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamped_batch_is_valid_and_carries_its_identity() {
        let mut open = OpenBatch::default();
        let record = RecordToSend {
            value: Some(b"v"),
            ..Default::default()
        };
        open.append(1, 1000, &record, 7);
        open.append(2, 1001, &record, 8);
        let mut batch = open.close(1, Codec::Lz4).expect("compresses");
        batch.stamp(ProducerIdentity { id: 42, epoch: 3 }, 17);
        let header = BatchHeader::parse(&batch.bytes).expect("valid");
        header.verify_crc(&batch.bytes).expect("renewed");
        assert_eq!((header.producer_id, header.producer_epoch), (42, 3));
        assert_eq!((header.base_sequence, header.record_count), (17, 2));
        assert_eq!((batch.tokens, batch.created_ns), (vec![7, 8], 1));
    }

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(sequence_after(5, 3), 8);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(i32::MAX - 1, 4), 2);
    }
}
