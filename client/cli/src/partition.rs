//! `highwater partition`: where partitions are, and moving them to other brokers while they are used.

pub(crate) mod plan;
mod recover;
mod throttle;

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{
    DescribeCluster, ElectPreferredLeaders, FetchMetadata, ListReassignments, OngoingReassignment,
    ReassignPartitions, Reassignment, Target,
};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use self::plan::{Place, Racks};
use self::throttle::Throttle;
use crate::CommandError;
use crate::arguments::Common;
use crate::names::{Names, Syntax};
use crate::output::{Lean, Table, listed, print_either};
use crate::watch::{Report, Watched};

/// How often it is asked whether all have moved.
const LOOK_AGAIN: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// Reassign a partition to other brokers, or change its replication factor. Clients only see a leader
    /// change.
    #[command(after_help = "Examples:
  highwater partition move orders 0 --to 4,2,3     the first is the preferred leader
  highwater partition move orders 0 --to 1         reduce it to one replica")]
    Move {
        #[command(flatten)]
        common: Common,
        #[arg(value_name = "TOPIC")]
        topic: String,
        partition: i32,
        /// The new replicas, the preferred leader first.
        #[arg(long, value_name = "ID", value_delimiter = ',', required = true)]
        to: Vec<i32>,
        #[command(flatten)]
        patience: Patience,
        /// Only print the planned reassignments.
        #[arg(long)]
        dry_run: bool,
    },
    /// Cancel a reassignment: the partition keeps its original replicas.
    #[command(after_help = "Example:\n  highwater partition cancel orders 0")]
    Cancel {
        #[command(flatten)]
        common: Common,
        #[arg(value_name = "TOPIC")]
        topic: String,
        partition: i32,
    },
    /// List the reassignments in progress.
    #[command(after_help = "Example:\n  highwater partition moves --json")]
    Moves(Watched),
    /// Run a preferred leader election for every partition, for example after restarting nodes.
    #[command(after_help = "Example:\n  highwater partition elect-leaders")]
    ElectLeaders {
        #[command(flatten)]
        common: Common,
    },
    /// Run an unclean leader election for partitions that have lost too many replicas. This may lose
    /// acknowledged records. A dry run unless --execute is given.
    #[command(after_help = "Examples:
  highwater partition recover                      list leaderless partitions and the risks
  highwater partition recover orders 0 --execute")]
    Recover(recover::RecoverArguments),
    /// Spread all replicas evenly over the brokers, for example after adding one. Reassigns as few as
    /// possible.
    #[command(after_help = "Examples:
  highwater partition balance --dry-run            show the planned reassignments
  highwater partition balance
  highwater partition balance orders --replication-factor 3
  highwater partition balance --throttle-bytes-per-second 20000000")]
    Balance {
        #[command(flatten)]
        common: Common,
        /// Only partitions of these topics; without any, all.
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        #[command(flatten)]
        syntax: Syntax,
        /// Also change the replication factor to N.
        #[arg(long, value_name = "N")]
        replication_factor: Option<usize>,
        #[command(flatten)]
        patience: Patience,
        /// Only print the planned reassignments.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Whether a command waits until all has moved, and how fast that may go.
#[derive(Clone, Copy, Debug, Args)]
pub struct Patience {
    /// Do not wait for the reassignments to finish; `highwater partition moves` lists them.
    #[arg(long)]
    no_wait: bool,
    /// Throttle the reassignment traffic that each broker sends and receives. The command removes the
    /// throttle when it finishes. Newly produced records count against the limit.
    #[arg(long, value_name = "N", conflicts_with = "no_wait",
        value_parser = clap::value_parser!(u64).range(1..))]
    throttle_bytes_per_second: Option<u64>,
}

pub(crate) async fn run(command: PartitionCommand) -> Result<(), CommandError> {
    match command {
        PartitionCommand::Move {
            common,
            topic,
            partition,
            to,
            patience,
            dry_run,
        } => {
            let client = common.connect.connect().await?;
            let moves = vec![Place {
                topic,
                partition,
                brokers: to,
            }];
            carry_out(&client, &common, moves, patience, dry_run).await
        }
        PartitionCommand::Cancel {
            common,
            topic,
            partition,
        } => cancel(common, topic, partition).await,
        PartitionCommand::Recover(arguments) => recover::run(arguments).await,
        PartitionCommand::Moves(watched) => watched.show(list).await,
        PartitionCommand::ElectLeaders { common } => elect_leaders(common).await,
        PartitionCommand::Balance {
            common,
            topics,
            syntax,
            replication_factor,
            patience,
            dry_run,
        } => {
            let client = common.connect.connect().await?;
            let (mut places, racks) = places(&client).await?;
            if !topics.is_empty() {
                let topics = Names::parse(&topics, syntax)?.topics(&client).await?;
                places.retain(|place| topics.binary_search(&place.topic).is_ok());
            }
            let wanted = match replication_factor {
                Some(replicas) => {
                    plan::resize(&places, &racks, replicas).map_err(CommandError::Failed)?
                }
                None => places.clone(),
            };
            let moves = plan::moves(&places, plan::balance(&wanted, &racks));
            carry_out(&client, &common, moves, patience, dry_run).await
        }
    }
}

/// Where all partitions are, and the brokers that can be reached.
pub(crate) async fn places(client: &Client) -> Result<(Vec<Place>, Racks), CommandError> {
    let cluster = client.call(Target::Any, &DescribeCluster).await?;
    let there = cluster.brokers.into_iter().filter(|broker| !broker.fenced);
    let racks = there.map(|broker| (broker.id, broker.rack)).collect();
    let metadata = client
        .call(Target::Any, &FetchMetadata { topics: None })
        .await?;
    let mut places = Vec::new();
    for topic in metadata.topics {
        places.extend(topic.partitions.into_iter().map(|partition| Place {
            topic: topic.name.clone(),
            partition: partition.index,
            brokers: partition.replicas,
        }));
    }
    Ok((places, racks))
}

fn table_of(moves: &[Place]) -> (String, Vec<Value>) {
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("TO BROKERS", Lean::Left),
    ]);
    let mut rows = Vec::new();
    for wanted in moves {
        table.row(vec![
            wanted.topic.clone(),
            wanted.partition.to_string(),
            listed(&wanted.brokers),
        ]);
        rows.push(json!({
            "topic": wanted.topic,
            "partition": wanted.partition,
            "brokers": wanted.brokers,
        }));
    }
    (table.render(), rows)
}

/// Asks for moves, and waits for their end.
pub(crate) async fn carry_out(
    client: &Client,
    common: &Common,
    moves: Vec<Place>,
    patience: Patience,
    is_trial: bool,
) -> Result<(), CommandError> {
    let (table, rows) = table_of(&moves);
    if moves.is_empty() {
        let document = json!({ "moves": rows });
        return Ok(print_either(
            common.json,
            &document,
            "Nothing has to move.\n",
        )?);
    }
    if is_trial {
        let document = json!({ "moves": rows });
        let text = format!(
            "{table}\nThat would move these partitions. Run without --dry-run to \
         reassign them.\n"
        );
        return Ok(print_either(common.json, &document, &text)?);
    }
    let throttle = match patience.throttle_bytes_per_second {
        Some(rate) => Some(Throttle::begin(client, &moves, rate).await?),
        None => None,
    };
    let moved = move_all(client, &moves, patience).await;
    if let Some(throttle) = throttle {
        throttle.end(client).await?;
    }
    moved?;
    let said = match patience.no_wait {
        true => "Reassignment started; `highwater partition moves` shows its progress.",
        false => "Reassignment complete.",
    };
    let document = json!({ "moves": rows, "done": !patience.no_wait });
    Ok(print_either(
        common.json,
        &document,
        &format!("{table}\n{said}\n"),
    )?)
}

async fn move_all(
    client: &Client,
    moves: &[Place],
    patience: Patience,
) -> Result<(), CommandError> {
    let partitions = moves.iter().map(|wanted| Reassignment {
        topic: wanted.topic.clone(),
        partition: wanted.partition,
        brokers: Some(wanted.brokers.clone()),
    });
    reassign(client, partitions.collect()).await?;
    let mut left = moves.len();
    while !patience.no_wait && left > 0 {
        let moving = client.call(Target::Any, &ListReassignments).await?;
        let is_mine = |it: &&OngoingReassignment| {
            let mut moves = moves.iter();
            moves.any(|wanted| wanted.topic == it.topic && wanted.partition == it.partition)
        };
        left = moving.iter().filter(is_mine).count();
        show_progress(moves.len() - left, moves.len());
        if left > 0 {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    Ok(())
}

async fn reassign(client: &Client, partitions: Vec<Reassignment>) -> Result<(), CommandError> {
    let call = ReassignPartitions { partitions };
    let results = client.call(Target::Controller, &call).await?;
    // Of several partitions that were there when their moves were planned, some may be deleted since.
    let is_planned = results.len() > 1;
    let is_deleted = |error: &ClientError| {
        is_planned && error.code() == Some(ErrorCode::UnknownTopicOrPartition)
    };
    let mut refusals = results.into_iter().filter_map(Result::err);
    refusals
        .find(|error| !is_deleted(error))
        .map_or(Ok(()), |error| Err(error.into()))
}

/// On a terminal, a line that is written over.
fn show_progress(done: usize, all: usize) {
    let mut stderr = std::io::stderr();
    if stderr.is_terminal() {
        let end = if done == all { "\r\x1b[K" } else { "" };
        let _ = write!(stderr, "\r{done} of {all} partitions have moved{end}");
        let _ = stderr.flush();
    }
}

async fn cancel(common: Common, topic: String, partition: i32) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let text = format!("Cancelled the reassignment of {topic}-{partition}\n");
    let document = json!({ "topic": topic, "partition": partition, "cancelled": true });
    let wanted = Reassignment {
        topic,
        partition,
        brokers: None,
    };
    reassign(&client, vec![wanted]).await?;
    Ok(print_either(common.json, &document, &text)?)
}

async fn elect_leaders(common: Common) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let elected = client
        .call(Target::Controller, &ElectPreferredLeaders)
        .await?;
    let text = match elected {
        0 => "All partitions are led by their preferred replicas.\n".to_owned(),
        _ => format!("Partitions whose preferred replica was elected leader: {elected}\n"),
    };
    Ok(print_either(
        common.json,
        &json!({ "elected": elected }),
        &text,
    )?)
}

async fn list(client: &Client) -> Result<Report, CommandError> {
    let moving = client.call(Target::Any, &ListReassignments).await?;
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("ON BROKERS", Lean::Left),
        ("GETS", Lean::Left),
        ("LOSES", Lean::Left),
    ]);
    let mut rows = Vec::new();
    for one in &moving {
        table.row(vec![
            one.topic.clone(),
            one.partition.to_string(),
            listed(&one.brokers),
            listed(&one.adding),
            listed(&one.removing),
        ]);
        rows.push(json!({
            "topic": one.topic,
            "partition": one.partition,
            "brokers": one.brokers,
            "adding": one.adding,
            "removing": one.removing,
        }));
    }
    let text = match moving.is_empty() {
        true => "No partition is being moved.\n".to_owned(),
        false => table.render(),
    };
    Ok(Report::new(json!(rows), text))
}
