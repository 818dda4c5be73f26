//! `highwater group reset-offsets`: where a group goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{
    CommittedOffset, FetchShareOffsets, FetchStanding, GENERATION_NONE, OffsetCommit, OffsetSpec,
    ResetShareOffsets, Standing,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::group::TopicPartition;
use serde_json::json;

use super::describe::ends_of;
use super::{TopicPart, offsets_file, partitions_of, queue, topic_part};
use crate::arguments::Common;
use crate::confirmation::Execution;
use crate::moment::{self, Moment};
use crate::output::{Lean, Table, counted, print_either, warn};
use crate::{CommandError, text_file};

#[derive(Debug, Args)]
pub struct ResetArguments {
    #[command(flatten)]
    common: Common,
    /// Name of the group; it need not exist yet.
    #[arg(value_name = "GROUP")]
    group: String,
    /// A topic or a pattern, or some of its partitions like orders:0,1; may be repeated.
    #[arg(
        long = "topic",
        required_unless_present_any = ["from_file", "all_topics"],
        conflicts_with = "from_file",
        value_name = "TOPIC[:P,P]",
        value_parser = topic_part
    )]
    topics: Vec<TopicPart>,
    /// Every partition in which the group has committed an offset.
    #[arg(long, conflicts_with_all = ["topics", "from_file"])]
    all_topics: bool,
    /// If the group does not exist, create it as a share group.
    #[arg(long)]
    share: bool,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    execution: Execution,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct TargetArguments {
    /// To the log start offset.
    #[arg(long)]
    to_earliest: bool,
    /// To the log end offset: only new records are read.
    #[arg(long)]
    to_latest: bool,
    /// To this offset.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// To the first record of this time or later, like 2026-01-01T12:30:00+01:00 (default: UTC).
    #[arg(long, value_name = "WHEN")]
    to_datetime: Option<Moment>,
    /// By this many records, backwards where negative.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// To the first record that is at most this old, like 15m, 2d or PT1H.
    #[arg(long, value_name = "DURATION", value_parser = moment::ago)]
    by_duration: Option<Moment>,
    /// To the offsets in a file, with lines of [GROUP,]TOPIC,PARTITION,OFFSET.
    #[arg(long, value_name = "CSV")]
    from_file: Option<PathBuf>,
}

type Offsets = BTreeMap<TopicPartition, i64>;

pub(crate) async fn run(arguments: ResetArguments) -> Result<(), CommandError> {
    let listed = match &arguments.target.from_file {
        Some(path) => {
            let text =
                text_file::read(path, offsets_file::BYTES_MAX).map_err(CommandError::Usage)?;
            let named = |why| CommandError::Usage(format!("{}: {why}", path.display()));
            let listed = offsets_file::parse(&text, &arguments.group).map_err(named)?;
            if let Some(other) = &listed.other_group {
                let group = &arguments.group;
                warn(&format!(
                    "the file has the offsets of group {other:?}; using them for {group:?}"
                ));
            }
            Some(listed.offsets)
        }
        None => None,
    };
    let client = arguments.common.connect.connect().await?;
    refuse_with_members(&client, &arguments.group).await?;
    let group = &arguments.group;
    let is_queue = arguments.share || queue::is_queue(&client, group).await;
    let before = if is_queue {
        let all = client
            .call_coordinator(
                group,
                &FetchShareOffsets {
                    group: group.clone(),
                },
            )
            .await?;
        all.into_iter().map(|(at, it)| (at, it.start)).collect()
    } else {
        committed(&client, group).await?
    };
    let partitions = match &listed {
        None if arguments.all_topics && before.is_empty() => {
            return Err(CommandError::Failed(format!(
                "group {group:?} has no offsets; check `highwater group list`, or name a topic with --topic"
            )));
        }
        None if arguments.all_topics => before.keys().cloned().collect(),
        Some(listed) => partitions_of(&client, &parts_of(listed)).await?,
        None => partitions_of(&client, &arguments.topics).await?,
    };
    let (wanted, skipped) =
        wanted(&client, &arguments.target, &partitions, &before, listed).await?;
    if skipped > 0 {
        let records = counted(skipped, "record");
        warn(&format!("This skips {records} after the group's offsets."));
    }

    if arguments.execution.is_wanted() && is_queue {
        client
            .call_coordinator(
                group,
                &ResetShareOffsets {
                    group: group.clone(),
                    offsets: wanted.clone(),
                },
            )
            .await?;
    } else if arguments.execution.is_wanted() {
        commit(&client, &arguments.group, &wanted).await?;
    }
    show(&arguments, &before, &wanted, skipped)
}

/// What is committed for certain: what may be older than that is what a reset is for.
pub(super) async fn committed(client: &Client, group: &str) -> Result<Offsets, CommandError> {
    let call = FetchStanding {
        group: group.to_string(),
    };
    let standing = client.call_coordinator(group, &call).await?;
    let known = standing.partitions.into_iter();
    let certain = known.filter_map(|(at, standing)| match standing {
        Standing::Committed(offset) => Some((at, offset)),
        Standing::Uncertain(_) => None,
    });
    Ok(certain.collect())
}

/// A member would commit over it at once, and not go on at the new offsets.
async fn refuse_with_members(client: &Client, group: &str) -> Result<(), CommandError> {
    let members = match client.describe_group(group).await {
        Ok(described) => described.members,
        // The group may be lost with part of the log of offsets; so are its members.
        Err(ClientError::Broker {
            code: ErrorCode::KafkaStorageError,
            ..
        }) => vec![],
        Err(error) => return Err(error.into()),
    };
    match members.len() {
        0 => Ok(()),
        count => Err(CommandError::Failed(format!(
            "group {group:?} has {count} members, which would overwrite the new offsets; stop them \
             (`highwater group describe GROUP --members` shows them), wait until the group is \
             Empty and try again"
        ))),
    }
}

fn parts_of(offsets: &Offsets) -> Vec<TopicPart> {
    let parts = offsets.keys().map(|at| TopicPart {
        topic: at.topic.clone(),
        partitions: Some(vec![at.partition]),
    });
    parts.collect()
}

/// The new offsets, all of them within their logs, and the number of existing records that they skip.
async fn wanted(
    client: &Client,
    target: &TargetArguments,
    partitions: &[TopicPartition],
    before: &Offsets,
    listed: Option<Offsets>,
) -> Result<(Offsets, u64), CommandError> {
    let topics: BTreeSet<String> = partitions.iter().map(|at| at.topic.clone()).collect();
    let starts = ends_of(client, &topics, OffsetSpec::Beginning).await?;
    let ends = ends_of(client, &topics, OffsetSpec::End).await?;
    let moment = target.to_datetime.or(target.by_duration);
    let by_time = match moment {
        Some(moment) => {
            let spec = OffsetSpec::Timestamp(moment.wall_ms(client.now().wall_ms));
            ends_of(client, &topics, spec).await?
        }
        None => Offsets::new(),
    };
    let (mut wanted, mut skipped) = (Offsets::new(), 0);
    for at in partitions {
        let (Some(start), Some(end)) = (starts.get(at).copied(), ends.get(at).copied()) else {
            return Err(CommandError::Failed(format!(
                "the offsets of {at} are not known, its leader does not return them; try again"
            )));
        };
        let offset = if let Some(listed) = &listed {
            listed.get(at).copied().unwrap_or(start)
        } else if moment.is_some() {
            by_time.get(at).copied().unwrap_or(end)
        } else if let Some(shift) = target.shift_by {
            let current = before.get(at).ok_or_else(|| {
                CommandError::Failed(format!(
                    "the group has committed nothing in {at}, so there is nothing to shift; \
                     use --to-offset"
                ))
            })?;
            current.saturating_add(shift)
        } else if let Some(offset) = target.to_offset {
            offset
        } else if target.to_latest {
            end
        } else {
            start
        };
        let clamped = offset.clamp(start, end.max(start));
        if clamped != offset {
            let bound = if offset < start { "start" } else { "end" };
            warn(&format!(
                "{at}: offset {offset} is out of range; using the log {bound} offset {clamped}"
            ));
        }
        wanted.insert(at.clone(), clamped);
        if let Some(former) = before.get(at) {
            skipped += (clamped - start.max(*former)).max(0).unsigned_abs();
        }
    }
    Ok((wanted, skipped))
}

pub(super) async fn commit(
    client: &Client,
    group: &str,
    offsets: &Offsets,
) -> Result<(), CommandError> {
    let offsets = offsets.iter();
    let offsets = offsets.map(|(at, offset)| (at.clone(), CommittedOffset::at(*offset)));
    commit_with_metadata(client, group, offsets.collect()).await
}

pub(super) async fn commit_with_metadata(
    client: &Client,
    group: &str,
    offsets: Vec<(TopicPartition, CommittedOffset)>,
) -> Result<(), CommandError> {
    let call = OffsetCommit {
        group: group.to_string(),
        generation: GENERATION_NONE,
        member_id: String::new(),
        instance_id: None,
        offsets: offsets.into_iter().collect(),
    };
    for (_, result) in client.call_coordinator(group, &call).await? {
        result?;
    }
    Ok(())
}

fn show(
    arguments: &ResetArguments,
    before: &Offsets,
    wanted: &Offsets,
    skipped: u64,
) -> Result<(), CommandError> {
    let mut table = Table::new(&[
        ("GROUP", Lean::Left),
        ("TOPIC", Lean::Left),
        ("PARTITION", Lean::Right),
        ("OFFSET", Lean::Right),
        ("NEW-OFFSET", Lean::Right),
    ]);
    let mut rows = Vec::new();
    for (at, offset) in wanted {
        let old = before.get(at);
        table.row(vec![
            arguments.group.clone(),
            at.topic.clone(),
            at.partition.to_string(),
            old.map_or("-".to_string(), ToString::to_string),
            offset.to_string(),
        ]);
        rows.push(json!({
            "topic": at.topic,
            "partition": at.partition,
            "offset": old,
            "new_offset": offset,
        }));
    }
    let document = json!({
        "group": arguments.group,
        "executed": arguments.execution.is_wanted(),
        "partitions": rows,
        "skipped_records": skipped,
    });
    let note = match arguments.execution.is_wanted() {
        true => "",
        false => "\nNothing was changed; --execute commits these offsets\n",
    };
    let text = format!("{}{note}", table.render());
    Ok(print_either(arguments.common.json, &document, &text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_topics_are_read() {
        let part = topic_part("orders:0,2").expect("a part");
        assert_eq!(part.partitions, Some(vec![0, 2]));
        assert_eq!(topic_part("orders").expect("a topic").partitions, None);
        for wrong in ["orders:", ":1", "orders:a", "orders:-1"] {
            assert!(topic_part(wrong).is_err(), "{wrong}");
        }
    }
}
