//! What the handlers of a transactional producer's requests share.

use highwater_base::transaction::ProducerEpoch;
use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;
use highwater_security::acl::ResourceType;
use highwater_transactions::{Action, Request, Response};

use crate::coordinator::requests::ClientRequest;
use crate::gather::Replies;
use crate::message::Message;
use crate::request::HeldRequest;
use crate::shard::Shard;
use crate::transactions::Transactions;

/// Sends an action to the coordinator of a transactional id.
pub(super) fn ask(
    shard: &mut Shard,
    now: Now,
    request: ClientRequest<Response>,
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
    let parts = vec![(core, Request::new(id, action.unwrap_or(Action::Describe)))];
    shard
        .transactions
        .query_cores(&mut shard.core, now, request, parts, out);
}

/// The error code and the producer for the response. Its API knows PRODUCER_FENCED from `fenced_from` on.
pub(super) fn result_of(
    held: &HeldRequest,
    replies: &Replies<Response>,
    fenced_from: i16,
) -> (i16, ProducerEpoch) {
    match replies.single().expect("there was one request").grant() {
        Ok(grant) => (0, grant.producer),
        Err(ErrorCode::ProducerFenced) if held.request.version < fenced_from => {
            (ErrorCode::InvalidProducerEpoch.code(), ProducerEpoch::NONE)
        }
        Err(code) => (code.code(), ProducerEpoch::NONE),
    }
}
