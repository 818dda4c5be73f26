//! Heartbeat (key 12): a member lives, and learns whether its group rebalances.

use highwater_groups::MemberIdentity;
use highwater_wire::EncodeError;
use highwater_wire::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use super::group_requests::answer_of;
use super::{Context, Handled, Owners, as_code};
use crate::base::request::{Arrived, HeldRequest};
use crate::core::Core;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(HeartbeatRequest::parse)?;
    let group_request = ask::Heartbeat(MemberIdentity {
        group: decoded.group_id.to_string(),
        generation: decoded.generation_id,
        member: decoded.member_id.to_string(),
        instance: decoded.group_instance_id.map(String::from),
    });
    let request = ClientRequest::new(arrived.hold_with(Vec::new()), encode);
    cx.ask(request, [group_request]);
    Ok(())
}

fn encode(
    _core: &Core,
    held: &HeldRequest,
    replies: &Responses<ask::Heartbeat>,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let code = answer_of(replies);
    let response = HeartbeatResponse {
        error_code: as_code(*code),
        ..Default::default()
    };
    response.encode(held.request.version, bytes)
}
