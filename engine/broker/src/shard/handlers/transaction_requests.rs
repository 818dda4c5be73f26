//! What the handlers of a transactional producer's requests share.

use highwater_base::transaction::ProducerEpoch;
use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;
use highwater_security::acl::ResourceType;
use highwater_transactions::Action;

use crate::base::message::Message;
use crate::base::request::HeldRequest;
use crate::parts::coordinators::transactions::{Act, Transactions};
use crate::parts::host::requests::{ClientRequest, Responses};
use crate::shard::Shard;
use crate::shard::handlers::group_requests::answer_of;

/// Sends an action to the coordinator of a transactional id.
pub(super) fn ask(
    shard: &mut Shard,
    now: Now,
    request: ClientRequest<Result<highwater_transactions::Grant, ErrorCode>>,
    (id, action): (&str, Result<Action, ErrorCode>),
    out: &mut Outbox<Message>,
) {
    let permit = shard
        .core
        .access(&request.held.request)
        .to(ResourceType::TransactionalId, id);
    let core = permit.and_then(|permit| {
        action.as_ref().map_err(|code| *code)?;
        Ok(permit.at(Transactions::core_of(&shard.core, id)?))
    });
    let parts = [(core, Act(id.to_owned(), action.unwrap_or(Action::Describe)))];
    shard.ask_cores(now, request, parts, out);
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
