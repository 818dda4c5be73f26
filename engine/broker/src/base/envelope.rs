//! A call to the leader of a partition, on any node, or its reply. The last release reads and writes these
//! bytes too.

use highwater_base::transaction::Outcome;
use highwater_base::{CoreId, ErrorCode, TopicId};
use highwater_groups::QueueCall;
use highwater_transactions::call::{Call, Verdict};
use highwater_transactions::guard::Stamp;
use highwater_wire::stored::unknown;
use highwater_wire::writer::Fixed;
use highwater_wire::{DecodeError, Reader};

/// The first byte of a queue's call. Those of transactions begin with lower ones.
const QUEUE_CALL: u8 = 6;

/// A topic and one of its partitions.
pub type Address = (TopicId, i32);

/// What the leader of a partition is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderCall {
    Transaction(Call),
    Queue(QueueCall),
    /// A queue's call of a later release. Its sender relies on the rejection.
    Unknown,
}

/// The contents of an [`Envelope`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Call {
        to: Address,
        leader_epoch: i32,
        call: LeaderCall,
    },
    Reply(Result<Stamp, ErrorCode>),
    Verdict(Verdict),
    /// The reply to a [`QueueCall`] that returns something.
    Data(Vec<u8>),
}

/// A call or its reply, with the caller's core and its name for the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub core: CoreId,
    pub ticket: u64,
    pub body: Body,
}

impl LeaderCall {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            LeaderCall::Transaction(call) => call.encode(out),
            LeaderCall::Queue(call) => {
                out.push(QUEUE_CALL);
                out.extend(call.encode());
            }
            LeaderCall::Unknown => out.push(QUEUE_CALL),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<LeaderCall, DecodeError> {
        let kind = reader.fixed::<i8>("kind of call")?;
        if kind != QUEUE_CALL as i8 {
            return Call::decode(kind, reader).map(LeaderCall::Transaction);
        }
        let bytes = reader.take(reader.left(), "call")?;
        Ok(QueueCall::decode(bytes).map_or(LeaderCall::Unknown, LeaderCall::Queue))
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
                to.0.put(out);
                to.1.put(out);
                leader_epoch.put(out);
                call.encode(out);
            }
            Body::Reply(Ok(stamp)) => {
                out.push(1);
                stamp.encode(out);
            }
            Body::Reply(Err(code)) => {
                out.push(2);
                code.code().put(out);
            }
            Body::Verdict(Verdict::Unknown) => out.push(3),
            Body::Verdict(Verdict::Open) => out.push(4),
            Body::Verdict(Verdict::Ended(outcome)) => out.push(5 + *outcome as u8),
            Body::Data(bytes) => {
                out.push(7);
                out.extend_from_slice(bytes);
            }
        }
    }

    /// # Errors
    /// The bytes are no envelope.
    pub fn decode(bytes: &[u8]) -> Result<Envelope, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let core = CoreId(reader.fixed("core")?);
        let ticket = reader.fixed::<i64>("ticket")? as u64;

        let body = match reader.fixed::<i8>("kind")? {
            0 => Body::Call {
                to: (reader.fixed("topic id")?, reader.fixed("partition")?),
                leader_epoch: reader.fixed("leader epoch")?,
                call: LeaderCall::decode(reader)?,
            },
            1 => Body::Reply(Ok(Stamp::decode(reader)?)),
            2 => {
                let number = reader.fixed("error code")?;
                let code = ErrorCode::from_code(number).filter(|_| number != 0);
                Body::Reply(Err(code.ok_or(unknown("error code", number))?))
            }
            3 => Body::Verdict(Verdict::Unknown),
            4 => Body::Verdict(Verdict::Open),
            5 => Body::Verdict(Verdict::Ended(Outcome::Abort)),
            6 => Body::Verdict(Verdict::Ended(Outcome::Commit)),
            7 => Body::Data(reader.take(reader.left(), "reply")?.to_vec()),
            kind => return Err(unknown("kind", kind)),
        };
        reader.finish().map(|()| Envelope { core, ticket, body })
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;
    use highwater_base::transaction::{Claim, ProducerEpoch, Protocol};
    use highwater_transactions::call::Inquiry;

    use super::*;

    const TO: Address = (TopicId([1; 16]), 3);

    fn envelope(body: Body) -> Envelope {
        Envelope {
            core: CoreId(1),
            ticket: 5,
            body,
        }
    }

    fn call(call: LeaderCall) -> Envelope {
        envelope(Body::Call {
            to: TO,
            leader_epoch: 2,
            call,
        })
    }

    fn encode(envelope: &Envelope) -> Vec<u8> {
        let mut bytes = Vec::new();
        envelope.encode(&mut bytes);
        bytes
    }

    fn samples() -> Vec<Envelope> {
        let producer = ProducerEpoch::new(7, 1);
        let mark = |outcome, decided_ms| Call::Mark {
            producer,
            outcome,
            stamp: Stamp::default(),
            decided_ms,
        };
        let calls = [
            Call::Inquire(Inquiry {
                producer,
                partition: TO,
                is_suspect: true,
            }),
            Call::Verify {
                claim: Claim {
                    transactional_id: "a".into(),
                    producer,
                    protocol: Protocol::V2,
                },
                partition: TO,
            },
            mark(Outcome::Commit, None),
            mark(Outcome::Abort, Some(7)),
        ];
        let verdicts = [
            Verdict::Unknown,
            Verdict::Open,
            Verdict::Ended(Outcome::Abort),
            Verdict::Ended(Outcome::Commit),
        ];

        let mut all = Vec::from(calls.map(LeaderCall::Transaction).map(call));
        all.extend(verdicts.map(Body::Verdict).map(envelope));
        all.push(call(LeaderCall::Queue(QueueCall::Append(vec![1, 2]))));
        all.push(envelope(Body::Data(vec![3])));
        all
    }

    #[test]
    fn whatever_decodes_survives_a_round_trip() {
        let (samples, mut prng) = (samples(), Prng::new(1));
        for sample in &samples {
            assert_eq!(Envelope::decode(&encode(sample)).as_ref(), Ok(sample));
        }

        for mut bytes in samples.iter().map(encode).cycle().take(30_000) {
            let length = bytes.len() as u64;
            bytes[prng.below(length) as usize] = prng.next_u64() as u8;
            bytes.truncate(prng.below(4 * length) as usize);
            if let Ok(decoded) = Envelope::decode(&bytes) {
                assert_eq!(Envelope::decode(&encode(&decoded)), Ok(decoded));
            }
        }
    }

    #[test]
    fn a_call_of_a_queue_has_the_bytes_of_earlier_releases() {
        let head = [0, 1, 0, 0, 0, 0, 0, 0, 0, 5, 0];
        let tail = [0, 0, 0, 3, 0, 0, 0, 2, 6, 2];
        let mut bytes = [&head[..], &[1; 16], &tail].concat();
        assert_eq!(encode(&call(LeaderCall::Queue(QueueCall::End))), bytes);

        *bytes.last_mut().unwrap() = 99;
        assert_eq!(Envelope::decode(&bytes), Ok(call(LeaderCall::Unknown)));
    }
}
