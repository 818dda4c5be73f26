//! InitProducerId (key 22): an id for an idempotent or transactional producer (KIP-98, KIP-360).

use highwater_base::ErrorCode;
use highwater_base::transaction::ProducerEpoch;
use highwater_port::Outbox;
use highwater_transactions::Action;
use highwater_wire::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use super::transaction_requests::{ask, result_of};
use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::message::Message;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::transactions::Act;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version that knows PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(InitProducerIdRequest::parse)?;
    let producer = ProducerEpoch::new(decoded.producer_id, decoded.producer_epoch);
    if let Some(id) = decoded.transactional_id {
        let action = match (producer.id, producer.epoch) {
            (-1, -1) | (0.., 0..) if !id.is_empty() => Ok(Action::Init {
                timeout_ms: decoded.transaction_timeout_ms,
                resumes: (producer.id >= 0).then_some(producer),
            }),
            _ => Err(ErrorCode::InvalidRequest),
        };
        ask(cx, ClientRequest::bare(arrived, encode), (id, action));
        return Ok(());
    }
    let permit = match cx.core.access(&arrived.request).to_producer_id() {
        Ok(permit) => permit,
        Err(code) => {
            respond(cx.core, &arrived.request, Err(code), cx.out);
            return Ok(());
        }
    };
    owners.metadata.changes.request_producer_id(
        cx,
        permit.at(arrived.request),
        |cx, request, id| {
            respond(
                cx.core,
                request,
                id.ok_or(ErrorCode::CoordinatorLoadInProgress),
                cx.out,
            );
        },
    );
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<Act>) -> Encoded {
    let (error_code, producer) = result_of(to.held, replies, FENCED_FROM);
    let response = InitProducerIdResponse {
        error_code,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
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
