//! DescribeProducers (key 61): the producers that a replica remembers, and their open transactions.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_wire::Array;
use highwater_wire::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};

use super::{Context, Encoded, Handled, Owners, Respond, check_entries};
use crate::base::message::{Query, QueryResult};
use crate::base::request::Arrived;
use crate::core::gather::Replies;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeProducersRequest::parse)?;
    check_entries(
        decoded
            .topics
            .iter()
            .map(|it| 1 + it.partition_indexes.len()),
    )?;
    let (mut queries, mut seen) = (Vec::new(), BTreeSet::new());
    for topic in decoded.topics {
        for partition in topic.partition_indexes {
            // Repetitions would multiply the response.
            let id = if seen.insert((topic.name, partition)) {
                cx.core.access(&arrived.request).topic_id(topic.name)
            } else {
                Err(ErrorCode::InvalidRequest)
            };
            queries.push((id, partition, Query::Producers));
        }
    }
    cx.query(arrived.hold(), encode, queries);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Replies<QueryResult>) -> Encoded {
    let decoded = to.held.decode(DescribeProducersRequest::parse);
    let results = Vec::from_iter(replies.iter().map(states_of));
    let mut results = results.iter();
    let rows: Vec<Vec<_>> = decoded
        .topics
        .iter()
        .map(|topic| {
            topic
                .partition_indexes
                .iter()
                .zip(&mut results)
                .map(|(partition_index, (code, states))| PartitionResponse {
                    partition_index,
                    error_code: code.code(),
                    error_message: None,
                    active_producers: states.into(),
                })
                .collect()
        })
        .collect();
    let topics: Vec<_> = decoded
        .topics
        .iter()
        .zip(&rows)
        .map(|(it, rows)| TopicResponse {
            name: it.name,
            partitions: rows.into(),
        })
        .collect();
    let response = DescribeProducersResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

fn states_of(result: &QueryResult) -> (ErrorCode, Vec<ProducerState>) {
    if let QueryResult::Error(code) = result {
        return (*code, Vec::new());
    }
    let QueryResult::Producers(producers) = result else {
        unreachable!("the result of another query")
    };
    let states = producers.iter().map(|it| ProducerState {
        producer_id: it.producer.id,
        producer_epoch: it.producer.epoch.into(),
        last_sequence: it.last_sequence,
        last_timestamp: it.last_timestamp,
        coordinator_epoch: it.coordinator_epoch,
        current_txn_start_offset: it.open_since.map_or(-1, |offset| offset.0),
    });
    (ErrorCode::None, states.collect())
}
