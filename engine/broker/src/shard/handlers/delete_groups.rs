//! DeleteGroups (key 42): groups without members go, with their offsets (KIP-229). A group named
//! twice is deleted and answered once, as in Kafka.

use std::collections::BTreeSet;

use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::Array;
use highwater_wire::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use serde_json::json;

use super::{Context, Encoded, Handled, Owners, Respond, as_code, check_entries};
use crate::base::request::Arrived;
use crate::core::audit::ChangeLog;
use crate::parts::coordinators::groups::ask;
use crate::parts::host::requests::{ClientRequest, Responses};

fn named<'a>(decoded: &DeleteGroupsRequest<'a>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    let groups = decoded.groups_names.iter();
    groups.filter(|group| seen.insert(*group)).collect()
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DeleteGroupsRequest::parse)?;
    check_entries([decoded.groups_names.len()])?;
    let access = cx.core.access(&arrived.request);
    let mut log = ChangeLog::of(access);
    let parts: Vec<_> = named(&decoded)
        .into_iter()
        .map(|group| {
            let denial = access.denial(Operation::Delete, ResourceType::Group, group);
            log.add(denial, || json!({"group": group}));
            ask::Delete(group.to_string())
        })
        .collect();
    log.finish();
    let request = ClientRequest::new(arrived.hold(), encode);
    cx.ask(request, parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<ask::Delete>) -> Encoded {
    let decoded = to.held.decode(DeleteGroupsRequest::parse);
    let results: Vec<DeletableGroupResult<'_>> = named(&decoded)
        .into_iter()
        .zip(replies.iter())
        .map(|(group_id, code)| DeletableGroupResult {
            group_id,
            error_code: as_code(*code),
        })
        .collect();
    let response = DeleteGroupsResponse {
        results: Array::from(&results),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
