//! DescribeGroups (key 15): state and members of groups. A group has one row however often it is
//! named: a small request repeating a large group would get gigabytes.

use highwater_base::ErrorCode;
use highwater_groups::{DescribedGroup, DescribedMember};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::answer_text::shortened;
use highwater_wire::describe_groups::{
    self, DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroupMember,
};

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::groups::ask;
use crate::parts::long_responses::inquiries::{Inquiry, Part, Response};
use crate::parts::long_responses::names::Names;
use crate::parts::long_responses::{Slice, encode_row};

/// First version with an error for a group that does not exist (KIP-1043).
const NOT_FOUND_FROM: i16 = 6;
/// The memory of a member, beside its metadata, its assignment and the ids that its client chooses.
const MEMBER_BYTES: usize = 256;

struct ClassicGroups {
    ids: Names,
    includes_operations: bool,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeGroupsRequest::parse)?;
    let groups = ClassicGroups {
        ids: Names::as_requested(decoded.groups),
        includes_operations: decoded.include_authorized_operations,
    };
    cx.inquire(arrived.request, groups);
    Ok(())
}

impl Inquiry for ClassicGroups {
    type Ask = ask::Describe;
    type Key = ();
    type Row = DescribedGroup;
    type Item = DescribedMember;

    fn parts_left(&self) -> usize {
        self.ids.left()
    }

    fn next_parts(&mut self, _: &Core, _: &Request, count: usize) -> Vec<Part<Self>> {
        let ids = self.ids.take(count).into_iter();
        ids.map(|id| ((), None, ask::Describe(id))).collect()
    }

    fn receive(
        &mut self,
        _: &Core,
        _: &Request,
        (): (),
        mut group: Response<Self>,
    ) -> (DescribedGroup, Vec<DescribedMember>) {
        let members = std::mem::take(&mut group.members);
        (group, members)
    }

    fn item_bytes(member: &DescribedMember) -> usize {
        let ids = member.member.len() + member.client_id.len();
        MEMBER_BYTES + ids + member.metadata.len() + member.assignment.len()
    }

    fn encode_item(
        _: &Core,
        request: &Request,
        _: &DescribedGroup,
        member: &DescribedMember,
        members: &mut Slice,
    ) -> Encoded {
        let member = DescribedGroupMember {
            member_id: &member.member,
            group_instance_id: member.instance.as_deref(),
            client_id: &member.client_id,
            client_host: &member.client_host,
            member_metadata: &member.metadata,
            member_assignment: &member.assignment,
        };
        members.push(request, &member)
    }

    fn encode_row(
        &self,
        core: &Core,
        request: &Request,
        group: &DescribedGroup,
        members: Slice,
        rows: &mut Slice,
    ) -> Encoded {
        let error = error_of(request.version, group);
        let text = text_of(error, &group.group);
        let authorized_operations = if_requested(
            self.includes_operations && error == ErrorCode::None,
            core.access(request),
            ResourceType::Group,
            &group.group,
        );

        rows.push_around(request, members, |count, bytes| {
            let members = vec![DescribedGroupMember::default(); count];
            let row = describe_groups::DescribedGroup {
                error_code: as_code(error),
                error_message: text.as_deref(),
                group_id: &group.group,
                group_state: group.state,
                protocol_type: &group.protocol_type,
                protocol_data: &group.protocol,
                members: Array::from(&members),
                authorized_operations,
            };
            encode_row(request, &row, bytes)
        })
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let rows = vec![describe_groups::DescribedGroup::default(); count];
        let response = DescribeGroupsResponse {
            groups: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}

/// What a tool prints: it may have named many groups, so the text says which one is missing.
fn text_of(error: ErrorCode, group: &str) -> Option<String> {
    if error == ErrorCode::GroupIdNotFound {
        return Some(shortened(format!("group '{group}' does not exist")));
    }
    (error != ErrorCode::None).then(|| error.message().to_string())
}

fn error_of(version: i16, group: &DescribedGroup) -> ErrorCode {
    let is_absent = group.error == ErrorCode::None && group.state == "Dead";
    if is_absent && version >= NOT_FOUND_FROM {
        ErrorCode::GroupIdNotFound
    } else {
        group.error
    }
}
