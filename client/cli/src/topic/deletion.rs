//! `highwater topic delete` and `delete-records`: what would go is worked out first, then asked about.

use std::ops::Range;

use clap::Args;
use highwater_cli_base::deletions::{Forecast, Proposal, Survey};
use highwater_client::calls::{DeleteRecords, DeleteTopic, OffsetSpec, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode};
use serde_json::json;

use super::Topics;
use crate::CommandError;
use crate::arguments::Common;
use crate::confirmation::{Confirmation, deleted, some_of};
use crate::moment::Moment;
use crate::offsets::{chosen_partitions, offset_ranges};
use crate::output::{counted, print_either};

#[derive(Debug, Args)]
pub struct DeleteArguments {
    #[command(flatten)]
    topics: Topics,
    /// Do not fail if a topic does not exist.
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub struct DeleteRecordsArguments {
    #[command(flatten)]
    topics: Topics,
    /// Only in these partitions, like 0,2.
    #[arg(short, long = "partition", alias = "partitions", value_name = "P", value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Extent {
    /// First offset to keep.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    before: Option<i64>,
    /// Keep everything from the first record of this time or later: 2026-01-01T12:30:00Z, how long ago
    /// like 7d, or milliseconds since 1970.
    #[arg(long, value_name = "WHEN")]
    before_time: Option<Moment>,
    /// All existing records.
    #[arg(long)]
    all: bool,
}

/// What goes of one partition.
#[derive(Debug)]
struct Cut {
    partition: i32,
    before: i64,
    records: u64,
}

/// Says what the proposals delete. If a retention floor forbids one of them, none is carried out.
async fn announce(
    client: &Client,
    proposals: impl Iterator<Item = Proposal>,
) -> Result<Vec<Forecast>, CommandError> {
    let (mut survey, mut forecasts) = (Survey::new(client), Vec::new());
    for proposal in proposals {
        let forecast = survey.preview(&proposal).await;
        if forecast.rejection.is_some() {
            return Err(CommandError::Client(ClientError::Broker {
                subject: "nothing was deleted".to_owned(),
                code: ErrorCode::PolicyViolation,
                detail: forecast.rejection,
            }));
        }
        forecasts.push(forecast);
    }
    Forecast::total(&forecasts).announce();
    Ok(forecasts)
}

pub(super) async fn delete(arguments: &DeleteArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let names = arguments.topics.names()?;
    let mut topics = Vec::new();
    for name in names.matching_topics(&client).await? {
        match client.topic_partitions(&name).await {
            Ok(_) => topics.push(name),
            Err(ClientError::UnknownTopic { .. }) if arguments.if_exists => {}
            Err(error) => return Err(error.into()),
        }
    }
    match (topics.is_empty(), arguments.if_exists) {
        (true, true) => return Ok(()),
        (true, false) => return Err(names.nothing("topic")),
        (false, _) => {}
    }

    let proposals = topics
        .iter()
        .cloned()
        .map(|topic| Proposal::DeleteTopic { topic });
    let forecasts = announce(&client, proposals).await?;
    let action = format!("delete {} with all records", some_of(&topics));
    let executes = arguments.confirmation.allows(&action)?;

    for (name, forecast) in topics.into_iter().zip(forecasts) {
        if executes {
            client
                .call(Target::Controller, &DeleteTopic { name: name.clone() })
                .await?;
        }
        let text = format!("{} topic {name}\n", deleted(executes));
        print_either(
            arguments.common.json,
            &json!({"name": name, "deleted": executes, "deletes": forecast.to_json()}),
            &text,
        )?;
    }
    Ok(())
}

async fn cuts_of(
    client: &Client,
    arguments: &DeleteRecordsArguments,
    topic: &str,
) -> Result<Vec<Cut>, CommandError> {
    let partitions = chosen_partitions(client, topic, &arguments.partitions).await?;
    let time = arguments
        .extent
        .before_time
        .map(|it| it.wall_ms(client.now().wall_ms));
    let spec = time.map_or(OffsetSpec::End, OffsetSpec::Timestamp);
    let ranges = offset_ranges(client, topic, &partitions, spec).await?;
    let cut = |(partition, Range { start, end })| {
        let before = arguments.extent.before.unwrap_or(end);
        if before > end {
            return Err(CommandError::Failed(format!(
                "{topic}-{partition} ends at offset {end}, before {before}; name partitions with \
                 --partition, or delete everything with --all"
            )));
        }
        Ok(Cut {
            partition,
            before: before.max(start),
            records: before.saturating_sub(start).max(0) as u64,
        })
    };
    partitions.into_iter().zip(ranges).map(cut).collect()
}

pub(super) async fn delete_records(arguments: &DeleteRecordsArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let names = arguments.topics.names()?;
    let topics = names.topics(&client).await?;
    let mut plan = Vec::new();
    for topic in &topics {
        plan.push(cuts_of(&client, arguments, topic).await?);
    }

    let proposals = topics
        .iter()
        .zip(&plan)
        .map(|(topic, cuts)| Proposal::DeleteRecords {
            topic: topic.clone(),
            before: cuts.iter().map(|cut| (cut.partition, cut.before)).collect(),
        });
    let forecasts = announce(&client, proposals).await?;
    let records = counted(plan.iter().flatten().map(|cut| cut.records).sum(), "record");
    let executes = arguments
        .confirmation
        .implied_in_scripts(names.is_literal())
        .allows(&format!("delete {records} of {}", some_of(&topics)))?;

    for ((topic, cuts), forecast) in topics.iter().zip(plan).zip(forecasts) {
        let (mut text, mut rows) = (String::new(), Vec::new());
        for Cut {
            partition,
            mut before,
            records,
        } in cuts
        {
            if executes {
                let call = DeleteRecords {
                    topic: topic.clone(),
                    partition,
                    before,
                };
                before = client
                    .call_leader(topic, partition, &call)
                    .await
                    .map_err(|error| explain(topic, error))?;
            }
            let (verb, count) = (deleted(executes), counted(records, "record"));
            text +=
                &format!("{verb} {count} of {topic}-{partition}, those before offset {before}\n");
            rows.push(json!({"partition": partition, "log_start": before, "records": records}));
        }
        let mut document = json!({"topic": topic, "executed": executes, "partitions": rows});
        document["deletes"] = forecast.to_json();
        // The first release worked on one partition, and printed its fields at the top level.
        if let [row] = &rows[..] {
            document["partition"] = row["partition"].clone();
            document["log_start"] = row["log_start"].clone();
        }
        print_either(arguments.common.json, &document, &text)?;
    }
    Ok(())
}

/// Only a rejection by the retention floor comes with a message.
fn explain(topic: &str, error: ClientError) -> CommandError {
    match error {
        ClientError::Broker {
            code: ErrorCode::PolicyViolation,
            detail: None,
            ..
        } if !topic.starts_with("__") => CommandError::Failed(format!(
            "{error}; to delete records of a compacted topic, set cleanup.policy=compact,delete"
        )),
        _ => error.into(),
    }
}
