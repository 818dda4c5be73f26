//! What the store, the coordinators and clients share about transactions (KIP-98).

use std::sync::Arc;

use crate::Timestamp;
use crate::record_batch::{ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchHeader, HEADER_BYTES};

/// The size of a batch with a marker.
pub const MARKER_BYTES: usize = HEADER_BYTES + 17;

/// Which records a consumer sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All records up to the high-water mark.
    #[default]
    ReadUncommitted,
    /// Records up to the last stable offset, except those of aborted transactions.
    ReadCommitted,
}

impl Isolation {
    /// From the `isolation_level` of a request.
    #[must_use]
    #[inline]
    pub fn from_code(code: i8) -> Isolation {
        if code == 0 {
            Isolation::ReadUncommitted
        } else {
            Isolation::ReadCommitted
        }
    }
}

/// How a transaction ends. The numbers are the types of control records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Abort = 0,
    Commit = 1,
}

/// One incarnation of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProducerEpoch {
    pub id: i64,
    pub epoch: i16,
}

impl ProducerEpoch {
    /// Stands for no producer in requests and responses.
    pub const NONE: ProducerEpoch = ProducerEpoch::new(-1, -1);

    #[must_use]
    pub const fn new(id: i64, epoch: i16) -> ProducerEpoch {
        ProducerEpoch { id, epoch }
    }

    /// The writer of a batch.
    #[must_use]
    pub fn of(header: &BatchHeader) -> ProducerEpoch {
        ProducerEpoch::new(header.producer_id, header.producer_epoch)
    }
}

/// The record that ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer: ProducerEpoch,
    pub outcome: Outcome,
    pub coordinator_epoch: i32,
}

impl Marker {
    /// Reads a whole batch; `None` unless it is a marker.
    #[must_use]
    pub fn parse(header: &BatchHeader, batch: &[u8]) -> Option<Marker> {
        // The only record has no deltas, so every varint in it takes one byte.
        let record = batch.get(HEADER_BYTES..).filter(|_| header.is_control())?;
        let [_, _, 0, 0, 8, _, _, 0, kind, _, _, _, a, b, c, d, ..] = *record else {
            return None;
        };
        Some(Marker {
            producer: ProducerEpoch::of(header),
            outcome: *[Outcome::Abort, Outcome::Commit].get(usize::from(kind))?,
            coordinator_epoch: i32::from_be_bytes([a, b, c, d]),
        })
    }

    /// The batch with this marker, at offset 0.
    #[must_use]
    pub fn encode(&self, timestamp: Timestamp) -> (BatchHeader, [u8; MARKER_BYTES]) {
        let mut batch = [0; MARKER_BYTES];
        let (kind, [a, b, c, d]) = (self.outcome as u8, self.coordinator_epoch.to_be_bytes());
        // Length, attributes, two deltas; a key of version and type; a value of version and epoch; headers.
        batch[HEADER_BYTES..]
            .copy_from_slice(&[32, 0, 0, 0, 8, 0, 0, 0, kind, 12, 0, 0, a, b, c, d, 0]);
        let header = BatchHeader {
            base_offset: 0,
            batch_length: 0,
            partition_leader_epoch: -1,
            magic: 2,
            crc: 0,
            attributes: ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL,
            last_offset_delta: 0,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            base_sequence: -1,
            record_count: 1,
        };
        (header.seal(&mut batch), batch)
    }
}

/// The two versions of KIP-890.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The producer adds its partitions itself, and keeps its epoch.
    V1,
    /// Leaders add the partitions, and every transaction has a new epoch.
    V2,
}

impl Protocol {
    /// Of a request whose API has V2 from version `first` on.
    #[must_use]
    pub fn of(version: i16, first: i16) -> Protocol {
        if version >= first {
            Protocol::V2
        } else {
            Protocol::V1
        }
    }
}

/// What a write says about the transaction that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub transactional_id: Arc<str>,
    pub producer: ProducerEpoch,
    pub protocol: Protocol,
}
