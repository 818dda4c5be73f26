//! ListGroups (key 16): the groups of all cores.

use std::collections::VecDeque;

use highwater_base::coordinator::ListCursor;
use highwater_base::{CoreId, ErrorCode};
use highwater_groups::OFFSETS_TOPIC;
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::groups::ask;
use crate::parts::long_responses::Slice;
use crate::parts::long_responses::inquiries::{Inquiry, Part, Response};

/// The memory of a listed group, beside its texts.
const GROUP_BYTES: usize = 128;

struct GroupListing {
    states: Vec<String>,
    types: Vec<String>,
    /// The next page of each core that has one.
    pages: VecDeque<(CoreId, Option<ListCursor>)>,
    first_error: ErrorCode,
}

fn texts<'a>(array: Array<'a, &'a str>) -> Vec<String> {
    array.iter().map(String::from).collect()
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListGroupsRequest::parse)?;
    let cores = match cx.core.image.topic_by_name(OFFSETS_TOPIC) {
        Some(_) => cx.core.cores,
        None => 0,
    };

    let listing = GroupListing {
        states: texts(decoded.states_filter),
        types: texts(decoded.types_filter),
        pages: (0..cores as u16).map(|it| (CoreId(it), None)).collect(),
        first_error: ErrorCode::None,
    };
    cx.inquire(arrived.request, listing);
    Ok(())
}

impl Inquiry for GroupListing {
    type Ask = ask::List;
    type Key = CoreId;
    /// Whether the client may see all groups.
    type Row = bool;
    type Item = highwater_groups::ListedGroup;
    const IS_PAGED: bool = true;

    fn parts_left(&self) -> usize {
        self.pages.len()
    }

    fn next_parts(&mut self, core: &Core, request: &Request, count: usize) -> Vec<Part<Self>> {
        let permit = core.access(request).to_list();
        let pages = self.pages.drain(..count.min(self.pages.len()));
        let parts = pages.map(|(owner, after)| {
            let list = ask::List(self.states.clone(), self.types.clone(), after);
            (owner, Some(Ok(permit.at(owner))), list)
        });
        parts.collect()
    }

    fn receive(
        &mut self,
        core: &Core,
        request: &Request,
        owner: CoreId,
        (error, groups, next): Response<Self>,
    ) -> (bool, Vec<Self::Item>) {
        if next.is_some() {
            self.pages.push_back((owner, next));
        }
        if self.first_error == ErrorCode::None {
            self.first_error = error;
        }
        (core.access(request).has_cluster_alternative(), groups)
    }

    fn item_bytes(group: &Self::Item) -> usize {
        GROUP_BYTES + group.group.len() + group.protocol_type.len()
    }

    fn encode_item(
        core: &Core,
        request: &Request,
        sees_all: &bool,
        group: &Self::Item,
        items: &mut Slice,
    ) -> Encoded {
        if !sees_all && !core.access(request).sees(ResourceType::Group, &group.group) {
            return Ok(());
        }
        let listed = ListedGroup {
            group_id: &group.group,
            protocol_type: &group.protocol_type,
            group_state: group.state,
            group_type: group.group_type,
        };
        items.push(request, &listed)
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let rows = vec![ListedGroup::default(); count];
        let response = ListGroupsResponse {
            error_code: as_code(self.first_error),
            groups: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
