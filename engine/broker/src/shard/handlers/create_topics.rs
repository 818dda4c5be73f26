//! CreateTopics (key 19): new topics, each entry succeeding or failing by itself (KIP-4, KIP-464). One that
//! is named twice is refused, in one row. Tagged fields of our own carry a step of a restore or a mirror
//! instead.

use std::borrow::Cow;
use std::collections::BTreeSet;

use highwater_base::{ErrorCode, TopicId};
use highwater_meta::change::{Change, ChangeError, ChangeOutcome, Changed, NewTopic};
use highwater_meta::config::topic::KEYS;
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::Array;
use highwater_wire::create_topics::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};

use super::describe_configs::{SOURCE_TOPIC, default_source};
use super::{Context, Encoded, Handled, Owners, Respond, as_code};
use crate::base::request::Arrived;
use crate::core::Core;

pub(super) fn handle(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(CreateTopicsRequest::parse)?;
    if let Some(request) = decoded.mirror.filter(|it| !it.is_empty()) {
        super::mirrors::handle(cx, owners, arrived, request);
        return Ok(());
    }
    if let Some(step) = decoded.restore.filter(|it| !it.is_empty()) {
        handle_restore(cx, owners, arrived, step);
        return Ok(());
    }
    let topics = decoded
        .topics
        .iter()
        .map(|topic| NewTopic {
            name: topic.name.to_string(),
            partitions: topic.num_partitions,
            replication_factor: i32::from(topic.replication_factor),
            assignments: topic
                .assignments
                .iter()
                .map(|one| (one.partition_index, one.broker_ids.iter().collect()))
                .collect(),
            configs: topic
                .configs
                .iter()
                .map(|config| (config.name.to_string(), config.value.map(String::from)))
                .collect(),
        })
        .collect();
    let change = Change::CreateTopics {
        topics,
        validate_only: decoded.validate_only,
    };
    owners.request_change(cx, arrived, encode, change, Some(decoded.timeout_ms));
    Ok(())
}

fn encode(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let decoded = to.held.decode(CreateTopicsRequest::parse);
    let names: Vec<&str> = decoded.topics.iter().map(|topic| topic.name).collect();
    let values = Vec::from_iter(KEYS.iter().map(|key| to.core.image.defaults().value(key)));
    let defaults = default_configs(to.core, &values);
    let configs = Vec::from_iter(outcome.iter().map(|result| match result {
        Ok(Changed::Created { overrides, .. }) => overridden(&defaults, overrides),
        Ok(_) | Err(_) => Cow::default(),
    }));

    let mut answered = BTreeSet::new();
    let topics: Vec<CreatableTopicResult<'_>> = names
        .iter()
        .zip(outcome)
        .zip(&configs)
        .filter(|((name, _), _)| answered.insert(**name))
        .map(|((name, result), configs)| match result {
            Ok(Changed::Created { topic_id, .. })
                if !to.core.access(&to.held.request).allows(
                    Operation::DescribeConfigs,
                    ResourceType::Topic,
                    name,
                ) =>
            {
                without_settings(name, *topic_id)
            }
            Ok(Changed::Created {
                topic_id,
                partitions,
                replication_factor,
                ..
            }) => CreatableTopicResult {
                name,
                topic_id: *topic_id,
                num_partitions: *partitions as i32,
                replication_factor: *replication_factor as i16,
                configs: Some(Array::from(&configs[..])),
                ..Default::default()
            },
            Ok(_) => CreatableTopicResult {
                name,
                ..Default::default()
            },
            Err(error) => CreatableTopicResult {
                name,
                error_code: as_code(error.code),
                error_message: Some(&error.message),
                topic_config_error_code: as_code(ErrorCode::None),
                num_partitions: -1,
                replication_factor: -1,
                configs: None,
                ..Default::default()
            },
        })
        .collect();
    let response = CreateTopicsResponse {
        topics: Array::from(&topics),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

/// The settings of a topic without its own. `values` has the default of each key.
fn default_configs<'a>(core: &Core, values: &'a [String]) -> Vec<CreatableTopicConfigs<'a>> {
    KEYS.iter()
        .zip(values)
        .map(|(key, value)| CreatableTopicConfigs {
            name: key.name,
            value: Some(value),
            config_source: default_source(core, key),
            ..Default::default()
        })
        .collect()
}

fn overridden<'a>(
    defaults: &'a [CreatableTopicConfigs<'a>],
    overrides: &'a [(String, String)],
) -> Cow<'a, [CreatableTopicConfigs<'a>]> {
    let mut configs = Cow::Borrowed(defaults);
    for (at, default) in defaults.iter().enumerate() {
        if let Some((_, value)) = overrides.iter().find(|(name, _)| name == default.name) {
            let config = &mut configs.to_mut()[at];
            config.value = Some(value);
            config.config_source = SOURCE_TOPIC;
        }
    }
    configs
}

/// For a client that may create the topic, but not read its settings.
fn without_settings(name: &str, topic_id: TopicId) -> CreatableTopicResult<'_> {
    CreatableTopicResult {
        name,
        topic_id,
        topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
        ..Default::default()
    }
}

fn handle_restore(cx: &mut Context<'_>, owners: &mut Owners, arrived: &Arrived<'_>, step: &[u8]) {
    // The parser's own message may quote the step, which can have credentials.
    let problem = match serde_json::from_slice(step) {
        Ok(step) => {
            return owners.request_change(cx, arrived, encode_restore, Change::Restore(step), None);
        }
        Err(error) => format!(
            "the step of the restore cannot be decoded at column {}; use the `highwater` command of this \
             node's release",
            error.column()
        ),
    };
    let result = Err(ChangeError::new(ErrorCode::InvalidRequest, problem));
    cx.core.respond(&arrived.request, cx.out, |_, bytes| {
        encode_step(&result, arrived.request.version, bytes)
    });
}

fn encode_restore(to: Respond<'_>, outcome: &ChangeOutcome) -> Encoded {
    let missing = Err(ChangeError::new(
        ErrorCode::UnknownServerError,
        "the controller sent no result",
    ));
    encode_step(outcome.first().unwrap_or(&missing), to.version, to.bytes)
}

fn encode_step(
    result: &Result<Changed, ChangeError>,
    version: i16,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let mut row = CreatableTopicResult::default();
    match result {
        Ok(Changed::Created { topic_id, .. }) => row.topic_id = *topic_id,
        Err(error) => {
            (row.error_code, row.error_message) = (as_code(error.code), Some(&error.message[..]))
        }
        Ok(_) => {}
    }
    CreateTopicsResponse {
        topics: Array::from(&[row]),
        ..Default::default()
    }
    .encode(version, bytes)
}
