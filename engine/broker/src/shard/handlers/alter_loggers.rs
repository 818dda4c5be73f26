//! IncrementalAlterConfigs of a node's loggers (KIP-412). The node needs no controller for it, and forgets
//! the levels when it restarts.

use highwater_base::ErrorCode;
use highwater_wire::Array;
use highwater_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};
use serde_json::json;

use super::{Context, as_code};
use crate::base::request::Request;
use crate::core::Core;
use crate::core::audit::ChangeLog;

const SET: i8 = 0;
const DELETE: i8 = 1;

type Refusal = (ErrorCode, String);

fn alter(
    core: &Core,
    resource: &AlterConfigsResource<'_>,
    validate_only: bool,
) -> Result<(), Refusal> {
    let name = resource.resource_name;
    if core
        .node
        .brokers()
        .iter()
        .all(|it| it.id.to_string() != name)
    {
        let message = format!(
            "this is node {}; send the request to node {name:?}",
            core.node_id().0
        );
        return Err((ErrorCode::InvalidRequest, message));
    }

    let mut changes = Vec::new();
    for config in resource.configs {
        changes.push(match (config.config_operation, config.value) {
            (SET, Some(level)) => (config.name, Some(level)),
            (DELETE, _) => (config.name, None),
            _ => {
                let message = "the level of a logger can only be set to a value, or deleted";
                return Err((ErrorCode::InvalidRequest, message.to_owned()));
            }
        });
    }

    let changed = core
        .node
        .log_levels
        .change(&core.node.config.log_level, &changes, validate_only);
    changed.map_err(|why| (ErrorCode::InvalidConfig, why))
}

/// Responds to a request whose only resource is a node's loggers.
pub(super) fn respond(
    cx: &mut Context<'_>,
    request: &Request,
    resource: &AlterConfigsResource<'_>,
    validate_only: bool,
) {
    let access = cx.core.access(request);
    let permitted = access
        .to_cluster()
        .map_err(|code| (code, code.message().to_owned()));
    let refusal = permitted
        .and_then(|_| alter(cx.core, resource, validate_only))
        .err();
    let code = refusal.as_ref().map(|(code, _)| *code);
    if !validate_only {
        let mut log = ChangeLog::of(access);
        let levels = || Vec::from_iter(resource.configs.iter().map(|it| (it.name, it.value)));
        log.add(
            code,
            || json!({"broker": resource.resource_name, "loggers": levels()}),
        );
        log.finish();
    }

    let rows = [AlterConfigsResourceResponse {
        error_code: as_code(code.unwrap_or(ErrorCode::None)),
        error_message: refusal
            .as_ref()
            .map(|(_, why)| super::group_members::bounded(why)),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        ..Default::default()
    }];
    let response = IncrementalAlterConfigsResponse {
        responses: Array::from(&rows),
        ..Default::default()
    };
    cx.core.respond(request, cx.out, |_, bytes| {
        response.encode(request.version, bytes)
    });
}
