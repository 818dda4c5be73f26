//! UnregisterBroker (key 64): a broker that has left for good is not listed any more.

use highwater_base::ErrorCode;
use highwater_meta::change::{Change, ChangeOutcome};
use highwater_wire::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use serde_json::json;

use super::denial::is_change_denied;
use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::request::Arrived;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let broker = arrived.decode(UnregisterBrokerRequest::parse)?.broker_id;
    let object = |it: i32| json!({"broker": it.to_string()});
    if is_change_denied(cx.core, &arrived.request, [broker], object, cx.out) {
        return Ok(());
    }
    let is_listed = cx.core.brokers().iter().any(|it| it.id == broker);
    if is_listed && cx.core.is_up(broker) {
        let request = arrived.request;
        cx.core.respond(&request, cx.out, |_, bytes| {
            let message = format!("broker {broker} is running; stop it first");
            respond(
                Some((ErrorCode::InvalidRequest, &message)),
                request.version,
                bytes,
            )
        });
        return Ok(());
    }
    owners.request_change(cx, arrived, encode, Change::Unregister { broker }, None);
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let refused = outcome.iter().find_map(|result| result.as_ref().err());
    let refused = refused.map(|error| (error.code, error.message.as_str()));
    respond(refused, to.version, to.bytes)
}

fn respond(refused: Option<(ErrorCode, &str)>, version: i16, bytes: &mut Vec<u8>) -> Encoded {
    let response = UnregisterBrokerResponse {
        error_code: refused.map_or(0, |it| as_code(it.0)),
        error_message: refused.map(|it| it.1),
        ..Default::default()
    };
    response.encode(version, bytes)
}
