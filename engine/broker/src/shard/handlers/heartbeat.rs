//! Heartbeat (key 12): a member lives, and learns whether its group rebalances.

use highwater_groups::MemberIdentity;
use highwater_wire::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use super::{Context, Encoded, Handled, Owners, Respond, answer_of, as_code};
use crate::base::request::Arrived;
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
    let request = ClientRequest::bare(arrived, encode);
    cx.ask(request, [group_request]);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Heartbeat>) -> Encoded {
    let code = answer_of(replies);
    let response = HeartbeatResponse {
        error_code: as_code(*code),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
