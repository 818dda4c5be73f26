//! InitProducerId (key 22): an id for an idempotent producer (KIP-98, KIP-360).

use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;
use highwater_wire::DecodeError;
use highwater_wire::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use super::as_code;
use crate::message::Message;
use crate::request::{Arrived, Request};
use crate::shard::Shard;
use crate::shard::core::Core;

pub(super) fn handle(
    shard: &mut Shard,
    now: Now,
    arrived: &Arrived<'_>,
    out: &mut Outbox<Message>,
) -> Result<(), DecodeError> {
    let decoded = arrived.decode(InitProducerIdRequest::parse)?;
    if decoded.transactional_id.is_some() {
        // There are no transactions; a code that clients retry would keep them trying.
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        respond(&mut shard.core, &arrived.request, Err(code), out);
        return Ok(());
    }
    let (owners, mut cx) = shard.split(now, out);
    owners
        .metadata
        .changes
        .request_producer_id(&mut cx, arrived.request, |cx, request, id| {
            respond(
                cx.core,
                request,
                id.ok_or(ErrorCode::CoordinatorLoadInProgress),
                cx.out,
            );
        });
    Ok(())
}

fn respond(
    core: &mut Core,
    request: &Request,
    producer_id: Result<i64, ErrorCode>,
    out: &mut Outbox<Message>,
) {
    let response = match producer_id {
        Ok(producer_id) => InitProducerIdResponse {
            producer_id,
            producer_epoch: 0,
            ..Default::default()
        },
        Err(code) => InitProducerIdResponse {
            error_code: as_code(code),
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        },
    };
    core.respond(request, out, |_, bytes| {
        response.encode(request.version, bytes)
    });
}
