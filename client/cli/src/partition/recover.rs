//! `highwater partition recover`: partitions that cannot elect a leader go on with what is left of them.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use highwater_client::calls::{
    DescribeCluster, DescribeLogDirs, ElectUncleanLeaders, FetchMetadata, ListReassignments, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use highwater_client::metadata::TopicMetadata;
use serde::Serialize;
use serde_json::json;

use super::moving::LOOK_AGAIN;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Execution, LossConsent, some_of};
use crate::group::furthest_offsets;
use crate::output::{Lean, Table, counted, listed, or_dash, print_either, warn};

/// An election takes a second; it is given half a minute.
const LOOKS_MAX: usize = 100;

const WHAT_IS_DECIDED: &str = "\
If the nodes that are down can be started, start them: then nothing is lost.
With --execute the available replica with the longest log becomes the leader. The consequences:
  * Acknowledged records that it lacks are lost, and new records get their offsets.
    They come after KEPT UP TO, and only the unavailable replicas know how many they are.
  * Consumers may have read those records, and groups may have committed offsets after the new end.
  * Every other replica puts its log into quarantine, also one that comes back with all records.
";

#[derive(Debug, Args)]
pub struct RecoverArguments {
    #[command(flatten)]
    common: Common,
    /// Only partitions of this topic; without it, all that have no leader.
    topic: Option<String>,
    /// Only this partition.
    partition: Option<i32>,
    #[command(flatten)]
    execution: Execution,
    #[command(flatten)]
    consent: LossConsent,
}

/// A partition that gets an unclean election.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    /// The highest offset up to which an available replica knows that it has the committed records.
    kept_up_to: Option<i64>,
    /// The replicas that have not described their logs. Nobody can count what only they have.
    unavailable_replicas: Vec<i32>,
    /// The highest offset that a group is known to have committed.
    read_up_to: Option<i64>,
    /// A replica is available that a reassignment is not still filling.
    #[serde(skip)]
    has_complete_replica: bool,
}

impl Row {
    /// What the partition is known to lose, beyond the unknown end of the last leader's log.
    fn known_loss(&self) -> Option<String> {
        let name = format!("{}-{}", self.topic, self.partition);
        let Some(kept) = self.kept_up_to else {
            return Some(format!(
                "all records of {name}, which has no available replica"
            ));
        };
        if !self.has_complete_replica {
            return Some(format!(
                "the records of {name} from offset {kept} on, which a reassignment has not copied"
            ));
        }
        let read = self.read_up_to.filter(|read| *read > kept)?;
        let records = counted(read.abs_diff(kept), "record");
        Some(format!(
            "as many as {records} of {name} that a group has read"
        ))
    }
}

/// The partitions that the arguments select, by topic.
async fn select(
    client: &Client,
    arguments: &RecoverArguments,
) -> Result<Vec<TopicMetadata>, CommandError> {
    let mut topics = client
        .call(Target::Any, &FetchMetadata { topics: None })
        .await?
        .topics;
    if let Some(name) = &arguments.topic {
        topics.retain(|topic| topic.name == *name);
        if topics.is_empty() {
            return Err(CommandError::Failed(format!("there is no topic {name}")));
        }
    }

    for topic in &mut topics {
        // One that is named may have a leader by the metadata, which has resigned.
        topic.partitions.retain(|it| {
            arguments
                .partition
                .map_or(it.leader.is_none(), |named| named == it.index)
        });
    }
    topics.retain(|topic| !topic.partitions.is_empty());
    match arguments.partition {
        Some(named) if topics.is_empty() => Err(CommandError::Failed(format!(
            "the topic has no partition {named}"
        ))),
        _ => Ok(topics),
    }
}

/// Asks the nodes that are up how far their replicas reach.
async fn survey(client: &Client, topics: &[TopicMetadata]) -> Result<Vec<Row>, CommandError> {
    let brokers = client.call(Target::Any, &DescribeCluster).await?.brokers;
    let mut responsive: BTreeSet<i32> = brokers
        .iter()
        .filter(|it| !it.fenced)
        .map(|it| it.id)
        .collect();

    let moves = client.call(Target::Any, &ListReassignments).await?;
    let added: BTreeSet<(&str, i32, i32)> = moves
        .iter()
        .flat_map(|it| {
            it.adding
                .iter()
                .map(|node| (&it.topic[..], it.partition, *node))
        })
        .collect();
    let read = furthest_offsets(client).await;

    let mut rows = Vec::new();
    for topic in topics {
        let call = DescribeLogDirs {
            topic: topic.name.clone(),
            partitions: topic.partitions.iter().map(|it| it.index).collect(),
        };
        let nodes: BTreeSet<i32> = topic
            .partitions
            .iter()
            .flat_map(|it| it.replicas.clone())
            .collect();
        let mut logs = BTreeMap::new();
        for node in &nodes & &responsive {
            if let Ok(found) = client.call(Target::Broker(node), &call).await {
                logs.insert(node, found);
            } else {
                // The command would otherwise wait for this node once per topic.
                responsive.remove(&node);
            }
        }

        for partition in &topic.partitions {
            let end = |node: &i32| logs.get(node)?.get(&partition.index)?.high_watermark;
            let replicas = partition.replicas.iter();
            rows.push(Row {
                topic: topic.name.clone(),
                partition: partition.index,
                replicas: partition.replicas.clone(),
                has_complete_replica: replicas.clone().any(|node| {
                    end(node).is_some() && !added.contains(&(&topic.name, partition.index, *node))
                }),
                kept_up_to: replicas.clone().filter_map(end).max(),
                unavailable_replicas: replicas
                    .filter(|node| end(node).is_none())
                    .copied()
                    .collect(),
                read_up_to: read
                    .get(&TopicPartition::new(&topic.name, partition.index))
                    .copied(),
            });
        }
    }
    Ok(rows)
}

fn table_of(rows: &[Row]) -> String {
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("REPLICAS", Lean::Left),
        ("UNAVAILABLE", Lean::Left),
        ("KEPT UP TO", Lean::Right),
        ("READ UP TO", Lean::Right),
    ]);
    for row in rows {
        table.row(vec![
            row.topic.clone(),
            row.partition.to_string(),
            listed(&row.replicas),
            or_dash(Some(listed(&row.unavailable_replicas))),
            or_dash(row.kept_up_to),
            or_dash(row.read_up_to),
        ]);
    }
    table.render()
}

pub(super) async fn run(arguments: RecoverArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let executes = arguments.execution.is_wanted();
    let show = |rows: &[Row], executed: bool, text: &str| {
        let document = json!({ "partitions": rows, "executed": executed });
        print_either(arguments.common.json, &document, text)
    };

    let topics = select(&client, &arguments).await?;
    if topics.is_empty() {
        return Ok(show(&[], executes, "Every partition has a leader.\n")?);
    }
    let rows = survey(&client, &topics).await?;
    let losses: Vec<String> = rows.iter().filter_map(Row::known_loss).collect();
    let loss = format!("gives up {}", some_of(&losses));

    // `--execute` accepts that the end of a log may be lost, since that is what an unclean election means.
    if executes && !losses.is_empty() {
        arguments.consent.require(&loss)?;
    }
    if !losses.is_empty() {
        warn(&format!("This {loss}."));
    }
    if !executes {
        let text = format!("{}\n{WHAT_IS_DECIDED}", table_of(&rows));
        return Ok(show(&rows, false, &text)?);
    }

    let elections = topics.into_iter().map(|topic| ElectUncleanLeaders {
        partitions: topic.partitions.iter().map(|it| it.index).collect(),
        topic: topic.name,
    });
    elect(&client, &elections.collect::<Vec<_>>()).await?;
    let text = format!("{}\nThey have leaders.\n", table_of(&rows));
    Ok(show(&rows, true, &text)?)
}

/// Asks until none needs it any more: a new coordinator does not know what the former one was asked.
async fn elect(client: &Client, elections: &[ElectUncleanLeaders]) -> Result<(), CommandError> {
    for _ in 0..LOOKS_MAX {
        let mut left = 0;
        for election in elections {
            left += client.call(Target::Controller, election).await?;
        }
        if left == 0 {
            return Ok(());
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    let why =
        "no replica responds to the election; the logs of their nodes say why they are offline";
    Err(CommandError::Failed(why.to_owned()))
}
