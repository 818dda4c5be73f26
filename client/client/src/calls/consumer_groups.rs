//! The requests of the consumer protocol (KIP-848).

use std::collections::BTreeMap;

use highwater_base::TopicId;
use highwater_wire::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::group_kinds::status_of;
use super::group_membership::check_group;
use super::{AnswerError, Call, ConsumerStatus};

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
        status_of!(&self.group, response)
    }
}
