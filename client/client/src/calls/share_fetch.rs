//! The requests of a share session, to the leader of its partitions (KIP-932).

use std::collections::BTreeMap;

use highwater_base::TopicId;
use highwater_wire::records::Record;
use highwater_wire::{
    ApiKey, Array, EncodeError, share_acknowledge as acknowledge, share_fetch as fetch,
};

use super::{AnswerError, Call};
use crate::calls::batches::FetchBatches;
use crate::calls::group_membership::group_subject;
use crate::consumer::batches::owned_record;
use crate::error::ClientError;
use crate::record::FetchedRecord;

/// What a worker says of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acknowledge {
    /// The batch has no record with this offset.
    Gap,
    /// It is processed.
    Accept,
    /// Deliver it again.
    Release,
    /// It cannot be processed. It goes to the dead-letter topic, if the group has one.
    Reject,
    /// Restart its lock, because processing goes on.
    Renew,
}

/// What both requests have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareExchange {
    pub group: String,
    pub member_id: String,
    /// 0 opens the session, and -1 closes it.
    pub epoch: i32,
    /// With their acknowledgements, by offset.
    pub partitions: BTreeMap<(TopicId, i32), BTreeMap<i64, Acknowledge>>,
}

impl ShareExchange {
    /// Joins neighbouring offsets with equal acknowledgements.
    fn ranges<T>(
        &self,
        make: impl Fn(i64, i64, Array<'static, i8>) -> T,
    ) -> BTreeMap<(TopicId, i32), Vec<T>> {
        static TYPES: [[i8; 1]; 5] = [[0], [1], [2], [3], [4]];
        let join = |all: &BTreeMap<i64, Acknowledge>| {
            let mut runs = Vec::new();
            for (&offset, &kind) in all {
                match runs.last_mut() {
                    Some((_, last, same)) if *last == offset - 1 && *same == kind => *last = offset,
                    _ => runs.push((offset, offset, kind)),
                }
            }
            Vec::from_iter(
                runs.into_iter().map(|(first, last, kind)| {
                    make(first, last, Array::from(&TYPES[kind as usize]))
                }),
            )
        };
        self.partitions
            .iter()
            .map(|(at, all)| (*at, join(all)))
            .collect()
    }

    /// Whether it renews a lock, which only [`ShareAcknowledge`] does.
    #[must_use]
    pub fn renews(&self) -> bool {
        self.partitions
            .values()
            .flat_map(BTreeMap::values)
            .any(|it| *it == Acknowledge::Renew)
    }
}

fn by_topic<T>(rows: impl Iterator<Item = (TopicId, T)>) -> BTreeMap<TopicId, Vec<T>> {
    let mut all = BTreeMap::<_, Vec<T>>::new();
    rows.for_each(|(topic, row)| all.entry(topic).or_default().push(row));
    all
}

/// One partition of a response.
#[derive(Clone, Debug)]
pub struct SharedPartition {
    pub partition: (TopicId, i32),
    pub unacknowledged: Option<ClientError>,
    pub error: Option<ClientError>,
    /// The locked records with their delivery counts, and the locked offsets that have no record.
    pub records: Vec<(FetchedRecord, i16)>,
    pub gaps: Vec<i64>,
}

impl SharedPartition {
    fn new(partition: (TopicId, i32), code: i16, message: Option<&str>) -> SharedPartition {
        SharedPartition {
            partition,
            unacknowledged: ClientError::from_code("an acknowledgement", code, message),
            error: None,
            records: Vec::new(),
            gaps: Vec::new(),
        }
    }

    fn unpack(&mut self, row: &fetch::PartitionData<'_>) -> Result<(), String> {
        /// A broker could otherwise name more offsets than there is memory.
        const OFFSETS_MAX: usize = 1 << 22;
        let locked = row.acquired_records.iter().flat_map(|it| {
            (it.first_offset..=it.last_offset).map(move |offset| (offset, it.delivery_count))
        });
        let mut locked = locked.take(OFFSETS_MAX).peekable();
        let mut bytes = row.records;
        let mut take = |record: Record<'_>| {
            while let Some((offset, deliveries)) =
                locked.next_if(|(offset, _)| *offset <= record.offset)
            {
                if offset == record.offset {
                    self.records.push((owned_record(record), deliveries));
                } else {
                    self.gaps.push(offset);
                }
            }
        };
        let reader = FetchBatches {
            topic: "",
            partition: row.partition_index,
            offset: 0,
            bytes_max: 0,
        };
        while reader.read_next(&mut bytes, &mut take)?.is_some() {}
        self.gaps.extend(locked.map(|(offset, _)| offset));
        Ok(())
    }
}

/// ShareFetch. It adds the partitions of `session` to the session, and then removes `forgotten`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareFetch {
    pub session: ShareExchange,
    pub forgotten: Vec<(TopicId, i32)>,
    pub max_wait_ms: i32,
    pub max_bytes: i32,
    pub max_records: i32,
    /// `max_records` is not rounded up to a batch.
    pub is_exact: bool,
}

impl Call for ShareFetch {
    const API: ApiKey = ApiKey::ShareFetch;
    type Answer = Vec<SharedPartition>;

    fn held_ms(&self) -> i32 {
        self.max_wait_ms
    }

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let session = &self.session;
        let ranges = session.ranges(|first_offset, last_offset, acknowledge_types| {
            fetch::AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types,
            }
        });
        let rows = by_topic(ranges.iter().map(|(&(topic, partition_index), it)| {
            (
                topic,
                fetch::FetchPartition {
                    partition_index,
                    acknowledgement_batches: it.into(),
                },
            )
        }));
        let topics = Vec::from_iter(rows.iter().map(|(&topic_id, it)| fetch::FetchTopic {
            topic_id,
            partitions: it.into(),
        }));
        let forgotten = by_topic(self.forgotten.iter().copied());
        let forgotten =
            Vec::from_iter(
                forgotten
                    .iter()
                    .map(|(&topic_id, it)| fetch::ForgottenTopic {
                        topic_id,
                        partitions: it.into(),
                    }),
            );
        let request = fetch::ShareFetchRequest {
            group_id: Some(&session.group),
            member_id: Some(&session.member_id),
            share_session_epoch: session.epoch,
            topics: Array::from(&topics),
            max_wait_ms: self.max_wait_ms,
            min_bytes: 1,
            max_bytes: self.max_bytes,
            max_records: self.max_records,
            batch_size: self.max_records,
            share_acquire_mode: self.is_exact.into(),
            is_renew_ack: false,
            forgotten_topics_data: Array::from(&forgotten),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = fetch::ShareFetchResponse::parse(version, body)?;
        let subject = group_subject(&self.session.group);
        ClientError::check(&subject, response.error_code, response.error_message)?;
        let mut all = Vec::new();
        for topic in response.responses {
            for row in topic.partitions {
                let mut it = SharedPartition::new(
                    (topic.topic_id, row.partition_index),
                    row.acknowledge_error_code,
                    row.acknowledge_error_message,
                );
                it.error = match it.unpack(&row) {
                    Ok(()) => ClientError::from_code(&subject, row.error_code, row.error_message),
                    Err(reason) => Some(ClientError::CorruptBatch {
                        subject: format!("partition {}", row.partition_index),
                        offset: row
                            .acquired_records
                            .iter()
                            .next()
                            .map_or(-1, |it| it.first_offset),
                        reason,
                    }),
                };
                all.push(it);
            }
        }
        Ok(all)
    }
}

/// ShareAcknowledge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareAcknowledge(pub ShareExchange);

impl Call for ShareAcknowledge {
    const API: ApiKey = ApiKey::ShareAcknowledge;
    type Answer = Vec<SharedPartition>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let session = &self.0;
        let ranges = session.ranges(|first_offset, last_offset, acknowledge_types| {
            acknowledge::AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types,
            }
        });
        let rows = by_topic(ranges.iter().map(|(&(topic, partition_index), it)| {
            (
                topic,
                acknowledge::AcknowledgePartition {
                    partition_index,
                    acknowledgement_batches: it.into(),
                },
            )
        }));
        let topics =
            Vec::from_iter(
                rows.iter()
                    .map(|(&topic_id, it)| acknowledge::AcknowledgeTopic {
                        topic_id,
                        partitions: it.into(),
                    }),
            );
        let request = acknowledge::ShareAcknowledgeRequest {
            group_id: Some(&session.group),
            member_id: Some(&session.member_id),
            share_session_epoch: session.epoch,
            topics: Array::from(&topics),
            is_renew_ack: session.renews(),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = acknowledge::ShareAcknowledgeResponse::parse(version, body)?;
        ClientError::check(
            &group_subject(&self.0.group),
            response.error_code,
            response.error_message,
        )?;
        let rows = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |it| {
                SharedPartition::new(
                    (topic.topic_id, it.partition_index),
                    it.error_code,
                    it.error_message,
                )
            })
        });
        Ok(rows.collect())
    }
}
