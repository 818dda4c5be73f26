//! ListOffsets (key 2): earliest, latest, by timestamp, by largest timestamp.

use std::collections::BTreeMap;

use highwater_base::transaction::Isolation;
use highwater_base::{ErrorCode, TopicId};
use highwater_wire::Array;
use highwater_wire::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::message::{Query, QueryResult};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Permit;
use crate::parts::long_responses::partitions::{QueriedPartition, QueriedTopic};
use crate::parts::long_responses::{Slice, encode_row};
use crate::parts::query::{self, QUERIES_MAX, TopicQuery};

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
    let mut topics: Vec<QueriedTopic<_>> = Vec::with_capacity(decoded.topics.len());
    let mut count = 0;
    for topic in decoded.topics.iter() {
        let partitions = topic.partitions.iter().map(|requested| RequestedOffset {
            partition: requested.partition_index,
            timestamp: requested.timestamp,
            leader_epoch: requested.current_leader_epoch,
            isolation: Isolation::from_code(decoded.isolation_level),
            error: (arrived.request.version < first_version_with(requested.timestamp))
                .then_some(ErrorCode::UnsupportedVersion),
        });
        topics.push((topic.name.into(), partitions.collect()));
        count += topic.partitions.len();
    }

    reject_repeated(&mut topics);
    if count > QUERIES_MAX {
        let all = topics.iter_mut().flat_map(|(_, partitions)| partitions);
        all.for_each(|it| it.error = Some(ErrorCode::InvalidRequest));
    }
    cx.query_partitions(arrived.request, topics);
    Ok(())
}

/// A partition that is named more than once gets one row with an error, as in Kafka: which mention was
/// meant is not known. This runs in one turn, so it sorts: a set of all partitions takes much longer.
fn reject_repeated(topics: &mut [QueriedTopic<RequestedOffset>]) {
    let mut by_name = Vec::from_iter(topics);
    by_name.sort_by(|one, other| one.0.cmp(&other.0));

    let mut numbers = Vec::new();
    for mentions in by_name.chunk_by_mut(|one, other| one.0 == other.0) {
        numbers.clear();
        for (_, partitions) in mentions.iter() {
            numbers.extend(partitions.iter().map(|it| it.partition));
        }
        numbers.sort_unstable();

        let repeated = numbers.windows(2).filter(|pair| pair[0] == pair[1]);
        let mut has_row = BTreeMap::from_iter(repeated.map(|pair| (pair[0], false)));
        for (_, partitions) in mentions {
            partitions.retain_mut(|requested| {
                let Some(has_row) = has_row.get_mut(&requested.partition) else {
                    return true;
                };
                requested.error = Some(ErrorCode::InvalidRequest);
                !std::mem::replace(has_row, true)
            });
        }
    }
}

impl QueriedPartition for RequestedOffset {
    const LISTS_EMPTY_TOPICS: bool = true;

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
