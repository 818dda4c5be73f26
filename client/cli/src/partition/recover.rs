//! `highwater partition recover`: partitions that cannot elect a leader go on with what is left of them.

use clap::Args;
use highwater_client::calls::{ElectUncleanLeaders, FetchMetadata, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::moving::LOOK_AGAIN;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Execution;
use crate::output::{Lean, Table, listed, print_either};

/// An election takes a second; it is given half a minute.
const LOOKS_MAX: usize = 100;

const WHAT_IS_DECIDED: &str = "\
If the nodes that are down can be started, start them: then nothing is lost.
With --execute the available replica with the longest log becomes the leader. The consequences:
  * Acknowledged records that it lacks are lost, and new records get their offsets.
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
}

pub(super) async fn run(arguments: RecoverArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let executes = arguments.execution.is_wanted();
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
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("REPLICAS", Lean::Left),
    ]);
    let (mut rows, mut elections) = (Vec::new(), Vec::new());
    for mut topic in topics {
        // One that is named may have a leader by the metadata, which has resigned.
        topic.partitions.retain(|it| {
            arguments
                .partition
                .map_or(it.leader.is_none(), |named| named == it.index)
        });
        for it in &topic.partitions {
            table.row(vec![
                topic.name.clone(),
                it.index.to_string(),
                listed(&it.replicas),
            ]);
            rows.push(
                json!({ "topic": topic.name, "partition": it.index, "replicas": it.replicas }),
            );
        }
        let partitions = topic.partitions.iter().map(|it| it.index).collect();
        elections.push(ElectUncleanLeaders {
            topic: topic.name,
            partitions,
        });
    }
    elections.retain(|it| !it.partitions.is_empty());
    let text = match arguments.partition {
        Some(named) if rows.is_empty() => {
            return Err(CommandError::Failed(format!(
                "the topic has no partition {named}"
            )));
        }
        None if rows.is_empty() => "Every partition has a leader.\n".to_owned(),
        _ if executes => {
            elect(&client, &elections).await?;
            format!("{}\nThey have leaders.\n", table.render())
        }
        _ => format!("{}\n{WHAT_IS_DECIDED}", table.render()),
    };
    let document = json!({ "partitions": rows, "executed": executes });
    Ok(print_either(arguments.common.json, &document, &text)?)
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
