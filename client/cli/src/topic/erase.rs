//! `highwater topic erase`: removes the values of keys from every file and object of the cluster.
//!
//! A tombstone gives each partition an offset below which the values are superseded. From there on, the
//! nodes judge files by their offsets alone. The command keeps no state, so it can always be repeated.

mod report;
mod search;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use highwater_client::RecordToSend;
use highwater_client::calls::{ConfigResource, DescribeConfigs, OffsetSpec, PurgeBucket, Target};
use highwater_client::driver::on_tokio::{Client, ProducerHandle};
use highwater_client::producer::ProducerSettings;

use self::report::Report;
use self::search::{Found, Tombstone};
use self::waiting::Erasure;
use super::{compaction, tiers};
use crate::CommandError;
use crate::arguments::{Common, duration};
use crate::confirmation::{Confirmation, some_of};
use crate::erasure::{Extent, FoundCopy, Nodes, Place, count_of, set_aside};
use crate::offsets::all_offsets;
use crate::output::{age, counted, print_either, warn};

pub(super) const HELP: &str = "\
It writes tombstones, compacts the topic, replaces its backup in the bucket, and waits until no file or
object of the cluster has a value of the keys. It exits with 0 only then, and can be repeated at any time.
Each run reads the whole topic and may upload it again, so pass many keys at once.

Examples:
  highwater topic erase customers --key ann --dry-run
  highwater topic erase customers --key ann --key bob --yes";

/// How long the count of restorable records waits for leaders that are still reading the bucket.
const COUNT_WAIT_MS: u64 = 10_000;
const COUNT_POLL: Duration = Duration::from_millis(200);

type Keys = BTreeSet<Vec<u8>>;

#[derive(Debug, Args)]
pub struct EraseArguments {
    /// A topic with cleanup.policy=compact.
    topic: String,
    /// A key, exactly as its producers serialize it. May be repeated.
    #[arg(long = "key", value_name = "KEY", required_unless_present = "hex_keys")]
    keys: Vec<String>,
    /// The same in hexadecimal, for a key that is no text.
    #[arg(long = "key-hex", value_name = "HEX", value_parser = hex_key)]
    hex_keys: Vec<Box<[u8]>>,
    /// Also give up other records: deleted ones that the bucket can still restore, and those whose last
    /// copy may be a set-aside file, such as a corrupt replica.
    #[arg(long)]
    accept_loss: bool,
    /// How long to wait for the last copy to go.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    common: Common,
}

fn hex_key(text: &str) -> Result<Box<[u8]>, String> {
    let bytes =
        hex::decode(text).map_err(|error| format!("{error}; expected pairs of hex digits"))?;
    Ok(bytes.into())
}

pub(super) async fn run(arguments: &EraseArguments) -> Result<(), CommandError> {
    let client = arguments.common.connect.connect().await?;
    let topic = &arguments.topic;
    let texts = arguments.keys.iter().map(|key| key.as_bytes().to_vec());
    let keys: Keys = texts
        .chain(arguments.hex_keys.iter().map(|key| key.to_vec()))
        .collect();

    // All checks precede the first tombstone. The first round checks the rights and the floor.
    let (lag_ms, is_tiered) = check_settings(&client, topic).await?;
    let mut nodes = Nodes::new(Some(topic.clone()));
    nodes.round(&client).await?;
    if nodes.uses_bucket {
        let call = PurgeBucket {
            topic: Some(topic.clone()),
            validate_only: true,
        };
        client.call(Target::Controller, &call).await?;
    }
    let mut found = search::search(&client, topic, &keys).await?;
    nodes.request.extents = extents(&client, topic, &keys, &found).await?;
    let mut report = plan(topic, &keys, &found, &nodes.round(&client).await?);
    let (earlier, own): (Vec<_>, Vec<_>) = waiting::former_objects(&client, &nodes)
        .await
        .into_iter()
        .partition(|copy| copy.place == Place::EarlierTopic);
    report
        .left
        .extend(nodes.earlier.iter().cloned().chain(earlier));
    // Nobody counts the objects from before tiered storage was turned off.
    if own.iter().any(|copy| copy.may_be_last) {
        report.restorable = None;
    } else if is_tiered {
        report.restorable = count_restorable(&client, topic).await;
    }
    check_losses(arguments, &report)?;

    if arguments.confirmation.allows(&report.action(&nodes))? {
        write_tombstones(&client, topic, &mut found).await?;
        nodes.request.extents = extents(&client, topic, &keys, &found).await?;
        (nodes.request.validate_only, nodes.request.accepts_loss) = (false, arguments.accept_loss);

        report.is_executed = true;
        report.left = finish(&client, arguments, &mut nodes, (&found, lag_ms)).await?;
        report.set_aside = std::mem::take(&mut nodes.removed);
        if report.is_clean() {
            report.left = readable_values(&client, topic, &keys).await?;
        }
    }

    print_either(
        arguments.common.json,
        &report.document(&nodes),
        &report.text(&nodes),
    )?;
    if report.is_executed && !report.is_clean() {
        return Err(CommandError::Failed(
            "the erasure is not complete; repeat the command when the reasons above are gone"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Returns `min.compaction.lag.ms`, and whether the topic is tiered.
async fn check_settings(client: &Client, topic: &str) -> Result<(i64, bool), CommandError> {
    client.topic_partitions(topic).await?;
    let resource = ConfigResource::Topic(topic.to_owned());
    let entries = client
        .call(Target::Any, &DescribeConfigs { resource })
        .await?;
    let value = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.value.as_deref())
    };

    let policy = value("cleanup.policy").unwrap_or("unknown");
    if !policy.contains("compact") {
        return Err(CommandError::Failed(format!(
            "topic {topic} has cleanup.policy={policy}, and only compaction removes single keys; see \
             `highwater topic delete-records`"
        )));
    }
    let is_tiered = value("remote.storage.enable") == Some("true");
    if is_tiered && value("remote.log.copy.disable") == Some("true") {
        return Err(CommandError::Failed(format!(
            "topic {topic} has remote.log.copy.disable=true, so its backup cannot be replaced; unset that, \
             or turn tiered storage off"
        )));
    }
    let lag_ms = value("min.compaction.lag.ms").and_then(|text| text.parse().ok());
    let lag_ms = lag_ms.ok_or_else(|| {
        CommandError::Failed(format!("min.compaction.lag.ms of topic {topic} is unknown"))
    })?;
    Ok((lag_ms, is_tiered))
}

/// The dropped records whose undo the erasure ends. `None` if a leader does not know its part in time.
async fn count_restorable(client: &Client, topic: &str) -> Option<u64> {
    let deadline_ns = client.now().plus_ms(COUNT_WAIT_MS);
    loop {
        let records = tiers::count(client, topic, |state| state.restorable_records).await;
        if records.is_some() || client.now().reached(deadline_ns) {
            return records;
        }
        tokio::time::sleep(COUNT_POLL).await;
    }
}

/// Where a partition has no tombstone of a key, earlier passes may have removed its values and the
/// tombstone. Those were below the end of the compacted part, which is read after the search.
async fn extents(
    client: &Client,
    topic: &str,
    keys: &Keys,
    found: &Found,
) -> Result<BTreeMap<i32, Extent>, CommandError> {
    client.refresh(Some(vec![topic.to_owned()])).await?;
    let states = compaction::states(client, topic).await;
    let mut extents = BTreeMap::new();
    for (index, partition) in found {
        let state = states.get(index).ok_or_else(|| {
            CommandError::Failed(format!(
                "the leader of {topic}-{index} does not respond; try again"
            ))
        })?;
        let below = keys.iter().map(|key| {
            let tombstone = partition
                .keys
                .get(key)
                .and_then(|records| records.tombstone);
            tombstone.map_or(state.compacted_below.unwrap_or(0), |it| it.offset + 1)
        });
        let extent = Extent {
            superseded_below: below.max().unwrap_or(0),
            log_start: partition.offsets.start,
            log_end: partition.offsets.end,
        };
        extents.insert(*index, extent);
    }
    Ok(extents)
}

fn plan(topic: &str, keys: &Keys, found: &Found, on_nodes: &[FoundCopy]) -> Report {
    let is_absent = |key: &&Vec<u8>| !found.values().any(|it| it.keys.contains_key(*key));
    let absent = keys.iter().filter(is_absent).count();
    if absent > 0 {
        warn(&format!(
            "topic {topic} has no record for {}. If no tombstone has removed it, check how the producers \
             serialize keys",
            counted(absent as u64, "key")
        ));
    }

    let records = || found.values().flat_map(|partition| partition.keys.values());
    let with_values = found
        .iter()
        .filter(|(_, it)| it.keys.values().any(|records| records.values > 0));
    let silent = on_nodes.iter().filter(|copy| copy.place == Place::Node);
    Report {
        topic: topic.to_owned(),
        keys: keys.len(),
        values: records().map(|it| it.values).sum(),
        partitions: with_values.map(|(index, _)| *index).collect(),
        tombstones: records().filter(|it| it.needs_tombstone()).count(),
        restorable: Some(0),
        is_executed: false,
        set_aside: set_aside(on_nodes),
        left: silent.cloned().collect(),
    }
}

fn check_losses(arguments: &EraseArguments, report: &Report) -> Result<(), CommandError> {
    let last_copies = report.set_aside.iter().filter(|copy| copy.may_be_last);
    let last_copies: Vec<FoundCopy> = last_copies.cloned().collect();
    let mut losses = Vec::new();
    if let Some(dropped) = report.dropped() {
        losses.push(format!(
            "the erasure also removes {dropped}, whatever their keys. Restore those that you need with \
             `highwater cluster restore --until`"
        ));
    }
    if !last_copies.is_empty() {
        let names: Vec<String> = last_copies.iter().map(FoundCopy::text).collect();
        losses.push(format!(
            "{} may have the keys, but also the last copy of other records ({}). Save those with \
             `highwater log dump`",
            count_of(&last_copies),
            some_of(&names),
        ));
    }

    if losses.is_empty() || arguments.accept_loss {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "nothing was changed: {}, and then pass --accept-loss",
        losses.join("; ")
    )))
}

/// Only partitions with a value get one. In another partition it could delete a later value of the key
/// from a consumer's table.
async fn write_tombstones(
    client: &Client,
    topic: &str,
    found: &mut Found,
) -> Result<(), CommandError> {
    let producer = ProducerHandle::start(client, ProducerSettings::default(), |_| {});
    let mut deliveries = Vec::new();
    for (index, partition) in found {
        for (key, records) in partition
            .keys
            .iter_mut()
            .filter(|it| it.1.needs_tombstone())
        {
            let tombstone = RecordToSend {
                key: Some(key),
                value: None,
                headers: &[],
                timestamp: None,
                partition: Some(*index),
            };
            deliveries.push((
                records,
                producer.send_with_delivery(topic, &tombstone).await?,
            ));
        }
    }

    for (records, delivery) in deliveries {
        let offset = match delivery.await? {
            (_, Some(offset)) => offset,
            // The response to a repeated batch may lack it, and a later offset serves as well.
            (index, None) => all_offsets(client, topic, &[index], OffsetSpec::End).await?[0] - 1,
        };
        records.tombstone = Some(Tombstone {
            offset,
            timestamp_ms: client.now().wall_ms,
        });
    }
    Ok(())
}

/// Waits for the copies to go, unless the minimum lag outlasts the timeout. Returns what is left.
async fn finish(
    client: &Client,
    arguments: &EraseArguments,
    nodes: &mut Nodes,
    (found, lag_ms): (&Found, i64),
) -> Result<Vec<FoundCopy>, CommandError> {
    let (now, timeout_ms) = (client.now(), arguments.timeout.as_millis() as u64);
    let tombstones = found
        .values()
        .flat_map(|it| it.keys.values())
        .filter_map(|it| it.tombstone);
    let youngest_ms = tombstones
        .map(|it| it.timestamp_ms)
        .max()
        .filter(|_| lag_ms > 0);
    let wait_ms = youngest_ms.map_or(0, |ms| {
        ms.saturating_add(lag_ms).saturating_sub(now.wall_ms)
    });
    let lag =
        |detail: String| FoundCopy::new(Place::Topic, format!("min.compaction.lag.ms {detail}"));
    if wait_ms > timeout_ms as i64 {
        return Ok(vec![lag(format!(
            "protects the values for another {}; wait for that with --timeout, or lower the setting",
            age(wait_ms)
        ))]);
    }

    let erasure = Erasure::new(client, &arguments.topic, nodes);
    let mut left = erasure.run(now.plus_ms(timeout_ms)).await?;
    if lag_ms > 0 && left.iter().any(|copy| copy.compact_below.is_some()) {
        left.push(lag(format!(
            "keeps a segment until its last record is {} old",
            age(lag_ms)
        )));
    }
    Ok(left)
}

/// Reads the topic again. A producer may have written a key meanwhile, or an unclean election may have
/// lost its tombstone.
async fn readable_values(
    client: &Client,
    topic: &str,
    keys: &Keys,
) -> Result<Vec<FoundCopy>, CommandError> {
    let found = search::search(client, topic, keys).await?;
    let copies = found.iter().filter_map(|(index, partition)| {
        let values: u64 = partition.keys.values().map(|records| records.values).sum();
        let detail = format!(
            "it has {} again; stop the producers of the keys",
            counted(values, "value")
        );
        (values > 0).then(|| FoundCopy {
            partition: Some(*index),
            ..FoundCopy::new(Place::Topic, detail)
        })
    });
    Ok(copies.collect())
}
