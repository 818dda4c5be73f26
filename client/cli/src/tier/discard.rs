//! `highwater tier purge` and `highwater tier accept-loss`, by which an operator gives records up.

use clap::Args;
use highwater_client::calls::{AcceptBucketLoss, PurgeBucket, TierState};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::change;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Confirmation;
use crate::output::{counted, line, print_either};
use crate::topic::tiers;

pub const PURGE_HELP: &str = "\
Records that a topic still serves are never purged, and an object stays while it has one of them.

Examples:
  highwater tier purge orders --dry-run
  highwater tier purge --deleted";

pub const ACCEPT_HELP: &str = "\
Partitions that wait for the bucket accept records again, and may reuse uploaded offsets. Uploaded records
that differ from the logs are dropped, and stay restorable for delete_retention_hours.

Examples:
  highwater tier accept-loss orders --dry-run
  highwater tier accept-loss orders --yes";

#[derive(Debug, Args)]
pub struct PurgeArguments {
    /// Purge what retention, deletions and turning tiered storage off have dropped from this topic.
    #[arg(required_unless_present = "deleted")]
    topic: Option<String>,
    /// Purge all deleted topics instead.
    #[arg(long, conflicts_with = "topic")]
    deleted: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub struct AcceptArguments {
    /// The tiered topic.
    topic: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

/// The sum over all partitions. `None` unless each leader knows its part.
async fn count(client: &Client, topic: &str, of: fn(&TierState) -> Option<u64>) -> Option<u64> {
    client.refresh(None).await.ok()?;
    let states = tiers::states(client, topic).await;
    let partitions = client
        .with_metadata(|known| known.partition_count(topic))
        .ok()?;
    (0..partitions)
        .map(|partition| of(states.get(&partition)?))
        .sum()
}

fn amount(records: Option<u64>) -> String {
    records.map_or("an unknown number of records".to_owned(), |count| {
        counted(count, "record")
    })
}

fn report(
    common: &Common,
    is_done: bool,
    records: Option<u64>,
    action: &str,
) -> Result<(), CommandError> {
    let text = format!(
        "{} {action}.",
        if is_done {
            "The cluster will now"
        } else {
            "Would"
        }
    );
    let document = json!({"executed": is_done, "records": records});
    Ok(print_either(common.json, &document, &line(&text))?)
}

pub(super) async fn purge(arguments: &PurgeArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let call = |validate_only| PurgeBucket {
        topic: arguments.topic.clone(),
        validate_only,
    };
    change(&client, &call(true)).await?;

    let (records, action) = match &arguments.topic {
        Some(topic) => {
            let records = count(&client, topic, |state| state.restorable_records).await;
            let action = format!(
                "erase for good {} that topic {topic} has dropped, and any from before its tiered storage \
                 was turned off",
                amount(records)
            );
            (records, action)
        }
        None => (
            None,
            "erase for good all records of all deleted topics in the bucket".to_owned(),
        ),
    };
    let is_done = arguments.confirmation.allows(&action)?;
    if is_done {
        change(&client, &call(false)).await?;
    }
    report(&arguments.common, is_done, records, &action)
}

pub(super) async fn accept_loss(arguments: &AcceptArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let topic = &arguments.topic;
    let call = |validate_only| AcceptBucketLoss {
        topic: topic.clone(),
        validate_only,
    };
    change(&client, &call(true)).await?;

    // A partition that waits may yet conflict with anything that it lacks.
    let conflicting = |state: &TierState| {
        state
            .conflicting_records
            .filter(|count| *count > 0 || !state.is_held)
    };
    let records = count(&client, topic, conflicting).await;
    let action = format!(
        "continue topic {topic} from its local logs, and drop {} from the bucket",
        amount(records)
    );
    let is_done = arguments.confirmation.allows(&action)?;
    if is_done {
        change(&client, &call(false)).await?;
    }
    report(&arguments.common, is_done, records, &action)
}
