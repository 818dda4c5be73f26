//! `highwater tier attach`.

use std::collections::BTreeMap;

use clap::Args;
use highwater_cli_base::moment::Moment;
use highwater_client::calls::{AttachTopic, ListArchivedTopics, OffsetSpec, TierState};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::{POLL, WAIT_MS, agreed, ask_nodes, change};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Preview;
use crate::output::{Lean, Table, counted, line, or_dash, print_either, warn};
use crate::topic::tiers;

pub const HELP: &str = "\
Nothing is copied, and the bucket is only read. `highwater topic delete` detaches a topic.

Examples:
  highwater tier attach trades --until 2h --prefix old-
  highwater tier attach --bucket production";

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topics in the bucket. Without any, all of its tiered topics.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// A [bucket.NAME] of the nodes' files, instead of this cluster's own bucket.
    #[arg(long, value_name = "NAME")]
    bucket: Option<String>,
    /// Serve the topics as of this time instead of following them: a date and time, or how long ago.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
    /// Put this before the names of the topics.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// The number of nodes that can serve each partition, instead of the cluster's default.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    common: Common,
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let calls = plan(&client, arguments).await?;
    let is_done = !arguments.preview.dry_run;
    for call in calls.iter().filter(|_| is_done) {
        change(
            &client,
            &AttachTopic {
                validate_only: false,
                ..call.clone()
            },
        )
        .await?;
    }

    let mut table = Table::new(&[
        ("TOPIC", Lean::Left),
        ("PARTITIONS", Lean::Right),
        ("RECORDS", Lean::Right),
    ]);
    let (mut topics, mut problems) = (Vec::new(), Vec::new());
    for call in &calls {
        let records = match is_done {
            true => await_records(&client, call, &mut problems).await,
            false => None,
        };
        table.row(vec![
            call.name.clone(),
            call.source.partitions.to_string(),
            or_dash(records),
        ]);
        topics.push(json!({
            "topic": call.name, "source": call.source.name, "partitions": call.source.partitions,
            "records": records,
        }));
    }

    let text = format!(
        "{}{} {}.\n{}",
        table.render(),
        if is_done { "Attached" } else { "Would attach" },
        counted(calls.len() as u64, "topic"),
        String::from_iter(problems.iter().map(|problem| line(problem)))
    );
    let document = json!({"attached": is_done, "topics": topics, "problems": problems});
    print_either(arguments.common.json, &document, &text)?;
    problems.is_empty().then_some(()).ok_or(CommandError::Shown)
}

/// Finds the topics on every node, and checks that all of them can be created.
async fn plan(client: &Client, arguments: &Arguments) -> Result<Vec<AttachTopic>, CommandError> {
    let listing = ListArchivedTopics {
        bucket: arguments
            .bucket
            .as_deref()
            .unwrap_or_default()
            .to_ascii_lowercase(),
        topics: arguments.topics.clone(),
        until_ms: arguments
            .until
            .map(|moment| moment.wall_ms(client.now().wall_ms)),
    };
    let found = agreed(ask_nodes(client, &listing).await?, |it| it.topics.clone())?.topics;

    let absent = arguments
        .topics
        .iter()
        .find(|name| found.iter().all(|topic| topic.name != **name));
    if absent.is_some() || found.is_empty() {
        return Err(CommandError::Failed(format!(
            "the bucket has no tiered topic{}{}",
            absent.map(|name| format!(" {name:?}")).unwrap_or_default(),
            listing
                .until_ms
                .map_or("; for a deleted one, pass --until", |_| " at that time")
        )));
    }

    let mut calls = Vec::new();
    for source in found {
        let call = AttachTopic {
            name: format!(
                "{}{}",
                arguments.prefix.as_deref().unwrap_or_default(),
                source.name
            ),
            bucket: listing.bucket.clone(),
            until_ms: listing.until_ms,
            source,
            replication_factor: arguments.replication_factor,
            validate_only: true,
        };
        change(client, &call).await?;
        calls.push(call);
    }
    Ok(calls)
}

/// Waits until all partitions are served, and returns the number of their offsets.
async fn await_records(
    client: &Client,
    call: &AttachTopic,
    problems: &mut Vec<String>,
) -> Option<i64> {
    let (name, partitions) = (&call.name, call.source.partitions as usize);
    let (mut served, mut deadline) = (0, client.now().plus_ms(WAIT_MS));
    let states = loop {
        // A failure shows as partitions that are not served.
        let _ = client.refresh(Some(vec![name.clone()])).await;
        let states = tiers::states(client, name).await;
        let count = states.values().filter(|state| !state.is_held).count();
        if count > served {
            served = count;
            deadline = client.now().plus_ms(WAIT_MS);
        }
        if served >= partitions || client.now().reached(deadline) {
            break states;
        }
        tokio::time::sleep(POLL).await;
    };

    for (partition, state) in &states {
        problems.extend(
            state
                .problem
                .iter()
                .map(|why| format!("{name} partition {partition}: {why}")),
        );
    }
    if served < partitions {
        problems.push(format!(
            "{name}: only {served} of {partitions} partitions are served yet"
        ));
        return None;
    }
    if let Some(until_ms) = call.until_ms {
        problems.extend(check_uploaded(client, call, until_ms, &states).await);
    }

    let starts = client
        .list_offsets(name, OffsetSpec::Beginning)
        .await
        .ok()?;
    starts
        .into_iter()
        .map(|(partition, start)| Some(states.get(&partition)?.local_start - start.ok()??))
        .sum()
}

/// The problem, if records of the moment still wait for their upload. Only the original topic knows that.
async fn check_uploaded(
    client: &Client,
    call: &AttachTopic,
    until_ms: i64,
    attached: &BTreeMap<i32, TierState>,
) -> Option<String> {
    let (name, source) = (&call.name, &call.source.name);
    if !call.source.is_continued {
        warn(&format!(
            "{name} has only the records that were uploaded, which cannot be checked here"
        ));
        return None;
    }

    let original = tiers::states(client, source).await;
    let after = OffsetSpec::Timestamp(until_ms.saturating_add(1));
    let first_later = client.list_offsets(source, after).await.unwrap_or_default();
    let is_whole = |(partition, state): (&i32, &TierState)| {
        let is_uploaded =
            |it: &TierState| it.lag_bytes == 0 || it.uploaded_end > state.uploaded_end;
        original.get(partition).is_some_and(is_uploaded)
            || matches!(first_later.get(partition), Some(Ok(Some(offset))) if *offset <= state.local_start)
    };
    (!attached.iter().all(is_whole))
        .then(|| format!("{name} may lack records of that moment until {source} has uploaded them"))
}
