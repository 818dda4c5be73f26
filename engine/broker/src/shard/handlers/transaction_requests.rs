//! What the handlers of a transactional producer's requests share.

use highwater_base::ErrorCode;
use highwater_base::transaction::ProducerEpoch;
use highwater_security::acl::ResourceType;
use highwater_transactions::Action;

use super::Context;
use crate::base::request::HeldRequest;
use crate::parts::coordinators::transactions::{Act, Transactions};
use crate::parts::host::requests::{ClientRequest, Responses};
use crate::shard::handlers::answer_of;

/// Sends an action to the coordinator of a transactional id.
pub(super) fn ask(
    cx: &mut Context<'_>,
    request: ClientRequest<Result<highwater_transactions::Grant, ErrorCode>>,
    (id, action): (&str, Result<Action, ErrorCode>),
) {
    let permit = cx
        .core
        .access(&request.held.request)
        .to(ResourceType::TransactionalId, id);
    let core = permit.and_then(|permit| {
        action.as_ref().map_err(|code| *code)?;
        Ok(permit.at(Transactions::core_of(cx.core, id)?))
    });
    let parts = [(core, Act(id.to_owned(), action.unwrap_or(Action::Describe)))];
    cx.ask_cores(request, parts);
}

/// The error code and the producer for the response. Its API knows PRODUCER_FENCED from `fenced_from` on.
pub(super) fn result_of(
    held: &HeldRequest,
    replies: &Responses<Act>,
    fenced_from: i16,
) -> (i16, ProducerEpoch) {
    match *answer_of(replies) {
        Ok(grant) => (0, grant.producer),
        Err(ErrorCode::ProducerFenced) if held.request.version < fenced_from => {
            (ErrorCode::InvalidProducerEpoch.code(), ProducerEpoch::NONE)
        }
        Err(code) => (code.code(), ProducerEpoch::NONE),
    }
}
