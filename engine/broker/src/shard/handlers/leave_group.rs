//! LeaveGroup (key 13): members go, several at once from version 3 on (KIP-345).

use highwater_base::ErrorCode;
use highwater_groups::{LeavingMember, LeftMember};
use highwater_wire::Array;
use highwater_wire::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse};

use super::{Context, Encoded, Handled, Owners, Respond, answer_of, as_code};
use crate::base::request::Arrived;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version with a list of members.
const MEMBERS_FROM: i16 = 3;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(LeaveGroupRequest::parse)?;
    let members = if arrived.request.version < MEMBERS_FROM {
        vec![LeavingMember {
            member: decoded.member_id.to_string(),
            instance: None,
            reason: None,
        }]
    } else {
        let members = decoded.members.iter().map(|member| LeavingMember {
            member: member.member_id.to_string(),
            instance: member.group_instance_id.map(String::from),
            reason: member.reason.map(String::from),
        });
        members.collect()
    };
    let group_request = ask::Leave(decoded.group_id.to_string(), members);
    let request = ClientRequest::bare(arrived, encode);
    cx.ask(request, [group_request]);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Leave>) -> Encoded {
    let (error, left) = answer_of(replies);
    let members: Vec<MemberResponse<'_>> = left
        .iter()
        .map(|member| MemberResponse {
            member_id: &member.member,
            group_instance_id: member.instance.as_deref(),
            error_code: as_code(member.error),
        })
        .collect();
    let response = LeaveGroupResponse {
        error_code: as_code(overall(to.version, *error, left)),
        members: Array::from(&members),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

/// In versions without a list the code is that of their one member.
fn overall(version: i16, error: ErrorCode, members: &[LeftMember]) -> ErrorCode {
    match members {
        [member] if version < MEMBERS_FROM && error == ErrorCode::None => member.error,
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_list_the_members_error_is_the_answers() {
        let left = [LeftMember {
            member: "a".to_string(),
            instance: None,
            error: ErrorCode::UnknownMemberId,
        }];
        assert_eq!(
            overall(2, ErrorCode::None, &left),
            ErrorCode::UnknownMemberId
        );
        assert_eq!(overall(3, ErrorCode::None, &left), ErrorCode::None);
        let refused = ErrorCode::NotCoordinator;
        assert_eq!(overall(2, refused, &left), refused);
    }
}
