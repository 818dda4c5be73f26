//! ListOffsets (key 2): earliest, latest, by timestamp, by largest timestamp.

use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, TopicId};
use highwater_wire::Array;
use highwater_wire::array::UnreadArray;
use highwater_wire::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
    ListOffsetsTopicResponse,
};

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::message::{Query, QueryResult};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Permit;
use crate::parts::long_responses::partitions::{
    PartitionRows, QueriedPartition, QueriedTopic, excessive, retain_repeated,
};
use crate::parts::long_responses::{Slice, encode_row};
use crate::parts::query::{self, TopicQuery};

/// First version that knows OFFSET_NOT_AVAILABLE; to clients before it there is no leader yet (KIP-207).
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;

/// The version that introduced a special timestamp.
fn first_version_with(timestamp: i64) -> i16 {
    match timestamp {
        query::MAX_TIMESTAMP => 7,
        query::EARLIEST_LOCAL => 8,
        query::LATEST_TIERED => 9,
        query::EARLIEST_PENDING_UPLOAD => 11,
        _ => 0,
    }
}

struct RequestedOffset {
    partition: i32,
    timestamp: i64,
    leader_epoch: i32,
    isolation: Isolation,
    /// Why the partition is not queried.
    error: Option<ErrorCode>,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListOffsetsRequest::parse)?;
    let request = arrived.request;
    let isolation = Isolation::from_code(decoded.isolation_level);

    let topics = UnreadArray::of(decoded.topics);
    let mut rows = PartitionRows::requested(cx.core, topics, move |_, topics| {
        let topic: ListOffsetsTopic<'_> = topics.pop()?;
        let partitions = topic.partitions.iter().map(|requested| RequestedOffset {
            partition: requested.partition_index,
            timestamp: requested.timestamp,
            leader_epoch: requested.current_leader_epoch,
            isolation,
            error: (request.version < first_version_with(requested.timestamp))
                .then_some(ErrorCode::UnsupportedVersion),
        });
        Some((topic.name.into(), partitions.collect()))
    });
    rows.timeout_ms = Some(decoded.timeout_ms);
    cx.query_partitions(request, rows);
    Ok(())
}

impl QueriedPartition for RequestedOffset {
    const LISTS_EMPTY_TOPICS: bool = true;

    fn check(topics: &mut Vec<QueriedTopic<Self>>) {
        excessive(topics).for_each(|it| it.error = Some(ErrorCode::InvalidRequest));

        // A repeated partition gets one row with an error, as in Kafka: which mention was meant is unknown.
        let reject = |requested: &mut Self, is_first| {
            requested.error = Some(ErrorCode::InvalidRequest);
            is_first
        };
        retain_repeated(topics, |it| it.partition, reject);
    }

    fn query(&self, topic: Result<Permit<TopicId>, ErrorCode>) -> TopicQuery {
        let query = Query::ListOffset {
            timestamp: self.timestamp,
            leader_epoch: self.leader_epoch,
            isolation: self.isolation,
        };
        (self.error.map_or(topic, Err), self.partition, query)
    }

    fn encode(&self, request: &Request, reply: &QueryResult, rows: &mut Slice) -> Encoded {
        let row = partition_response(request.version, self.partition, reply);
        rows.push(request, &row)
    }

    fn encode_topic(request: &Request, name: &str, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let partitions = vec![ListOffsetsPartitionResponse::default(); count];
        let topic = ListOffsetsTopicResponse {
            name,
            partitions: Array::from(&partitions),
            ..Default::default()
        };
        encode_row(request, &topic, bytes)
    }

    fn encode_response(_: &Core, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let topics = vec![ListOffsetsTopicResponse::default(); count];
        let response = ListOffsetsResponse {
            topics: Array::from(&topics),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

fn partition_response(
    version: i16,
    partition_index: i32,
    result: &QueryResult,
) -> ListOffsetsPartitionResponse {
    let mut response = ListOffsetsPartitionResponse {
        partition_index,
        offset: -1,
        timestamp: -1,
        leader_epoch: -1,
        ..Default::default()
    };
    match *result {
        QueryResult::Offset {
            offset,
            timestamp,
            leader_epoch,
        } => {
            (response.offset, response.timestamp) = (offset, timestamp);
            response.leader_epoch = leader_epoch;
        }
        QueryResult::Error(ErrorCode::OffsetNotAvailable)
            if version < OFFSET_NOT_AVAILABLE_FROM =>
        {
            response.error_code = as_code(ErrorCode::LeaderNotAvailable);
        }
        QueryResult::Error(code) => response.error_code = as_code(code),
        QueryResult::EpochEnd { .. }
        | QueryResult::LogStart(_)
        | QueryResult::Producers(_)
        | QueryResult::Forecast(_)
        | QueryResult::Protected(_)
        | QueryResult::LogSize { .. }
        | QueryResult::Offline(_) => {
            response.error_code = as_code(ErrorCode::UnknownServerError);
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_clients_are_told_of_an_unknown_end_in_words_they_know() {
        let unknown = QueryResult::Error(ErrorCode::OffsetNotAvailable);
        let told = |version| partition_response(version, 0, &unknown).error_code;
        assert_eq!(told(4), ErrorCode::LeaderNotAvailable.code());
        assert_eq!(told(5), ErrorCode::OffsetNotAvailable.code());
    }
}
