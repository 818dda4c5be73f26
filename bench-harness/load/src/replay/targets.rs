//! The topics that a replay sends to.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cli_base::CommandError;
use highwater_client::calls::{CreateTopic, OffsetSpec};
use highwater_client::driver::on_monoio::Client;

use super::ReplayArguments;
use super::source::Source;
use crate::topic;
use crate::worker::in_words;

/// One name for each topic of the source.
pub fn names(
    arguments: &ReplayArguments,
    source: &Source,
    started_ms: u64,
) -> Result<Vec<String>, CommandError> {
    let name = |(index, (own, _)): (usize, &(String, i32))| match (
        &arguments.target.topic,
        &arguments.topic_prefix,
    ) {
        (Some(topic), _) => Ok(topic.clone()),
        (None, Some(_)) if own.is_empty() => Err(CommandError::Usage(
            "the file has records without a topic; name one with --topic".into(),
        )),
        (None, Some(prefix)) => Ok(format!("{prefix}{own}")),
        (None, None) if index == 0 => Ok(format!("highwater-bench-{started_ms}")),
        (None, None) => Ok(format!("highwater-bench-{started_ms}-{index}")),
    };
    source.topics.iter().enumerate().map(name).collect()
}

pub fn listed(names: &[String]) -> String {
    Vec::from_iter(BTreeSet::from_iter(names.iter().map(String::as_str))).join(", ")
}

/// Creates the targets unless they exist, and connects to their leaders. It adds those that the user has
/// not named to `temporary`.
pub async fn prepare(
    client: &Client,
    arguments: &ReplayArguments,
    source: &Source,
    names: &[String],
    temporary: &mut Vec<String>,
) -> Result<(), String> {
    if let Some(name) = names
        .iter()
        .find(|name| arguments.source.source_topic.contains(name))
        && source.cluster_id == client.with_metadata(|it| it.cluster_id().map(String::from))
    {
        return Err(format!(
            "{name} is both the source and the target; choose another --topic or cluster"
        ));
    }

    let mut widths = BTreeMap::new();
    for (name, &(_, partitions)) in names.iter().zip(&source.topics) {
        let width = widths.entry(name).or_default();
        *width = partitions.max(*width);
    }
    for (name, needed) in widths {
        let wanted = CreateTopic {
            name: name.clone(),
            partitions: needed,
            replication_factor: arguments.target.replication_factor,
            configs: arguments.target.topic_configs.clone(),
        };
        let is_named = arguments.target.topic.is_some() || arguments.topic_prefix.is_some();
        if topic::ensure(client, &wanted).await? && !is_named {
            temporary.push(name.clone());
        }
        let partitions = client.topic_partitions(name).await.map_err(in_words)?;
        if partitions < needed {
            return Err(format!(
                "the source has {needed} partitions, but {name} has {partitions}; add some, or name a new \
                 --topic"
            ));
        }
        client
            .list_offsets(name, OffsetSpec::End)
            .await
            .map_err(in_words)?;
    }
    Ok(())
}
