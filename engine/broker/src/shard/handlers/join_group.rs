//! JoinGroup (key 11): becoming a member, or staying one, of the group's next generation.

use highwater_base::ErrorCode;
use highwater_groups::{JoinAnswer, JoinRequest, Protocol};
use highwater_wire::Array;
use highwater_wire::join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember};

use super::{Context, Encoded, Handled, Owners, Respond, answer_of, as_code};
use crate::base::request::Arrived;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version in which a new member gets its id before it joins (KIP-394).
const KNOWN_MEMBER_FROM: i16 = 4;
/// First version with a protocol name that may be null, and with the protocol type (KIP-559).
const PROTOCOL_NAME_NULL_FROM: i16 = 7;
/// First version whose leader can be made to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(JoinGroupRequest::parse)?;
    let connection = cx.core.connections.get(arrived.request.connection);
    let peer = connection.expect("its request has just come").peer;
    let group_request = ask::Join(JoinRequest {
        group: decoded.group_id.to_string(),
        member: decoded.member_id.to_string(),
        instance: decoded.group_instance_id.map(String::from),
        client_id: String::from_utf8_lossy(arrived.client_id()).into(),
        client_host: format!("/{peer}"),
        session_timeout_ms: decoded.session_timeout_ms,
        // Version 0 has one timeout for both.
        rebalance_timeout_ms: match arrived.request.version {
            0 => decoded.session_timeout_ms,
            _ => decoded.rebalance_timeout_ms,
        },
        protocol_type: decoded.protocol_type.to_string(),
        protocols: decoded
            .protocols
            .iter()
            .map(|protocol| Protocol {
                name: protocol.name.to_string(),
                metadata: protocol.metadata.into(),
            })
            .collect(),
        require_known_member: arrived.request.version >= KNOWN_MEMBER_FROM,
        supports_skipping_assignment: arrived.request.version >= SKIP_ASSIGNMENT_FROM,
        reason: decoded.reason.map(String::from),
    });
    let request = ClientRequest::bare(arrived, encode);
    cx.ask(request, [group_request]);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Join>) -> Encoded {
    let answer = answer_of(replies);
    let members: Vec<JoinGroupResponseMember<'_>> = answer
        .members
        .iter()
        .map(|member| JoinGroupResponseMember {
            member_id: &member.member,
            group_instance_id: member.instance.as_deref(),
            metadata: &member.metadata,
        })
        .collect();
    let response = JoinGroupResponse {
        error_code: as_code(answer.error),
        generation_id: answer.generation,
        protocol_type: answer.protocol_type.as_deref(),
        protocol_name: protocol_name(to.version, answer),
        leader: &answer.leader,
        skip_assignment: answer.skip_assignment,
        member_id: &answer.member,
        members: Array::from(&members),
        ..Default::default()
    };

    // The leader's response may have megabytes, which a growing buffer would copy again.
    let listed = members
        .iter()
        .map(|it| it.member_id.len() + it.metadata.len());
    to.bytes.reserve(listed.sum::<usize>() * 9 / 8);
    response.encode(to.version, to.bytes)
}

/// Older versions know no null: no protocol is the empty one there.
fn protocol_name(version: i16, answer: &JoinAnswer) -> Option<&str> {
    match answer.protocol_name.as_deref() {
        None if version < PROTOCOL_NAME_NULL_FROM => Some(""),
        None if answer.error == ErrorCode::None => Some(""),
        name => name,
    }
}
