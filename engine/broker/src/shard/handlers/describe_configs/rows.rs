//! The resources of a DescribeConfigs response, a few in each slice.

use std::collections::BTreeSet;

use highwater_wire::array::UnreadArray;
use highwater_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
};
use highwater_wire::{Array, EncodeError};

use super::{Keys, RESOURCES_PER_ANSWER_MAX, describe, distinct, encode_resource};
use crate::base::message::QueryResult;
use crate::base::request::Request;
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Rows, Slice};

const SLICE_RESOURCES: usize = 8;
/// A topic's values take about this much, and so do their synonyms. Their documentation takes twice that.
const VALUES_BYTES: usize = 1536;

struct ResourceRows {
    /// Each resource occurs once.
    unread: UnreadArray,
    /// The request without its resources.
    options: DescribeConfigsRequest<'static>,
    /// How many more resources fit the response.
    room: usize,
}

pub(super) fn respond(
    cx: &mut Context<'_>,
    request: &Request,
    decoded: &DescribeConfigsRequest<'_>,
) {
    let unread = match without_repeats(decoded, request.version) {
        Ok(unread) => unread,
        Err(error) => return cx.core.respond(request, cx.out, |_, _| Err(error)),
    };
    let options = DescribeConfigsRequest {
        resources: Array::default(),
        include_synonyms: decoded.include_synonyms,
        include_documentation: decoded.include_documentation,
    };

    let room = RESOURCES_PER_ANSWER_MAX;
    let factor =
        1 + usize::from(decoded.include_synonyms) + 2 * usize::from(decoded.include_documentation);
    let bytes = unread.len().min(room) * factor * VALUES_BYTES;
    let is_long = unread.len() > SLICE_RESOURCES;

    let rows = ResourceRows {
        unread,
        options,
        room,
    };
    cx.respond_with(*request, rows, is_long.then_some(bytes));
}

/// The resources of a request. One that is named several times gets the keys of all its mentions.
fn without_repeats(
    decoded: &DescribeConfigsRequest<'_>,
    version: i16,
) -> Result<UnreadArray, EncodeError> {
    // Clients repeat nothing, and merging takes several times as long as this check.
    let mut names = Vec::from_iter(
        decoded
            .resources
            .iter()
            .map(|it| (it.resource_type, it.resource_name)),
    );
    names.sort_unstable();
    if names.windows(2).all(|pair| pair[0] != pair[1]) {
        return Ok(UnreadArray::of(decoded.resources));
    }

    let requested = distinct(decoded.resources.iter());
    let keys = Vec::from_iter(requested.iter().map(|it| merged(&it.keys)));
    let resources =
        Vec::from_iter(
            requested
                .iter()
                .zip(&keys)
                .map(|(it, keys)| DescribeConfigsResource {
                    resource_type: it.resource_type,
                    resource_name: it.name,
                    configuration_keys: keys.as_ref().map(Array::from),
                }),
        );

    let mut body = Vec::new();
    let resources = Array::from(&resources);
    DescribeConfigsRequest {
        resources,
        ..*decoded
    }
    .encode(version, &mut body)?;
    let merged = DescribeConfigsRequest::parse(version, &body).expect("this core has encoded it");
    Ok(UnreadArray::of(merged.resources))
}

/// `None` stands for all keys.
fn merged<'a>(keys: &Keys<'a>) -> Option<Vec<&'a str>> {
    let Keys::Listed(lists) = keys else {
        return None;
    };
    let mut all = BTreeSet::new();
    for list in lists {
        all.extend(list.iter());
    }
    Some(Vec::from_iter(all))
}

impl Rows for ResourceRows {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let (access, mut slice) = (core.access(request), Slice::default());
        while slice.rows() < SLICE_RESOURCES
            && let Some(resource) = self.unread.pop::<DescribeConfigsResource<'_>>()
        {
            let requested = &distinct(std::iter::once(resource))[0];
            let found = describe(core, access, requested, self.room);
            self.room -= usize::from(!found.entries.is_empty());
            encode_resource(
                core,
                request,
                &self.options,
                (requested, &found),
                &mut slice,
            )?;
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let results = vec![DescribeConfigsResult::default(); count];
        let response = DescribeConfigsResponse {
            results: Array::from(&results),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
