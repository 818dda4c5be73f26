//! DescribeTransactions (key 65): the coordinator's record of each transactional id, once.

use std::sync::Arc;

use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};

use super::{Context, Encoded, Handled, Owners};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::transactions::Describe;
use crate::parts::long_responses::inquiries::{Inquiry, Part, Response};
use crate::parts::long_responses::names::Names;
use crate::parts::long_responses::{Slice, encode_row};

/// The memory of a topic of a transaction, beside its name and its partitions.
const TOPIC_BYTES: usize = 256;

struct Transactions {
    ids: Names,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeTransactionsRequest::parse)?;
    let ids = Names::sorted(decoded.transactional_ids);
    cx.inquire(arrived.request, Transactions { ids });
    Ok(())
}

impl Inquiry for Transactions {
    type Ask = Describe;
    type Key = String;
    type Row = (String, Response<Self>);
    /// A topic and its partitions.
    type Item = (Arc<str>, Vec<i32>);

    fn parts_left(&self) -> usize {
        self.ids.left()
    }

    fn next_parts(&mut self, _: &Core, _: &Request, count: usize) -> Vec<Part<Self>> {
        let ids = self.ids.take(count).into_iter();
        ids.map(|id| (id.clone(), None, Describe(id))).collect()
    }

    fn receive(
        &mut self,
        _: &Core,
        _: &Request,
        id: String,
        record: Response<Self>,
    ) -> (Self::Row, Vec<Self::Item>) {
        let topics = record
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|((name, _), numbers)| (Arc::clone(name), numbers.iter().copied().collect()))
            .collect();
        ((id, record), topics)
    }

    fn item_bytes((topic, numbers): &Self::Item) -> usize {
        TOPIC_BYTES + topic.len() + size_of_val(&numbers[..])
    }

    fn encode_item(
        core: &Core,
        request: &Request,
        _: &Self::Row,
        (topic, numbers): &Self::Item,
        topics: &mut Slice,
    ) -> Encoded {
        if !core.access(request).sees(ResourceType::Topic, topic) {
            return Ok(());
        }
        let partitions = numbers.into();
        topics.push(request, &TopicData { topic, partitions })
    }

    fn encode_row(
        &self,
        _: &Core,
        request: &Request,
        (transactional_id, record): &Self::Row,
        topics: Slice,
        rows: &mut Slice,
    ) -> Encoded {
        rows.push_around(request, topics, |count, bytes| {
            let topics = vec![TopicData::default(); count];
            let row = match record {
                Ok(record) => TransactionState {
                    error_code: 0,
                    transactional_id,
                    transaction_state: record.state.name(),
                    transaction_timeout_ms: record.timeout_ms,
                    transaction_start_time_ms: record.started_ms,
                    producer_id: record.producer.id,
                    producer_epoch: record.producer.epoch,
                    topics: Array::from(&topics),
                },
                Err(code) => TransactionState {
                    error_code: code.code(),
                    transactional_id,
                    ..Default::default()
                },
            };
            encode_row(request, &row, bytes)
        })
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let rows = vec![TransactionState::default(); count];
        let response = DescribeTransactionsResponse {
            transaction_states: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
