//! DescribeGroups (key 15): state and members of groups. A group has one row however often it is
//! named: a small request repeating a large group would get gigabytes.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_groups::DescribedGroup;
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::answer_text::shortened;
use highwater_wire::describe_groups::{
    self, DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroupMember,
};

use super::authorized_operations::if_requested;
use super::{Context, Encoded, Handled, Owners, Respond, as_code, check_entries};
use crate::base::request::Arrived;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

/// First version with an error for a group that does not exist (KIP-1043).
const NOT_FOUND_FROM: i16 = 6;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeGroupsRequest::parse)?;
    check_entries([decoded.groups.len()])?;
    let mut named = BTreeSet::new();
    let parts: Vec<_> = decoded
        .groups
        .iter()
        .filter(|group| named.insert(*group))
        .map(|group| ask::Describe(group.to_string()))
        .collect();
    let request = ClientRequest::new(arrived.hold(), encode);
    cx.ask(request, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Describe>) -> Encoded {
    let decoded = to.held.decode(DescribeGroupsRequest::parse);
    let found: Vec<&DescribedGroup> = replies.iter().collect();
    let members: Vec<Vec<DescribedGroupMember<'_>>> = found
        .iter()
        .map(|group| {
            let members = group.members.iter().map(|member| DescribedGroupMember {
                member_id: &member.member,
                group_instance_id: member.instance.as_deref(),
                client_id: &member.client_id,
                client_host: &member.client_host,
                member_metadata: &member.metadata,
                member_assignment: &member.assignment,
            });
            members.collect()
        })
        .collect();
    let errors: Vec<(ErrorCode, Option<String>)> = found
        .iter()
        .map(|group| {
            let error = error_of(to.version, group);
            (error, text_of(error, &group.group))
        })
        .collect();
    let groups: Vec<describe_groups::DescribedGroup<'_>> = found
        .iter()
        .zip(&errors)
        .zip(&members)
        .map(
            |((group, (error, text)), members)| describe_groups::DescribedGroup {
                error_code: as_code(*error),
                error_message: text.as_deref(),
                group_id: &group.group,
                group_state: group.state,
                protocol_type: &group.protocol_type,
                protocol_data: &group.protocol,
                members: Array::from(members),
                authorized_operations: if_requested(
                    decoded.include_authorized_operations && *error == ErrorCode::None,
                    to.core.access(&to.held.request),
                    ResourceType::Group,
                    &group.group,
                ),
            },
        )
        .collect();
    let response = DescribeGroupsResponse {
        groups: Array::from(&groups),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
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
