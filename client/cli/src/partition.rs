//! `highwater partition`: where partitions are, and moving them to other brokers while they are used.

pub(crate) mod accept_loss;
mod election;
pub(crate) mod layout;
pub(crate) mod moves_file;
pub(crate) mod moving;
mod plan;
mod recover;
mod throttle;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use highwater_client::calls::{ListReassignments, Reassignment, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use self::layout::Layout;
use self::moving::{Purpose, carry_out, reassign};
use self::plan::Place;
use crate::CommandError;
use crate::arguments::Common;
use crate::cluster::balancer::set_mode;
use crate::confirmation::Preview;
use crate::names::{Names, Syntax};
use crate::output::{Lean, Table, listed, print_either};
use crate::watch::{Report, Watched};

#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// Reassign a partition to other brokers, or change its replication factor. Clients only see a leader
    /// change. The balancer then leaves the partition alone, until `unpin`.
    #[command(after_help = "Examples:
  highwater partition move orders 0 --to 4,2,3     the first is the preferred leader
  highwater partition move orders 0 --to 1         reduce it to one replica
  highwater partition move --from-file plan.json   a plan for kafka-reassign-partitions")]
    Move(MoveArguments),
    /// Cancel a reassignment: the partition keeps its original replicas.
    #[command(after_help = "Example:\n  highwater partition cancel orders 0")]
    Cancel {
        #[command(flatten)]
        common: Common,
        #[arg(value_name = "TOPIC")]
        topic: String,
        partition: i32,
        #[command(flatten)]
        preview: Preview,
    },
    /// Let the balancer move partitions again that were placed by hand.
    #[command(after_help = "Example:\n  highwater partition unpin orders")]
    Unpin {
        #[command(flatten)]
        common: Common,
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// Only this partition.
        partition: Option<i32>,
    },
    /// List the reassignments in progress.
    #[command(after_help = "Example:\n  highwater partition moves --json")]
    Moves(Watched),
    /// Run a preferred leader election for every partition, for example after restarting nodes. It fails if
    /// a preferred replica does not take over.
    #[command(after_help = "Example:\n  highwater partition elect-leaders")]
    ElectLeaders {
        #[command(flatten)]
        common: Common,
    },
    /// Run an unclean leader election for partitions that have lost too many replicas. This may lose
    /// acknowledged records. A dry run unless --execute is given.
    #[command(after_help = "Examples:
  highwater partition recover       list leaderless partitions, and what each keeps and may lose
  highwater partition recover orders 0 --execute

--execute also needs --accept-loss if no complete replica of a partition is available, or if a group
has committed an offset beyond what the available replicas are known to have.")]
    Recover(recover::RecoverArguments),
    /// Give up records that are corrupt or lost on every replica, so that their partition accepts records
    /// again. All other records stay. A dry run unless --execute is given.
    #[command(after_help = "Examples:
  highwater partition accept-loss orders             list the lost offsets
  highwater partition accept-loss orders --execute   turn them into a gap that consumers skip")]
    AcceptLoss(accept_loss::AcceptLossArguments),
    /// Spread replicas, preferred leaders and bytes evenly over the brokers now, with the plan of the
    /// automatic balancer.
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
        #[command(flatten)]
        preview: Preview,
    },
}

/// Of `partition move`.
#[derive(Debug, Args)]
pub struct MoveArguments {
    #[command(flatten)]
    common: Common,
    #[arg(value_name = "TOPIC", required_unless_present = "from_file")]
    topic: Option<String>,
    #[arg(required_unless_present = "from_file")]
    partition: Option<i32>,
    /// The new replicas, the preferred leader first.
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        required_unless_present = "from_file"
    )]
    to: Vec<i32>,
    /// Move the partitions of a file with Kafka's reassignment JSON. All are checked before any moves.
    #[arg(long, visible_alias = "reassignment-json-file", value_name = "JSON",
        conflicts_with_all = ["topic", "partition", "to"])]
    from_file: Option<PathBuf>,
    #[command(flatten)]
    patience: Patience,
    #[command(flatten)]
    preview: Preview,
}

/// Whether a command waits until all has moved, and how fast that may go.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Patience {
    /// Do not wait for the reassignments to finish; `highwater partition moves` lists them.
    #[arg(long)]
    no_wait: bool,
    /// Throttle the reassignment traffic that each broker sends and receives. The command restores the
    /// former throttle when it finishes. Newly produced records count against the limit.
    #[arg(long, value_name = "N", conflicts_with = "no_wait",
        value_parser = rate)]
    throttle_bytes_per_second: Option<u64>,
}

fn rate(text: &str) -> Result<u64, &'static str> {
    parse_size::parse_size(text)
        .ok()
        .filter(|it| *it > 0)
        .ok_or("allowed is 1 or more bytes, as in 20000000 or 20MB")
}

pub(crate) async fn run(command: PartitionCommand) -> Result<(), CommandError> {
    match command {
        PartitionCommand::Move(arguments) => place(arguments).await,
        PartitionCommand::Cancel {
            common,
            topic,
            partition,
            preview,
        } => cancel(common, topic, partition, preview).await,
        PartitionCommand::Unpin {
            common,
            topic,
            partition,
        } => unpin(common, topic, partition).await,
        PartitionCommand::Recover(arguments) => recover::run(arguments).await,
        PartitionCommand::AcceptLoss(arguments) => accept_loss::run(arguments).await,
        PartitionCommand::Moves(watched) => watched.show(list).await,
        PartitionCommand::ElectLeaders { common } => election::run(common).await,
        PartitionCommand::Balance {
            common,
            topics,
            syntax,
            replication_factor,
            patience,
            preview: Preview { dry_run, .. },
        } => {
            let client = common.connect.connect().await?;
            let topics = match topics.is_empty() {
                true => None,
                false => Some(Names::parse(&topics, syntax)?.topics(&client).await?),
            };
            let input = plan::input(&client).await?;
            let moves = plan::balance(&input, topics.as_deref(), replication_factor)?;
            input.resume_targets(&client, &moves, dry_run).await?;
            carry_out(
                &client,
                &common,
                (moves, Purpose::Balance),
                patience,
                dry_run,
            )
            .await
        }
    }
}

async fn place(arguments: MoveArguments) -> Result<(), CommandError> {
    let places = match &arguments.from_file {
        Some(path) => moves_file::read(path).map_err(CommandError::Usage)?,
        None => vec![Place {
            topic: arguments.topic.expect("clap requires a topic or a file"),
            partition: arguments
                .partition
                .expect("clap requires a partition or a file"),
            brokers: arguments.to,
        }],
    };
    let client = arguments.common.connect.connect().await?;
    let layout = Layout::fetch(&client).await?;
    places.iter().try_for_each(|it| layout.require_place(it))?;
    let moves = (places, Purpose::Place);
    carry_out(
        &client,
        &arguments.common,
        moves,
        arguments.patience,
        arguments.preview.dry_run,
    )
    .await
}

/// Moves all replicas off a node.
pub(crate) async fn drain(
    common: &Common,
    (node, fewer_replicas): (i32, bool),
    patience: Patience,
    dry_run: bool,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let moves = moves_off(&client, (node, fewer_replicas), dry_run).await?;
    carry_out(
        &client,
        common,
        (moves, Purpose::Drain(node)),
        patience,
        dry_run,
    )
    .await
}

async fn unpin(common: Common, topic: String, partition: Option<i32>) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let named = Place {
        topic: topic.clone(),
        partition: partition.unwrap_or(0),
        brokers: Vec::new(),
    };
    Layout::fetch(&client).await?.require_place(&named)?;
    let of_topic = plan::input(&client)
        .await?
        .layout
        .topics
        .into_iter()
        .filter(|it| it.0 == topic)
        .flat_map(|it| it.1);
    let pinned =
        of_topic.filter(|it| it.is_pinned && partition.is_none_or(|index| index == it.index));
    let wanted = Vec::from_iter(pinned.map(|it| Reassignment {
        topic: topic.clone(),
        partition: it.index,
        brokers: Some(it.replicas),
    }));
    let count = wanted.len();
    reassign(&client, wanted, Purpose::Unpin).await?;
    Ok(print_either(
        common.json,
        &json!({ "topic": topic, "unpinned": count }),
        &format!("Unpinned partitions of {topic}: {count}\n"),
    )?)
}

async fn cancel(
    common: Common,
    topic: String,
    partition: i32,
    Preview { dry_run, .. }: Preview,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let name = format!("{topic}-{partition}");
    let document = json!({ "topic": topic, "partition": partition, "cancelled": !dry_run });
    let text = if dry_run {
        let moving = client.call(Target::Any, &ListReassignments).await?;
        if !moving
            .iter()
            .any(|it| it.topic == topic && it.partition == partition)
        {
            return Err(CommandError::Failed(format!(
                "{name} is not being reassigned; `highwater partition moves` lists those that are"
            )));
        }
        format!("Would cancel the reassignment of {name}\n")
    } else {
        let wanted = Reassignment {
            topic,
            partition,
            brokers: None,
        };
        reassign(&client, vec![wanted], Purpose::Place).await?;
        format!("Cancelled the reassignment of {name}\n")
    };
    Ok(print_either(common.json, &document, &text)?)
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

/// Marks a node as drained, and returns the moves that empty it.
pub(crate) async fn begin_drain(
    client: &Client,
    (node, fewer_replicas): (i32, bool),
    dry_run: bool,
) -> Result<Vec<Place>, CommandError> {
    Layout::fetch(client).await?.require_node(node)?;
    let input = plan::input(client).await?;
    let mut moves = plan::drain(&input, node, fewer_replicas)?;
    if input.remembers && !dry_run {
        // Until this is set, the balancer may start moves to the node.
        set_mode(client, node, Some("drained")).await?;
        moves = plan::drain(&plan::input(client).await?, node, fewer_replicas)?;
    }
    input.resume_targets(client, &moves, dry_run).await?;
    Ok(moves)
}

async fn moves_off(
    client: &Client,
    (node, fewer_replicas): (i32, bool),
    dry_run: bool,
) -> Result<Vec<Place>, CommandError> {
    let mut moves = begin_drain(client, (node, fewer_replicas), dry_run).await?;
    let layout = Layout::fetch(client).await?;
    // Those that are leaving the node already are waited for as well.
    moves.extend(
        layout
            .places_on(node)
            .into_iter()
            .filter(|it| !it.brokers.contains(&node)),
    );
    Ok(moves)
}

/// Like [`drain`], without its table.
pub(crate) async fn drain_silently(client: &Client, node: i32) -> Result<(), CommandError> {
    let moves = moves_off(client, (node, false), false).await?;
    if moves.is_empty() {
        return Ok(());
    }
    moving::move_all(client, (&moves, Purpose::Drain(node)), Patience::default()).await
}
