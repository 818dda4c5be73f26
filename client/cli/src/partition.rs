//! `highwater partition`: where partitions are, and moving them to other brokers while they are used.

mod layout;
mod moving;
mod plan;
mod recover;
mod throttle;

use clap::{Args, Subcommand};
use highwater_client::calls::{ElectPreferredLeaders, ListReassignments, Reassignment, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use self::layout::Layout;
use self::moving::{carry_out, reassign};
use self::plan::Place;
use crate::CommandError;
use crate::arguments::Common;
use crate::names::{Names, Syntax};
use crate::output::{Lean, Table, listed, print_either};
use crate::watch::{Report, Watched};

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
    /// Throttle the reassignment traffic that each broker sends and receives. The command restores the
    /// former throttle when it finishes. Newly produced records count against the limit.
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
            let place = Place {
                topic,
                partition,
                brokers: to,
            };
            Layout::fetch(&client).await?.require_place(&place)?;
            carry_out(&client, &common, (vec![place], None), patience, dry_run).await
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
            let layout = Layout::fetch(&client).await?;
            let (mut places, racks) = (layout.places(), layout.racks());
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
            carry_out(&client, &common, (moves, None), patience, dry_run).await
        }
    }
}

/// Moves all replicas off a node.
pub(crate) async fn drain(
    common: &Common,
    (node, fewer_replicas): (i32, bool),
    patience: Patience,
    dry_run: bool,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let layout = Layout::fetch(&client).await?;
    layout.require_node(node)?;
    let moves = plan::drain(&layout.places(), &layout.racks(), node, fewer_replicas);
    let mut moves = moves.map_err(CommandError::Failed)?;
    // Those that are leaving the node already are waited for as well.
    moves.extend(
        layout
            .places_on(node)
            .into_iter()
            .filter(|it| !it.brokers.contains(&node)),
    );
    carry_out(&client, common, (moves, Some(node)), patience, dry_run).await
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
