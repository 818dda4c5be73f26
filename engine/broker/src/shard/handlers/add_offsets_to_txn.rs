//! AddOffsetsToTxn (key 25): adds a group's partition of `__consumer_offsets` to a transaction.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::transaction::ProducerEpoch;
use highwater_meta::change::{Change, ChangeOutcome};
use highwater_meta::internal_topics::OFFSETS;
use highwater_security::acl::ResourceType;
use highwater_transactions::Action;
use highwater_wire::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::transaction_requests::{ask, result_of};
use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::request::Arrived;
use crate::parts::coordinators::transactions::Act;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version that knows PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(AddOffsetsToTxnRequest::parse)?;
    let producer = ProducerEpoch::new(decoded.producer_id, decoded.producer_epoch);
    let access = cx.core.access(&arrived.request);
    let permit = access
        .to(ResourceType::TransactionalId, decoded.transactional_id)
        .and_then(|_| access.to(ResourceType::Group, decoded.group_id));
    if let Ok(permit) = permit
        && cx.core.image.topic_by_name(OFFSETS.name).is_none()
    {
        owners.metadata.changes.create_internal_topic(
            arrived,
            encode_retry,
            permit.at(Change::CreateInternalTopic(OFFSETS)),
            cx.now,
            cx.out,
        );
        return Ok(());
    }
    let action = cx
        .core
        .locate(OFFSETS, decoded.group_id)
        .map(|(topic, partition)| Action::Add {
            producer,
            partitions: [(
                (Arc::clone(&topic.name), topic.id),
                [partition as i32].into(),
            )]
            .into(),
            metadata_end: cx.core.image.applied_end,
        });
    ask(
        cx,
        ClientRequest::bare(arrived, encode),
        (
            decoded.transactional_id,
            permit.and(action.ok_or(ErrorCode::CoordinatorNotAvailable)),
        ),
    );
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<Act>) -> Encoded {
    let response = AddOffsetsToTxnResponse {
        error_code: result_of(to.held, replies, FENCED_FROM).0,
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

/// The topic had to be created first.
fn encode_retry(to: Respond<'_>, _outcome: &ChangeOutcome) -> Encoded {
    let response = AddOffsetsToTxnResponse {
        error_code: ErrorCode::CoordinatorLoadInProgress.code(),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
