//! `highwater group accept-loss`: what is known of groups after part of the log of offsets was lost, and
//! the decision to go on from there.

use clap::Args;
use highwater_client::ClientError;
use highwater_client::calls::{FetchStanding, Standing};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use super::{Listing, OFFSETS_TOPIC};
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::Execution;
use crate::loss::{Loss, accept, announce};
use crate::output::{Lean, Table, print_either, warn};

#[derive(Debug, Args)]
pub struct AcceptLossArguments {
    #[command(flatten)]
    common: Common,
    /// Only these partitions of __consumer_offsets; by default all corrupt ones.
    #[arg(long = "partition", value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    #[command(flatten)]
    execution: Execution,
}

pub(crate) async fn run(arguments: AcceptLossArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    match arguments.execution.is_wanted() {
        true => {
            let loss = Loss {
                topic: OFFSETS_TOPIC,
                partitions: &arguments.partitions,
                records: "commits",
                without_topic: "groups resume without committed offsets",
                json: arguments.common.json,
            };
            accept(&client, &loss).await
        }
        false => show(&client, &arguments).await,
    }
}

/// What is known of every group that may have lost a commit.
async fn show(client: &Client, arguments: &AcceptLossArguments) -> Result<(), CommandError> {
    if let Err(ClientError::UnknownTopic { .. }) = client.topic_partitions(OFFSETS_TOPIC).await {
        let text = "__consumer_offsets does not exist: no group has used it yet, or it was lost (see \
                    the broker's log). Nothing was changed; --execute creates it\n";
        let document = json!({"executed": false, "is_damaged": null, "offsets": []});
        return Ok(print_either(arguments.common.json, &document, text)?);
    }
    let listing = Listing::fetch(client, &[]).await?;
    if let Some(failure) = listing.failure().filter(|_| !listing.is_damaged) {
        return Err(failure);
    }
    listing.gaps.iter().for_each(|gap| warn(gap));
    let lost = announce(client, OFFSETS_TOPIC, &arguments.partitions).await?;

    let mut table = Table::new(&[
        ("GROUP", Lean::Left),
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("COMMITTED", Lean::Left),
    ]);
    let (mut rows, mut is_whole): (Vec<Value>, bool) = (Vec::new(), !listing.is_damaged);
    for name in listing.groups.keys() {
        let group = name.clone();
        let call = FetchStanding { group };
        let standing = client.call_coordinator(name, &call).await?;
        if !standing.is_damaged {
            continue;
        }
        is_whole = false;
        for (at, known) in standing.partitions {
            let (text, offset) = match &known {
                Standing::Committed(offset) => (format!("{offset}, certain"), Some(*offset)),
                Standing::Uncertain(words) => (words.clone(), None),
            };
            table.row(vec![
                name.clone(),
                at.topic.clone(),
                at.partition.to_string(),
                text.clone(),
            ]);
            rows.push(json!({
                "group": name,
                "topic": at.topic,
                "partition": at.partition,
                "offset": offset,
                "is_certain": offset.is_some(),
                "known": text,
            }));
        }
    }
    let text = match (is_whole, rows.is_empty()) {
        (true, _) => "No data is lost in __consumer_offsets\n".to_string(),
        (false, true) => {
            "Part of __consumer_offsets is lost, and no commit in that part survives; \
             --execute accepts the loss\n"
                .to_string()
        }
        (false, false) => format!(
            "{}\nNothing was changed; --execute resumes from the surviving commits. Offsets and groups \
             that are not listed may be lost too\n",
            table.render()
        ),
    };
    let document =
        json!({"executed": false, "is_damaged": !is_whole, "offsets": rows, "lost_records": lost});
    Ok(print_either(arguments.common.json, &document, &text)?)
}
