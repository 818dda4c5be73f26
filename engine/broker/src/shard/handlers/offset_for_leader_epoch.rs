//! OffsetForLeaderEpoch (key 23): where an epoch ended, so that a consumer notices that its log was
//! cut (KIP-320).

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::Array;
use highwater_wire::array::UnreadArray;
use highwater_wire::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopic, OffsetForLeaderTopicResult,
};

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::message::{Query, QueryResult};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Permit;
use crate::parts::long_responses::partitions::{
    PartitionRows, QueriedPartition, QueriedTopic, excessive,
};
use crate::parts::long_responses::{Slice, encode_row};
use crate::parts::query::TopicQuery;

struct RequestedEpoch {
    partition: i32,
    epoch: i32,
    current_epoch: i32,
    /// Why the partition is not queried.
    error: Option<ErrorCode>,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(OffsetForLeaderEpochRequest::parse)?;
    let rows = PartitionRows::requested(cx.core, UnreadArray::of(decoded.topics), |_, topics| {
        let topic: OffsetForLeaderTopic<'_> = topics.pop()?;
        let partitions = topic.partitions.iter().map(|requested| RequestedEpoch {
            partition: requested.partition,
            epoch: requested.leader_epoch,
            current_epoch: requested.current_leader_epoch,
            error: None,
        });
        Some((topic.topic.into(), partitions.collect()))
    });
    cx.query_partitions(arrived.request, rows);
    Ok(())
}

impl QueriedPartition for RequestedEpoch {
    const LISTS_EMPTY_TOPICS: bool = true;

    fn check(topics: &mut Vec<QueriedTopic<Self>>) {
        excessive(topics).for_each(|it| it.error = Some(ErrorCode::InvalidRequest));
    }

    fn query(&self, topic: Result<Permit<TopicId>, ErrorCode>) -> TopicQuery {
        let query = Query::EpochEnd {
            epoch: self.epoch,
            current_epoch: self.current_epoch,
        };
        (self.error.map_or(topic, Err), self.partition, query)
    }

    fn encode(&self, request: &Request, reply: &QueryResult, rows: &mut Slice) -> Encoded {
        rows.push(request, &epoch_end(self.partition, reply))
    }

    fn encode_topic(request: &Request, name: &str, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let partitions = vec![EpochEndOffset::default(); count];
        let topic = OffsetForLeaderTopicResult {
            topic: name,
            partitions: Array::from(&partitions),
        };
        encode_row(request, &topic, bytes)
    }

    fn encode_response(_: &Core, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let topics = vec![OffsetForLeaderTopicResult::default(); count];
        let response = OffsetForLeaderEpochResponse {
            topics: Array::from(&topics),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

fn epoch_end(partition: i32, result: &QueryResult) -> EpochEndOffset {
    let mut answer = EpochEndOffset {
        partition,
        leader_epoch: -1,
        end_offset: -1,
        ..Default::default()
    };
    match *result {
        QueryResult::EpochEnd { epoch, end } => {
            (answer.leader_epoch, answer.end_offset) = (epoch, end);
        }
        QueryResult::Error(code) => answer.error_code = as_code(code),
        QueryResult::Offset { .. }
        | QueryResult::LogStart(_)
        | QueryResult::Producers(_)
        | QueryResult::Forecast(_)
        | QueryResult::Protected(_)
        | QueryResult::LogSize { .. }
        | QueryResult::Offline(_) => {
            answer.error_code = as_code(ErrorCode::UnknownServerError);
        }
    }
    answer
}
