//! `highwater tier purge` and `highwater tier accept-loss`, by which an operator gives records up.

use std::ops::Range;

use clap::Args;
use highwater_base::BatchHeader;
use highwater_client::calls::{AcceptBucketLoss, FetchBatches, OffsetSpec, PurgeBucket, TierState};
use highwater_client::driver::on_tokio::Client;
use serde_json::json;

use super::{POLL, WAIT_MS, change};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, some_of};
use crate::erasure::{FoundCopy, Nodes, Place, count_of, set_aside};
use crate::offsets::{chosen_partitions, offset_ranges};
use crate::output::{line, print_either};
use crate::topic::compaction;
use crate::topic::tiers::{amount, count};

pub const PURGE_HELP: &str = "\
It also removes the copies on the nodes: in journals, in quarantine, and segments with only deleted records.
The backup of a compacted topic is uploaded anew, without the values that compaction has removed.

Records that a topic still serves are never purged. If an object or a segment has both those and deleted
ones, the command names their offsets and exits with 1.
To erase single keys, use `highwater topic erase`.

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
    /// Purge all deleted topics that were tiered instead.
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

    let mut nodes = Nodes::new(arguments.topic.clone());
    let mut divided = Vec::new();
    if let Some(topic) = &arguments.topic {
        let partitions = chosen_partitions(&client, topic, &[]).await?;
        let ranges = offset_ranges(&client, topic, &partitions, OffsetSpec::End).await?;
        for (partition, offsets) in partitions.into_iter().zip(ranges) {
            nodes.request.log_starts.insert(partition, offsets.start);
            divided.extend(divided_batch(&client, topic, partition, offsets).await?);
        }
    }

    // Copies that may be the last ones of a live topic's records are not what the topic has dropped.
    let mut copies = set_aside(&nodes.round(&client).await?);
    copies.retain(|copy| !copy.may_be_last);

    let (records, mut action) = match &arguments.topic {
        Some(topic) => {
            let records = count(&client, topic, |state| state.restorable_records).await;
            let mut action = format!(
                "erase for good {} that topic {topic} has dropped, and any from before its tiered storage \
                 was turned off",
                amount(records)
            );
            if !compaction::states(&client, topic).await.is_empty() {
                action += ", and the values that compaction has removed";
            }
            (records, action)
        }
        None => (
            None,
            "erase for good all records of all deleted topics in the bucket".to_owned(),
        ),
    };
    if !copies.is_empty() {
        action += &format!(", and {} in the nodes' quarantine", count_of(&copies));
    }
    if !nodes.shared.is_empty() || !divided.is_empty() {
        action += ", except for those that share a file with live records";
    }

    let is_done = arguments.confirmation.allows(&action)?;
    if is_done {
        change(&client, &call(false)).await?;
    }
    report(&arguments.common, is_done, records, &action)?;
    if is_done {
        purge_nodes(&client, &mut nodes).await?;
    }
    check_shared_files(&[nodes.shared, divided].concat())
}

/// The first batch of a partition that serves `offsets`, if it has deleted records too. Only the batch
/// itself shows that if it was uploaded after the deletion.
async fn divided_batch(
    client: &Client,
    topic: &str,
    partition: i32,
    offsets: Range<i64>,
) -> Result<Option<FoundCopy>, CommandError> {
    if offsets.start == 0 || offsets.is_empty() {
        return Ok(None);
    }

    let fetch = FetchBatches {
        topic,
        partition,
        offset: offsets.start,
        bytes_max: 1,
    };
    let deadline_ns = client.now().plus_ms(WAIT_MS);
    let header = loop {
        // A fetch from the bucket is empty until the leader has downloaded the batch.
        let bytes = client.call_leader(topic, partition, &fetch).await?;
        if let Ok(header) = BatchHeader::parse(&bytes) {
            break header;
        }
        if client.now().reached(deadline_ns) {
            return Err(CommandError::Failed(format!(
                "nothing was purged, because the first batch of partition {partition} cannot be read; \
                 `highwater topic describe` shows why"
            )));
        }
    };

    let detail = format!(
        "its first batch has the deleted offsets {} to {}",
        header.base_offset,
        offsets.start - 1
    );
    Ok((header.base_offset < offsets.start).then(|| FoundCopy {
        partition: Some(partition),
        ..FoundCopy::new(Place::SharedFile, detail)
    }))
}

/// Fails if deleted records stay in files that the topic still needs.
fn check_shared_files(files: &[FoundCopy]) -> Result<(), CommandError> {
    if files.is_empty() {
        return Ok(());
    }

    let names: Vec<String> = files.iter().map(FoundCopy::text).collect();
    Err(CommandError::Failed(format!(
        "a purge ends the undo of deleted records, but cannot erase those that share a file with live ones \
         ({}). Repeat it when retention or `highwater topic delete-records` has passed those files",
        some_of(&names)
    )))
}

/// Waits until the nodes have removed their copies.
async fn purge_nodes(client: &Client, nodes: &mut Nodes) -> Result<(), CommandError> {
    nodes.request.validate_only = false;
    let deadline_ns = client.now().plus_ms(WAIT_MS);
    loop {
        let left = nodes.round(client).await?;
        if left.is_empty() {
            return Ok(());
        }

        // Waiting removes neither a last copy nor the files of a node that is down.
        let is_final = |copy: &FoundCopy| copy.may_be_last || copy.place == Place::Node;
        if left.iter().all(is_final) || client.now().reached(deadline_ns) {
            let names: Vec<String> = left.iter().map(FoundCopy::text).collect();
            return Err(CommandError::Failed(format!(
                "the bucket is being purged, but nodes may still have the records ({}). Repeat the command \
                 when all nodes are up; `highwater log quarantine purge` removes what stays in quarantine",
                some_of(&names)
            )));
        }
        tokio::time::sleep(POLL).await;
    }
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
