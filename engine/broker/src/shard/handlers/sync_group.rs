//! SyncGroup (key 14): the leader hands in the assignments, every member gets its own.

use highwater_base::ErrorCode;
use highwater_groups::{MemberIdentity, SyncRequest};
use highwater_security::acl::ResourceType;
use highwater_wire::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::{Context, Encoded, Handled, Owners, Respond, answer_of, as_code};
use crate::base::request::Arrived;
use crate::parts::coordinators::groups::{Groups, ask};
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version that has to name the protocol and its type (KIP-559).
const PROTOCOL_FROM: i16 = 5;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(SyncGroupRequest::parse)?;
    let group_request = ask::Sync(SyncRequest {
        identity: MemberIdentity {
            group: decoded.group_id.to_string(),
            generation: decoded.generation_id,
            member: decoded.member_id.to_string(),
            instance: decoded.group_instance_id.map(String::from),
        },
        protocol_type: decoded.protocol_type.map(String::from),
        protocol_name: decoded.protocol_name.map(String::from),
        assignments: decoded
            .assignments
            .iter()
            .map(|one| (one.member_id.to_string(), one.assignment.to_vec()))
            .collect(),
    });
    let is_named = decoded.protocol_type.is_some() && decoded.protocol_name.is_some();
    let owner = cx
        .core
        .access(&arrived.request)
        .to(ResourceType::Group, decoded.group_id)
        .and_then(|permit| {
            if arrived.request.version >= PROTOCOL_FROM && !is_named {
                Err(ErrorCode::InconsistentGroupProtocol)
            } else {
                Groups::core_of(cx.core, decoded.group_id).map(|core| permit.at(core))
            }
        });
    let request = ClientRequest::bare(arrived, encode);
    cx.ask_cores(request, [(owner, group_request)]);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Sync>) -> Encoded {
    let answer = answer_of(replies);
    let response = SyncGroupResponse {
        error_code: as_code(answer.error),
        protocol_type: answer.protocol_type.as_deref(),
        protocol_name: answer.protocol_name.as_deref(),
        assignment: &answer.assignment,
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
