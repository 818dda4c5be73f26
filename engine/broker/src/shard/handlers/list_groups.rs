//! ListGroups (key 16): the groups of all cores.

use highwater_base::{CoreId, ErrorCode};
use highwater_groups::OFFSETS_TOPIC;
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

use super::{Context, Encoded, Handled, Owners, Respond, as_code, check_entries};
use crate::base::request::Arrived;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

fn texts<'a>(array: Array<'a, &'a str>) -> Vec<String> {
    array.iter().map(String::from).collect()
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListGroupsRequest::parse)?;
    check_entries([decoded.states_filter.len(), decoded.types_filter.len()])?;
    let cores = match cx.core.image.topic_by_name(OFFSETS_TOPIC) {
        Some(_) => cx.core.cores,
        None => 0,
    };
    let parts: Vec<_> = (0..cores as u16)
        .map(|core| {
            let request = ask::List(texts(decoded.states_filter), texts(decoded.types_filter));
            (
                Ok(cx.core.access(&arrived.request).to_list().at(CoreId(core))),
                request,
            )
        })
        .collect();
    let request = ClientRequest::bare(arrived, encode);
    cx.ask_cores(request, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::List>) -> Encoded {
    let (mut groups, mut first_error) = (Vec::new(), ErrorCode::None);
    let access = to.core.access(&to.held.request);
    let sees_all = access.has_cluster_alternative();
    for (error, found) in replies.iter() {
        groups.extend(
            found
                .iter()
                .filter(|it| sees_all || access.sees(ResourceType::Group, &it.group))
                .map(|group| ListedGroup {
                    group_id: &group.group,
                    protocol_type: &group.protocol_type,
                    group_state: group.state,
                    group_type: group.group_type,
                }),
        );
        if first_error == ErrorCode::None {
            first_error = *error;
        }
    }
    let response = ListGroupsResponse {
        error_code: as_code(first_error),
        groups: Array::from(&groups),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
