//! DescribeProducers (key 61): the producers that a replica remembers, and their open transactions.

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::Array;
use highwater_wire::array::UnreadArray;
use highwater_wire::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicRequest, TopicResponse,
};

use super::{Context, Encoded, Handled, Owners};
use crate::base::message::{Query, QueryResult};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Permit;
use crate::parts::long_responses::partitions::{
    PartitionRows, QueriedPartition, QueriedTopic, excessive, retain_repeated,
};
use crate::parts::long_responses::{Slice, encode_row};
use crate::parts::query::TopicQuery;

struct RequestedProducers {
    partition: i32,
    /// Why the partition is not queried.
    error: Option<ErrorCode>,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeProducersRequest::parse)?;

    let rows = PartitionRows::requested(cx.core, UnreadArray::of(decoded.topics), |_, topics| {
        let topic: TopicRequest<'_> = topics.pop()?;
        let numbers = topic.partition_indexes.iter();
        let partitions = numbers.map(|partition| RequestedProducers {
            partition,
            error: None,
        });
        Some((topic.name.into(), partitions.collect()))
    });
    cx.query_partitions(arrived.request, rows);
    Ok(())
}

impl QueriedPartition for RequestedProducers {
    const LISTS_EMPTY_TOPICS: bool = true;

    fn check(topics: &mut Vec<QueriedTopic<Self>>) {
        // Repetitions would multiply the response.
        let reject = |requested: &mut Self, is_first: bool| {
            requested.error = (!is_first).then_some(ErrorCode::InvalidRequest);
            true
        };
        retain_repeated(topics, |it| it.partition, reject);
        excessive(topics).for_each(|it| it.error = Some(ErrorCode::InvalidRequest));
    }

    fn query(&self, topic: Result<Permit<TopicId>, ErrorCode>) -> TopicQuery {
        (
            self.error.map_or(topic, Err),
            self.partition,
            Query::Producers,
        )
    }

    fn encode(&self, request: &Request, reply: &QueryResult, rows: &mut Slice) -> Encoded {
        let (code, states) = states_of(reply);
        let row = PartitionResponse {
            partition_index: self.partition,
            error_code: code.code(),
            error_message: None,
            active_producers: Array::from(&states),
        };
        rows.push(request, &row)
    }

    fn encode_topic(request: &Request, name: &str, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let partitions = vec![PartitionResponse::default(); count];
        let topic = TopicResponse {
            name,
            partitions: Array::from(&partitions),
        };
        encode_row(request, &topic, bytes)
    }

    fn encode_response(_: &Core, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let topics = vec![TopicResponse::default(); count];
        let response = DescribeProducersResponse {
            topics: Array::from(&topics),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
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
