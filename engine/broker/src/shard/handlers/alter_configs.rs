//! AlterConfigs (key 33, replaces all overrides) and IncrementalAlterConfigs (key 44, KIP-339).
//!
//! For topics, brokers and groups, whose settings the controller keeps. `alter_loggers` has the log levels.

use highwater_base::ErrorCode;
use highwater_meta::change::{Change, ChangeOutcome, ConfigChange, ConfigOperation, ConfigTarget};
use highwater_wire::Array;
use highwater_wire::alter_configs::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
};
use highwater_wire::incremental_alter_configs::{
    AlterConfigsResourceResponse as IncrementalResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use super::list_config_resources::{RESOURCE_BROKER_LOGGER, RESOURCE_GROUP};
use super::{Context, Encoded, Handled, Owners, Respond, as_answer, as_code};
use crate::base::request::Arrived;

/// Resource type of a topic.
pub(crate) const RESOURCE_TOPIC: i8 = 2;
/// Resource type of a broker.
pub(crate) const RESOURCE_BROKER: i8 = 4;

const REFUSAL: &str = "only topics (type 2), brokers (4) and groups (32) can be altered, and loggers (8) \
     in an incremental request of their own";

fn operation_of(number: i8) -> ConfigOperation {
    match number {
        0 => ConfigOperation::Set,
        1 => ConfigOperation::Delete,
        2 => ConfigOperation::Append,
        3 => ConfigOperation::Subtract,
        unknown => ConfigOperation::Unknown(unknown),
    }
}

fn is_alterable(resource_type: i8) -> bool {
    matches!(
        resource_type,
        RESOURCE_TOPIC | RESOURCE_BROKER | RESOURCE_GROUP
    )
}

fn target_of(resource_type: i8, name: &str) -> ConfigTarget {
    match resource_type {
        RESOURCE_BROKER => ConfigTarget::Broker(name.to_string()),
        RESOURCE_GROUP => ConfigTarget::Group(name.to_string()),
        _ => ConfigTarget::Topic(name.to_string()),
    }
}

type Operations = Vec<(String, ConfigOperation, Option<String>)>;

/// The change of those resources, given by type and name, that can be altered.
fn configure<'a>(
    resources: impl Iterator<Item = (i8, &'a str, Operations)>,
    replace: bool,
    validate_only: bool,
) -> Change {
    let alterable = resources.filter(|(resource_type, ..)| is_alterable(*resource_type));
    let changes = alterable.map(|(resource_type, name, operations)| ConfigChange {
        target: target_of(resource_type, name),
        operations,
        replace,
    });
    Change::Configure {
        changes: changes.collect(),
        validate_only,
        by_super_user: false,
    }
}

/// Error and message of each resource: outcomes exist only for those that can be altered, in their
/// order.
fn merge(types: impl Iterator<Item = i8>, outcome: &ChangeOutcome) -> Vec<(i16, Option<&str>)> {
    let mut outcomes = outcome.iter();
    types
        .map(|resource_type| {
            if !is_alterable(resource_type) {
                return (as_code(ErrorCode::InvalidRequest), Some(REFUSAL));
            }
            let unchanged = (as_code(ErrorCode::None), None);
            outcomes.next().map_or(unchanged, as_answer)
        })
        .collect()
}

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(AlterConfigsRequest::parse)?;
    let resources = decoded.resources.iter().map(|resource| {
        let operations = resource.configs.iter().map(|config| {
            let value = config.value.map(String::from);
            (config.name.to_string(), ConfigOperation::Set, value)
        });
        (
            resource.resource_type,
            resource.resource_name,
            operations.collect(),
        )
    });
    let change = configure(resources, true, decoded.validate_only);
    owners.request_change(cx, arrived, encode, change, None);
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(AlterConfigsRequest::parse);
    let merged = merge(decoded.resources.iter().map(|r| r.resource_type), outcome);
    let responses: Vec<AlterConfigsResourceResponse<'_>> = decoded
        .resources
        .iter()
        .zip(merged)
        .map(
            |(resource, (error_code, error_message))| AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            },
        )
        .collect();
    let response = AlterConfigsResponse {
        responses: Array::from(&responses),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

pub(super) fn handle_incremental(
    cx: &mut Context<'_>,
    owners: &mut Owners,
    arrived: &Arrived<'_>,
) -> Handled {
    let decoded = arrived.decode(IncrementalAlterConfigsRequest::parse)?;
    if let [resource] = Vec::from_iter(decoded.resources.iter().take(2))[..]
        && resource.resource_type == RESOURCE_BROKER_LOGGER
    {
        super::alter_loggers::respond(cx, &arrived.request, &resource, decoded.validate_only);
        return Ok(());
    }

    let resources = decoded.resources.iter().map(|resource| {
        let operations = resource.configs.iter().map(|config| {
            let value = config.value.map(String::from);
            (
                config.name.to_string(),
                operation_of(config.config_operation),
                value,
            )
        });
        (
            resource.resource_type,
            resource.resource_name,
            operations.collect(),
        )
    });
    let change = configure(resources, false, decoded.validate_only);
    owners.request_change(cx, arrived, encode_incremental, change, None);
    Ok(())
}

fn encode_incremental(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(IncrementalAlterConfigsRequest::parse);
    let merged = merge(decoded.resources.iter().map(|r| r.resource_type), outcome);
    let responses: Vec<IncrementalResourceResponse<'_>> = decoded
        .resources
        .iter()
        .zip(merged)
        .map(
            |(resource, (error_code, error_message))| IncrementalResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            },
        )
        .collect();
    let response = IncrementalAlterConfigsResponse {
        responses: Array::from(&responses),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
