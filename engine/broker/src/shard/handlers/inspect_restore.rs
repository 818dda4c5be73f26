//! InspectRestore (private): what in this cluster would stop a restore. It changes nothing.

use std::collections::BTreeSet;

use highwater_membership::version::ARCHIVE;
use highwater_wire::Array;
use highwater_wire::inspect_restore::{
    ExistingTopic, InspectRestoreRequest, InspectRestoreResponse,
};

use super::{Context, Encoded, Handled, Owners, check_entries};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::owners::metadata::screening::check_operator;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let names = arrived.decode(InspectRestoreRequest::parse)?.topics;
    check_entries([names.len()])?;

    let request = arrived.request;
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode(core, &request, names, bytes)
    });
    Ok(())
}

fn encode<'a>(
    core: &Core,
    request: &Request,
    names: Array<'a, &'a str>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let image = &core.image;
    if let Err(error) = check_operator(core.access(request), "the cluster by a restore")
        .and_then(|_| image.check_can_restore())
    {
        let response = InspectRestoreResponse {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        };
        return response.encode(request.version, bytes);
    }

    let (mut existing, mut deleted) = (Vec::new(), Vec::new());
    for name in BTreeSet::from_iter(names.iter()) {
        if let Some(topic) = image.topic_by_name(name) {
            let source = image
                .tiers
                .restored
                .get(&topic.id)
                .map_or("", |it| &it.source);
            existing.push(ExistingTopic { name, source });
        } else if image.was_deleted(name) {
            deleted.push(name);
        }
    }

    let obstacle = image.check_can_take_over().err();
    let nodes = Vec::from_iter(image.cluster.nodes().map(|it| it.incarnation.node.0));
    let response = InspectRestoreResponse {
        obstacle: obstacle.as_ref().map(|it| &it.message[..]),
        bucket_format: if core.cluster_version() >= ARCHIVE {
            2
        } else {
            1
        },
        delete_retention_ms: core.node.config.delete_retention_hours as i64 * 3_600_000,
        nodes: Array::from(&nodes),
        existing_topics: Array::from(&existing),
        deleted_topics: Array::from(&deleted),
        ..Default::default()
    };
    response.encode(request.version, bytes)
}
