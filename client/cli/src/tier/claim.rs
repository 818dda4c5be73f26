//! `highwater tier claim`.

use clap::Args;
use highwater_client::calls::{
    ArchivedTopic, BucketState, ClaimBucket, InspectBucket, ListArchivedTopics, Target,
};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::{POLL, WAIT_MS, agreed, ask_nodes, change};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, some_of};
use crate::output::{age, line, print_either, time_of_day, warn};
use crate::topic::tiers;

pub const HELP: &str = "\
A cluster that comes from a backup or from `cluster recover` only reads its bucket until this command. The
former owner then only reads it, and its own claim reverses this one. A claim deletes no record.

Examples:
  highwater tier claim --dry-run
  highwater tier claim --yes
  highwater tier claim --new";

#[derive(Debug, Args)]
pub struct Arguments {
    /// Begin with an unused bucket. Records that only the former bucket has are no longer served.
    #[arg(long)]
    new: bool,
    /// Go on although the bucket has topics or partitions that this cluster lacks.
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let bucket = inspect(&client, arguments.new).await?;
    let catalog = agreed(
        ask_nodes(&client, &ListArchivedTopics::default()).await?,
        |_| (),
    )?;
    let claim = ClaimBucket {
        replaces: bucket.owner,
        last_number: catalog.last_number,
        next_producer_id: catalog.next_producer_id,
        validate_only: true,
    };
    change(&client, &claim).await?;

    check_retention(&catalog.topics)?;
    let (missing, conflicting) = compare(&client, &catalog.topics).await;
    check_differences(&missing, &conflicting, arguments.accept_loss)?;

    if let Some(reason) = bucket.read_only_reason.as_ref().filter(|_| !arguments.new) {
        // The remedy after the semicolon is this command.
        let finding = reason.split(';').next().unwrap_or(reason);
        warn(&format!("the claim overrides this finding: {finding}"));
    }

    let url = &bucket.url;
    let action = match bucket.written_ms {
        Some(ms) => format!(
            "take {url} from its owner, which last wrote at {} ({} ago)",
            time_of_day(ms),
            age(client.now().wall_ms - ms)
        ),
        None => format!(
            "begin with the unused bucket {url}, and stop serving the records of any former one"
        ),
    };
    let is_done = arguments.confirmation.allows(&action)?;
    if is_done {
        change(
            &client,
            &ClaimBucket {
                validate_only: false,
                ..claim
            },
        )
        .await?;
        await_ownership(&client, &bucket).await?;
    }

    let document = json!({
        "claimed": is_done, "url": url, "owner_wrote_ms": bucket.written_ms,
        "missing_topics": missing, "conflicting_partitions": conflicting,
    });
    let text = match is_done {
        true => format!("This cluster now owns {url}."),
        false => format!("Would {action}."),
    };
    Ok(print_either(
        arguments.common.json,
        &document,
        &line(&text),
    )?)
}

/// Checks that all nodes can write to the same bucket.
async fn inspect(client: &Client, is_new: bool) -> Result<BucketState, CommandError> {
    let states = ask_nodes(client, &InspectBucket { probes: true }).await?;
    for (node, state) in &states {
        if let Some(error) = &state.probe_error {
            return Err(CommandError::Failed(format!(
                "node {node} cannot write to {}: {error}",
                state.url
            )));
        }
    }

    // Only its address identifies an unused bucket.
    let bucket = agreed(states, |state| state.owner.ok_or(state.url.clone()))?;
    let problem = match (bucket.owner, is_new) {
        (None, false) => {
            "has no owner; check tier_url and its mount, or pass --new to begin with it"
        }
        (Some(_), true) => {
            "is in use; give the nodes another tier_url, or leave out --new to take it over"
        }
        (None, true) | (Some(_), false) => return Ok(bucket),
    };
    Err(CommandError::Failed(format!("{} {problem}", bucket.url)))
}

/// The topics of the catalog that this cluster does not upload in full, and the partitions that differ.
async fn compare(client: &Client, listed: &[ArchivedTopic]) -> (Vec<String>, Vec<String>) {
    let (mut missing, mut conflicting) = (Vec::new(), Vec::new());
    for topic in listed {
        if !topic.is_continued {
            missing.push(topic.name.clone());
        }

        let states = tiers::states(client, &topic.name).await;
        let differing = states
            .iter()
            .filter(|(_, state)| state.conflicting_records > Some(0));
        conflicting.extend(differing.map(|(partition, _)| format!("{}-{partition}", topic.name)));
    }
    (missing, conflicting)
}

/// This cluster's retention applies after the claim, and must not delete what the owner would keep.
fn check_retention(listed: &[ArchivedTopic]) -> Result<(), CommandError> {
    let stricter = listed
        .iter()
        .filter(|topic| !topic.stricter_settings.is_empty());
    let commands = Vec::from_iter(stricter.map(|topic| {
        format!(
            "`highwater config set {} {}`",
            topic.name, topic.stricter_settings
        )
    }));
    if commands.is_empty() {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "this cluster would delete records that the bucket's owner keeps; first run {}",
        some_of(&commands)
    )))
}

fn check_differences(
    missing: &[String],
    conflicting: &[String],
    accepts_loss: bool,
) -> Result<(), CommandError> {
    if !missing.is_empty() {
        let text = format!(
            "the bucket has topics or partitions that this cluster would not continue: {}. Later restores \
             would leave them out. `highwater cluster restore` into an empty cluster brings all back",
            some_of(missing)
        );
        if !accepts_loss {
            return Err(CommandError::Failed(format!(
                "{text}; or attach them here, and pass --accept-loss"
            )));
        }
        warn(&text);
    }
    if !conflicting.is_empty() {
        warn(&format!(
            "these partitions have other records than the bucket, and upload nothing until `highwater tier \
             accept-loss`: {}",
            some_of(conflicting)
        ));
    }
    Ok(())
}

async fn await_ownership(client: &Client, before: &BucketState) -> Result<(), CommandError> {
    let deadline = client.now().plus_ms(WAIT_MS);
    loop {
        let reason = match client
            .call(Target::Controller, &InspectBucket { probes: false })
            .await
        {
            Ok(BucketState {
                read_only_reason: Some(reason),
                ..
            }) => reason,
            Ok(state) if state.owner != before.owner => return Ok(()),
            Ok(_) => "the bucket still has its former owner".to_owned(),
            Err(error) => error.to_string(),
        };
        if client.now().reached(deadline) {
            return Err(CommandError::Failed(format!(
                "the claim is recorded, but not complete: {reason}"
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}
