//! `highwater tier claim`.

mod losses;

use clap::Args;
use highwater_client::calls::{
    BucketState, ClaimBucket, InspectBucket, ListArchivedTopics, Target,
};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use self::losses::Losses;
use super::{POLL, WAIT_MS, agreed, ask_nodes, change};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, LossConsent};
use crate::output::{age, line, print_either, time_of_day, warn};

pub const HELP: &str = "\
A cluster that comes from a backup or from `cluster recover` only reads its bucket until this command. The
former owner then only reads it, and its own claim reverses this one.

The bucket then follows this cluster's deletions, topics and retention. The command counts the records that
the bucket would lose, and needs --accept-loss if there are any. It never deletes a record that the owner's
retention.floor.ms protects.

Examples:
  highwater tier claim --dry-run
  highwater tier claim --yes
  highwater tier claim --new";

#[derive(Debug, Args)]
pub struct Arguments {
    /// Begin with an unused bucket. Records that only the former bucket has are no longer served.
    #[arg(long)]
    new: bool,
    #[command(flatten)]
    consent: LossConsent,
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

    let losses = if arguments.new {
        Losses::of_new_bucket(&client).await?
    } else {
        Losses::count(&client, &catalog).await?
    };
    losses.announce();
    if let Err(error) = losses.check(arguments.consent) {
        print_either(
            arguments.common.json,
            &document(&bucket, &losses, false),
            "",
        )?;
        return Err(error);
    }

    if let Some(reason) = bucket.read_only_reason.as_ref().filter(|_| !arguments.new) {
        // The remedy after the semicolon is this command.
        let finding = reason.split(';').next().unwrap_or(reason);
        warn(&format!("the claim overrides this finding: {finding}"));
    }

    let action = action(&client, &bucket, &losses);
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

    let text = match is_done {
        true => format!("This cluster now owns {}.", bucket.url),
        false => format!("Would {action}."),
    };
    Ok(print_either(
        arguments.common.json,
        &document(&bucket, &losses, is_done),
        &line(&text),
    )?)
}

/// What the claim does, as a phrase for the question and the dry run.
fn action(client: &Client, bucket: &BucketState, losses: &Losses) -> String {
    let url = &bucket.url;
    let mut action = match bucket.written_ms {
        Some(ms) => format!(
            "take {url} from its owner, which last wrote at {} ({} ago)",
            time_of_day(ms),
            age(client.now().wall_ms - ms)
        ),
        None => format!("begin with the unused bucket {url}"),
    };
    if let Some(amount) = losses.amount() {
        action += &format!(", and give up {amount}");
    }
    action
}

fn document(bucket: &BucketState, losses: &Losses, is_done: bool) -> serde_json::Value {
    json!({
        "claimed": is_done, "url": bucket.url, "owner_wrote_ms": bucket.written_ms,
        "missing_topics": losses.missing_topics, "conflicting_partitions": losses.conflicting_partitions,
        "losses": losses.rows(), "uncounted": losses.uncounted,
    })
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
