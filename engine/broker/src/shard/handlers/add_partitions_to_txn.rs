//! AddPartitionsToTxn (key 24): adds all of the partitions to a transaction, or none. Kafka's brokers use
//! versions from 4 on among themselves.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::transaction::ProducerEpoch;
use highwater_security::acl::ResourceType;
use highwater_transactions::{Action, TopicPartitions};
use highwater_wire::Array;
use highwater_wire::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
};

use super::transaction_requests::{ask, result_of};
use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::request::Arrived;
use crate::parts::coordinators::transactions::Act;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version that knows PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(AddPartitionsToTxnRequest::parse)?;
    let producer = ProducerEpoch::new(decoded.producer_id, decoded.producer_epoch);
    let (mut request, mut partitions) = (
        ClientRequest::new(arrived.hold(), encode),
        TopicPartitions::new(),
    );
    let access = cx.core.access(&arrived.request);
    let permit = access.to(ResourceType::TransactionalId, decoded.transactional_id);
    for topic in decoded.topics {
        let entry = permit.and_then(|_| access.topic(topic.name));
        for number in topic.partitions {
            request.refused.push(match entry {
                Err(code) => code,
                Ok(entry) if !entry.has_partition(number) => ErrorCode::UnknownTopicOrPartition,
                Ok(entry) if entry.is_internal => ErrorCode::TopicAuthorizationFailed,
                Ok(entry) => {
                    partitions
                        .entry((Arc::clone(&entry.name), entry.id))
                        .or_default()
                        .insert(number);
                    ErrorCode::None
                }
            });
        }
    }
    let action = match request.refused.iter().all(|it| *it == ErrorCode::None) {
        true => Ok(Action::Add {
            producer,
            partitions,
            metadata_end: cx.core.image.applied_end,
        }),
        false => Err(ErrorCode::OperationNotAttempted),
    };
    ask(cx, request, (decoded.transactional_id, action));
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<Act>) -> Encoded {
    let decoded = to.held.decode(AddPartitionsToTxnRequest::parse);
    let (common, _) = result_of(to.held, replies, FENCED_FROM);
    let mut codes = replies.refused.iter().map(|it| {
        if *it == ErrorCode::None {
            common
        } else {
            it.code()
        }
    });
    let row = |(partition_index, partition_error_code)| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code,
    };
    let rows: Vec<Vec<_>> = decoded
        .topics
        .iter()
        .map(|it| it.partitions.iter().zip(&mut codes).map(row).collect())
        .collect();
    let topics: Vec<_> = decoded
        .topics
        .iter()
        .zip(&rows)
        .map(|(it, rows)| AddPartitionsToTxnTopicResult {
            name: it.name,
            results_by_partition: rows.into(),
        })
        .collect();
    let response = AddPartitionsToTxnResponse {
        results_by_topic: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
