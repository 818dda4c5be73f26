//! The requests of the consumer protocol (KIP-848).

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use highwater_wire::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::group_membership::group_subject;
use super::{AnswerError, Call, DescribedGroup, DescribedMember, PROTOCOL_TYPE};
use crate::calls::group_membership::check_group;
use crate::group::TopicPartition;

/// ConsumerGroupHeartbeat, always with all of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    pub group: String,
    pub member_id: String,
    /// 0 to join, -1 to leave, -2 for a static member that will return.
    pub epoch: i32,
    pub instance_id: Option<String>,
    pub rebalance_timeout_ms: i32,
    pub topics: Vec<String>,
    pub assignor: Option<String>,
    pub owned: BTreeMap<TopicId, Vec<i32>>,
}

/// The answer to [`ConsumerHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerStatus {
    pub epoch: i32,
    pub interval_ms: i32,
    /// `None` if it has not changed.
    pub assignment: Option<BTreeMap<TopicId, Vec<i32>>>,
}

impl Call for ConsumerHeartbeat {
    const API: ApiKey = ApiKey::ConsumerGroupHeartbeat;
    type Answer = ConsumerStatus;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let topics = Vec::from_iter(self.topics.iter().map(String::as_str));
        let owned = Vec::from_iter(self.owned.iter().map(|(id, it)| TopicPartitions {
            topic_id: *id,
            partitions: it.into(),
        }));
        ConsumerGroupHeartbeatRequest {
            group_id: &self.group,
            member_id: &self.member_id,
            member_epoch: self.epoch,
            instance_id: self.instance_id.as_deref(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            subscribed_topic_names: Some(Array::from(&topics)),
            server_assignor: self.assignor.as_deref(),
            topic_partitions: Some(Array::from(&owned)),
            ..Default::default()
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = ConsumerGroupHeartbeatResponse::parse(version, body)?;
        check_group(&self.group, response.error_code, response.error_message)?;
        Ok(ConsumerStatus {
            epoch: response.member_epoch,
            interval_ms: response.heartbeat_interval_ms,
            assignment: response.assignment.map(|all| {
                all.topic_partitions
                    .iter()
                    .map(|it| (it.topic_id, it.partitions.iter().collect()))
                    .collect()
            }),
        })
    }
}

/// ConsumerGroupDescribe. The answer is `None` for a group that is classic or does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeConsumerGroup {
    pub group: String,
}

impl Call for DescribeConsumerGroup {
    const API: ApiKey = ApiKey::ConsumerGroupDescribe;
    type Answer = Option<DescribedGroup>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        ConsumerGroupDescribeRequest {
            group_ids: Array::from(&[self.group.as_str()]),
            include_authorized_operations: false,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = ConsumerGroupDescribeResponse::parse(version, body)?;
        let group = response
            .groups
            .iter()
            .next()
            .ok_or_else(|| AnswerError::Missing(group_subject(&self.group)))?;
        if is_other_kind(group.error_code) {
            return Ok(None);
        }
        check_group(&self.group, group.error_code, group.error_message)?;
        let members = group.members.iter().map(|it| DescribedMember {
            member_id: it.member_id.to_owned(),
            instance_id: it.instance_id.map(String::from),
            client_id: it.client_id.to_owned(),
            client_host: it.client_host.to_owned(),
            assigned: it
                .assignment
                .topic_partitions
                .iter()
                .flat_map(|it| {
                    it.partitions
                        .iter()
                        .map(move |number| TopicPartition::new(it.topic_name, number))
                })
                .collect(),
        });
        Ok(Some(DescribedGroup {
            state: group.group_state.to_owned(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocol: group.assignor_name.to_owned(),
            members: members.collect(),
        }))
    }
}

/// Whether an error says that there is no group of the requested kind.
pub(super) fn is_other_kind(code: i16) -> bool {
    [
        ErrorCode::GroupIdNotFound,
        ErrorCode::InvalidGroupId,
        ErrorCode::UnsupportedVersion,
    ]
    .iter()
    .any(|it| it.code() == code)
}
