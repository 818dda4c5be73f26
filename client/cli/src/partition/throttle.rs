//! Bounds how fast partitions move, with the settings that Kafka has for it: the replicas in question are
//! listed with their topics, the rate is one of all brokers.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, ConfigSource, DescribeConfigs,
    ListReassignments, Target,
};
use highwater_client::driver::on_tokio::Client;

use super::layout::Layout;
use super::plan::Place;
use crate::CommandError;

const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];
const LISTS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// What a command has changed.
#[derive(Debug)]
pub(super) struct Throttle {
    /// The replicas that it has added to the lists, by topic: those that may lead, and those that are new.
    added: BTreeMap<String, [Vec<String>; 2]>,
    former_rates: [Option<String>; 2],
}

/// A topic may be deleted at any time, and then has no settings to read or change.
fn unless_deleted<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    result.or_else(|error| match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) => Ok(T::default()),
        _ => Err(error),
    })
}

/// The values that are set for two keys on the resource itself.
async fn read(
    client: &Client,
    resource: ConfigResource,
    keys: [&str; 2],
) -> Result<[Option<String>; 2], ClientError> {
    let entries = unless_deleted(
        client
            .call(Target::Controller, &DescribeConfigs { resource })
            .await,
    )?;
    let own = entries
        .iter()
        .filter(|it| matches!(it.source, ConfigSource::Topic | ConfigSource::Cluster));
    Ok(keys.map(|key| own.clone().find(|it| it.name == key)?.value.clone()))
}

async fn alter(
    client: &Client,
    resource: ConfigResource,
    changes: impl IntoIterator<Item = (&'static str, Option<ConfigOperation>)>,
) -> Result<(), ClientError> {
    let changes = changes.into_iter().filter_map(|(name, operation)| {
        Some(AlterConfig {
            name: name.to_owned(),
            operation: operation?,
        })
    });
    let call = AlterConfigs {
        resource,
        changes: changes.collect(),
        validate_only: false,
    };
    match call.changes.is_empty() {
        true => Ok(()),
        false => unless_deleted(client.call(Target::Controller, &call).await.map(drop)),
    }
}

fn replicas_in(list: Option<&String>) -> impl Iterator<Item = &str> {
    list.into_iter()
        .flat_map(|it| it.split(','))
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

impl Throttle {
    /// Before anything moves.
    pub async fn begin(client: &Client, moves: &[Place], rate: u64) -> Result<Self, CommandError> {
        let layout = Layout::fetch(client).await?;
        let mut added: BTreeMap<String, [Vec<String>; 2]> = BTreeMap::new();
        for wanted in moves {
            let former = layout.replicas(wanted).unwrap_or_default();
            let name = |broker: &i32| format!("{}:{broker}", wanted.partition);
            let new = wanted.brokers.iter().filter(|it| !former.contains(it));
            let [leaders, followers] = added.entry(wanted.topic.clone()).or_default();
            leaders.extend(former.iter().map(name));
            followers.extend(new.map(name));
        }
        let former_rates = read(client, ConfigResource::AllBrokers, RATES).await?;
        let rates = RATES.map(|key| (key, Some(ConfigOperation::Set(rate.to_string()))));
        alter(client, ConfigResource::AllBrokers, rates).await?;
        for (topic, added) in &mut added {
            let resource = ConfigResource::Topic(topic.clone());
            for (added, list) in added
                .iter_mut()
                .zip(read(client, resource.clone(), LISTS).await?)
            {
                added.retain(|new| !replicas_in(list.as_ref()).any(|it| it == "*" || it == new));
            }
            let append =
                |it: &Vec<String>| (!it.is_empty()).then(|| ConfigOperation::Append(it.join(",")));
            alter(
                client,
                resource,
                LISTS.into_iter().zip(added.iter().map(append)),
            )
            .await?;
        }
        Ok(Throttle {
            added,
            former_rates,
        })
    }

    /// Undoes the changes. While other reassignments run, the rates stay for them unless there were former
    /// ones.
    pub async fn end(self, client: &Client) -> Result<(), CommandError> {
        for (topic, added) in self.added {
            let resource = ConfigResource::Topic(topic);
            let lists = read(client, resource.clone(), LISTS).await?;
            let undo = added.iter().zip(lists).map(|(added, list)| {
                match replicas_in(list.as_ref()).all(|it| added.iter().any(|own| own == it)) {
                    _ if added.is_empty() => None,
                    true => Some(ConfigOperation::Unset),
                    false => Some(ConfigOperation::Subtract(added.join(","))),
                }
            });
            alter(client, resource, LISTS.into_iter().zip(undo)).await?;
        }
        let is_last = client
            .call(Target::Any, &ListReassignments)
            .await?
            .is_empty();
        let rates = self.former_rates.map(|rate| {
            rate.map(ConfigOperation::Set)
                .or(is_last.then_some(ConfigOperation::Unset))
        });
        Ok(alter(
            client,
            ConfigResource::AllBrokers,
            RATES.into_iter().zip(rates),
        )
        .await?)
    }
}
