//! EndTxn (key 26): commits or aborts. The response leaves when the decision is committed.

use highwater_base::transaction::{Outcome, ProducerEpoch, Protocol};
use highwater_transactions::Action;
use highwater_wire::EncodeError;
use highwater_wire::end_txn::{EndTxnRequest, EndTxnResponse};

use super::transaction_requests::{ask, result_of};
use super::{Context, Handled, Owners};
use crate::base::request::{Arrived, HeldRequest};
use crate::core::Core;
use crate::parts::coordinators::transactions::Act;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version that knows PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// First version that gets a new epoch with every transaction.
const V2_FROM: i16 = 5;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(EndTxnRequest::parse)?;
    let producer = ProducerEpoch::new(decoded.producer_id, decoded.producer_epoch);
    let outcome = if decoded.committed {
        Outcome::Commit
    } else {
        Outcome::Abort
    };
    let action = Action::End {
        producer,
        outcome,
        protocol: Protocol::of(arrived.request.version, V2_FROM),
    };
    ask(
        cx,
        ClientRequest::new(arrived.hold_with(Vec::new()), encode),
        (decoded.transactional_id, Ok(action)),
    );
    Ok(())
}

fn encode(
    _core: &Core,
    held: &HeldRequest,
    replies: &Responses<Act>,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let (error_code, producer) = result_of(held, replies, FENCED_FROM);
    let response = EndTxnResponse {
        error_code,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    };
    response.encode(held.request.version, bytes)
}
