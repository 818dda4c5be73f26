//! ListOffsets (key 2): earliest, latest, by timestamp, by largest timestamp.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_base::transaction::Isolation;
use highwater_wire::Array;
use highwater_wire::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::message::{Query, QueryResult};
use crate::base::request::Arrived;
use crate::core::gather::Replies;
use crate::parts::query;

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

/// Partitions that are named more than once: which mention was meant is not known, and Kafka refuses
/// them, in one row each.
fn repeated<'a>(decoded: &ListOffsetsRequest<'a>) -> BTreeSet<(&'a str, i32)> {
    let mut seen = BTreeSet::new();
    let topics = decoded.topics.iter();
    topics
        .flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(move |requested| (topic.name, requested.partition_index))
        })
        .filter(|partition| !seen.insert(*partition))
        .collect()
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListOffsetsRequest::parse)?;
    let mut parts = Vec::new();
    let repeated = repeated(&decoded);
    for topic in decoded.topics.iter() {
        let id = cx.core.access(&arrived.request).topic_id(topic.name);
        for partition in topic.partitions.iter() {
            let id = if repeated.contains(&(topic.name, partition.partition_index)) {
                Err(ErrorCode::InvalidRequest)
            } else if arrived.request.version < first_version_with(partition.timestamp) {
                Err(ErrorCode::UnsupportedVersion)
            } else {
                id
            };
            let query = Query::ListOffset {
                timestamp: partition.timestamp,
                leader_epoch: partition.current_leader_epoch,
                isolation: Isolation::from_code(decoded.isolation_level),
            };
            parts.push((id, partition.partition_index, query));
        }
    }
    cx.query(arrived.hold(), encode, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Replies<QueryResult>) -> Encoded {
    let decoded = to.held.decode(ListOffsetsRequest::parse);
    let mut results = replies.iter();
    let mut answered = BTreeSet::new();
    let partitions: Vec<Vec<ListOffsetsPartitionResponse>> = decoded
        .topics
        .iter()
        .map(|topic| {
            topic
                .partitions
                .iter()
                .zip(&mut results)
                .filter(|(requested, _)| answered.insert((topic.name, requested.partition_index)))
                .map(|(requested, result)| {
                    partition_response(to.version, requested.partition_index, result)
                })
                .collect()
        })
        .collect();
    let topics: Vec<ListOffsetsTopicResponse<'_>> = decoded
        .topics
        .iter()
        .zip(&partitions)
        .map(|(topic, partitions)| ListOffsetsTopicResponse {
            name: topic.name,
            partitions: Array::from(partitions),
            ..Default::default()
        })
        .collect();
    let response = ListOffsetsResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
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
