//! DescribeTransactions (key 65): the coordinator's record of each transactional id, once.

use std::collections::BTreeSet;

use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};

use super::{Context, Encoded, Handled, Owners, Respond, check_entries};
use crate::base::request::Arrived;
use crate::parts::coordinators::transactions::Describe;
use crate::parts::host::requests::{ClientRequest, Responses};

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeTransactionsRequest::parse)?;
    check_entries([decoded.transactional_ids.len()])?;
    let parts: Vec<_> = BTreeSet::from_iter(decoded.transactional_ids)
        .into_iter()
        .map(|id| Describe(id.to_owned()))
        .collect();
    cx.ask(ClientRequest::new(arrived.hold(), encode), parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<Describe>) -> Encoded {
    let decoded = to.held.decode(DescribeTransactionsRequest::parse);
    let records = Vec::from_iter(
        replies
            .iter()
            .map(|it| it.as_ref().map_err(|code| code.code())),
    );
    let lists: Vec<Vec<_>> = records
        .iter()
        .map(|record| {
            record
                .iter()
                .flat_map(|it| &it.partitions)
                .filter(|((name, _), _)| {
                    to.core
                        .access(&to.held.request)
                        .sees(ResourceType::Topic, name)
                })
                .map(|((name, _), numbers)| (name, Vec::from_iter(numbers.iter().copied())))
                .collect()
        })
        .collect();
    let topics: Vec<Vec<_>> = lists
        .iter()
        .map(|it| {
            it.iter()
                .map(|(topic, numbers)| TopicData {
                    topic,
                    partitions: numbers.into(),
                })
                .collect()
        })
        .collect();
    let states: Vec<_> = BTreeSet::from_iter(decoded.transactional_ids)
        .into_iter()
        .zip(records.iter().zip(&topics))
        .map(|(transactional_id, (record, topics))| match *record {
            Ok(it) => TransactionState {
                error_code: 0,
                transactional_id,
                transaction_state: it.state.name(),
                transaction_timeout_ms: it.timeout_ms,
                transaction_start_time_ms: it.started_ms,
                producer_id: it.producer.id,
                producer_epoch: it.producer.epoch,
                topics: topics.into(),
            },
            Err(error_code) => TransactionState {
                error_code,
                transactional_id,
                ..Default::default()
            },
        })
        .collect();
    let response = DescribeTransactionsResponse {
        transaction_states: Array::from(&states),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
