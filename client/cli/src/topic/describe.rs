//! `highwater topic describe`: everything that brokers tell about the partitions of a topic.

use std::collections::BTreeMap;

use clap::Args;
use highwater_client::ClientError;
use highwater_client::calls::{
    CompactionState, ConfigResource, ConfigSource, DescribeConfigs, DescribeLogDirs, OffsetSpec,
    PartitionOnDisk, Target, TierState,
};
use highwater_client::driver::on_tokio::Client;
use highwater_client::metadata::{PartitionMetadata, TopicMetadata};
use serde_json::{Value, json};

use super::health::{Health, HealthFilter};
use super::{Topics, compaction, tiers};
use crate::CommandError;
use crate::output::{Lean, Table, age, counted, grouped, line, listed, or_dash, size, time_of_day};
use crate::watch::{Report, Watched};

#[derive(Debug, Args)]
pub struct DescribeArguments {
    #[command(flatten)]
    topics: Topics,
    #[command(flatten)]
    filter: HealthFilter,
    #[command(flatten)]
    watched: Watched,
}

const COLUMNS: [(&str, Lean); 11] = [
    ("PARTITION", Lean::Right),
    ("LEADER", Lean::Right),
    ("REPLICAS", Lean::Left),
    ("IN SYNC", Lean::Left),
    ("HEALTH", Lean::Left),
    ("START", Lean::Right),
    ("END", Lean::Right),
    ("RECORDS", Lean::Right),
    ("SIZE", Lean::Right),
    ("OLDEST", Lean::Right),
    ("NEWEST", Lean::Right),
];

/// One partition; what its broker does not tell is `None`.
struct Described<'a> {
    metadata: &'a PartitionMetadata,
    disk: Option<&'a PartitionOnDisk>,
    health: Health,
    start: Option<i64>,
    end: Option<i64>,
    /// The timestamps of its first and its last record.
    oldest: Option<i64>,
    newest: Option<i64>,
}

impl Described<'_> {
    fn records(&self) -> Option<u64> {
        Some(self.end?.saturating_sub(self.start?).max(0) as u64)
    }

    fn size_bytes(&self) -> Option<u64> {
        self.disk.map(|disk| disk.size_bytes.max(0) as u64)
    }

    fn cells(&self, now_ms: i64) -> Vec<String> {
        let ago = |timestamp: Option<i64>| or_dash(timestamp.map(|it| age(now_ms - it)));
        vec![
            self.metadata.index.to_string(),
            self.metadata
                .leader
                .map_or("none".to_string(), |leader| leader.to_string()),
            listed(&self.metadata.replicas),
            listed(&self.metadata.in_sync),
            self.health.name().to_string(),
            or_dash(self.start),
            or_dash(self.end),
            or_dash(self.records().map(grouped)),
            or_dash(self.size_bytes().map(size)),
            ago(self.oldest),
            ago(self.newest),
        ]
    }

    fn document(
        &self,
        compactions: &BTreeMap<i32, CompactionState>,
        uploads: &BTreeMap<i32, TierState>,
    ) -> Value {
        let disk = self.disk;
        let holes = disk.iter().flat_map(|disk| &disk.holes);
        let holes: Vec<Value> = holes
            .map(|(from, to)| json!({"from": from, "to": to}))
            .collect();
        json!({
            "partition": self.metadata.index,
            "health": self.health.name(),
            "damaged": disk.is_some_and(is_damaged),
            "holes": holes,
            "offline": disk.and_then(|disk| disk.offline.clone()),
            "unvouched": disk.is_some_and(|disk| disk.unvouched),
            "leader": self.metadata.leader,
            "leader_epoch": self.metadata.leader_epoch,
            "replicas": self.metadata.replicas,
            "in_sync": self.metadata.in_sync,
            "log_start": self.start,
            "high_water_mark": self.end,
            "records": self.records(),
            "size_bytes": self.size_bytes(),
            "segments": disk.and_then(|disk| disk.segments),
            "oldest_timestamp": self.oldest,
            "newest_timestamp": self.newest,
            "compaction": compactions.get(&self.metadata.index).map(compaction::document),
            "tier": uploads.get(&self.metadata.index).map(tiers::document),
        })
    }
}

pub(super) async fn run(arguments: &DescribeArguments) -> Result<(), CommandError> {
    let look = async |client: &Client| {
        let (mut texts, mut documents) = (Vec::new(), Vec::new());
        for name in arguments.topics.names()?.topics(client).await? {
            if let Some((text, document)) = describe(client, &name, arguments.filter).await? {
                texts.push(text);
                documents.push(document);
            }
        }
        let failure = arguments.filter.nothing().filter(|_| texts.is_empty());
        Ok(Report {
            text: texts.join("\n"),
            documents,
            failure,
        })
    };
    arguments.watched.show(look).await
}

/// `None` where the filter leaves no partition.
async fn describe(
    client: &Client,
    name: &str,
    filter: HealthFilter,
) -> Result<Option<(String, Value)>, ClientError> {
    let topic = client.with_metadata(|metadata| metadata.topic(name).cloned());
    let topic = topic.ok_or_else(|| ClientError::UnknownTopic {
        topic: name.to_string(),
    })?;
    let on_disk = on_disk(client, &topic).await;
    let uploads = tiers::states(client, name).await;
    let partitions = partitions_of(client, &topic, &on_disk, filter, &uploads).await?;
    if partitions.is_empty() {
        return Ok(None);
    }
    let configs = overrides(client, name).await?;
    let mut table = Table::new(&COLUMNS);
    for partition in &partitions {
        table.row(partition.cells(client.now().wall_ms));
        table.highlight("HEALTH", partition.health.style());
    }
    // People delete empty topics, so a sum that lacks a partition must not look like the whole.
    let records: Option<u64> = partitions.iter().map(Described::records).sum();
    let records = records.map_or("an unknown number of records".to_owned(), |it| {
        counted(it, "record")
    });
    let bytes: Option<u64> = partitions.iter().map(Described::size_bytes).sum();
    let mut bytes = bytes.map_or("unknown size".to_owned(), size);
    if !uploads.is_empty() {
        let uploaded = tiers::bucket_bytes(&uploads, topic.partitions.len());
        let uploaded = uploaded.map_or("an unknown size".to_owned(), size);
        bytes += &format!(" on disk, {uploaded} in the bucket");
    }
    let mut text = format!("Topic {name}, id {}, {records}, {bytes}\n", topic.id);
    let oldest = partitions.iter().filter_map(|it| it.oldest).min();
    if let Some((oldest, newest)) = oldest.zip(partitions.iter().filter_map(|it| it.newest).max()) {
        text += &format!(
            "Records from {} to {}\n",
            time_of_day(oldest),
            time_of_day(newest)
        );
    }
    text += if configs.is_empty() {
        "Configuration: all defaults\n"
    } else {
        "Configuration:\n"
    };
    text.extend(
        configs
            .iter()
            .map(|(key, value)| line(&format!("  {key}={value}"))),
    );
    let compactions = compaction::states(client, name).await;
    text += &compaction::text(&compactions, client.now().wall_ms);
    text += &format!("\n{}{}", table.render(), damage_text(&on_disk));
    text += &tiers::text(&uploads);
    let document = json!({
        "name": topic.name,
        "id": topic.id.to_string(),
        "internal": topic.is_internal,
        "configs": configs.into_iter().collect::<BTreeMap<_, _>>(),
        "partitions": Vec::from_iter(partitions.iter().map(|it| it.document(&compactions, &uploads))),
    });
    Ok(Some((text, document)))
}

async fn partitions_of<'a>(
    client: &Client,
    topic: &'a TopicMetadata,
    on_disk: &'a BTreeMap<i32, PartitionOnDisk>,
    filter: HealthFilter,
    uploads: &BTreeMap<i32, TierState>,
) -> Result<Vec<Described<'a>>, ClientError> {
    let starts = if uploads.values().all(|it| it.problem.is_none()) {
        client
            .list_offsets(&topic.name, OffsetSpec::Beginning)
            .await?
    } else {
        // The start may be in a bucket that does not respond.
        BTreeMap::new()
    };
    let ends = if uploads
        .values()
        .any(|it| it.is_held && it.problem.is_some())
    {
        // The request would be repeated until its timeout.
        BTreeMap::new()
    } else {
        client.list_offsets(&topic.name, OffsetSpec::End).await?
    };
    let mut partitions = Vec::new();
    for metadata in &topic.partitions {
        let (index, disk) = (metadata.index, on_disk.get(&metadata.index));
        let damage = disk
            .filter(|disk| is_damaged(disk))
            .map(|_| Health::Damaged);
        let failing = uploads.get(&index).and_then(|it| it.problem.as_ref());
        let health = damage.or(failing.map(|_| Health::Degraded));
        let health = Health::of(metadata).max(health.unwrap_or(Health::Ok));
        if !filter.keeps(health) {
            continue;
        }
        let [start, end] = [&starts, &ends].map(|offsets| offsets.get(&index)?.clone().ok()?);
        let (mut oldest, mut newest) = (None, None);
        if let Some((start, end)) = start.zip(end).filter(|(start, end)| start < end) {
            oldest = client
                .record_timestamp(&topic.name, index, start)
                .await
                .unwrap_or(None);
            newest = newest_timestamp(client, (&topic.name, index), start..end).await;
        }
        partitions.push(Described {
            metadata,
            disk,
            health,
            start,
            end,
            oldest,
            newest,
        });
    }
    Ok(partitions)
}

/// What a topic's partitions take on disk, and what is wrong with them there, from the leader of
/// each; where a partition has no leader, from its first replica. Partitions of brokers that do not
/// answer, or refuse, are left out.
async fn on_disk(client: &Client, topic: &TopicMetadata) -> BTreeMap<i32, PartitionOnDisk> {
    let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for partition in &topic.partitions {
        let first = partition.replicas.first().copied();
        if let Some(leader) = partition.leader.or(first) {
            by_leader.entry(leader).or_default().push(partition.index);
        }
    }
    let mut found = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let call = DescribeLogDirs {
            topic: topic.name.clone(),
            partitions,
        };
        if let Ok(partitions) = client.call(Target::Broker(leader), &call).await {
            found.extend(partitions);
        }
    }
    found
}

/// The keys whose value is not the built-in default, wherever it was set.
async fn overrides(client: &Client, name: &str) -> Result<Vec<(String, String)>, ClientError> {
    let resource = ConfigResource::Topic(name.to_string());
    let entries = client
        .call(Target::Any, &DescribeConfigs { resource })
        .await?;
    let set = entries
        .into_iter()
        .filter(|entry| entry.source != ConfigSource::Default);
    Ok(set
        .map(|entry| (entry.name, entry.value.unwrap_or_default()))
        .collect())
}

/// What is wrong with partitions, in a sentence for each; nothing when all is well.
fn damage_text(on_disk: &BTreeMap<i32, PartitionOnDisk>) -> String {
    let mut text = String::new();
    let mut add_line = |partition: &i32, what: String| {
        let lead = if text.is_empty() { "\n" } else { "" };
        text.extend([lead, &line(&format!("Partition {partition} {what}"))]);
    };
    for (partition, disk) in on_disk {
        if let Some(reason) = &disk.offline {
            let rest = "other partitions are unaffected; see the broker's log for the remedy";
            add_line(partition, format!("is offline: {reason}; {rest}"));
        }
        if !disk.holes.is_empty() {
            let ranges = disk.holes.iter().map(|(from, to)| match to - from {
                1 => from.to_string(),
                _ => format!("{from}-{}", to - 1),
            });
            let ranges: Vec<String> = ranges.collect();
            add_line(
                partition,
                format!(
                    "has lost offsets {}: reading them fails with KAFKA_STORAGE_ERROR, all others are \
                     served, and it rejects new records",
                    ranges.join(", ")
                ),
            );
        }
        if disk.unvouched {
            let what = "has an unverified log end: its durability marks were lost, so records at its \
             end may be missing undetected";
            add_line(partition, what.to_string());
        }
    }
    text
}

fn is_damaged(disk: &PartitionOnDisk) -> bool {
    disk.offline.is_some() || !disk.holes.is_empty() || disk.unvouched
}

/// The last offsets may be the markers of transactions.
async fn newest_timestamp(
    client: &Client,
    (topic, partition): (&str, i32),
    offsets: std::ops::Range<i64>,
) -> Option<i64> {
    const MARKERS_MAX: usize = 16;
    for offset in offsets.rev().take(MARKERS_MAX) {
        if let Some(found) = client
            .record_timestamp(topic, partition, offset)
            .await
            .ok()?
        {
            return Some(found);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_described_in_sentences_and_nothing_when_all_is_well() {
        let well = PartitionOnDisk::default();
        assert_eq!(damage_text(&BTreeMap::from([(0, well.clone())])), "");
        assert!(!is_damaged(&well));
        let holes = PartitionOnDisk {
            holes: vec![(5, 6), (8, 11)],
            ..well.clone()
        };
        let offline = PartitionOnDisk {
            offline: Some("x.log: input/output error (errno 5)".to_string()),
            ..well
        };
        assert!(is_damaged(&holes) && is_damaged(&offline));
        let text = damage_text(&BTreeMap::from([(1, holes), (2, offline)]));
        for part in [
            "Partition 1 has lost offsets 5, 8-10:",
            "Partition 2 is offline: x.log: input",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
