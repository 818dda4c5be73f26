//! OffsetForLeaderEpoch (key 23): where an epoch ended, so that a consumer notices that its log was
//! cut (KIP-320).

use highwater_base::ErrorCode;
use highwater_wire::Array;
use highwater_wire::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};

use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::message::{Query, QueryResult};
use crate::base::request::Arrived;
use crate::core::gather::Replies;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(OffsetForLeaderEpochRequest::parse)?;
    let mut parts = Vec::new();
    for topic in decoded.topics.iter() {
        let id = cx.core.access(&arrived.request).topic_id(topic.topic);
        for partition in topic.partitions.iter() {
            let query = Query::EpochEnd {
                epoch: partition.leader_epoch,
                current_epoch: partition.current_leader_epoch,
            };
            parts.push((id, partition.partition, query));
        }
    }
    cx.query(arrived.hold(), encode, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Replies<QueryResult>) -> Encoded {
    let decoded = to.held.decode(OffsetForLeaderEpochRequest::parse);
    let mut results = replies.iter();
    let partitions: Vec<Vec<EpochEndOffset>> = decoded
        .topics
        .iter()
        .map(|topic| {
            topic
                .partitions
                .iter()
                .zip(&mut results)
                .map(|(requested, result)| epoch_end(requested.partition, result))
                .collect()
        })
        .collect();
    let topics: Vec<OffsetForLeaderTopicResult<'_>> = decoded
        .topics
        .iter()
        .zip(&partitions)
        .map(|(topic, partitions)| OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions: Array::from(partitions),
            ..Default::default()
        })
        .collect();
    let response = OffsetForLeaderEpochResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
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
