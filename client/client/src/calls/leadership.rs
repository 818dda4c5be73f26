//! Asks a broker whether it leads partitions at this moment.

use highwater_wire::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call};
use crate::error::ClientError;

/// OffsetForLeaderEpoch, of which only the errors count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfirmLeadership {
    pub topic: String,
    /// Each partition, and the epoch in which the broker is expected to lead it.
    pub epochs: Vec<(i32, i32)>,
}

impl Call for ConfirmLeadership {
    const API: ApiKey = ApiKey::OffsetForLeaderEpoch;
    /// The error of each partition that the broker has not confirmed.
    type Answer = Vec<ClientError>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let row_of = |&(partition, epoch)| OffsetForLeaderPartition {
            partition,
            current_leader_epoch: epoch,
            leader_epoch: epoch,
        };
        let partitions: Vec<_> = self.epochs.iter().map(row_of).collect();
        let topics = [OffsetForLeaderTopic {
            topic: &self.topic,
            partitions: Array::from(&partitions),
        }];
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: Array::from(&topics),
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = OffsetForLeaderEpochResponse::parse(version, body)?;
        let rows = response.topics.iter().flat_map(|topic| topic.partitions);
        let errors =
            rows.filter_map(|row| ClientError::check(&self.topic, row.error_code, None).err());
        Ok(errors.collect())
    }
}
