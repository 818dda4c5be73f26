//! UnregisterBroker (key 64): a broker that has left for good is not listed any more.

use highwater_base::{ErrorCode, Now};
use highwater_meta::change::{Change, ChangeOutcome};
use highwater_port::Outbox;
use highwater_wire::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use highwater_wire::{DecodeError, EncodeError};
use serde_json::json;

use super::as_code;
use super::denial::is_change_denied;
use crate::base::message::Message;
use crate::base::request::{Arrived, HeldRequest};
use crate::core::Core;
use crate::shard::Shard;

pub(super) fn handle(
    shard: &mut Shard,
    _now: Now,
    arrived: &Arrived<'_>,
    out: &mut Outbox<Message>,
) -> Result<(), DecodeError> {
    let broker = arrived.decode(UnregisterBrokerRequest::parse)?.broker_id;
    let object = |it: i32| json!({"broker": it.to_string()});
    if is_change_denied(&mut shard.core, &arrived.request, [broker], object, out) {
        return Ok(());
    }
    let is_listed = shard.core.brokers().iter().any(|it| it.id == broker);
    if is_listed && shard.core.is_up(broker) {
        let request = arrived.request;
        shard.core.respond(&request, out, |_, bytes| {
            let message = format!("broker {broker} is running; stop it first");
            respond(
                Some((ErrorCode::InvalidRequest, &message)),
                request.version,
                bytes,
            )
        });
        return Ok(());
    }
    shard.request_change(arrived, encode, Change::Unregister { broker }, out);
    Ok(())
}

fn encode(
    _core: &Core,
    held: &HeldRequest,
    outcome: &ChangeOutcome,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let refused = outcome.iter().find_map(|result| result.as_ref().err());
    let refused = refused.map(|error| (error.code, error.message.as_str()));
    respond(refused, held.request.version, bytes)
}

fn respond(
    refused: Option<(ErrorCode, &str)>,
    version: i16,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let response = UnregisterBrokerResponse {
        error_code: refused.map_or(0, |it| as_code(it.0)),
        error_message: refused.map(|it| it.1),
        ..Default::default()
    };
    response.encode(version, bytes)
}
