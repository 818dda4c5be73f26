//! `highwater topic`. A command that is given several topics prints a JSON document for each.

pub(crate) mod compaction;
mod deletion;
mod describe;
mod erase;
mod health;
pub(crate) mod tiers;

use clap::{Args, Subcommand};
use highwater_base::ErrorCode;
use highwater_client::calls::{
    ClusterDescription, CreatePartitions, CreateTopic, DescribeCluster, FetchMetadata,
    ListReassignments, OffsetSpec, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::metadata::MetadataAnswer;
use highwater_health::Verdict;
use serde_json::json;

pub(crate) use self::compaction::of_leaders;
pub(crate) use self::health::Health;
use self::health::HealthFilter;
use crate::CommandError;
use crate::arguments::{Common, key_value};
use crate::health::Replicas;
use crate::moment::Moment;
use crate::names::{Names, Syntax};
use crate::offsets::{all_offsets, chosen_partitions};
use crate::output::{Lean, Table, counted, print_either};
use crate::watch::{Report, Watched};

/// `topic list` waits this long for the conditions of a node.
const VERDICT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// List topics: all, or those that match.
    #[command(
        visible_alias = "ls",
        after_help = "Examples:
  highwater topic list
  highwater topic list 'orders.*' --under-replicated --watch
  highwater topic list --json | jq -r '.[].name'"
    )]
    List(ListArguments),
    /// Create topics.
    #[command(after_help = "Examples:
  highwater topic create orders --partitions 6
  highwater topic create clicks views -p 12 --config retention.ms=86400000 --if-not-exists")]
    Create(CreateArguments),
    /// Show the partitions of topics (leader, health, offsets, size, the times of the oldest and the
    /// newest record) and their non-default configuration.
    #[command(after_help = "Examples:
  highwater topic describe orders
  highwater topic describe '*' --unavailable
  highwater topic describe orders --json | jq '.partitions[].high_water_mark'")]
    Describe(describe::DescribeArguments),
    /// Show an offset of each partition: its end, or that of a time.
    #[command(after_help = "Example:\n  highwater topic offsets orders --at 2026-01-01T12:00:00Z")]
    Offsets(OffsetsArguments),
    /// Delete topics and all their records.
    #[command(
        visible_alias = "rm",
        after_help = "Examples:
  highwater topic delete orders                 prompts for confirmation
  highwater topic delete 'test-*' --dry-run     list the matching topics
  highwater topic delete orders --yes           for scripts"
    )]
    Delete(deletion::DeleteArguments),
    /// Raise the number of partitions. Keys may move to other partitions from then on.
    #[command(after_help = "Example:\n  highwater topic add-partitions orders --total 12")]
    AddPartitions {
        #[command(flatten)]
        topics: Topics,
        /// How many partitions each topic has afterwards.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        total: i32,
        #[command(flatten)]
        common: Common,
    },
    /// Delete the oldest records: before an offset, before a time, or all.
    #[command(after_help = "Examples:
  highwater topic delete-records orders --partition 0 --before 1000    keeps 1000 and later
  highwater topic delete-records orders --before-time 7d --dry-run     how many are older than a week
  highwater topic delete-records orders --all --yes")]
    DeleteRecords(deletion::DeleteRecordsArguments),
    /// Compact topics now, whatever their dirty ratio is, and wait until that is done.
    #[command(after_help = "Examples:
  highwater topic compact users
  highwater topic compact users --partition 3 --accept-loss    drop what is corrupt on all replicas")]
    Compact(compaction::CompactArguments),
    /// Erase keys of a compacted topic from every disk and the bucket, and wait until that is done.
    #[command(after_help = erase::HELP)]
    Erase(erase::EraseArguments),
}

/// The topics that a command works on.
#[derive(Debug, Args)]
pub struct Topics {
    /// Names or patterns of topics.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    #[command(flatten)]
    syntax: Syntax,
}

impl Topics {
    fn names(&self) -> Result<Names, CommandError> {
        Names::parse(&self.names, self.syntax)
    }
}

#[derive(Debug, Args)]
pub struct ListArguments {
    /// Names or patterns of topics; all without any.
    #[arg(value_name = "TOPIC")]
    names: Vec<String>,
    #[command(flatten)]
    syntax: Syntax,
    #[command(flatten)]
    filter: HealthFilter,
    /// Omit internal topics such as `__consumer_offsets`.
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    watched: Watched,
}

#[derive(Debug, Args)]
pub struct CreateArguments {
    /// Names of the topics: letters, digits, dot, underscore, hyphen; at most 249 characters.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Number of partitions; without it the broker's default.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replicas of each partition; without it the broker's default.
    #[arg(short, long, alias = "replicas", value_name = "N",
        value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Configuration of the topic. May be repeated.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Do not fail if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub struct OffsetsArguments {
    #[command(flatten)]
    topics: Topics,
    /// The offset of the first record of this time or later, or the end if there is none: milliseconds
    /// since 1970, 2026-01-01T12:30:00Z, or how long ago like 15m.
    #[arg(long, value_name = "WHEN")]
    at: Option<Moment>,
    #[command(flatten)]
    watched: Watched,
}

pub(crate) async fn run(command: TopicCommand) -> Result<(), CommandError> {
    match command {
        TopicCommand::List(it) => {
            it.watched
                .show(async |client| list(client, &it).await)
                .await
        }
        TopicCommand::Offsets(it) => {
            it.watched
                .show(async |client| offsets(client, &it).await)
                .await
        }
        TopicCommand::Describe(arguments) => describe::run(&arguments).await,
        TopicCommand::Delete(arguments) => deletion::delete(&arguments).await,
        TopicCommand::DeleteRecords(arguments) => deletion::delete_records(&arguments).await,
        TopicCommand::Compact(arguments) => compaction::run(&arguments).await,
        TopicCommand::Erase(arguments) => erase::run(&arguments).await,
        TopicCommand::Create(arguments) => {
            let client = arguments.common.connect.connect().await?;
            for name in &arguments.names {
                create(&client, &arguments, name).await?;
            }
            Ok(())
        }
        TopicCommand::AddPartitions {
            topics,
            total,
            common,
        } => {
            let client = common.connect.connect().await?;
            for name in topics.names()?.topics(&client).await? {
                add_partitions(&client, &common, name, total).await?;
            }
            Ok(())
        }
    }
}

/// The cluster and the conditions of its nodes; `None` if the broker cannot describe its cluster.
async fn reports(client: &Client) -> Option<(ClusterDescription, Verdict)> {
    let cluster = client.call(Target::Any, &DescribeCluster).await.ok()?;
    let reported = crate::health::of_nodes(client, &cluster, VERDICT_TIMEOUT).await;
    Some((cluster, reported))
}

async fn verdict(
    client: &Client,
    metadata: &MetadataAnswer,
    (cluster, reported): (ClusterDescription, Verdict),
) -> Verdict {
    // Only a replica that is not in sync can be on its way, and not every user may list reassignments.
    let mut replicas = Replicas::of(metadata, &[]);
    if !replicas.under_replicated.is_empty() && cluster.controller_id.is_some() {
        let moving = tokio::time::timeout(
            VERDICT_TIMEOUT,
            client.call(Target::Any, &ListReassignments),
        );
        replicas = Replicas::of(
            metadata,
            &moving.await.ok().and_then(Result::ok).unwrap_or_default(),
        );
    }
    crate::health::complete(client, &cluster, &replicas, reported, VERDICT_TIMEOUT).await
}

async fn list(client: &Client, arguments: &ListArguments) -> Result<Report, CommandError> {
    let names = Names::parse(&arguments.names, arguments.syntax)?;
    // The nodes evaluate their conditions while the metadata is on its way.
    let (reports, metadata) = tokio::join!(
        biased;
        reports(client),
        client.call(Target::Any, &FetchMetadata { topics: None })
    );
    let metadata = metadata?;
    let verdict = match reports {
        Some(reports) => verdict(client, &metadata, reports).await,
        None => Verdict::default(),
    };
    // Scripts cut columns out of the table, so the conditions go to standard error.
    for fault in verdict.faults() {
        crate::output::complain(&format_args!("{}: {}", fault.severity.name(), fault.text()));
    }

    let mut topics = metadata.topics;
    topics.retain(|topic| names.selects(&topic.name, topic.is_internal));
    let unmatched = names.unmatched("topic", &topics.iter().map(|it| it.name.clone()).collect());
    topics.retain(|topic| {
        !(arguments.exclude_internal && topic.is_internal)
            && arguments.filter.keeps(Health::judged(topic, &verdict))
    });
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITIONS", Lean::Right),
        ("REPLICAS", Lean::Right),
        ("HEALTH", Lean::Left),
        ("", Lean::Left),
    ]);
    let mut rows = Vec::new();
    for topic in &topics {
        let replicas = topic.partitions.iter().map(|one| one.replicas.len());
        let (replicas, health) = (replicas.max().unwrap_or(0), Health::judged(topic, &verdict));
        table.row(vec![
            topic.name.clone(),
            topic.partitions.len().to_string(),
            replicas.to_string(),
            health.name().to_string(),
            if topic.is_internal { "internal" } else { "" }.to_string(),
        ]);
        table.highlight("HEALTH", health.style());
        rows.push(json!({
            "name": topic.name,
            "partitions": topic.partitions.len(),
            "replication_factor": replicas,
            "health": health.name(),
            "conditions": Vec::from_iter(verdict.faults_of(&topic.name)),
            "internal": topic.is_internal,
        }));
    }
    let mut report = Report::new(json!(rows), table.render());
    report.failure = unmatched;
    if rows.is_empty() {
        report.text.clear();
        match (arguments.filter.nothing(), arguments.names.is_empty()) {
            (Some(nothing), _) => report.failure = Some(nothing),
            (None, false) => report.failure = Some(names.nothing("topic")),
            (None, true) => {
                report.text += "No topics yet; `highwater topic create NAME` makes one\n"
            }
        }
    }
    Ok(report)
}

async fn offsets(client: &Client, arguments: &OffsetsArguments) -> Result<Report, CommandError> {
    let at = arguments
        .at
        .map(|moment| moment.wall_ms(client.now().wall_ms));
    let spec = at.map_or(OffsetSpec::End, OffsetSpec::Timestamp);
    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("OFFSET", Lean::Right),
    ]);
    let mut rows = Vec::new();
    for topic in arguments.topics.names()?.topics(client).await? {
        let partitions = chosen_partitions(client, &topic, &[]).await?;
        let offsets = all_offsets(client, &topic, &partitions, spec).await?;
        for (partition, offset) in partitions.into_iter().zip(offsets) {
            table.row(vec![
                topic.clone(),
                partition.to_string(),
                offset.to_string(),
            ]);
            rows.push(json!({"topic": topic, "partition": partition, "offset": offset}));
        }
    }
    Ok(Report::new(json!(rows), table.render()))
}

async fn create(
    client: &Client,
    arguments: &CreateArguments,
    name: &str,
) -> Result<(), CommandError> {
    let call = CreateTopic {
        name: name.to_string(),
        partitions: arguments.partitions.unwrap_or(-1),
        replication_factor: arguments.replication_factor.unwrap_or(-1),
        configs: arguments.configs.clone(),
    };
    let exists = Some(ErrorCode::TopicAlreadyExists);
    let created = match client.call(Target::Controller, &call).await {
        Ok(_) => true,
        Err(error) if error.code() == exists && arguments.if_not_exists => false,
        Err(error) => return Err(error.into()),
    };
    let partitions = client.topic_partitions(name).await?;
    let keys = Vec::from_iter(arguments.configs.iter().map(|it| it.0.clone()));
    crate::config::warn_of_ineffective(client, name, &keys).await;
    let text = match created {
        true => format!(
            "Created topic {name} with {}\n",
            counted(partitions as u64, "partition")
        ),
        false => format!("Topic {name} exists already\n"),
    };
    let document = json!({"name": name, "partitions": partitions, "created": created});
    Ok(print_either(arguments.common.json, &document, &text)?)
}

async fn add_partitions(
    client: &Client,
    common: &Common,
    name: String,
    total: i32,
) -> Result<(), CommandError> {
    let before = client.topic_partitions(&name).await?;
    let call = CreatePartitions {
        topic: name.clone(),
        total,
    };
    // The request has the total, so a repetition has nothing to do.
    if before != total
        && let Err(error) = client.call(Target::Controller, &call).await
    {
        // An attempt whose answer was lost leaves nothing to add for the next.
        client.refresh(Some(vec![name.clone()])).await?;
        let done = error.code() == Some(ErrorCode::InvalidPartitions)
            && client.topic_partitions(&name).await? == total;
        if !done {
            return Err(error.into());
        }
    }
    let added = total - before;
    let text = match added {
        0 => format!("Topic {name} has {total} partitions already\n"),
        _ => format!("Topic {name} has {total} partitions, {added} of them new\n"),
    };
    let document = json!({"name": name, "partitions": total, "added": added});
    Ok(print_either(common.json, &document, &text)?)
}
