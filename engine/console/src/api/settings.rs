//! The settings of topics and of brokers.

use std::collections::BTreeMap;

use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, DescribeConfigs,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Done, listing};
use crate::arguments::Arguments;
use crate::caller::Caller;
use crate::failure::{Failure, Outcome};

/// `None` resets a setting.
pub(super) type Settings = BTreeMap<String, Option<String>>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Setting {
    name: String,
    value: Option<String>,
    source: String,
    read_only: bool,
    documentation: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetSettings;

#[derive(Serialize, Deserialize)]
pub(crate) struct Configure {
    settings: Settings,
}

async fn describe(caller: &Caller, resource: ConfigResource) -> Outcome<Vec<Setting>> {
    let entries = caller
        .call(&DescribeConfigs { resource })
        .await?
        .into_iter();
    Ok(entries
        .map(|it| Setting {
            name: it.name,
            value: it.value,
            source: it.source.name().into(),
            read_only: it.read_only,
            documentation: it.documentation,
        })
        .collect())
}

pub(super) fn alteration(resource: ConfigResource, settings: Settings) -> AlterConfigs {
    let changes = settings.into_iter().map(|(name, value)| AlterConfig {
        name,
        operation: value.map_or(ConfigOperation::Unset, ConfigOperation::Set),
    });
    AlterConfigs {
        resource,
        changes: changes.collect(),
        validate_only: false,
    }
}

async fn alter(caller: &Caller, resource: ConfigResource, settings: Settings) -> Outcome<Done> {
    caller.call(&alteration(resource, settings)).await?;
    Ok(Done {})
}

fn listed(all: &[Setting]) -> Outcome {
    Ok(listing(
        all.iter().map(|it| json!(it)).collect(),
        all.len(),
        &[],
    ))
}

pub(super) async fn of_topic(caller: &Caller, it: &Arguments) -> Outcome {
    listed(&describe(caller, ConfigResource::Topic(caller.topic(it).await?.0)).await?)
}

pub(super) async fn configure_topic(caller: &Caller, it: &Arguments) -> Outcome {
    let settings = it.get("settings")?;
    let topic = ConfigResource::Topic(caller.topic(it).await?.0);
    Ok(json!(alter(caller, topic, settings).await?))
}

async fn node(caller: &Caller, it: &Arguments) -> Outcome<i32> {
    let id = it.int("node", Some(caller.console.node.facts.node_id.into()))?;
    match caller
        .console
        .nodes()
        .await?
        .all
        .iter()
        .find(|it| it.id == id)
    {
        Some(it) if it.up => Ok(id),
        Some(_) => Err(Failure::unavailable(format!("node {id} is down"))),
        None => Err(Failure::missing(format!("there is no node {id}"))),
    }
}

pub(super) async fn of_broker(caller: &Caller, it: &Arguments) -> Outcome {
    listed(&caller.on(node(caller, it).await?, GetSettings).await?)
}

pub(super) async fn settings_here(caller: &Caller, _: GetSettings) -> Outcome<Vec<Setting>> {
    describe(
        caller,
        ConfigResource::Broker(caller.console.node.facts.node_id),
    )
    .await
}

pub(super) async fn configure_brokers(caller: &Caller, it: &Arguments) -> Outcome {
    let settings: Settings = it.get("settings")?;
    if settings.contains_key("authorization.mode") {
        return Err(Failure::invalid(
            "changing authorization.mode could lock you out of the console; follow docs/security.md",
        ));
    }
    let done = if it.0["node"].is_null() {
        alter(caller, ConfigResource::AllBrokers, settings).await?
    } else {
        caller
            .on(node(caller, it).await?, Configure { settings })
            .await?
    };
    Ok(json!(done))
}

pub(super) async fn configure_here(caller: &Caller, it: Configure) -> Outcome<Done> {
    alter(
        caller,
        ConfigResource::Broker(caller.console.node.facts.node_id),
        it.settings,
    )
    .await
}
