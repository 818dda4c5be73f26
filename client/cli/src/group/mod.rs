//! `highwater group`: consumer groups from outside.

mod accept_loss;
mod describe;
mod lag;
mod list;
mod losses;
pub(crate) mod offsets_file;
mod queue;
mod redrive;
mod reset;
mod settings;

use clap::{Args, Subcommand};
use highwater_client::calls::{DeleteGroup, OffsetDelete};
use highwater_client::group::TopicPartition;
use serde_json::json;

pub(crate) use self::lag::Lags;
pub(crate) use self::list::Summary;
use self::losses::OffsetLoss;
pub(crate) use self::losses::furthest_offsets;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, deleted, some_of};
use crate::names::{Names, Syntax};
use crate::offsets::chosen_partitions;
use crate::output::{counted, line, print_either, warn};
pub(crate) use highwater_cli_base::group_listing::{Listing, OFFSETS_TOPIC};

/// What is printed instead of an empty table.
const NO_GROUPS: &str = "There are no groups; `highwater consume TOPIC --group NAME` makes one\n";

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List groups with their state, their members and their lag, in records and in time.
    #[command(
        visible_alias = "ls",
        after_help = "Examples:
  highwater group list
  highwater group list 'billing-*' --lagging --watch
  highwater group list --state Stable --state Empty

TIME-LAG is the age of the oldest record that a group has not read."
    )]
    List(list::ListArguments),
    /// Show the committed offset, lag and consumer of each partition of a group.
    #[command(after_help = "Examples:
  highwater group describe billing              offsets, lag and members
  highwater group describe billing --members    members and their partitions
  highwater group describe --all --state        one line per group")]
    Describe(describe::DescribeArguments),
    /// Show or change the settings of a group, which need not exist yet.
    #[command(after_help = "Examples:
  highwater group config workers
  highwater group config workers share.delivery.count.limit=3 share.record.lock.duration.ms=2m
  highwater group config workers --unset share.delivery.count.limit")]
    Config(settings::ConfigArguments),
    /// Reset the committed offsets of a group that has no members. A dry run unless --execute is given.
    #[command(after_help = "Examples:
  highwater group reset-offsets billing --topic orders --to-earliest
  highwater group reset-offsets billing --topic orders:0,1 --to-offset 1000 --execute
  highwater group reset-offsets billing --topic orders --to-datetime 2026-01-01T12:00:00Z
  highwater group reset-offsets billing --topic orders --by-duration 15m --execute
  highwater group reset-offsets billing --topic orders --shift-by -100 --execute
  highwater group reset-offsets billing --from-file offsets.csv --execute

Each line of a file is TOPIC,PARTITION,OFFSET, or GROUP,TOPIC,PARTITION,OFFSET as in Kafka's export
of several groups; then only the lines of the named group apply. Offsets that are out of range are
clamped to the start or end of the log, each with a warning.")]
    ResetOffsets(reset::ResetArguments),
    /// Send the jobs in a share group's dead letters back to their topics. A dry run unless --execute is
    /// given.
    #[command(after_help = "Examples:
  highwater group redrive workers                    count the jobs that would be sent
  highwater group redrive workers -n 10 --execute    try ten
  highwater group redrive workers --execute

Every group that reads those topics sees the jobs again. The letters stay in their topic. The
group GROUP.redrive records how far they were sent, so the next run continues there. Its
offsets do not expire.")]
    Redrive(redrive::RedriveArguments),
    /// After data loss in `__consumer_offsets`, resume groups from their last surviving commits.
    /// Consumers may reread records. A dry run unless --execute is given.
    #[command(after_help = "Examples:
  highwater group accept-loss               show the surviving commits, which may be stale
  highwater group accept-loss --execute     resume consumers from them

Until then, consumers whose last commit may be lost are blocked. To resume a group from another
offset, first run `highwater group reset-offsets`.")]
    AcceptLoss(accept_loss::AcceptLossArguments),
    /// Delete groups that have no members, with all their committed offsets.
    #[command(
        visible_alias = "rm",
        after_help = "Examples:
  highwater group delete billing reports         prompts on a terminal
  highwater group delete 'console-*' --dry-run"
    )]
    Delete {
        /// Names or patterns of groups. An exact name wins over a pattern. Without a terminal, patterns
        /// need --yes.
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        #[command(flatten)]
        syntax: Syntax,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        common: Common,
    },
    /// Delete a group's committed offsets of topics that no member is subscribed to.
    #[command(after_help = "Examples:
  highwater group delete-offsets billing --topic orders
  highwater group delete-offsets billing --topic orders:0,1")]
    DeleteOffsets {
        #[command(flatten)]
        common: Common,
        /// Name of the group.
        #[arg(value_name = "GROUP")]
        group: String,
        #[command(flatten)]
        topics: TopicArguments,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Topics, each perhaps with some of its partitions only.
#[derive(Debug, Args)]
pub struct TopicArguments {
    /// A topic or a pattern, or some of its partitions like orders:0,1; may be repeated.
    #[arg(long = "topic", required = true, value_name = "TOPIC[:P,P]", value_parser = topic_part)]
    pub topics: Vec<TopicPart>,
}

/// A topic or a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPart {
    pub topic: String,
    /// `None` for all.
    pub partitions: Option<Vec<i32>>,
}

pub(crate) fn topic_part(text: &str) -> Result<TopicPart, String> {
    let Some((topic, listed)) = text.split_once(':') else {
        let topic = text.to_string();
        return Ok(TopicPart {
            topic,
            partitions: None,
        });
    };
    let wrong = || format!("{text:?} is not TOPIC or TOPIC:P,P, for example orders:0,1");
    let number = |part: &str| part.trim().parse().ok().filter(|index: &i32| *index >= 0);
    let partitions: Option<Vec<i32>> = listed.split(',').map(number).collect();
    match partitions {
        Some(partitions) if !topic.is_empty() => Ok(TopicPart {
            topic: topic.to_string(),
            partitions: Some(partitions),
        }),
        _ => Err(wrong()),
    }
}

/// The partitions that the arguments name; they exist.
pub(crate) async fn partitions_of(
    client: &highwater_client::driver::on_tokio::Client,
    parts: &[TopicPart],
) -> Result<Vec<TopicPartition>, CommandError> {
    let mut named = Vec::new();
    for part in parts {
        let names = Names::parse(std::slice::from_ref(&part.topic), Syntax::default())?;
        for topic in names.topics(client).await? {
            let wanted = part.partitions.as_deref().unwrap_or_default();
            let partitions = chosen_partitions(client, &topic, wanted).await?;
            named.extend(
                partitions
                    .into_iter()
                    .map(|it| TopicPartition::new(&topic, it)),
            );
        }
    }
    Ok(named)
}

pub(crate) async fn run(command: GroupCommand) -> Result<(), CommandError> {
    match command {
        GroupCommand::Config(arguments) => settings::run(arguments).await,
        GroupCommand::List(arguments) => list::run(&arguments).await,
        GroupCommand::Describe(arguments) => describe::run(&arguments).await,
        GroupCommand::ResetOffsets(arguments) => reset::run(arguments).await,
        GroupCommand::Redrive(arguments) => redrive::run(arguments).await,
        GroupCommand::AcceptLoss(arguments) => accept_loss::run(arguments).await,
        GroupCommand::Delete {
            groups,
            syntax,
            confirmation,
            common,
        } => delete(common, Names::parse(&groups, syntax)?, confirmation).await,
        GroupCommand::DeleteOffsets {
            common,
            group,
            topics,
            confirmation,
        } => delete_offsets(common, group, topics, confirmation).await,
    }
}

async fn delete(
    common: Common,
    mut names: Names,
    confirmation: Confirmation,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let groups = names.groups(&client).await?;
    for group in &groups {
        describe::described(&client, group).await?;
    }
    let loss = OffsetLoss::count(&client, &groups, None).await;
    loss.announce();

    let confirmation = confirmation.implied_in_scripts(names.is_literal());
    let executes = confirmation.allows(&format!("delete {} with all offsets", some_of(&groups)))?;
    let mut text = String::new();
    let mut outcome = Ok(());
    let mut done = Vec::new();
    for group in &groups {
        let call = DeleteGroup {
            group: group.clone(),
        };
        if executes && let Err(error) = client.call_coordinator(group, &call).await {
            outcome = Err(error.into());
            break;
        }
        text += &line(&format!("{} group {group}", deleted(executes)));
        done.push(group);
    }
    // Also after a refusal: those before it are gone.
    print_either(
        common.json,
        &json!({"deleted": done, "executed": executes, "deletes": loss.to_json()}),
        &text,
    )?;
    outcome
}

async fn delete_offsets(
    common: Common,
    group: String,
    topics: TopicArguments,
    confirmation: Confirmation,
) -> Result<(), CommandError> {
    let client = common.connect.connect().await?;
    let partitions = partitions_of(&client, &topics.topics).await?;
    let loss = OffsetLoss::count(&client, std::slice::from_ref(&group), Some(&partitions)).await;
    loss.announce();
    // Deleting an absent offset succeeds, so that a script can be repeated. It may also be the wrong topic.
    if loss.is_empty() {
        warn(&format!("group {group} has no offset in these partitions"));
    }

    let count = counted(partitions.len() as u64, "partition");
    let words: Vec<String> = topics.topics.into_iter().map(|part| part.topic).collect();
    let is_literal = Names::parse(&words, Syntax::default())?.is_literal();
    let confirmation = confirmation.implied_in_scripts(is_literal);
    let executes =
        confirmation.allows(&format!("delete the offsets of group {group} in {count}"))?;
    let call = OffsetDelete {
        group: group.clone(),
        partitions,
    };
    if queue::is_queue(&client, &group).await {
        queue::delete_offsets(&client, &call, executes).await?;
    } else if executes {
        for (_, result) in client.call_coordinator(&group, &call).await? {
            result?;
        }
    }
    let (mut text, mut rows) = (String::new(), Vec::new());
    for at in &call.partitions {
        text += &line(&format!(
            "{} the offset of group {group} in {at}",
            deleted(executes)
        ));
        rows.push(json!({"topic": at.topic, "partition": at.partition}));
    }
    let document =
        json!({"group": group, "deleted": rows, "executed": executes, "deletes": loss.to_json()});
    Ok(print_either(common.json, &document, &text)?)
}
