//! A DescribeConfigs request for many resources is divided into requests for a few, one for each slice.

use std::collections::VecDeque;

use highwater_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
};
use highwater_wire::{Array, EncodeError};

use super::{Keys, RESOURCES_PER_ANSWER_MAX, RequestedResource, distinct, encode, with_results};
use crate::base::message::QueryResult;
use crate::base::request::Request;
use crate::core::{Core, Encoded};
use crate::parts::context::Context;
use crate::parts::long_responses::{Rows, Slice};

pub(super) const SLICE_RESOURCES: usize = 8;
/// A topic's values take about this much, and so do their synonyms. Their documentation takes twice that.
const VALUES_BYTES: usize = 1536;

struct PartialRequests {
    bodies: VecDeque<Vec<u8>>,
    /// How many more resources fit the response.
    room: usize,
}

pub(super) fn begin(cx: &mut Context<'_>, request: &Request, decoded: &DescribeConfigsRequest<'_>) {
    let requested = distinct(decoded.resources.iter());
    let parts = requested.chunks(SLICE_RESOURCES);
    let bodies = match parts
        .map(|it| body_for(it, decoded, request.version))
        .collect()
    {
        Ok(bodies) => bodies,
        Err(error) => return cx.core.respond(request, cx.out, |_, _| Err(error)),
    };

    let room = RESOURCES_PER_ANSWER_MAX;
    let factor =
        1 + usize::from(decoded.include_synonyms) + 2 * usize::from(decoded.include_documentation);
    let bytes = requested.len().min(room) * factor * VALUES_BYTES;
    let rows = Box::new(PartialRequests { bodies, room });
    cx.long_responses
        .begin(cx.core, *request, rows, bytes, cx.out);
}

fn body_for(
    part: &[RequestedResource<'_>],
    whole: &DescribeConfigsRequest<'_>,
    version: i16,
) -> Result<Vec<u8>, EncodeError> {
    let mut resources = Vec::with_capacity(part.len());
    for requested in part {
        let with_keys = |configuration_keys| DescribeConfigsResource {
            resource_type: requested.resource_type,
            resource_name: requested.name,
            configuration_keys,
        };
        match &requested.keys {
            Keys::All => resources.push(with_keys(None)),
            Keys::Listed(lists) => resources.extend(lists.iter().map(|it| with_keys(Some(*it)))),
        }
    }

    let mut body = Vec::new();
    let resources = Array::from(&resources);
    DescribeConfigsRequest {
        resources,
        ..*whole
    }
    .encode(version, &mut body)?;
    Ok(body)
}

impl Rows for PartialRequests {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let body = self
            .bodies
            .pop_front()
            .expect("the response is not complete");
        let decoded = DescribeConfigsRequest::parse(request.version, &body);
        let decoded = decoded.expect("this core has encoded it");
        with_results(core, request, &decoded, &mut self.room, |results| {
            Slice::of(request, results)
        })
    }

    fn is_empty(&self) -> bool {
        self.bodies.is_empty()
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        encode(
            request.version,
            &vec![DescribeConfigsResult::default(); count],
            bytes,
        )
    }
}
