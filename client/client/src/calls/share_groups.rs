//! The requests to the coordinator of a share group (KIP-932).

use std::collections::{BTreeMap, BTreeSet};

use highwater_wire::{
    ApiKey, Array, EncodeError, alter_share_group_offsets as alter,
    delete_share_group_offsets as delete, describe_share_group_offsets as offsets,
    share_group_heartbeat as heartbeat,
};

use super::group_kinds::status_of;
use super::group_membership::{check_group, group_subject};
use super::{AnswerError, Call, ConsumerStatus};
use crate::group::TopicPartition;

/// ShareGroupHeartbeat, always with the subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareHeartbeat {
    pub group: String,
    pub member_id: String,
    /// 0 to join, -1 to leave.
    pub epoch: i32,
    pub topics: Vec<String>,
}

impl Call for ShareHeartbeat {
    const API: ApiKey = ApiKey::ShareGroupHeartbeat;
    type Answer = ConsumerStatus;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let topics = Vec::from_iter(self.topics.iter().map(String::as_str));
        let request = heartbeat::ShareGroupHeartbeatRequest {
            group_id: &self.group,
            member_id: &self.member_id,
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(Array::from(&topics)),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = heartbeat::ShareGroupHeartbeatResponse::parse(version, body)?;
        status_of!(&self.group, response)
    }
}

/// How far a share group is in one partition. Only Highwater reports the last four.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStanding {
    /// The first unfinished offset.
    pub start: i64,
    /// The unfinished offsets, with those in flight.
    pub backlog: Option<i64>,
    pub in_flight: Option<i64>,
    pub redeliveries: Option<i64>,
    pub archived: Option<i64>,
    /// By retention or a deletion, before the group had finished them.
    pub removed: Option<i64>,
}

/// DescribeShareGroupOffsets, for all partitions in which the group has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchShareOffsets {
    pub group: String,
}

impl Call for FetchShareOffsets {
    const API: ApiKey = ApiKey::DescribeShareGroupOffsets;
    type Answer = BTreeMap<TopicPartition, QueueStanding>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let groups = [offsets::RequestGroup {
            group_id: &self.group,
            topics: None,
        }];
        let request = offsets::DescribeShareGroupOffsetsRequest {
            groups: Array::from(&groups),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = offsets::DescribeShareGroupOffsetsResponse::parse(version, body)?;
        let group = response
            .groups
            .iter()
            .next()
            .ok_or_else(|| AnswerError::Missing(group_subject(&self.group)))?;
        check_group(&self.group, group.error_code, group.error_message)?;
        let mut all = BTreeMap::new();
        for topic in group.topics {
            for row in topic.partitions {
                check_group(&self.group, row.error_code, row.error_message)?;
                let [backlog, in_flight, redeliveries, archived, removed] = [
                    row.lag,
                    row.in_flight,
                    row.redeliveries,
                    row.archived,
                    row.removed,
                ]
                .map(|it| (it >= 0).then_some(it));
                if let start @ 0.. = row.start_offset {
                    all.insert(
                        TopicPartition::new(topic.topic_name, row.partition_index),
                        QueueStanding {
                            start,
                            backlog,
                            in_flight,
                            redeliveries,
                            archived,
                            removed,
                        },
                    );
                }
            }
        }
        Ok(all)
    }
}

/// AlterShareGroupOffsets: an empty or new share group starts at these offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetShareOffsets {
    pub group: String,
    pub offsets: BTreeMap<TopicPartition, i64>,
}

impl Call for ResetShareOffsets {
    const API: ApiKey = ApiKey::AlterShareGroupOffsets;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let mut rows = BTreeMap::<&str, Vec<_>>::new();
        for (at, &start_offset) in &self.offsets {
            rows.entry(&at.topic)
                .or_default()
                .push(alter::RequestPartition {
                    partition_index: at.partition,
                    start_offset,
                });
        }
        let topics = Vec::from_iter(rows.iter().map(|(topic_name, rows)| alter::RequestTopic {
            topic_name,
            partitions: rows.into(),
        }));
        let request = alter::AlterShareGroupOffsetsRequest {
            group_id: &self.group,
            topics: Array::from(&topics),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = alter::AlterShareGroupOffsetsResponse::parse(version, body)?;
        check_group(&self.group, response.error_code, response.error_message)?;
        for row in response.responses.iter().flat_map(|it| it.partitions) {
            check_group(&self.group, row.error_code, row.error_message)?;
        }
        Ok(())
    }
}

/// DeleteShareGroupOffsets: an empty share group forgets these topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteShareOffsets {
    pub group: String,
    pub topics: BTreeSet<String>,
}

impl Call for DeleteShareOffsets {
    const API: ApiKey = ApiKey::DeleteShareGroupOffsets;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let topics = Vec::from_iter(
            self.topics
                .iter()
                .map(|topic_name| delete::RequestTopic { topic_name }),
        );
        let request = delete::DeleteShareGroupOffsetsRequest {
            group_id: &self.group,
            topics: Array::from(&topics),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = delete::DeleteShareGroupOffsetsResponse::parse(version, body)?;
        check_group(&self.group, response.error_code, response.error_message)?;
        for row in response.responses {
            check_group(&self.group, row.error_code, row.error_message)?;
        }
        Ok(())
    }
}
