//! DeleteGroups (key 42): groups without members go, with their offsets (KIP-229). A group named
//! twice is deleted and answered once, as in Kafka.
//!
//! A few groups are deleted at a time. In `apis` the request counts as a change of topics, or a later
//! commit of its connection could overtake a deletion and be lost. A disconnect ends the request.

use std::collections::{BTreeSet, VecDeque};

use highwater_base::ErrorCode;
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::Array;
use highwater_wire::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use serde_json::json;

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::audit::ChangeLog;
use crate::parts::coordinators::groups::ask;
use crate::parts::long_responses::Slice;
use crate::parts::long_responses::inquiries::{Inquiry, Part};

/// The groups that have not been sent, each with the denial that the audit log has recorded.
struct Deletions(VecDeque<(String, Option<ErrorCode>)>);

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DeleteGroupsRequest::parse)?;

    let access = cx.core.access(&arrived.request);
    let mut log = ChangeLog::of(access);
    let (mut seen, mut groups) = (BTreeSet::new(), VecDeque::new());
    for group in decoded.groups_names.iter().filter(|it| seen.insert(*it)) {
        let denial = access.denial(Operation::Delete, ResourceType::Group, group);
        log.add(denial, || json!({"group": group}));
        groups.push_back((group.to_owned(), denial));
    }
    log.finish();

    cx.inquire(arrived.request, Deletions(groups));
    Ok(())
}

impl Inquiry for Deletions {
    type Ask = ask::Delete;
    type Key = String;
    type Row = ();
    type Item = (String, ErrorCode);

    fn parts_left(&self) -> usize {
        self.0.len()
    }

    fn next_parts(&mut self, core: &Core, request: &Request, count: usize) -> Vec<Part<Self>> {
        let groups = self.0.drain(..count.min(self.0.len()));
        let parts = groups.map(|(group, denial)| {
            // A right that was granted meanwhile must not contradict the audit log.
            let route = denial.map(|code| {
                let permit = core.access(request).to(ResourceType::Group, &group);
                permit.and(Err(code))
            });
            (group.clone(), route, ask::Delete(group))
        });
        parts.collect()
    }

    fn receive(
        &mut self,
        _: &Core,
        _: &Request,
        group: String,
        code: ErrorCode,
    ) -> ((), Vec<Self::Item>) {
        ((), vec![(group, code)])
    }

    fn item_bytes((group, _): &Self::Item) -> usize {
        size_of::<Self::Item>() + group.len()
    }

    fn encode_item(
        _: &Core,
        request: &Request,
        (): &(),
        (group_id, code): &Self::Item,
        results: &mut Slice,
    ) -> Encoded {
        let result = DeletableGroupResult {
            group_id,
            error_code: as_code(*code),
        };
        results.push(request, &result)
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let results = vec![DeletableGroupResult::default(); count];
        let response = DeleteGroupsResponse {
            results: Array::from(&results),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
