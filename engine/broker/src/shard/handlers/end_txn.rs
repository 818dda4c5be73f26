//! EndTxn (key 26): commits or aborts. The response leaves when the decision is committed.

use highwater_base::transaction::{Outcome, ProducerEpoch, Protocol};
use highwater_transactions::Action;
use highwater_wire::end_txn::{EndTxnRequest, EndTxnResponse};

use super::transaction_requests::{ask, result_of};
use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::request::Arrived;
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
        ClientRequest::bare(arrived, encode),
        (decoded.transactional_id, Ok(action)),
    );
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<Act>) -> Encoded {
    let (error_code, producer) = result_of(to.held, replies, FENCED_FROM);
    let response = EndTxnResponse {
        error_code,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
