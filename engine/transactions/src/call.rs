//! The calls of transactions to the leader of a partition, and their encoding between nodes.

use std::sync::Arc;

use highwater_base::transaction::{Claim, Outcome, ProducerEpoch, Protocol};
use highwater_base::{Offset, Timestamp, TopicId};
use highwater_wire::stored::{put_text, unknown};
use highwater_wire::writer::Fixed;
use highwater_wire::{DecodeError, Reader};

use crate::guard::Stamp;
use crate::record::{put_producer, read_producer};

/// A topic and one of its partitions.
pub type Address = (TopicId, i32);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// To the coordinator: V1 asks whether the partition is in the transaction, V2 adds it.
    Verify { claim: Claim, partition: Address },
    /// From the coordinator. The reply comes when the marker is committed.
    Mark {
        producer: ProducerEpoch,
        outcome: Outcome,
        stamp: Stamp,
        /// The timestamp of all markers of the transaction, so that a copy up to a moment has all of it or
        /// nothing. Without it each leader takes its own time.
        decided_ms: Option<Timestamp>,
    },
    /// To a coordinator. The reply is a [`Verdict`].
    Inquire(Inquiry),
}

/// A leader's question about a transaction that is open in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inquiry {
    pub producer: ProducerEpoch,
    pub partition: Address,
    /// The log may lack records or the marker of the transaction, which therefore has to end now.
    pub is_suspect: bool,
}

/// A coordinator's reply to an [`Inquiry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No transactional id of this coordinator has the producer id.
    Unknown,
    /// The partition will get a marker.
    Open,
    Ended(Outcome),
}

impl Stamp {
    pub fn encode(self, out: &mut Vec<u8>) {
        self.epoch.put(out);
        self.offset.0.put(out);
    }

    /// # Errors
    /// The bytes end too early.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Stamp, DecodeError> {
        Ok(Stamp {
            epoch: reader.fixed("coordinator epoch")?,
            offset: Offset(reader.fixed("offset")?),
        })
    }
}

fn put_address(out: &mut Vec<u8>, (topic, partition): Address) {
    topic.put(out);
    partition.put(out);
}

fn read_address(reader: &mut Reader<'_>) -> Result<Address, DecodeError> {
    Ok((reader.fixed("topic id")?, reader.fixed("partition")?))
}

impl Call {
    /// The first byte is 0 to 5.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Call::Mark {
                producer,
                outcome,
                stamp,
                decided_ms,
            } => {
                out.push(*outcome as u8);
                put_producer(out, *producer);
                stamp.encode(out);
                if let Some(decided_ms) = decided_ms {
                    decided_ms.put(out);
                }
            }
            Call::Verify { claim, partition } => {
                out.push(2 + claim.protocol as u8);
                put_producer(out, claim.producer);
                put_text(out, &*claim.transactional_id);
                put_address(out, *partition);
            }
            Call::Inquire(inquiry) => {
                out.push(4 + u8::from(inquiry.is_suspect));
                put_producer(out, inquiry.producer);
                put_address(out, inquiry.partition);
            }
        }
    }

    /// Reads the call after its first byte, `kind`.
    ///
    /// # Errors
    /// The bytes are no call.
    pub fn decode(kind: i8, reader: &mut Reader<'_>) -> Result<Call, DecodeError> {
        let producer = read_producer(reader)?;
        if producer.id < 0 || producer.epoch < 0 {
            return Err(unknown("producer", producer.id.min(producer.epoch.into())));
        }
        match kind {
            0 | 1 => Ok(Call::Mark {
                producer,
                outcome: [Outcome::Abort, Outcome::Commit][kind as usize],
                stamp: Stamp::decode(reader)?,
                decided_ms: (reader.left() > 0)
                    .then(|| reader.fixed("time of decision"))
                    .transpose()?,
            }),
            2 | 3 => Ok(Call::Verify {
                claim: Claim {
                    transactional_id: Arc::from(reader.string(true, "transactional id")?),
                    producer,
                    protocol: [Protocol::V1, Protocol::V2][kind as usize - 2],
                },
                partition: read_address(reader)?,
            }),
            4 | 5 => Ok(Call::Inquire(Inquiry {
                producer,
                partition: read_address(reader)?,
                is_suspect: kind == 5,
            })),
            _ => Err(unknown("kind of call", kind)),
        }
    }
}
