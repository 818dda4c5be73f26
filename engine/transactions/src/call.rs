//! Calls to the leader of a partition, on any node, and their encoding between nodes.

use std::sync::Arc;

use highwater_base::transaction::{Claim, Outcome, ProducerEpoch, Protocol};
use highwater_base::{CoreId, ErrorCode, Offset, Timestamp, TopicId};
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
        /// nothing. Before cluster version 6 it is `None`, and each leader takes its own time.
        decided_ms: Option<Timestamp>,
    },
    /// To a coordinator. The reply is a [`Verdict`]. Earlier releases drop this call.
    Inquire(Inquiry),
    /// A call of another feature, which encodes it and its reply.
    Opaque(Vec<u8>),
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Call {
        to: Address,
        leader_epoch: i32,
        call: Call,
    },
    Reply(Result<Stamp, ErrorCode>),
    Verdict(Verdict),
    Opaque(Vec<u8>),
}

/// A call or its reply, with the caller's core and its name for the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub core: CoreId,
    pub ticket: u64,
    pub body: Body,
}

fn put_stamp(out: &mut Vec<u8>, stamp: Stamp) {
    stamp.epoch.put(out);
    stamp.offset.0.put(out);
}

fn read_stamp(reader: &mut Reader<'_>) -> Result<Stamp, DecodeError> {
    Ok(Stamp {
        epoch: reader.fixed("coordinator epoch")?,
        offset: Offset(reader.fixed("offset")?),
    })
}

fn put_address(out: &mut Vec<u8>, (topic, partition): Address) {
    topic.put(out);
    partition.put(out);
}

fn read_address(reader: &mut Reader<'_>) -> Result<Address, DecodeError> {
    Ok((reader.fixed("topic id")?, reader.fixed("partition")?))
}

impl Call {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Call::Mark {
                producer,
                outcome,
                stamp,
                decided_ms,
            } => {
                out.push(*outcome as u8);
                put_producer(out, *producer);
                put_stamp(out, *stamp);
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
            Call::Opaque(bytes) => {
                out.push(6);
                out.extend_from_slice(bytes);
            }
            Call::Inquire(inquiry) => {
                out.push(4 + u8::from(inquiry.is_suspect));
                put_producer(out, inquiry.producer);
                put_address(out, inquiry.partition);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Call, DecodeError> {
        let kind = reader.fixed::<i8>("kind of call")?;
        if kind == 6 {
            return Ok(Call::Opaque(reader.take(reader.left(), "call")?.to_vec()));
        }
        let producer = read_producer(reader)?;
        if producer.id < 0 || producer.epoch < 0 {
            return Err(unknown("producer", producer.id.min(producer.epoch.into())));
        }
        match kind {
            0 | 1 => Ok(Call::Mark {
                producer,
                outcome: [Outcome::Abort, Outcome::Commit][kind as usize],
                stamp: read_stamp(reader)?,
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

impl Envelope {
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.core.0.put(out);
        (self.ticket as i64).put(out);
        match &self.body {
            Body::Call {
                to,
                leader_epoch,
                call,
            } => {
                out.push(0);
                put_address(out, *to);
                leader_epoch.put(out);
                call.encode(out);
            }
            Body::Reply(Ok(stamp)) => {
                out.push(1);
                put_stamp(out, *stamp);
            }
            Body::Reply(Err(code)) => {
                out.push(2);
                code.code().put(out);
            }
            Body::Opaque(bytes) => {
                out.push(7);
                out.extend_from_slice(bytes);
            }
            Body::Verdict(Verdict::Unknown) => out.push(3),
            Body::Verdict(Verdict::Open) => out.push(4),
            Body::Verdict(Verdict::Ended(outcome)) => out.push(5 + *outcome as u8),
        }
    }

    /// # Errors
    /// The bytes are no envelope.
    pub fn decode(bytes: &[u8]) -> Result<Envelope, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let (core, ticket) = (
            CoreId(reader.fixed("core")?),
            reader.fixed::<i64>("ticket")? as u64,
        );
        let body = match reader.fixed::<i8>("kind")? {
            0 => Body::Call {
                to: read_address(reader)?,
                leader_epoch: reader.fixed("leader epoch")?,
                call: Call::decode(reader)?,
            },
            1 => Body::Reply(Ok(read_stamp(reader)?)),
            2 => {
                let code = reader.fixed("error code")?;
                Body::Reply(Err(ErrorCode::from_code(code)
                    .filter(|_| code != 0)
                    .ok_or(unknown("error code", code))?))
            }
            3 => Body::Verdict(Verdict::Unknown),
            4 => Body::Verdict(Verdict::Open),
            5 => Body::Verdict(Verdict::Ended(Outcome::Abort)),
            6 => Body::Verdict(Verdict::Ended(Outcome::Commit)),
            7 => Body::Opaque(reader.take(reader.left(), "reply")?.to_vec()),
            kind => return Err(unknown("kind", kind)),
        };
        reader.finish().map(|()| Envelope { core, ticket, body })
    }
}
