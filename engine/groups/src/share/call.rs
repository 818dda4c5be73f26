//! The calls that share groups need between cores and nodes.

use std::sync::Arc;

use highwater_base::TopicId;
use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;
use highwater_wire::stored;
use highwater_wire::stored::put_text;
use highwater_wire::writer::Fixed;

use crate::{DeliveryState, Reminder};

/// A call to the leader of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueCall {
    /// To the coordinator; see [`crate::ShareCommand`]. The reply to a load is the state.
    Load {
        group: Arc<str>,
        partition: (TopicId, i32),
        leader_epoch: i32,
        lease: i64,
    },
    Save {
        group: Arc<str>,
        partition: (TopicId, i32),
        state: DeliveryState,
    },
    /// The reply is the high-water mark.
    End,
    /// A batch of dead letters. The reply comes when it is committed.
    Append(Vec<u8>),
    /// To the coordinator.
    Permit {
        group: Arc<str>,
        request: PermitRequest,
    },
    Remind(Reminder),
}

/// A session takes, prolongs or returns the permit to deliver a last attempt to its worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PermitRequest {
    pub member: Arc<str>,
    /// Unique among the sessions of all nodes.
    pub session: i64,
    /// 0 returns it.
    pub duration_ms: i32,
}

impl QueueCall {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let head = |kind, group: &str, (topic, number): (TopicId, i32)| {
            let mut out = vec![kind];
            put_text(&mut out, group);
            topic.put(&mut out);
            number.put(&mut out);
            out
        };
        match self {
            QueueCall::Load {
                group,
                partition,
                leader_epoch,
                lease,
            } => {
                let mut out = head(0, group, *partition);
                leader_epoch.put(&mut out);
                lease.put(&mut out);
                out
            }
            QueueCall::Save {
                group,
                partition,
                state,
            } => {
                let mut out = head(if state.removed > 0 { 4 } else { 1 }, group, *partition);
                if state.removed > 0 {
                    state.removed.put(&mut out);
                }
                out.extend(state.encode());
                out
            }
            QueueCall::Permit { group, request } => {
                let mut out = vec![5];
                put_text(&mut out, &**group);
                put_text(&mut out, &*request.member);
                request.session.put(&mut out);
                request.duration_ms.put(&mut out);
                out
            }
            QueueCall::Remind(reminder) => {
                let mut out = head(6, &reminder.group, reminder.partition);
                reminder.start.put(&mut out);
                reminder.has_dead.put(&mut out);
                out
            }
            QueueCall::End => vec![2],
            QueueCall::Append(batch) => [&[3], &batch[..]].concat(),
        }
    }

    /// # Errors
    /// The bytes are no call.
    pub fn decode(bytes: &[u8]) -> Result<QueueCall, DecodeError> {
        let reader = &mut Reader::new(bytes);
        Ok(match reader.fixed::<i8>("kind of call")? {
            0 => QueueCall::Load {
                group: reader.string(true, "group")?.into(),
                partition: (reader.fixed("topic id")?, reader.fixed("partition")?),
                leader_epoch: reader.fixed("leader epoch")?,
                lease: reader.fixed("lease")?,
            },
            kind @ (1 | 4) => QueueCall::Save {
                group: reader.string(true, "group")?.into(),
                partition: (reader.fixed("topic id")?, reader.fixed("partition")?),
                state: DeliveryState {
                    removed: if kind == 4 {
                        reader.fixed::<i64>("removed")?.max(0)
                    } else {
                        0
                    },
                    ..DeliveryState::decode(reader.rest())?
                },
            },
            2 => QueueCall::End,
            3 => QueueCall::Append(reader.rest().to_vec()),
            5 => QueueCall::Permit {
                group: reader.string(true, "group")?.into(),
                request: PermitRequest {
                    member: reader.string(true, "member")?.into(),
                    session: reader.fixed("session")?,
                    duration_ms: reader.fixed("duration")?,
                },
            },
            6 => QueueCall::Remind(Reminder {
                group: reader.string(true, "group")?.into(),
                partition: (reader.fixed("topic id")?, reader.fixed("partition")?),
                start: reader.fixed("start")?,
                has_dead: reader.fixed("has dead")?,
            }),
            kind => return Err(stored::unknown("kind of call", kind)),
        })
    }
}
